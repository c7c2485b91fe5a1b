//! The flush before a backup. Failures do not stop it: a backup without the newest lines is better
//! than none.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{StreamExt as _, iter};
use serde::Deserialize;
use tailwater_client::{ClientError, HttpClient, RefusalCause};
use tailwater_config::Config;
use tailwater_model::format::format_duration;
use tailwater_server::STORE_HEADER;
use tailwater_terminal::{escape, print_status};

use crate::error::Error;
use crate::flags::ServerArgs;

/// Number of ingesters that are asked concurrently.
const MAX_CONCURRENT_FLUSHES: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ring {
    cluster: Option<Cluster>,
    members: Vec<Member>,
    away_logs: Vec<AwayLog>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    me: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Member {
    name: String,
    role: String,
    http: String,
    alive: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AwayLog {
    away: Vec<String>,
}

impl Ring {
    /// The URLs of all servers that have a log. `asked` is the one that has given this answer.
    fn ingester_urls<'a>(&'a self, asked: &'a str) -> Vec<&'a str> {
        let Some(cluster) = &self.cluster else { return vec![asked] };

        let ingesters = self.members.iter().filter(|member| member.alive && member.role != "querier");
        ingesters.map(|member| if member.name == cluster.me { asked } else { &member.http }).collect()
    }
}

/// The reason why a server has not flushed.
struct FlushError {
    reason: String,
    /// A stopped server is no failure of the backup.
    is_running: bool,
}

impl From<ClientError> for FlushError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Connect { reason, .. } => {
                Self { reason: format!("cannot connect: {reason}; --addr names another server"), is_running: false }
            }
            other => Self { reason: other.to_string().replace("\n  ", "; "), is_running: true },
        }
    }
}

/// Describes what a backup without a flush lacks.
pub(super) fn unflushed_lines(config: &Config) -> String {
    let age = format_duration(config.ingester.max_block_age);
    format!("the lines that are only in the write-ahead log, normally at most its last {age}")
}

/// Flushes the server, or all ingesters of its cluster. `say` gets a text for each success.
/// Returns false if a running server has not flushed. One that is stopped is no failure.
///
/// # Errors
/// The flags for the server are invalid.
pub(super) async fn flush_servers(config: &Config, server: &ServerArgs, say: impl Fn(&str)) -> Result<bool, Error> {
    let first = server.addr.clone().unwrap_or_else(|| configured_url(config));
    let warn = |who: &str, why: &str| {
        let lacking = unflushed_lines(config);
        print_status(&escape::message(&format!(
            "warning: {who} has not flushed ({why}), so the backup lacks {lacking}"
        )));
    };

    let ring: Ring = match client(server, &first)?.get("/ring", &[("format", "json")]).await {
        Ok(body) => serde_json::from_slice(&body).unwrap_or_default(),
        Err(error) => {
            let error = FlushError::from(error);
            warn(&first, &error.reason);
            return Ok(!error.is_running);
        }
    };
    for name in ring.away_logs.iter().flat_map(|log| &log.away) {
        warn(name, "it is away");
    }

    let flushes = iter(ring.ingester_urls(&first)).map(|url| async move { (url, flush_one(server, url).await) });
    let mut flushes = flushes.buffered(MAX_CONCURRENT_FLUSHES);

    let store = config.resolved_storage_url();
    let mut is_complete = true;
    while let Some((url, flushed)) = flushes.next().await {
        match flushed {
            Ok(Some(other)) if other != store => print_status(&escape::message(&format!(
                "warning: {url} has flushed to {other}; unless that is {store}, name the server of this store with --addr"
            ))),
            Ok(_) => say(&format!("{url} has flushed")),
            Err(error) => {
                warn(url, &error.reason);
                if error.is_running {
                    is_complete = false;
                }
            }
        }
    }
    Ok(is_complete)
}

/// A client for `url` with the credentials of `server`.
fn client(server: &ServerArgs, url: &str) -> Result<HttpClient, Error> {
    let endpoint = ServerArgs { addr: Some(url.to_owned()), ..server.clone() }.endpoint()?;
    Ok(HttpClient::new(Arc::new(endpoint)))
}

/// Returns the store that the server names.
async fn flush_one(server: &ServerArgs, url: &str) -> Result<Option<String>, FlushError> {
    let mut http = client(server, url).map_err(|error| FlushError { reason: error.to_string(), is_running: false })?;
    let response = http.post("/flush", "text/plain", Bytes::new()).await?;
    let store = response.headers.get(STORE_HEADER).map(|store| String::from_utf8_lossy(store.as_bytes()).into_owned());

    match response.success_body() {
        Err(error) if error.refusal_cause() != Some(RefusalCause::LinesHeld) => Err(error.into()),
        // Held blocks are in the store, so the backup has their lines.
        _ => Ok(store),
    }
}

/// The URL at which this machine reaches a server with this configuration.
fn configured_url(config: &Config) -> String {
    let server = &config.server;
    let scheme = if server.http_tls.cert_file.as_os_str().is_empty() { "http" } else { "https" };
    let host = match server.http_listen_address.trim_matches(['[', ']']) {
        "" | "0.0.0.0" => "127.0.0.1".to_owned(),
        "::" => "[::1]".to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    format!("{scheme}://{host}:{}", server.http_listen_port)
}
