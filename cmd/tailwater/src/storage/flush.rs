//! The flush before a backup. Failures do not stop it: a backup without the newest lines is better
//! than none. They are recorded in it, and fail the command.
//!
//! The asked server passes the request on to each ingester. Releases up to 0.2.0 cannot do that, so
//! those ingesters are asked at the URLs that they announce.
//!
//! Invariant: such a URL gets credentials only if `cluster.secret` keeps strangers from announcing
//! one, and if it has TLS whenever the user's address has.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{StreamExt as _, iter};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use serde::Deserialize;
use tailwater_client::{ClientError, Endpoint, EndpointOptions, HttpClient, HttpResponse, RefusalCause};
use tailwater_config::Config;
use tailwater_model::Seq;
use tailwater_model::format::format_duration;
use tailwater_server::{LogEnd, LogFolder, LogTie, MEMBER_HEADER, STORE_HEADER, open_logs};
use tailwater_store::objects::Objects;
use tailwater_terminal::{escape, print_status};

use super::local_log::LocalLog;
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
    log: String,
    away: Vec<String>,
    /// Members that have a replica.
    running: Vec<String>,
}

/// A server that has a log.
#[derive(Clone, Copy)]
enum Ingester<'a> {
    /// The asked server, outside a cluster.
    Single,
    /// The member that has listed the others.
    Asked(&'a Member),
    Other(&'a Member),
}

impl Ring {
    fn ingesters(&self) -> Vec<Ingester<'_>> {
        let Some(cluster) = &self.cluster else { return vec![Ingester::Single] };

        let ingesters = self.members.iter().filter(|member| member.alive && member.role != "querier");
        ingesters
            .map(|member| if member.name == cluster.me { Ingester::Asked(member) } else { Ingester::Other(member) })
            .collect()
    }
}

/// The reason why a server has not flushed.
struct FlushError {
    reason: String,
    responder: Responder,
}

/// The program that has answered at an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Responder {
    Nobody,
    /// A proxy that has not reached its server.
    Proxy,
    Server,
}

impl From<ClientError> for FlushError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Connect { reason, .. } => Self {
                reason: format!("cannot connect: {reason}; --addr names another server"),
                responder: Responder::Nobody,
            },
            ClientError::Refused { status: StatusCode::BAD_GATEWAY, .. } => {
                Self { reason: "a proxy returned 502 Bad Gateway".to_owned(), responder: Responder::Proxy }
            }
            other => Self { reason: other.to_string().replace("\n  ", "; "), responder: Responder::Server },
        }
    }
}

/// Describes what a backup without a flush lacks.
pub(super) fn unflushed_lines(config: &Config) -> String {
    let age = format_duration(config.ingester.max_block_age);
    format!("the lines that are only in the write-ahead log, normally at most its last {age}")
}

/// The flush of all logs of one store.
pub(super) struct StoreFlush<'a> {
    pub(super) config: &'a Config,
    pub(super) store: &'a Objects,
    pub(super) local: &'a LocalLog,
    pub(super) tie: LogTie,
}

/// The result of a [`StoreFlush`].
#[derive(Default)]
pub(super) struct FlushOutcome {
    /// A description of each log whose lines the backup will lack.
    pub(super) gaps: Vec<String>,
    /// True if a server has answered, and all logs that it knows of are flushed or read.
    pub(super) has_flushed: bool,
    /// True if a server outside a cluster has flushed to this store, so no other log belongs to it.
    pub(super) is_sole_writer: bool,
}

impl StoreFlush<'_> {
    /// Flushes the server, or all ingesters of its cluster. `say` gets a text for each success.
    ///
    /// # Errors
    /// The flags for the server are invalid.
    pub(super) async fn run(&self, server: &ServerArgs, say: impl Fn(&str)) -> Result<FlushOutcome, Error> {
        let first = server.addr.clone().unwrap_or_else(|| configured_url(self.config));
        let options = EndpointOptions { addr: Some(first.clone()), ..server.options() };
        let flusher =
            Flusher { asked: Arc::new(options.endpoint()?), options, has_secret: has_cluster_secret(self.config) };

        let ring: Ring = match HttpClient::new(Arc::clone(&flusher.asked)).get("/ring", &[("format", "json")]).await {
            Ok(body) => serde_json::from_slice(&body).unwrap_or_default(),
            Err(error) => {
                let gaps = self.without_server(&first, &error.into()).await;
                return Ok(FlushOutcome { gaps, ..FlushOutcome::default() });
            }
        };

        let mut gaps = Vec::new();
        for AwayLog { log, away, .. } in ring.away_logs.iter().filter(|away| !self.has_read(away)) {
            let who = if away.is_empty() { format!("the owner of WAL {log}") } else { away.join(", ") };
            gaps.push(self.gap(&who, "it is down; see `tailwater cluster`"));
        }

        let flusher = &flusher;
        let flushes = iter(ring.ingesters()).map(|ingester| async move { (ingester, flusher.flush(ingester).await) });
        let mut flushes = flushes.buffered(MAX_CONCURRENT_FLUSHES);

        let store = self.config.resolved_storage_url();
        let mut is_store_named = false;
        while let Some((ingester, flushed)) = flushes.next().await {
            let who = match ingester {
                Ingester::Single => &first,
                Ingester::Asked(member) | Ingester::Other(member) => &member.name,
            };

            match flushed {
                Ok(Some(other)) if other != store && !self.is_other_path_of_store(&other) => gaps.push(format!(
                    "{who} has flushed to {other}, not to {store}, so the backup may lack {}; name the server of this \
                     store with --addr",
                    unflushed_lines(self.config)
                )),
                Ok(named) => {
                    is_store_named |= named.is_some();
                    say(&format!("{who} has flushed"));
                }
                Err(error) => gaps.push(self.gap(who, &error.reason)),
            }
        }

        let is_local_log_foreign = is_store_named && self.tie == LogTie::Unproven;
        if gaps.is_empty() && !is_local_log_foreign && self.is_local_log_flushed() == Some(false) {
            gaps.push(self.local_gap(&format!("{first} is another server; name this one with --addr")));
        }

        let has_flushed = gaps.is_empty();
        Ok(FlushOutcome { gaps, has_flushed, is_sole_writer: is_store_named && ring.cluster.is_none() })
    }

    /// Returns true if the data folder has all lines of a log whose owner is away. A running
    /// replica may have more than a folder that was not closed, which may be a snapshot.
    fn has_read(&self, away: &AwayLog) -> bool {
        match self.local.end_of(&away.log) {
            LogEnd::Closed => true,
            LogEnd::Killed => away.running.is_empty(),
            LogEnd::Uncertain => false,
        }
    }

    /// Returns the gaps if the first server has not listed the ingesters.
    async fn without_server(&self, url: &str, error: &FlushError) -> Vec<String> {
        let may_be_running = match error.responder {
            Responder::Nobody => false,
            Responder::Proxy => !matches!(self.local, LocalLog::Stopped { .. }),
            Responder::Server => true,
        };
        if may_be_running {
            return vec![self.gap(url, &error.reason)];
        }
        if matches!(self.local, LocalLog::InUse(_)) {
            return vec![self.local_gap(&format!("{url}: {}", error.reason))];
        }

        let logs = match open_logs(self.store).await {
            Ok(logs) => logs,
            Err(error) => return vec![format!("the members with unflushed lines are unknown: {error}")],
        };
        if logs.is_empty() && matches!(self.local, LocalLog::Absent) {
            let folder = self.config.wal_dir();
            print_status(&escape::message(&format!(
                "warning: {url} has not flushed ({}), and {} has no write-ahead log of this store, so only the store \
                 is backed up",
                error.reason,
                folder.display()
            )));
        }

        let reason = format!("no member responds at {url}; start the cluster, or specify a member with --addr");
        let unread = logs.iter().filter(|(log, _)| self.local.end_of(log) == LogEnd::Uncertain);
        unread.map(|(_, owner)| self.gap(owner, &reason)).collect()
    }

    /// Returns whether the store has the lines that the server of the data folder had acknowledged
    /// when the command began. `None` if no such server runs, or it has no lines that it has noted.
    fn is_local_log_flushed(&self) -> Option<bool> {
        let LocalLog::InUse(acknowledged) = self.local else { return None };
        (*acknowledged > Seq::BEGINNING).then(|| LogFolder(self.config.wal_dir()).flushed() >= *acknowledged)
    }

    /// Returns true if the server of the data folder has evidently flushed, although the answer
    /// names another folder. A server in a container has its own path for the store.
    fn is_other_path_of_store(&self, named: &str) -> bool {
        self.config.is_storage_local() && !named.contains("://") && self.is_local_log_flushed() == Some(true)
    }

    fn gap(&self, who: &str, why: &str) -> String {
        format!("{who} has not flushed ({why}), so the backup lacks {}", unflushed_lines(self.config))
    }

    fn local_gap(&self, why: &str) -> String {
        self.gap(&format!("the server that runs on {}", self.config.wal_dir().display()), why)
    }
}

fn has_cluster_secret(config: &Config) -> bool {
    !config.cluster.secret.is_empty() || !config.cluster.secret_file.as_os_str().is_empty()
}

struct Flusher {
    /// The server that the user has named.
    asked: Arc<Endpoint>,
    options: EndpointOptions,
    /// True if only members can announce URLs.
    has_secret: bool,
}

impl Flusher {
    /// Returns the store that the ingester names.
    async fn flush(&self, ingester: Ingester<'_>) -> Result<Option<String>, FlushError> {
        let (Ingester::Asked(member) | Ingester::Other(member)) = ingester else {
            return store_of(post(Arc::clone(&self.asked), &[]).await?);
        };

        // The asked member is named too: a load balancer may pass this request to another one.
        let response = post(Arc::clone(&self.asked), &[("member", &member.name)]).await?;
        let is_answer_of_member = if response.headers.contains_key(MEMBER_HEADER) {
            response.status != StatusCode::NOT_IMPLEMENTED
        } else {
            matches!(ingester, Ingester::Asked(_))
        };

        if is_answer_of_member { store_of(response) } else { self.flush_directly(&member.http).await }
    }

    /// Asks a member at the URL that it announces.
    async fn flush_directly(&self, url: &str) -> Result<Option<String>, FlushError> {
        let failure = |reason: String| FlushError { reason, responder: Responder::Server };
        if url.is_empty() {
            return Err(failure("its release cannot prove its address without cluster.secret; upgrade it".to_owned()));
        }

        let why_withheld = match self.asked.with_addr(url) {
            Some(endpoint) if self.has_secret => return store_of(post(Arc::new(endpoint), &[]).await?),
            Some(_) => {
                "the configuration of this command has no cluster.secret, so an untrusted node may have announced it"
            }
            None => "it has no TLS",
        };

        // A member without access control needs no credentials.
        let tls = self.options.tls.clone();
        let anonymous = EndpointOptions { addr: Some(url.to_owned()), tls, ..EndpointOptions::default() };
        let endpoint = anonymous.endpoint().map_err(|error| failure(error.to_string()))?;

        let response = post(Arc::new(endpoint), &[]).await?;
        if matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Err(failure(format!(
                "{url} gets no credentials, because {why_withheld}; upgrade all members, which then ask each other"
            )));
        }
        store_of(response)
    }
}

async fn post(endpoint: Arc<Endpoint>, parameters: &[(&str, &str)]) -> Result<HttpResponse, ClientError> {
    let target = endpoint.target("/flush", parameters);
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("text/plain"))]);
    HttpClient::new(endpoint).post_to(&target, headers, Bytes::new()).await
}

/// Returns the store that the response to a successful flush names.
fn store_of(response: HttpResponse) -> Result<Option<String>, FlushError> {
    let store = response.headers.get(STORE_HEADER).map(|store| String::from_utf8_lossy(store.as_bytes()).into_owned());

    match response.success_body() {
        Err(error) if error.refusal_cause() != Some(RefusalCause::LinesHeld) => Err(error.into()),
        // Held blocks are in the store, so the backup has their lines.
        _ => Ok(store),
    }
}

/// The URL at which this machine reaches a server with this configuration.
pub(super) fn configured_url(config: &Config) -> String {
    let server = &config.server;
    let scheme = if server.http_tls.cert_file.as_os_str().is_empty() { "http" } else { "https" };
    let host = match server.http_listen_address.trim_matches(['[', ']']) {
        "" | "0.0.0.0" | "::" => "127.0.0.1".to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    format!("{scheme}://{host}:{}", server.http_listen_port)
}
