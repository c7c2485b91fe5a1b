//! The lines of one filter and range: what is loaded, paused, waiting and missing.
//!
//! Invariants:
//! * The tail is connected before the first page and the counts are requested, so no line falls
//!   between them.
//! * A tailed line that the window does not take is counted, and a later page has it. While a page
//!   is requested, such lines are kept and offered again.

mod moves;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::feed::Feed;
use tailwater_client::tail::reconnect::TOO_MANY_TAILS;
use tailwater_client::{ClientError, Error};
use tailwater_model::{Backoff, Timestamp};
use tailwater_terminal::report::event_text;
use tailwater_terminal::style::Palette;
use tailwater_wire::frame::Notice;

pub(super) use self::moves::{Replay, Search, Sought};
use super::backend::{
    self, Counts, News, Page, Source, Steps, Task, Trouble, add_counts, end_of, step_end, step_for, sum_steps,
};
use super::filter::{Schema, Term, to_logql};
use super::line::{LEVEL_LABEL, Line, Place};
use super::route::{DEFAULT_SINCE, Focus, Route};
use super::window::{Side, Window};

const PAGE_LINES: usize = 1000;
/// A page is requested when the eye is this near to an open edge.
const LOOKAHEAD_LINES: usize = 300;
/// Beyond it, the newest page is requested again.
const MAX_PENDING_LINES: usize = 50_000;
const MAX_ALTERNATIVES: usize = 4;
const MAX_NOTES: usize = 1000;
/// The limit of the histogram's steps. Beyond it, their length is doubled.
const MAX_STEPS: usize = 2000;
const RATE_SECONDS: usize = 3;

#[derive(Clone, Debug)]
pub(super) enum Connection {
    Connecting(Instant),
    Open,
    /// With the answer to the request for a tail.
    Polling(String),
    Lost(Instant),
    /// Since when, and the lines that had arrived by then.
    Back(Instant, u64),
    /// With the time of the next attempt.
    Refused(Trouble, Instant),
    Stopped(i64),
}

/// The part of a paused view that stays in place.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    /// The last line on the screen.
    pub(super) bottom: Place,
    pub(super) cursor: Option<Place>,
    /// The lines that had arrived when it began.
    pub(super) arrived: u64,
    /// Rows of the opened entry that are scrolled away.
    pub(super) entry_scroll: usize,
}

pub(super) struct Log {
    source: Source,
    pub(super) route: Route,
    pub(super) start: i64,
    /// The counts of the server end here, and those of the tail begin.
    pub(super) counted_until: i64,
    pub(super) schema: Schema,
    /// Empty until the filter is translated.
    pub(super) query: String,
    pub(super) window: Window,
    pub(super) connection: Connection,
    /// `None` while it follows the newest line.
    pub(super) hold: Option<Hold>,
    /// A place that the drawing must bring into view, and true for the middle of it.
    pub(super) reveal: Option<(Place, bool)>,
    /// The lines on the screen.
    pub(super) visible: Option<(Place, Place)>,
    pub(super) opened: Option<Place>,
    /// The other end of the selection.
    pub(super) selected: Option<Place>,
    pub(super) search: Option<Search>,
    pub(super) replay: Option<Replay>,
    /// Rows that stand after a time.
    pub(super) notes: BTreeMap<i64, String>,
    pub(super) paused_at: Option<i64>,
    pub(super) step: i64,
    pub(super) steps: Steps,
    pub(super) total: Counts,
    pub(super) is_counted: bool,
    pub(super) arrived: u64,
    pub(super) late: u64,
    pub(super) missing: u64,
    pub(super) behind: Duration,
    pub(super) away_logs: usize,
    pub(super) last_arrival: Instant,
    /// The arrivals at each of the last seconds.
    rates: VecDeque<(Instant, u64)>,
    /// If no line matches: each filter, and the lines that there are without it.
    pub(super) alternatives: Vec<(String, u64)>,
    /// The line of each row of the screen that has one.
    pub(super) rows: Vec<Option<Place>>,
    /// A sentence for the status line.
    pub(super) message: Option<String>,
    /// Where the requested pages are to be shown.
    focus: Option<Focus>,
    /// `None` after too many.
    pending: Option<Vec<Line>>,
    backoff: Backoff,
    tail: Option<Task>,
    loading: Option<Task>,
    counting: Option<Task>,
    seeking: Option<Task>,
}

impl Log {
    pub(super) fn open(source: &Source, route: Route, max_lines: usize) -> Self {
        let end = route.to.unwrap_or_else(backend::now);
        let start = route.from.unwrap_or(end.saturating_sub(route.since.unwrap_or(DEFAULT_SINCE)));
        let start = route
            .focus
            .place()
            .map_or(start, |(time, _)| if time < start { time.saturating_sub(DEFAULT_SINCE / 2) } else { start });
        let mut log = Self {
            source: source.clone(),
            focus: Some(route.focus),
            route,
            start,
            counted_until: end,
            schema: Schema::new(Vec::new()),
            query: String::new(),
            window: Window::new(max_lines),
            connection: Connection::Connecting(Instant::now()),
            hold: None,
            reveal: None,
            visible: None,
            opened: None,
            selected: None,
            search: None,
            replay: None,
            notes: BTreeMap::new(),
            paused_at: None,
            step: step_for(end.saturating_sub(start)),
            steps: Steps::new(),
            total: Counts::default(),
            is_counted: false,
            arrived: 0,
            late: 0,
            missing: 0,
            behind: Duration::ZERO,
            away_logs: 0,
            last_arrival: Instant::now(),
            rates: VecDeque::from([(Instant::now(), 0)]),
            alternatives: Vec::new(),
            rows: Vec::new(),
            message: None,
            pending: Some(Vec::new()),
            backoff: Backoff::new(Duration::from_secs(1), Duration::from_secs(30)),
            tail: None,
            loading: None,
            counting: None,
            seeking: None,
        };
        log.connect();
        log
    }

    pub(super) fn terms(&self) -> &[Term] {
        self.route.terms.as_deref().unwrap_or_default()
    }

    pub(super) fn is_live(&self) -> bool {
        self.route.to.is_none()
    }

    pub(super) fn is_loading(&self) -> bool {
        self.loading.is_some() || self.query.is_empty()
    }

    /// Starts anew from what the server has. The place of a paused view stays.
    pub(super) fn connect(&mut self) {
        self.stop();
        (self.connection, self.counted_until) =
            (Connection::Connecting(Instant::now()), self.route.to.unwrap_or_else(backend::now));
        let (terms, start, to, opened) = (self.terms().to_vec(), self.start, self.route.to, self.counted_until);
        self.tail = Some(self.source.spawn(|source| async move {
            let (schema, query) = Box::pin(source.translate(&terms, start, end_of(to))).await?;
            if to.is_some() {
                return Ok(News::Opened { schema, query });
            }
            let feed = match Feed::open(&source.endpoint, &query, Timestamp(opened)).await {
                // An invalid query fails again with the first poll.
                Err(Error::Client(ClientError::Refused { text, .. })) => Err(text),
                feed => Ok(feed?),
            };
            source.send(News::Opened { schema, query: query.clone() }).await;
            let refusal = match feed {
                Ok(feed) => match source.follow(feed).await {
                    Err(Error::Failed(text)) if text.contains(TOO_MANY_TAILS) => text,
                    ended => return ended,
                },
                Err(refusal) => refusal,
            };
            Box::pin(source.poll(&query, opened, refusal)).await
        }));
    }

    pub(super) fn stop(&mut self) {
        (self.tail, self.loading, self.counting, self.connection) =
            (None, None, None, Connection::Stopped(backend::now()));
    }

    /// The lines of the range.
    pub(super) fn matched(&self) -> u64 {
        let (loaded, is_whole) = (self.window.lines.len() as u64, !self.window.has_older && !self.window.has_newer);
        if is_whole { loaded } else { self.total.iter().sum::<u64>().max(loaded) }
    }

    pub(super) fn lines_per_second(&self) -> f64 {
        let rate = |((since, before), (until, after)): (&(Instant, u64), &(Instant, u64))| {
            (after - before) as f64 / (*until - *since).as_secs_f64().max(1.0)
        };
        self.rates.front().zip(self.rates.back()).map_or(0.0, rate)
    }

    /// Must be called at least every second.
    pub(super) fn tick(&mut self) {
        if self.rates.back().is_some_and(|(at, _)| at.elapsed().as_secs() >= 1) {
            self.rates.push_back((Instant::now(), self.arrived));
            self.rates.drain(..self.rates.len().saturating_sub(RATE_SECONDS + 1));
        }
        if matches!(&self.connection, Connection::Refused(trouble, retry) if !trouble.is_invalid && *retry <= Instant::now())
        {
            self.connect();
        }
        self.advance_replay();
        self.load_ahead();
    }

    /// Returns false if the news is not for this view.
    pub(super) fn is_addressee(&self, task: tokio::task::Id) -> bool {
        [&self.tail, &self.loading, &self.counting, &self.seeking].into_iter().flatten().any(|own| *own == task)
    }

    pub(super) fn take_news(&mut self, task: tokio::task::Id, news: News) {
        match news {
            News::Opened { schema, query } => self.begin(schema, query),
            News::Polling(refusal) => self.connection = Connection::Polling(refusal),
            News::Alternatives(counts) => self.alternatives = counts,
            News::Tailed(lines) => self.add_tailed(lines),
            News::Event(event) => self.note_event(&event),
            News::Pages(pages) => self.add_pages(pages),
            News::Counted { steps, total } => {
                steps.iter().for_each(|(time, counts)| {
                    add_counts(self.steps.entry(step_end(*time, self.step)).or_default(), counts)
                });
                add_counts(&mut self.total, &total);
                self.is_counted = true;
            }
            News::Found(Some(line)) => self.go_to(Focus::Line(line.time, line.link_hash(), 0)),
            News::Found(None) => self.message = Some("No further match in this range".to_owned()),
            News::Failed(trouble) if [&self.seeking, &self.counting].into_iter().flatten().any(|own| *own == task) => {
                self.message = Some(trouble.text)
            }
            News::Failed(trouble) => {
                self.stop();
                self.connection = Connection::Refused(trouble, Instant::now() + self.backoff.next_delay());
            }
            _ => {}
        }
    }

    fn begin(&mut self, schema: Schema, query: String) {
        (self.schema, self.query, self.connection) = (schema, query.clone(), Connection::Open);
        (self.steps, self.total, self.is_counted, self.away_logs) = Default::default();
        let (range, step) = ((self.start, self.counted_until), self.step);
        self.counting = Some(self.source.spawn(|source| async move {
            let steps = Box::pin(source.count_steps(&query, LEVEL_LABEL, range, step)).await?;
            let mut total = Counts::default();
            source
                .count(&query, LEVEL_LABEL, range.0, range.1)
                .await?
                .values()
                .for_each(|counts| add_counts(&mut total, counts));
            Ok(News::Counted { steps: sum_steps(steps.values()), total })
        }));
        let held = self.hold.map(|_| self.focus_on_target());
        self.load(self.focus.or(held).unwrap_or_default());
    }

    /// Replaces the window by the lines around a focus.
    fn load(&mut self, focus: Focus) {
        (self.focus, self.pending) = (Some(focus), Some(Vec::new()));
        if self.query.is_empty() {
            return;
        }
        let (query, start, end) = (self.query.clone(), self.start, end_of(self.route.to));
        let middle = focus
            .place()
            .map_or(if focus == Focus::Oldest { start } else { end }, |(time, _)| time.min(end).max(start));
        self.loading = Some(self.source.spawn(|source| async move {
            let older = Box::pin(source.page(&query, start, middle, PAGE_LINES, Side::Older)).await?;
            Ok(News::Pages(vec![older, Box::pin(source.page(&query, middle, end, PAGE_LINES, Side::Newer)).await?]))
        }));
    }

    /// Requests the next page if the eye is near an open edge.
    fn load_ahead(&mut self) {
        let eye = self.hold.map_or(self.window.lines.len().checked_sub(1), |hold| self.window.index_of(hold.bottom));
        let Some(eye) = eye.filter(|_| {
            self.loading.is_none() && !self.query.is_empty() && !matches!(self.connection, Connection::Refused(..))
        }) else {
            return;
        };
        let top = self.visible.and_then(|(first, _)| self.window.index_of(first)).map_or(eye, |top| top.min(eye));
        let is_stopped = matches!(self.connection, Connection::Stopped(_));
        let sides = [
            (Side::Newer, self.window.lines.len() - eye + if is_stopped { LOOKAHEAD_LINES } else { 0 }),
            (Side::Older, top),
        ];
        // Very long lines fill the window early. A page would then only replace another one.
        let near = LOOKAHEAD_LINES.min(self.window.lines.len() / 3 + 1);
        let Some((side, _)) = sides.into_iter().find(|(side, lines)| self.window.has_more(*side) && *lines <= near)
        else {
            return;
        };
        let Some(time) = self.window.edge(side).map(|line| line.time) else { return };
        // The page repeats the loaded lines of the edge's time.
        let (query, limit) = (self.query.clone(), PAGE_LINES + self.window.at_time(time).len());
        let (start, end) =
            if side == Side::Older { (self.start, time.saturating_add(1)) } else { (time, end_of(self.route.to)) };
        self.pending = Some(Vec::new());
        self.loading = Some(self.source.spawn(|source| async move {
            Ok(News::Pages(vec![Box::pin(source.page(&query, start, end, limit, side)).await?]))
        }));
    }

    fn add_pages(&mut self, pages: Vec<Page>) {
        self.backoff.reset();
        let (focus, pending) = (self.focus.take(), self.pending.take());
        if focus.is_some() {
            self.window.reset();
            (self.opened, self.selected, self.visible) = (None, None, None);
            self.hold.iter_mut().for_each(|hold| hold.bottom = (i64::MIN, 0));
        }
        for Page { lines, side, has_more } in pages {
            self.window.add_page(lines, side);
            match side {
                Side::Older => self.window.has_older = has_more,
                Side::Newer => self.window.has_newer = has_more || pending.is_none(),
            }
        }
        self.loading = None;
        self.window.add_tailed(pending.unwrap_or_default());
        match focus {
            Some(Focus::Newest) if self.window.has_newer => self.load(Focus::Newest),
            Some(Focus::Newest) => self.hold = None,
            Some(focus) => self.show(focus),
            None => {}
        }
        self.window.trim(self.hold.map(|hold| hold.bottom));
        self.load_ahead();
        if self.window.lines.is_empty() {
            self.count_alternatives();
        }
    }

    fn count_alternatives(&mut self) {
        let (terms, schema, range) = (self.terms().to_vec(), self.schema.clone(), (self.start, self.counted_until));
        self.seeking = Some(self.source.spawn(|source| async move {
            let mut alternatives = Vec::new();
            for term in terms.iter().rev().take(MAX_ALTERNATIVES) {
                let others = to_logql(&Vec::from_iter(terms.iter().filter(|other| *other != term).cloned()), &schema);
                let counts = source.count(&others, LEVEL_LABEL, range.0, range.1).await?;
                alternatives.push((term.to_string(), counts.values().flatten().sum()));
            }
            Ok(News::Alternatives(alternatives))
        }));
    }

    fn add_tailed(&mut self, lines: Vec<Line>) {
        (self.arrived, self.last_arrival) = (self.arrived + lines.len() as u64, Instant::now());
        // A live view shows what arrives, so its range grows to the time of an older line.
        if let Some(oldest) = lines.iter().map(|line| line.time).min().filter(|time| *time < self.start) {
            (self.start, self.route.from) = (oldest, Some(oldest));
            self.step = self.step.max(step_for(self.counted_until.saturating_sub(oldest)));
            return self.connect();
        }
        let drawn = self.visible.map_or(i64::MIN, |(_, (time, _))| time);
        for line in &lines {
            self.late += u64::from(line.time < drawn);
            self.total[usize::from(line.rank)] += 1;
            self.steps.entry(step_end(line.time, self.step)).or_default()[usize::from(line.rank)] += 1;
        }
        while self.steps.len() > MAX_STEPS {
            self.step *= 2;
            for (time, counts) in std::mem::take(&mut self.steps) {
                add_counts(self.steps.entry(step_end(time, self.step)).or_default(), &counts);
            }
        }
        // A window that is about to be replaced takes nothing.
        let outside = if self.focus.is_some() { lines } else { self.window.add_tailed(lines) };
        if let Some(pending) = self.pending.as_mut().filter(|_| self.loading.is_some()) {
            pending.extend(outside);
            self.pending.take_if(|pending| pending.len() > MAX_PENDING_LINES);
        }
        self.window.trim(self.hold.map(|hold| hold.bottom));
    }

    fn note_event(&mut self, event: &TailEvent) {
        match event {
            TailEvent::Disconnected { .. } => self.connection = Connection::Lost(Instant::now()),
            TailEvent::Reconnected => self.connection = Connection::Back(Instant::now(), self.arrived),
            TailEvent::Behind(lag) => self.behind = *lag,
            TailEvent::Notice(Notice::Away { .. }) => self.away_logs += 1,
            TailEvent::Notice(Notice::Back { .. }) => self.away_logs = self.away_logs.saturating_sub(1),
            TailEvent::Dropped(dropped) => self.missing += dropped.iter().map(|part| part.count).sum::<u64>(),
            _ => {}
        }
        if event.is_loss() {
            let time =
                self.window.lines.back().filter(|_| !self.window.has_newer).map_or_else(backend::now, |line| line.time);
            self.notes.insert(time, event_text(event, Palette::new(false)));
            if self.notes.len() > MAX_NOTES {
                self.notes.pop_first();
            }
        }
    }
}
