//! Promtail's pages and metrics. Counters of clients last through a reload.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use parking_lot::Mutex;
use tailwater_agent::{Body, Fanout, Response};
use tailwater_net::prometheus::{BUCKETS, Histogram, Page};
use tailwater_source::scrape::{FileStatus, FileTarget, Job};
use tailwater_source::{Counts, Sink};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::stages::{LINE_TOO_LONG, Registry, STREAM_LIMITED};
use crate::{Error, Server};

const REASONS: [&str; 4] = ["ingester_error", LINE_TOO_LONG, "rate_limited", STREAM_LIMITED];
/// Further tenants are counted together, without a name.
const MAX_TENANTS: usize = 10_000;

#[derive(Default)]
struct HostCounts {
    sent: (u64, u64),
    encoded_bytes: u64,
    durations: BTreeMap<i32, Histogram>,
}

#[derive(Clone, Default)]
struct TenantCounts {
    retries: u64,
    /// Lines and bytes for each of [`REASONS`].
    dropped: [(u64, u64); 4],
}

/// The counters of all clients.
#[derive(Default)]
pub(crate) struct Counters {
    hosts: Mutex<BTreeMap<String, HostCounts>>,
    tenants: Mutex<BTreeMap<(String, String), TenantCounts>>,
}

impl Counters {
    /// Creates the series of a client at 0.
    pub(crate) fn add_client(&self, host: &str, tenant: &str) {
        self.hosts.lock().entry(host.to_owned()).or_default();
        self.tenants.lock().entry((host.to_owned(), tenant.to_owned())).or_default();
    }

    pub(crate) fn count_push(
        &self,
        host: &str,
        tenant: &str,
        body: &Body,
        (status, response): (i32, &Response),
        took: Duration,
    ) {
        let (mut hosts, mut tenants, bytes) = (self.hosts.lock(), self.tenants.lock(), body.bytes.len() as u64);
        let key = Some((host.to_owned(), tenant.to_owned()))
            .filter(|key| tenants.len() < MAX_TENANTS || tenants.contains_key(key));
        let tenant = tenants.entry(key.unwrap_or_else(|| (host.to_owned(), String::new()))).or_default();
        let host = hosts.entry(host.to_owned()).or_default();
        host.durations.entry(status).or_default().observe(&BUCKETS, took.as_secs_f64());
        let refused = match response {
            Response::Stored => 0,
            Response::Refused(_, lines) => lines.unwrap_or(body.lines).min(body.lines),
            _ => return tenant.retries += 1,
        };
        let (dropped, refused_bytes) =
            (&mut tenant.dropped[if status == 429 { 2 } else { 0 }], bytes * refused / body.lines.max(1));
        *dropped = (dropped.0 + refused, dropped.1 + refused_bytes);
        host.sent = (host.sent.0 + body.lines - refused, host.sent.1 + bytes - refused_bytes);
        host.encoded_bytes += bytes;
    }
}

pub(crate) struct RunningJob {
    pub(crate) job: Arc<Job>,
    pub(crate) sink: Arc<Sink>,
    pub(crate) description: String,
    pub(crate) targets: watch::Receiver<Vec<FileTarget>>,
}

/// The jobs of one reading of the file.
pub(crate) struct Running {
    pub(crate) server: Server,
    pub(crate) jobs: Vec<RunningJob>,
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) metrics: Arc<Registry>,
    /// The host and tenant of each client.
    pub(crate) clients: Vec<(String, String)>,
    pub(crate) shown: String,
}

/// A request to read the file again. The answer is the problem with the new one.
pub(crate) type ReloadRequest = oneshot::Sender<Result<(), String>>;

/// See the module documentation.
#[derive(Default)]
pub struct Status {
    pub(crate) counters: Arc<Counters>,
    pub(crate) running: Mutex<Option<Arc<Running>>>,
    /// The numbers of successful and of failed reloads.
    reloads: Mutex<[u64; 2]>,
}

impl Status {
    /// Serves until the process ends. Returns the address, and the requests to reload.
    ///
    /// # Errors
    /// [`Error::Listen`].
    pub async fn serve(self: &Arc<Self>, address: &str) -> Result<(SocketAddr, mpsc::Receiver<ReloadRequest>), Error> {
        let failed = |error| Error::Listen(address.to_owned(), error);
        let (listener, status) = (TcpListener::bind(address).await.map_err(failed)?, Arc::clone(self));
        let (local, (reload, requests)) = (listener.local_addr().map_err(failed)?, mpsc::channel(1));
        tokio::spawn(crate::http::serve(listener, move |request| {
            let (status, reload) = (Arc::clone(&status), reload.clone());
            async move { status.respond(request.method().clone(), request.uri().path().to_owned(), reload).await }
        }));
        Ok((local, requests))
    }

    /// Counts an attempt to read the file again.
    pub fn count_reload(&self, is_valid: bool) {
        self.reloads.lock()[usize::from(!is_valid)] += 1;
    }

    async fn respond(&self, method: Method, path: String, reload: mpsc::Sender<ReloadRequest>) -> (u16, String) {
        let Some(running) = self.running.lock().clone() else { return (503, "starting\n".to_owned()) };
        let path = path.trim_matches('/');
        match path.strip_prefix(&running.server.prefix).unwrap_or(path).trim_start_matches('/') {
            "metrics" => (200, self.metrics(&running)),
            "ready" if running.server.checks_targets && !running.jobs.iter().any(|job| job.job.is_ready()) => (
                500,
                "Not ready: no log is being read. Check the permissions, and the scrape_configs at /targets\n"
                    .to_owned(),
            ),
            "ready" => (200, "Ready\n".to_owned()),
            "" | "targets" | "service-discovery" => (200, running.targets()),
            "config" => (200, running.shown.clone()),
            "reload" if running.server.allows_reload && [Method::POST, Method::GET].contains(&method) => {
                let (request, answer) = oneshot::channel();
                drop((reload.send(request).await, running));
                match answer.await {
                    Ok(Ok(())) => (200, String::new()),
                    Ok(Err(problem)) => (500, problem + "\n"),
                    Err(_) => (503, "stopping\n".to_owned()),
                }
            }
            _ => (404, "the agent serves /metrics, /ready, /targets and /config\n".to_owned()),
        }
    }

    fn metrics(&self, running: &Running) -> String {
        let mut page = Page::default();
        page.family("promtail_build_info", "gauge", "The version of the program.");
        page.sample(&[("program", "tailwater"), ("version", env!("CARGO_PKG_VERSION"))], 1.0);
        let [succeeded, failed] = *self.reloads.lock();
        page.family("promtail_config_reload_success_total", "counter", "Reloads of the file.")
            .sample(&[], succeeded as f64);
        page.family("promtail_config_reload_fail_total", "counter", "Reloads of an invalid file.")
            .sample(&[], failed as f64);
        running.write_sources(&mut page);
        let (mut dropped, mut tenants) = (running.fanout.dropped(), self.counters.tenants.lock().clone());
        for at in [1, 3] {
            let amount = dropped.remove(REASONS[at]).unwrap_or_default();
            running.clients.iter().for_each(|client| tenants.entry(client.clone()).or_default().dropped[at] = amount);
        }
        page.family("logentry_dropped_lines_total", "counter", "Lines that stages dropped.");
        dropped.iter().for_each(|(reason, (lines, _))| page.sample(&[("reason", reason)], *lines as f64));
        for (unit, is_lines) in [("entries", true), ("bytes", false)] {
            let part = |(lines, bytes): (u64, u64)| if is_lines { lines } else { bytes } as f64;
            page.family(&format!("promtail_sent_{unit}_total"), "counter", &format!("The {unit} that servers stored."));
            self.counters
                .hosts
                .lock()
                .iter()
                .for_each(|(host, counts)| page.sample(&[("host", host)], part(counts.sent)));
            page.family(
                &format!("promtail_dropped_{unit}_total"),
                "counter",
                &format!("The {unit} that were given up."),
            );
            for ((host, tenant), counts) in &tenants {
                for (reason, amount) in REASONS.into_iter().zip(counts.dropped) {
                    page.sample(&[("host", host), ("reason", reason), ("tenant", tenant)], part(amount));
                }
            }
        }
        page.family("promtail_batch_retries_total", "counter", "Pushes that were repeated.");
        tenants.iter().for_each(|((host, tenant), counts)| {
            page.sample(&[("host", host), ("tenant", tenant)], counts.retries as f64)
        });
        let hosts = self.counters.hosts.lock();
        page.family("promtail_encoded_bytes_total", "counter", "Bytes of pushes.");
        hosts.iter().for_each(|(host, counts)| page.sample(&[("host", host)], counts.encoded_bytes as f64));
        page.family("promtail_request_duration_seconds", "histogram", "Durations of pushes.");
        for (host, counts) in hosts.iter() {
            for (status, durations) in &counts.durations {
                page.histogram(&[("host", host), ("status_code", &status.to_string())], &BUCKETS, durations);
            }
        }
        drop(hosts);
        let disk_bytes = running.fanout.deliveries().iter().map(|delivery| delivery.disk_bytes).sum::<u64>();
        page.family("tailwater_agent_disk_buffer_bytes", "gauge", "Batches that wait on disk.")
            .sample(&[], disk_bytes as f64);
        running.metrics.write(&mut page);
        page.into_text()
    }
}

impl Running {
    fn write_sources(&self, page: &mut Page) {
        let files: BTreeMap<_, _> = self.jobs.iter().flat_map(|job| job.job.files()).collect();
        let mut write_files = |name, kind, help, value: fn(&FileStatus) -> u64| {
            page.family(name, kind, help);
            files.iter().for_each(|(path, file)| page.sample(&[("path", path)], value(file) as f64));
        };
        write_files("promtail_read_bytes_total", "gauge", "The position in a file.", |file| file.offset);
        write_files("promtail_file_bytes_total", "gauge", "The size of a file.", |file| file.size);
        write_files("promtail_read_lines_total", "counter", "Lines read from a file.", |file| file.lines);
        page.family("promtail_files_active_total", "gauge", "Files that are being read.")
            .sample(&[], files.len() as f64);
        let targets = self.jobs.iter().map(|job| job.targets.borrow().len()).sum::<usize>();
        page.family("promtail_targets_active_total", "gauge", "Targets with files.").sample(&[], targets as f64);
        let ledgers: Vec<_> = self.jobs.iter().map(|job| (job.job.name(), job.sink.ledger())).collect();
        let mut write_jobs = |name: &str, help, value: fn(&Counts) -> u64| {
            page.family(&format!("tailwater_agent_{name}"), "counter", help);
            ledgers.iter().for_each(|(job, ledger)| page.sample(&[("source", job)], ledger.sum(value) as f64));
        };
        write_jobs("read_lines_total", "Entries read.", |counts| counts.lines);
        write_jobs("dropped_lines_total", "Lines known to be lost.", |counts| counts.dropped);
        write_jobs("gaps_total", "Places at which lines may be missing.", |counts| counts.gaps);
        write_jobs("source_errors_total", "Failed attempts to read.", |counts| counts.errors);
    }

    fn targets(&self) -> String {
        let mut lines = Vec::new();
        for RunningJob { job, description, targets, .. } in &self.jobs {
            lines.push(format!(
                "{} ({}): {description}",
                job.name(),
                if job.is_ready() { "ready" } else { "not ready" }
            ));
            lines.extend(targets.borrow().iter().map(|target| format!("  target {} {}", target.path, target.labels)));
            lines.extend(
                job.files().iter().map(|(path, file)| format!("  file {path} at {} of {}", file.offset, file.size)),
            );
        }
        lines.join("\n") + "\n"
    }
}
