//! Imitations of both clients at a real querier and ingester, with paused time.

use std::ops::Range;

use prometheus_client::registry::Registry;
use tailwater_config::Config;
use tailwater_ingester::Ingester;
use tailwater_model::{LabelSet, Labels, Limits, ManualClock, TenantId, TenantIds, Timestamp};
use tailwater_querier::{EndReason, OnSlow, ResumeMode, StaticLogSet};
use tailwater_visibility::Views;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::frame::{FrameEncoder, TailEncoding, decode_tail};
use tailwater_wire::log::LogReader;
use tailwater_wire::push::{PushEntry, decode_snappy, encode_request};
use tempfile::TempDir;

use super::*;

const QUERY: &str = r#"{app="a"}"#;
const SECOND: i64 = 1_000_000_000;
const WHOLE_SECOND: i64 = 1_800_000_000 * SECOND;
const LIMIT: usize = 30;
const UNKNOWN: [&str; 1] = ["position_unknown"];

struct Member {
    ingester: Arc<Ingester>,
    querier: Arc<Querier>,
    bookmarks: Arc<Bookmarks>,
    limits: Arc<dyn TenantLimits>,
    clock: Arc<ManualClock>,
    folder: TempDir,
}

fn load_bookmarks(folder: &TempDir, clock: &Arc<ManualClock>) -> Arc<Bookmarks> {
    let config = Config { data_dir: folder.path().into(), ..Config::default() };
    Bookmarks::load(&config, Arc::clone(clock) as _, Default::default())
}

impl Member {
    fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    fn with_limits(limits: Limits) -> Self {
        let limits: Arc<dyn TenantLimits> = Arc::new(Arc::new(limits));
        let clock = Arc::new(ManualClock::new(Timestamp(WHOLE_SECOND + 1)));
        let ingester = Ingester::new(Default::default(), Arc::clone(&limits), Arc::clone(&clock) as _);
        let logs = StaticLogSet::new(vec![Arc::clone(&ingester) as Arc<dyn LogReader>]);
        let querier = Querier::new(Default::default(), logs, Arc::clone(&limits), Arc::clone(&clock) as _);

        let folder = tempfile::tempdir().unwrap();
        Self { ingester, querier, bookmarks: load_bookmarks(&folder, &clock), limits, clock, folder }
    }

    /// Continues with the bookmarks that were last saved.
    fn restart(&mut self) {
        self.bookmarks = load_bookmarks(&self.folder, &self.clock);
    }

    /// Continues without bookmarks, as another member would.
    fn fail_over(&mut self) {
        self.folder = tempfile::tempdir().unwrap();
        self.restart();
    }

    /// Pushes lines with rising timestamps, which are no whole seconds.
    async fn push(&self, numbers: Range<i64>) {
        self.clock.advance(Duration::from_millis(1));
        let now = self.clock.now().nanos();
        let lines: Vec<_> = numbers.map(|number| (now + number, number.to_string())).collect();
        self.push_lines(&lines).await;
        self.clock.advance(Duration::from_millis(1));
    }

    async fn push_at(&self, timestamp: i64, number: i64) {
        self.push_lines(&[(timestamp, number.to_string())]).await;
    }

    async fn push_lines(&self, lines: &[(i64, String)]) {
        let entries = lines.iter().map(|(timestamp, line)| PushEntry {
            timestamp: Timestamp(*timestamp),
            line: line.as_bytes(),
            metadata: &[],
        });
        let body = encode_request([(QUERY, entries)]).unwrap();
        let push = decode_snappy(&body, &BodyLimits::default()).unwrap();
        self.ingester.push(&TenantId::parse("t").unwrap(), push, Some(&body)).await.unwrap();
    }

    async fn open(&self, viewer: Viewer, query: &str, start: Timestamp) -> Result<AdaptedTail, Error> {
        let expr = tailwater_logql::parse_log(query).unwrap();
        let request = TailRequest {
            views: Views::unrestricted(TenantIds::parse("t").unwrap()),
            owner: None,
            query: Arc::new(expr.compile_for_querier().unwrap()),
            expr,
            limit: LIMIT,
            start,
            delay_for: Duration::ZERO,
            encoding: TailEncoding::v1([]),
            on_slow: OnSlow::Wait,
            resume: ResumeMode::Disabled,
            notices: false,
            is_internal: false,
        };
        let services = Services {
            querier: &self.querier,
            bookmarks: &self.bookmarks,
            limits: self.limits.as_ref(),
            clock: &(Arc::clone(&self.clock) as _),
            metrics: &Metrics::register(&mut Registry::default()),
            is_clustered: true,
        };
        AdaptedTail::open(&services, request, viewer).await
    }

    /// A logcli with the default `--since`.
    fn new_logcli(&self) -> Reader {
        self.clock.advance(Duration::from_nanos(1));
        Reader::from(self.clock.now().nanos() - 3600 * SECOND)
    }
}

/// The output of a client.
struct Reader {
    query: &'static str,
    start: Timestamp,
    lines: Vec<String>,
    reports: Vec<String>,
}

impl Reader {
    fn from(start: i64) -> Self {
        Self { query: QUERY, start: Timestamp(start), lines: Vec::new(), reports: Vec::new() }
    }

    async fn try_connect(&self, member: &Member) -> Result<AdaptedTail, Error> {
        let form = Form::default().with("query", self.query).with("start", &self.start.nanos().to_string());
        member.open(Viewer::logcli(&form, &HeaderMap::new(), None), self.query, self.start).await
    }

    /// Connects as logcli, and reads all that there is.
    async fn connect(&mut self, member: &Member) -> AdaptedTail {
        let mut tail = self.try_connect(member).await.unwrap();
        self.read(&mut tail).await;
        tail
    }

    async fn read(&mut self, tail: &mut AdaptedTail) {
        while self.read_frame(tail).await {}
    }

    /// Returns false if no frame comes.
    async fn read_frame(&mut self, tail: &mut AdaptedTail) -> bool {
        let Ok(event) = tokio::time::timeout(3 * CHECK_INTERVAL, tail.next()).await else { return false };
        let SessionEvent::Frame(bytes) = event else { panic!("{event:?}") };
        let frame = decode_tail(&bytes).unwrap();
        assert_eq!(frame.resume, None);

        for entry in frame.streams.into_iter().flat_map(|stream| stream.entries) {
            self.start = entry.timestamp;
            self.lines.push(entry.line);
        }
        self.reports.extend(frame.dropped.iter().map(|dropped| dropped.labels["reason"].clone()));
        true
    }

    #[track_caller]
    fn assert_shown(&self, numbers: impl IntoIterator<Item = i64>, reports: &[&str]) {
        let lines: Vec<_> = numbers.into_iter().map(|number| number.to_string()).collect();
        assert_eq!(self.lines, lines);
        assert_eq!(self.reports, reports);
    }

    fn take_notices(&mut self) -> Vec<String> {
        self.lines.drain(..).filter(|line| line.starts_with("[tailwater]")).collect()
    }
}

/// Takes the frames of a tail, which then never reach the client.
async fn lose_frames(tail: &mut AdaptedTail) {
    Reader::from(0).read(tail).await;
}

#[tokio::test(start_paused = true)]
async fn logcli_gets_every_line_once_after_each_end() {
    let max_duration = TailEnd::Session(EndReason::MaxDuration);
    for end in [TailEnd::Stalled, TailEnd::Shutdown, TailEnd::Disconnected, max_duration] {
        for printed in [0, 5] {
            let mut member = Member::new();
            let mut logcli = member.new_logcli();
            let mut tail = logcli.connect(&member).await;
            if printed > 0 {
                member.push(0..printed).await;
                logcli.read(&mut tail).await;
            }
            tail.finish(&end);

            member.bookmarks.save().await;
            member.restart();
            member.clock.advance(Duration::from_secs(600));
            member.push(printed..250).await;
            member.push_at(WHOLE_SECOND - SECOND, 250).await;
            logcli.connect(&member).await;

            logcli.lines.sort_by_key(|line| line.parse::<i64>().unwrap());
            logcli.assert_shown(0..251, &[]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn logcli_gets_frames_again_that_were_lost() {
    let member = Member::new();
    let mut logcli = member.new_logcli();
    let mut tail = logcli.connect(&member).await;
    member.push(0..5).await;
    logcli.read(&mut tail).await;

    member.push(5..300).await;
    lose_frames(&mut tail).await;
    tail.finish(&TailEnd::Disconnected);

    logcli.connect(&member).await;
    logcli.assert_shown(0..300, &[]);
}

#[tokio::test(start_paused = true)]
async fn logcli_gets_every_line_after_hundreds_of_lost_frames() {
    for (printed, lost, reports) in [(0, 100, &[][..]), (70, 512, &[]), (70, 600, &UNKNOWN)] {
        let member = Member::new();
        let mut logcli = Reader::from(WHOLE_SECOND - 1);
        let mut tail = logcli.connect(&member).await;
        for number in 0..printed + lost {
            member.push(number..number + 1).await;
            if number < printed {
                logcli.read(&mut tail).await;
            } else {
                lose_frames(&mut tail).await;
            }
        }
        tail.finish(&TailEnd::Disconnected);

        logcli.connect(&member).await;
        logcli.lines.sort_by_key(|line| line.parse::<i64>().unwrap());
        logcli.lines.dedup();
        logcli.assert_shown(0..printed + lost, reports);
    }
}

#[tokio::test(start_paused = true)]
async fn recurring_timestamp_does_not_skip_lost_frames() {
    for (between, reports) in [(0, &[][..]), (2, &[]), (20, &[]), (600, &UNKNOWN)] {
        let member = Member::new();
        let mut logcli = member.new_logcli();
        let mut tail = logcli.connect(&member).await;
        member.push_at(WHOLE_SECOND - 1, 0).await;
        logcli.read(&mut tail).await;

        for number in 1..=between {
            member.push(number..number + 1).await;
            lose_frames(&mut tail).await;
        }
        member.push_at(WHOLE_SECOND - 1, between + 1).await;
        lose_frames(&mut tail).await;
        tail.finish(&TailEnd::Disconnected);

        logcli.connect(&member).await;
        logcli.lines.sort_by_key(|line| line.parse::<i64>().unwrap());
        logcli.lines.dedup();
        logcli.assert_shown(0..between + 2, reports);
    }
}

#[tokio::test(start_paused = true)]
async fn logcli_resumes_before_the_unsaved_frames_of_a_crash() {
    for (saves_after_the_push, reports) in [(false, &[][..]), (true, &UNKNOWN)] {
        let mut member = Member::new();
        let mut logcli = member.new_logcli();
        let mut tail = logcli.connect(&member).await;
        member.push(0..5).await;
        if saves_after_the_push {
            member.bookmarks.save().await;
        }
        logcli.read(&mut tail).await;

        member.restart();
        member.push(5..100).await;
        logcli.connect(&member).await;
        logcli.assert_shown((0..5).chain(0..100), reports);
    }
}

#[tokio::test(start_paused = true)]
async fn logcli_keeps_its_bookmark_while_it_is_refused() {
    let member = Member::with_limits(Limits { max_concurrent_tail_requests: 1, ..Limits::default() });
    let mut logcli = member.new_logcli();
    logcli.connect(&member).await.finish(&TailEnd::Stalled);

    let other = member.new_logcli().connect(&member).await;
    assert!(logcli.try_connect(&member).await.is_err());
    other.finish(&TailEnd::ClosedByClient(None));

    member.push(0..100).await;
    logcli.connect(&member).await;
    logcli.assert_shown(0..100, &[]);
}

#[tokio::test(start_paused = true)]
async fn logcli_is_told_once_at_another_member() {
    let mut member = Member::new();
    member.push(0..1).await;
    let mut logcli = member.new_logcli();
    logcli.connect(&member).await;

    member.fail_over();
    member.push(1..100).await;
    // No history from the last printed line has this one.
    member.push_at(WHOLE_SECOND - SECOND, 100).await;
    logcli.connect(&member).await.finish(&TailEnd::Stalled);
    logcli.connect(&member).await;
    logcli.assert_shown((0..1).chain(0..100), &UNKNOWN);
}

#[tokio::test(start_paused = true)]
async fn report_that_was_not_written_is_repeated() {
    let member = Member::new();
    member.push_at(WHOLE_SECOND - 1, 0).await;
    let mut logcli = Reader::from(WHOLE_SECOND - 1);
    logcli.try_connect(&member).await.unwrap().finish(&TailEnd::Shutdown);

    logcli.connect(&member).await;
    logcli.assert_shown(0..1, &UNKNOWN);
}

#[tokio::test(start_paused = true)]
async fn report_to_an_abandoned_connection_is_repeated_once() {
    let member = Member::new();
    member.push_at(WHOLE_SECOND - 1, 0).await;
    let mut logcli = Reader::from(WHOLE_SECOND - 1);
    let mut abandoned = logcli.try_connect(&member).await.unwrap();
    lose_frames(&mut abandoned).await;
    abandoned.finish(&TailEnd::Disconnected);

    for _ in 0..2 {
        let mut tail = logcli.connect(&member).await;
        assert!(tokio::time::timeout(Duration::from_secs(40), tail.next()).await.is_err());
        tail.finish(&TailEnd::Disconnected);
        assert_eq!(logcli.reports, UNKNOWN);
    }
}

#[tokio::test(start_paused = true)]
async fn return_is_recognized_by_context_and_future_lines() {
    for (query, timestamp) in [(r#"{app="a"} |= "0" | context 1"#, WHOLE_SECOND - 1), (QUERY, WHOLE_SECOND + SECOND)] {
        let member = Member::new();
        member.push_at(timestamp, 1).await;
        let mut logcli = Reader { query, ..Reader::from(timestamp) };
        logcli.connect(&member).await;
        assert_eq!(logcli.reports, UNKNOWN, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn line_beyond_the_lookback_causes_no_report() {
    let member = Member::with_limits(Limits { max_query_lookback: Duration::from_secs(60), ..Limits::default() });
    member.push_at(WHOLE_SECOND - 100 * SECOND, 0).await;
    let mut logcli = Reader::from(WHOLE_SECOND - 100 * SECOND);
    logcli.connect(&member).await;
    logcli.assert_shown(0..0, &[]);
}

#[tokio::test(start_paused = true)]
async fn new_logcli_keeps_its_limit_without_a_report() {
    let mut member = Member::new();
    member.new_logcli().connect(&member).await.finish(&TailEnd::Stalled);
    let open_at_the_crash = member.new_logcli().connect(&member).await;
    member.restart();
    drop(open_at_the_crash);
    member.push(0..100).await;

    let mut logcli = member.new_logcli();
    logcli.connect(&member).await;
    logcli.assert_shown(70..100, &[]);
}

#[tokio::test(start_paused = true)]
async fn logcli_with_the_same_from_is_new() {
    let member = Member::new();
    Reader::from(WHOLE_SECOND).connect(&member).await.finish(&TailEnd::Disconnected);

    for end in [100, 200] {
        member.push(end - 100..end).await;
        let mut logcli = Reader::from(WHOLE_SECOND);
        logcli.connect(&member).await.finish(&TailEnd::Stalled);
        logcli.assert_shown(end - 30..end, &[]);
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_tail_moves_its_bookmark() {
    let member = Member::new();
    let mut logcli = member.new_logcli();
    let mut tail = logcli.connect(&member).await;
    for number in 0..2 {
        member.push_at(WHOLE_SECOND - 1, number).await;
        logcli.read(&mut tail).await;
    }

    tokio::time::sleep(QUIET_PERIOD).await;
    logcli.read(&mut tail).await;
    tail.finish(&TailEnd::Session(EndReason::MaxDuration));
    logcli.connect(&member).await;
    logcli.assert_shown(0..2, &[]);
}

/// Lets time pass while the client reads nothing.
async fn pause(member: &Member, seconds: u64) {
    member.clock.advance(Duration::from_secs(seconds));
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn explore_is_told_of_its_lag() {
    let member = Member::new();
    let mut explore = member.new_logcli();
    let mut tail = member.open(Viewer::Explore("e".into()), QUERY, explore.start).await.unwrap();
    member.push(0..1000).await;

    for (seconds, expected) in [(9, None), (2, Some(11)), (20, None), (10, Some(41))] {
        pause(&member, seconds).await;
        explore.read_frame(&mut tail).await;
        let notices = explore.take_notices();
        let lag = notices.first().map(|notice| notice.split(' ').nth(4).unwrap().parse().unwrap());
        assert_eq!(lag, expected, "{notices:?}");
    }

    explore.read(&mut tail).await;
    assert_eq!(explore.take_notices(), ["[tailwater] This tail is current again."]);
}

#[tokio::test(start_paused = true)]
async fn logcli_gets_no_line_about_its_lag() {
    let member = Member::new();
    let mut logcli = member.new_logcli();
    let mut tail = logcli.connect(&member).await;
    member.push(0..200).await;

    pause(&member, 12).await;
    logcli.read(&mut tail).await;
    logcli.assert_shown(0..200, &[]);
}

#[tokio::test(start_paused = true)]
async fn logcli_hears_of_an_incomplete_resumed_history() {
    let member = Member::new();
    let mut logcli = member.new_logcli();
    let mut tail = logcli.connect(&member).await;

    tail.on_frame(br#"{"streams":[],"resumed":false,"resume":"token"}"#);
    logcli.read(&mut tail).await;
    logcli.assert_shown(0..0, &["log_history_unreadable"]);
}

#[test]
fn last_timestamp_ignores_what_lines_and_labels_contain() {
    for flags in ["", "categorize-labels"] {
        for text in ["plain", r#"["123","x"]"#, "[", r#"\["4"#] {
            let labels = LabelSet::from(&Labels::from_pairs(vec![("a".into(), text.into())]));
            let mut encoder = FrameEncoder::new(TailEncoding::v1([flags]));
            encoder.push(Timestamp(9), text.as_bytes(), &labels);
            encoder.push(Timestamp(7), text.as_bytes(), &labels);

            let dropped = [frame::Dropped { timestamp: Timestamp(8), labels }];
            assert_eq!(logcli::last_timestamp(&encoder.finish(&dropped, &Extras::default())), Some(Timestamp(7)));
            assert_eq!(logcli::last_timestamp(&encoder.finish(&dropped, &Extras::default())), None);
        }
    }
}
