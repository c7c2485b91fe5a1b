//! The jobs of an import: plan the slices of a day, copy a slice, and count a day.
//!
//! Invariants:
//! * A line is pushed unless the destination has shown it, as often as the source has it. In doubt
//!   it is pushed, because the destination's queries count a repeated entry once.
//! * Equal entries are in the same push.
//! * A worker has one request in flight, and one page of each server in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tailwater_client::HttpClient;
use tailwater_client::push::sender::DELETED_LINES_ADVICE;
use tailwater_client::push::{Action, Body, BodyBuilder, Outcome, PushError, PushErrorKind, Retrier, RetryPolicy};
use tailwater_client::response::LogEntry;
use tailwater_model::format::format_count;
use tailwater_model::{Category, Labels};

use crate::entry::{self, Fingerprint, SERVICE_NAME};
use crate::query::Query;
use crate::reader::{Gap, Reader};
use crate::scan::{Page, Scan};
use crate::spans::{self, Span};
use crate::{Error, Options, Progress, Selector, Side, divide, survey};

/// The work that an interruption can undo, per worker.
const MAX_SLICE: Duration = Duration::from_mins(15);
const MIN_SLICE: Duration = Duration::from_secs(1);
/// A short span has this many slices per worker, so that all have work until near the end.
const SLICES_PER_WORKER: u32 = 4;
/// The size at which a push ends with its next timestamp. It is well below the default burst sizes.
const PUSH_BYTES: usize = 1 << 20;
/// Most divisions of a query that keeps failing, per slice. One bad stream of 10,000 takes about
/// 20.
const MAX_DIVISIONS: usize = 128;

/// Retries of its parts. The whole has shown that waiting does not help.
const RETRIES_OF_PARTS: u32 = 1;

const MAX_REFUSAL_CHARS: usize = 1000;

pub(crate) enum Job {
    Plan(Span),
    Copy(Span, Arc<[Query]>),
    Count(Span),
}

impl Job {
    pub(crate) fn span(&self) -> &Span {
        match self {
            Self::Plan(span) | Self::Copy(span, _) | Self::Count(span) => span,
        }
    }
}

pub(crate) enum Done {
    Planned { slices: Vec<Job>, has_gap: bool },
    Copied { refused_lines: u64, dropped_lines: u64, has_gap: bool },
    Counted { source_lines: u64, destination_lines: u64, is_partial: bool },
}

/// The occurrences of one entry on both servers.
#[derive(Default)]
struct Copies {
    wanted: u64,
    stored: u64,
}

pub(crate) struct Worker {
    source: Reader,
    destination: Reader,
    pushes: Retrier<HttpClient>,
    selector: Selector,
    parallel: u32,
    max_retries: u32,
    progress: Arc<Progress>,
}

impl Worker {
    pub(crate) fn new(source: &Reader, destination: &Reader, options: &Options) -> Self {
        let http = HttpClient::new(destination.endpoint()).with_only_backfill();
        Self {
            source: source.another(),
            destination: destination.another(),
            pushes: Retrier::new(http, RetryPolicy::import(options.retries)),
            selector: options.selector.clone(),
            parallel: options.parallel.get(),
            max_retries: options.retries,
            progress: Arc::clone(&source.progress),
        }
    }

    pub(crate) async fn run(&mut self, job: &Job) -> Result<Done, Error> {
        match job {
            Job::Plan(span) => self.plan(span).await,
            Job::Copy(span, queries) => self.copy(span, queries).await,
            Job::Count(span) => self.count(span).await,
        }
    }

    async fn plan(&mut self, span: &Span) -> Result<Done, Error> {
        let parts = survey::parts(&mut self.source, &self.selector, span).await?;
        let first = parts.iter().map(|part| part.first).min().unwrap_or(span.end);
        let queries: Arc<[Query]> = parts.into_iter().map(|part| part.query).collect();

        let occupied = first..span.end;
        let length = spans::length(&occupied) / self.parallel.saturating_mul(SLICES_PER_WORKER);
        let mut slices = vec![Job::Copy(span.start..first, Arc::default())];
        for slice in spans::cut(&occupied, length.clamp(MIN_SLICE, MAX_SLICE)) {
            slices.push(Job::Copy(slice, Arc::clone(&queries)));
        }

        slices.retain(|slice| !slice.span().is_empty());
        Ok(Done::Planned { slices, has_gap: report_gaps(&mut self.source, "may be missing") })
    }

    async fn count(&mut self, span: &Span) -> Result<Done, Error> {
        let source_lines = survey::count(&mut self.source, &self.selector, span).await?;
        let destination_lines = survey::count(&mut self.destination, &self.selector, span).await?;

        let mut is_partial = false;
        for reader in [&mut self.source, &mut self.destination] {
            is_partial |= report_gaps(reader, "cannot be compared");
        }
        Ok(Done::Counted { source_lines, destination_lines, is_partial })
    }

    async fn copy(&mut self, span: &Span, queries: &[Query]) -> Result<Done, Error> {
        let mut refused_lines = 0;
        for query in queries {
            refused_lines += self.copy_around_faults(query, span).await?;
        }
        let dropped_lines = self.pushes.destination().take_dropped_lines();
        let mut status = self.progress.update();
        status.copied_lines = status.copied_lines.saturating_sub(dropped_lines);
        drop(status);
        Ok(Done::Copied { refused_lines, dropped_lines, has_gap: report_gaps(&mut self.source, "may be missing") })
    }

    /// Divides a query where it fails, so that one unreadable stream costs no other its lines.
    /// Returns the number of refused lines.
    async fn copy_around_faults(&mut self, query: &Query, span: &Span) -> Result<u64, Error> {
        let mut gaps = self.source.take_gaps();
        let mut parts = VecDeque::from([(query.clone(), span.clone())]);
        let mut divisions = 0;
        let mut refused_lines = 0;

        while let Some((query, span)) = parts.pop_front() {
            let mut scan = Scan::new(query.clone(), span.clone());
            while let Some(page) = scan.next(&mut self.source).await? {
                self.check_categories(&page.entries, &span).await?;
                let missing = self.missing_entries(page).await?;
                refused_lines += self.push(&missing).await?;
            }

            for mut gap in self.source.take_gaps() {
                let streams = if gap.is_fault { self.source.streams(&query, &gap.span).await } else { None };
                let streams = streams.unwrap_or_default();
                if divisions < MAX_DIVISIONS
                    && let Some(halves) = divide::by_labels(&query, streams.iter().map(Labels::iter))
                {
                    divisions += 1;
                    parts.extend(halves.map(|half| (half, gap.span.clone())));
                    self.source.max_retries = self.max_retries.min(RETRIES_OF_PARTS);
                    continue;
                }

                match (streams.first(), streams.len()) {
                    (None, _) => {}
                    (Some(only), 1) => gap.reason += &format!("\n  they are of the stream {only}"),
                    (Some(first), count) => gap.reason += &format!("\n  they are of {count} streams, such as {first}"),
                }
                gaps.push(gap);
            }
        }

        self.source.max_retries = self.max_retries;
        self.source.gaps = gaps;
        Ok(refused_lines)
    }

    /// Refuses a source that returns metadata as labels, each value of which would be a stream.
    async fn check_categories(&mut self, entries: &[LogEntry], span: &Span) -> Result<(), Error> {
        let pairs = || entries.iter().flat_map(|entry| entry.labels.pairs());
        if pairs().any(|pair| pair.category != Category::Stream) {
            return Ok(());
        }

        let unlisted = |source: &Reader| {
            pairs()
                .map(|pair| &*pair.name)
                .find(|name| !name.starts_with("__") && !source.stream_labels.contains(*name))
        };
        if unlisted(&self.source).is_some() {
            self.source.stream_labels = survey::label_names(&mut self.source, span).await?;
        }

        match unlisted(&self.source) {
            Some(name) if self.source.gaps.is_empty() => Err(Error::Failed(format!(
                "the source returns {name} as a label of a stream, but does not list it as one, so its structured \
                 metadata cannot be told from its labels\n  a proxy must pass on the header \
                 X-Loki-Response-Encoding-Flags, which Loki knows since 3.0"
            ))),
            _ => Ok(()),
        }
    }

    /// The entries of a page that the destination lacks.
    async fn missing_entries(&mut self, page: Page) -> Result<Vec<LogEntry>, Error> {
        let Page { mut query, mut entries } = page;
        let Some((first, last)) = entries.first().zip(entries.last()) else { return Ok(entries) };
        let span = first.timestamp..spans::instant(last.timestamp).end;
        if !entries.iter().all(entry::has_service_name) {
            query = query.without_matchers_of(SERVICE_NAME);
        }

        let fingerprints: Vec<Fingerprint> = entries.iter().map(entry::fingerprint).collect();
        let mut copies = HashMap::<Fingerprint, Copies>::new();
        for fingerprint in &fingerprints {
            copies.entry(*fingerprint).or_default().wanted += 1;
        }

        let mut scan = Scan::new(query, span);
        while let Some(stored) = scan.next(&mut self.destination).await? {
            let names = |entry| [Some(entry::fingerprint(entry)), entry::fingerprint_before_naming(entry)];
            for fingerprint in stored.entries.iter().flat_map(names).flatten() {
                if let Some(copies) = copies.get_mut(&fingerprint) {
                    copies.stored += 1;
                }
            }
        }
        // The lines in them are pushed, and the comparison reports them.
        self.destination.take_gaps();

        let mut is_missing = fingerprints.iter().map(|key| copies[key].stored < copies[key].wanted);
        entries.retain(|_| is_missing.next().unwrap_or(true));
        self.progress.update().present_lines += (fingerprints.len() - entries.len()) as u64;
        Ok(entries)
    }

    /// Pushes entries that are sorted by time, and returns the number of refused ones.
    async fn push(&mut self, entries: &[LogEntry]) -> Result<u64, Error> {
        let mut refused_lines = 0;
        let mut start = 0;
        let mut bytes = 0;

        for (index, entry) in entries.iter().enumerate() {
            bytes += entry.line.len()
                + entry.labels.in_category(Category::Metadata).map(|pair| pair.value.len()).sum::<usize>();
            let next = entries.get(index + 1);
            if next.is_none_or(|next| bytes >= PUSH_BYTES && next.timestamp != entry.timestamp) {
                refused_lines += self.push_once(&entries[start..=index]).await?;
                start = index + 1;
                bytes = 0;
            }
        }
        Ok(refused_lines)
    }

    async fn push_once(&mut self, entries: &[LogEntry]) -> Result<u64, Error> {
        let body = encode(entries).ok_or_else(|| Error::Failed("the source's lines fit into no push".to_owned()))?;
        let lines = body.lines;
        let bytes: u64 = entries.iter().map(|entry| entry.line.len() as u64).sum();

        let progress = &self.progress;
        let max_retries = self.max_retries;
        let mut refused_lines = 0;
        let mut failure = None;
        let report = |part: &Body, outcome| match outcome {
            Outcome::Accepted => {}
            Outcome::Retry(error, action) => announce_retry(progress, &error, action, max_retries),
            Outcome::Stop(error) if error.kind != PushErrorKind::Throttled => failure = Some(error),
            // A rate limit that never passes a line must not hold up all later ones.
            Outcome::Drop(error) | Outcome::Stop(error) => {
                let lines = error.refused_lines.filter(|lines| *lines > 0).unwrap_or(part.lines).min(part.lines);
                refused_lines += lines;
                announce_refusal(progress, &error, lines);
            }
        };
        self.pushes.send(body, std::future::pending(), report).await;
        if self.pushes.destination().take_deleted_lines() > 0 {
            progress.warn(DELETED_LINES_ADVICE);
        }

        if let Some(error) = failure {
            return Err(Error::Failed(format!("a push to the destination has failed: {error}")));
        }
        if self.pushes.has_given_up() {
            let text = "the destination keeps rejecting pushes with 429\n  raise its rate limits and burst sizes, \
                 and run the import again";
            return Err(Error::Failed(text.to_owned()));
        }

        let mut status = progress.update();
        status.copied_lines += lines - refused_lines;
        status.copied_bytes += bytes * (lines - refused_lines) / lines.max(1);
        Ok(refused_lines)
    }
}

fn encode(entries: &[LogEntry]) -> Option<Body> {
    let mut builder = BodyBuilder::default();
    let mut numbers = HashMap::<Labels, usize>::new();
    for entry in entries {
        let stream = entry::stream(entry);
        let metadata = entry::metadata(entry, &stream);
        let number = *numbers.entry(stream).or_insert_with_key(|stream| builder.add_stream(stream));
        builder.add_entry(number, entry.timestamp, entry.line.as_bytes(), &metadata);
    }
    Some(Body { keeps_equal_entries: true, ..builder.finish()? })
}

/// Prints the gaps of a reader, and returns true if it had any.
fn report_gaps(reader: &mut Reader, consequence: &str) -> bool {
    let gaps = reader.take_gaps();
    let of_tenant = reader.endpoint().tenant().map(|tenant| format!(" of {tenant}")).unwrap_or_default();
    for Gap { span, reason, .. } in &gaps {
        reader.progress.warn(&format!("lines{of_tenant} {} {consequence}: {reason}", spans::describe(span)));
    }
    !gaps.is_empty()
}

fn announce_retry(progress: &Progress, error: &PushError, action: Action, max_retries: u32) {
    let side = Side::Destination;
    match (action, error.slowdown()) {
        (Action::Throttle, Some(slowdown)) => {
            progress.warn_of("rate", &format!("the import is {slowdown}{}", error.hint()));
            progress.slow_down(slowdown);
        }
        (Action::Throttle, None) => progress.slow_down(format!("waiting for {side}")),
        (Action::Retry, _) => {
            let text =
                format!("a push to {side} has failed: {error}\n  retrying up to {max_retries} times (--retries)");
            progress.warn_of(&format!("retry {side} {:?}", error.status), &text);
            progress.slow_down(format!("waiting for {side}"));
        }
        _ => {}
    }
}

/// Prints each reason of a refusal, the first time that it occurs.
fn announce_refusal(progress: &Progress, error: &PushError, lines: u64) {
    let lines = format_count(lines, "line");
    let bound = if error.refused_lines.is_some() { "" } else { "up to " };
    let advice = error.backfill_advice.filter(|_| !error.text.contains("beyond retention"));
    let advice = advice.map_or_else(|| error.hint(), |advice| format!("\n  {advice}"));

    for reason in error.reasons() {
        let text = format!("the destination rejected {bound}{lines} of a push: {reason:.MAX_REFUSAL_CHARS$}{advice}");
        progress.warn_of(&wording(reason), &text);
    }
}

/// The letters of a reason that are the same for all streams and lines.
fn wording(reason: &str) -> String {
    let before = reason.split('{').next().unwrap_or_default();
    let after = reason.rsplit('}').next().unwrap_or_default();
    let after = after.split(':').next().unwrap_or_default();
    before.chars().chain(after.chars()).filter(char::is_ascii_lowercase).take(MAX_REFUSAL_CHARS).collect()
}
