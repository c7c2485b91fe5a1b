//! Flags that several commands share.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;
use tailwater_client::{DEFAULT_URL, Endpoint, EndpointOptions, SettingNames, TlsOptions};
use tailwater_model::Timestamp;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::OutputFormat;
use tailwater_terminal::render::RenderOptions;
use tailwater_terminal::time::{parse_end, parse_time};

use crate::collect::reading::parse_zone;
use crate::error::Error;

/// The server to connect to. The environment variables are those of logcli.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Server")]
pub(crate) struct ServerArgs {
    /// URL of a Loki-compatible server, with an optional path prefix [default:
    /// http://127.0.0.1:3100]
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
    /// File that contains the bearer token; the token can be rotated at any time
    #[arg(long, value_name = "FILE", env = "LOKI_BEARER_TOKEN_FILE")]
    pub(crate) bearer_token_file: Option<PathBuf>,
    /// Additional request header, `Name: value`, or @FILE with one header per line (repeatable)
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
    /// Certificates to trust (PEM): the server's certificate or its CA [default: the system's CAs]
    #[arg(long, value_name = "FILE", env = "LOKI_CA_CERT_PATH")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Client certificate to send to the server (PEM)
    #[arg(long, value_name = "FILE", env = "LOKI_CLIENT_CERT_PATH")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key for the client certificate (PEM) [default: in --tls-cert]
    #[arg(long, value_name = "FILE", env = "LOKI_CLIENT_KEY_PATH")]
    pub(crate) tls_key: Option<PathBuf>,
}

/// The range of the commands that read the past.
#[derive(Args, Debug)]
pub(crate) struct RangeArgs {
    /// How far to look back from the end of the range [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) since: Option<Duration>,
    /// Start of the range, inclusive: 14:00, 'yesterday 14:00', -30m, RFC 3339, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "since")]
    pub(crate) from: Option<String>,
    /// End of the range, exclusive [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) to: Option<String>,
}

impl RangeArgs {
    pub(crate) const DEFAULT_SINCE: Duration = Duration::from_hours(1);

    pub(crate) fn resolve(&self, zone: &TimeZone) -> Result<Range<Timestamp>, Error> {
        self.resolve_at(Timestamp::now(), zone)
    }

    fn resolve_at(&self, now: Timestamp, zone: &TimeZone) -> Result<Range<Timestamp>, Error> {
        let from = self.from.as_deref().map(|text| time_of_flag("--from", text, now, zone)).transpose()?;
        let end = self.to.as_deref().map_or(Ok(now), |text| end_of_flag(text, from, now, zone))?;
        let start = from.unwrap_or(end.saturating_sub(self.since.unwrap_or(Self::DEFAULT_SINCE)));

        if end < start && self.to.is_none() {
            return Err(Error::Usage("the range is invalid: --from is in the future".to_owned()));
        }
        if end < start {
            return Err(Error::Usage("the range is invalid: --to is earlier than --from".to_owned()));
        }
        Ok(start..end)
    }

    /// Returns the flag by which the user has chosen the start.
    pub(crate) fn start_flag(&self) -> Option<&'static str> {
        self.since.and(Some("--since")).or(self.from.as_ref().and(Some("--from")))
    }

    /// Returns the end of a sentence such as `0 lines`, which tells how to look further back.
    pub(crate) fn advice(&self) -> String {
        if self.from.is_some() {
            return String::new();
        }

        let period = jiff::SignedDuration::try_from(self.since.unwrap_or(Self::DEFAULT_SINCE)).unwrap_or_default();
        format!(" in {period:#}; --since and --from look further back")
    }
}

pub(crate) fn time_of_flag(flag: &str, text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, Error> {
    parse_time(text, now, zone).map_err(|error| Error::Usage(format!("{flag}: {error}")))
}

pub(crate) fn end_of_flag(
    text: &str,
    start: Option<Timestamp>,
    now: Timestamp,
    zone: &TimeZone,
) -> Result<Timestamp, Error> {
    parse_end(text, start, now, zone).map_err(|error| Error::Usage(format!("--to: {error}")))
}

/// The zone of the times that a command reads and prints.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ZoneArgs {
    /// Time zone for time arguments and output: Europe/Berlin, +02:00, utc or local [default:
    /// local]
    #[arg(short = 'z', long, value_name = "ZONE", allow_hyphen_values = true, value_parser = parse_zone)]
    timezone: Option<TimeZone>,
}

impl ZoneArgs {
    pub(crate) fn get(&self) -> TimeZone {
        self.timezone.clone().unwrap_or_else(TimeZone::system)
    }
}

/// Flags of all commands that print log entries.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT", overrides_with = "output")]
    pub(crate) output: OutputFormat,
    /// Disable colours (also disabled by NO_COLOR, or when standard output is not a terminal)
    #[arg(long)]
    pub(crate) no_color: bool,
    /// Omit labels, including in JSON output
    #[arg(long, conflicts_with = "include_common_labels")]
    pub(crate) no_labels: bool,
    /// Print all labels, including labels common to all lines
    #[arg(long)]
    pub(crate) include_common_labels: bool,
    #[command(flatten)]
    zone: ZoneArgs,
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
        self.zone.get()
    }
}

/// Formats of a list that the server sends as one document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum TableFormat {
    /// Aligned columns; tab-separated when piped
    #[default]
    Table,
    /// The server's JSON response
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_ends_a_range_at_the_first_such_time_after_its_start() {
        let at = |text: &str| parse_time(text, Timestamp(0), &TimeZone::UTC).unwrap();
        let range = |from: &str, to: &str| {
            let flags = RangeArgs { since: None, from: Some(from.to_owned()), to: Some(to.to_owned()) };
            flags.resolve_at(at("2026-03-02 14:30"), &TimeZone::UTC).ok()
        };

        assert_eq!(range("14:00", "18:00"), Some(at("2026-03-02 14:00")..at("2026-03-02 18:00")));
        assert_eq!(range("17:00", "18:00"), Some(at("2026-03-01 17:00")..at("2026-03-01 18:00")));
        assert_eq!(range("2026-02-20 14:00", "3pm"), Some(at("2026-02-20 14:00")..at("2026-02-20 15:00")));
        assert_eq!(range("2026-02-20 23:00", "1:00"), Some(at("2026-02-20 23:00")..at("2026-02-21 01:00")));
        assert_eq!(range("2026-02-20 14:00", "16:00+01:00"), Some(at("2026-02-20 14:00")..at("2026-02-20 15:00")));
        assert_eq!(range("2026-02-20 14:00", "-30m"), Some(at("2026-02-20 14:00")..at("2026-03-02 14:00")));
        assert_eq!(range("14:00", "today 13:00"), None);
        assert_eq!(range("14:00", "13:00 today"), None);
    }
}
