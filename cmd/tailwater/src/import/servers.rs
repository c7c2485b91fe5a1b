//! The two servers of an import, and their tenants.
//!
//! Invariant: a credential goes only to the server for which it was given.

use std::path::PathBuf;
use std::sync::Arc;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use tailwater_client::{Endpoint, EndpointOptions, HttpClient, TlsOptions};
use tailwater_import::{Options, with_source_names};
use tailwater_model::{TenantId, TenantIds};
use tailwater_terminal::Screen;
use tailwater_terminal::report::print_warning;

use crate::error::Error;
use crate::flags::ServerArgs;

/// The server that has the lines. Each flag is one of [`ServerArgs`] with a prefix.
#[derive(Args, Debug)]
#[command(next_help_heading = "Source")]
pub(super) struct SourceArgs {
    /// URL of the Loki-compatible server to copy from, with an optional path prefix
    #[arg(long, value_name = "URL")]
    source: String,
    /// Tenant to copy; use 'a|b' or repeat the flag for several. Tenants keep their names, but
    /// --org-id can rename a single tenant
    #[arg(long, value_name = "TENANT", env = "LOKI_SOURCE_ORG_ID")]
    source_org_id: Vec<String>,
    /// User name for basic authentication
    #[arg(long, value_name = "USER", env = "LOKI_SOURCE_USERNAME", hide_env_values = true)]
    source_username: Option<String>,
    /// Password for basic authentication
    #[arg(long, value_name = "PASSWORD", env = "LOKI_SOURCE_PASSWORD", hide_env_values = true)]
    source_password: Option<String>,
    /// Token for bearer authentication
    #[arg(long, value_name = "TOKEN", env = "LOKI_SOURCE_BEARER_TOKEN", hide_env_values = true)]
    source_bearer_token: Option<String>,
    /// File that contains the bearer token; the token can be rotated at any time
    #[arg(long, value_name = "FILE", env = "LOKI_SOURCE_BEARER_TOKEN_FILE")]
    source_bearer_token_file: Option<PathBuf>,
    /// Additional request header, `Name: value`, or @FILE with one header per line (repeatable)
    #[arg(long = "source-header", value_name = "HEADER")]
    source_headers: Vec<String>,
    /// Certificates to trust (PEM): the source's certificate or its CA [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    source_tls_ca: Option<PathBuf>,
    /// Client certificate to send to the source (PEM)
    #[arg(long, value_name = "FILE")]
    source_tls_cert: Option<PathBuf>,
    /// Private key for the client certificate (PEM) [default: in --source-tls-cert]
    #[arg(long, value_name = "FILE")]
    source_tls_key: Option<PathBuf>,
}

impl SourceArgs {
    fn endpoint(&self, tenant: Option<&TenantId>) -> Result<Endpoint, Error> {
        let options = EndpointOptions {
            addr: Some(self.source.clone()),
            org_id: tenant.map(TenantId::to_string),
            username: self.source_username.clone(),
            password: self.source_password.clone(),
            bearer_token: self.source_bearer_token.clone(),
            bearer_token_file: self.source_bearer_token_file.clone(),
            // Each of them is for one URL.
            logins: crate::login::logins().ok(),
            headers: self.source_headers.clone(),
            tls: TlsOptions {
                tls_ca: self.source_tls_ca.clone(),
                tls_cert: self.source_tls_cert.clone(),
                tls_key: self.source_tls_key.clone(),
                ..TlsOptions::default()
            },
            ..EndpointOptions::default()
        };
        options.endpoint().map_err(|error| Error::Usage(with_source_names(&error.to_string())))
    }

    fn tenants(&self) -> Result<Vec<TenantId>, Error> {
        let names: Vec<_> = self.source_org_id.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }

        match TenantIds::parse(&names.join("|")) {
            Ok(tenants) => Ok(tenants.as_slice().to_vec()),
            Err(error) => Err(Error::Usage(format!("--source-org-id: {error}"))),
        }
    }
}

/// The two ends of one tenant's import.
pub(super) struct Route {
    pub(super) source: Endpoint,
    pub(super) destination: Endpoint,
}

pub(super) fn routes(source: &SourceArgs, server: &ServerArgs, given: &ArgMatches) -> Result<Vec<Route>, Error> {
    let server = without_foreign_variables(server, given);
    let tenants = source.tenants()?;

    let new_name = server.org_id.as_deref().filter(|name| !name.is_empty());
    if let Some(Err(error)) = new_name.map(TenantId::parse) {
        return Err(Error::Usage(format!("--org-id: {error}; --source-org-id names the tenants to copy")));
    }
    if new_name.is_some() && tenants.len() > 1 {
        let text = "--org-id (LOKI_ORG_ID) renames one tenant; import each with a command of its own, or leave it out";
        return Err(Error::Usage(text.to_owned()));
    }

    let route = |tenant: Option<&TenantId>| {
        let org_id = new_name.or(tenant.map(TenantId::as_str)).map(str::to_owned);
        let destination = ServerArgs { org_id, ..server.clone() }.endpoint()?;
        Ok(Route { source: source.endpoint(tenant)?, destination })
    };
    if tenants.is_empty() { Ok(vec![route(None)?]) } else { tenants.iter().map(Some).map(route).collect() }
}

/// Refuses servers that would mix several tenants, or answer for each with the same lines.
pub(super) async fn require_tenants(import: &Options) -> Result<(), Error> {
    for endpoint in [&import.source, &import.destination] {
        if HttpClient::new(Arc::clone(endpoint)).ignores_tenant().await {
            return Err(Error::Usage(format!(
                "{} ignores the name of a tenant, as with auth_enabled: false, so it cannot keep several apart\n  \
                 import one tenant, or change that setting",
                endpoint.url()
            )));
        }
    }
    Ok(())
}

/// Leaves out logcli's variables if they are about another server than the destination. Whoever
/// comes from Loki has often set them for that.
fn without_foreign_variables(server: &ServerArgs, given: &ArgMatches) -> ServerArgs {
    let url = |addr: &str| addr.trim().trim_end_matches('/').to_ascii_lowercase();
    let of_variables = std::env::var("LOKI_ADDR").unwrap_or_default();
    let mut server = server.clone();
    if of_variables.is_empty() || url(&of_variables) == url(server.url()) {
        return server;
    }

    let is_variable = |id: &str| given.value_source(id) == Some(ValueSource::EnvVariable);
    let mut has_ignored = false;
    for (id, text) in [
        ("org_id", &mut server.org_id),
        ("username", &mut server.username),
        ("password", &mut server.password),
        ("bearer_token", &mut server.bearer_token),
    ] {
        has_ignored |= text.take_if(|_| is_variable(id)).is_some();
    }
    for (id, path) in [
        ("bearer_token_file", &mut server.bearer_token_file),
        ("tls_ca", &mut server.tls.tls_ca),
        ("tls_cert", &mut server.tls.tls_cert),
        ("tls_key", &mut server.tls.tls_key),
    ] {
        has_ignored |= path.take_if(|_| is_variable(id)).is_some();
    }

    if has_ignored {
        let text = "LOKI_ADDR names another server than --addr, so the tenant and the credentials in the variables \
                    of logcli are not used\n  those of the source are LOKI_SOURCE_USERNAME, LOKI_SOURCE_PASSWORD and \
                    so on";
        print_warning(Screen::detect(false), text);
    }
    server
}
