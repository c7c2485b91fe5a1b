//! Flags that several commands share.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;
use tailwater_client::{DEFAULT_URL, Endpoint, EndpointOptions, SettingNames, TlsOptions};
use tailwater_terminal::OutputFormat;
use tailwater_terminal::render::RenderOptions;

use crate::error::Error;

/// The server to connect to. The environment variables are those of logcli.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Server")]
pub(crate) struct ServerArgs {
    /// URL of a Loki-compatible server; it may have a path [default: http://127.0.0.1:3100]
    #[arg(long, alias = "url", value_name = "URL", env = "LOKI_ADDR", hide_env_values = true)]
    pub(crate) addr: Option<String>,
    /// Tenant, sent as X-Scope-OrgID; 'a|b' reads several tenants together
    #[arg(long, value_name = "TENANT", env = "LOKI_ORG_ID")]
    pub(crate) org_id: Option<String>,
    /// User name for basic authentication
    #[arg(long, value_name = "USER", env = "LOKI_USERNAME", hide_env_values = true)]
    pub(crate) username: Option<String>,
    /// Password for basic authentication
    #[arg(long, value_name = "PASSWORD", env = "LOKI_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// Token for bearer authentication
    #[arg(long, value_name = "TOKEN", env = "LOKI_BEARER_TOKEN", hide_env_values = true)]
    pub(crate) bearer_token: Option<String>,
    /// File that holds the token for bearer authentication; it may be renewed at any time
    #[arg(long, value_name = "FILE", env = "LOKI_BEARER_TOKEN_FILE")]
    pub(crate) bearer_token_file: Option<PathBuf>,
    /// An additional request header, `Name: value`, or @FILE with one on each line (repeatable)
    #[arg(long = "header", value_name = "HEADER")]
    pub(crate) headers: Vec<String>,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

impl ServerArgs {
    pub(crate) fn url(&self) -> &str {
        self.addr.as_deref().unwrap_or(DEFAULT_URL)
    }

    pub(crate) fn options(&self) -> EndpointOptions {
        let Self { addr, org_id, username, password, bearer_token, bearer_token_file, headers, tls } = self.clone();
        let TlsArgs { tls_ca, tls_cert, tls_key } = tls;

        let tls = TlsOptions { tls_ca, tls_cert, tls_key, ..TlsOptions::default() };
        let names = SettingNames::default();
        let logins = crate::login::logins().ok();
        EndpointOptions {
            addr,
            org_id,
            username,
            password,
            bearer_token,
            bearer_token_file,
            logins,
            headers,
            tls,
            names,
        }
    }

    /// Validates the flags. Errors are [`Error::Usage`].
    pub(crate) fn endpoint(&self) -> Result<Endpoint, Error> {
        let options = self.options();
        let endpoint = options.endpoint()?;

        // It is no error, because the server may need no token, or the file may be filled later.
        if let Some(path) = options.empty_token_file() {
            tailwater_terminal::print_status(&format!(
                "warning: the token file {} is empty (--bearer-token-file, LOKI_BEARER_TOKEN_FILE)",
                path.display()
            ));
        }
        Ok(endpoint)
    }
}

/// TLS arguments. The environment variables are those of logcli.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Server")]
pub(crate) struct TlsArgs {
    /// File with the certificates to trust: the server's own, or a CA above it (PEM)
    /// [default: those of this machine]
    #[arg(long, value_name = "FILE", env = "LOKI_CA_CERT_PATH")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// File with the client certificate to send to the server (PEM)
    #[arg(long, value_name = "FILE", env = "LOKI_CLIENT_CERT_PATH")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// File with the private key of the client certificate (PEM) [default: in --tls-cert]
    #[arg(long, value_name = "FILE", env = "LOKI_CLIENT_KEY_PATH")]
    pub(crate) tls_key: Option<PathBuf>,
}

/// Time zone of printed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum DisplayZone {
    /// Time zone of this machine
    #[default]
    #[value(alias = "Local")]
    Local,
    /// Coordinated universal time
    #[value(alias = "UTC")]
    Utc,
}

/// Flags of all commands that print log entries.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArgs {
    /// Format of the entries
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: OutputFormat,
    /// Print no colours (as with NO_COLOR set, or when standard output is not a terminal)
    #[arg(long)]
    pub(crate) no_color: bool,
    /// Omit the labels, also from JSON
    #[arg(long, conflicts_with = "include_common_labels")]
    pub(crate) no_labels: bool,
    /// Print every label of every line, including those that all lines share
    #[arg(long)]
    pub(crate) include_common_labels: bool,
    /// Time zone of the printed times
    #[arg(short = 'z', long, value_enum, default_value_t, value_name = "ZONE")]
    pub(crate) timezone: DisplayZone,
}

impl OutputArgs {
    pub(crate) fn options(&self) -> RenderOptions {
        RenderOptions {
            format: self.output,
            no_labels: self.no_labels,
            include_common_labels: self.include_common_labels,
            zone: self.zone(),
        }
    }

    pub(crate) fn zone(&self) -> TimeZone {
        match self.timezone {
            DisplayZone::Local => TimeZone::system(),
            DisplayZone::Utc => TimeZone::UTC,
        }
    }
}
