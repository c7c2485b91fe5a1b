//! Sources that only Promtail files have: pushes of other agents, and GELF.

pub(crate) mod gelf;
pub(crate) mod push;

use std::io;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_source::scrape::Job;
use tailwater_source::{NoticeKind, Sink};

const BIND_DELAY: Duration = Duration::from_secs(1);

/// Binds a socket, and retries until that works. Returns `None` if the sink is stopped first.
async fn bind<T, F: Future<Output = io::Result<T>>>(
    url: &str,
    job: &Job,
    sink: &Sink,
    attempt: impl Fn() -> F,
) -> Option<T> {
    loop {
        match attempt().await {
            Ok(socket) => {
                job.set_ready();
                sink.notify(NoticeKind::Started, job.name(), format!("listening on {url}"));
                return Some(socket);
            }
            Err(error) => sink.notify(NoticeKind::Error, job.name(), format!("cannot listen on {url}: {error}")),
        }
        sink.until_stopped(tokio::time::sleep(BIND_DELAY)).await?;
    }
}

/// The first of `count` times of arrival. No two are equal, since servers take equal entries for
/// one.
fn arrival_times(count: usize) -> Timestamp {
    static NEXT: AtomicI64 = AtomicI64::new(0);
    NEXT.fetch_max(Timestamp::now().0, Ordering::Relaxed);
    Timestamp(NEXT.fetch_add(count as i64, Ordering::Relaxed))
}
