//! The handlers of commands.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tailwater_client::tail::feed::{self, Feed};
use tailwater_model::format::capture::{count, number};
use tailwater_model::parse::parse_instant;
use tailwater_model::{Timestamp, selector_text};
use tailwater_terminal::print_status;

use super::app::{App, Effect, Mode, Screen};
use super::commands::{self, Command};
use super::dialog::{Choice, Item, Picker, Purpose};
use super::draw::{Chart, Clock};
use super::fields::{correlation_id, fields_of};
use super::filter::shape::{ranked, shape_of, title_of};
use super::filter::{self, Kind, Pattern, Schema, Term};
use super::line::{Line, Lines, MILLISECOND, MINUTE, SECOND};
use super::log::{Connection, Log, Replay, Search, Sought};
use super::route::{Focus, Link, Route};
use super::save::{as_text, save};
use super::source::{News, end_of, now};
use super::window::Side;

/// Terminals cut or ignore longer ones.
const MAX_COPIED_BYTES: usize = 70_000;
/// The loaded lines around the view that shapes and fields are taken from.
const SAMPLE_LINES: usize = 2000;
const MAX_FIELDS: usize = 100;
const VALUES_PER_FIELD: usize = 5;
const MAX_LABELS: usize = 30;
const MAX_LABEL_VALUES: usize = 1000;
const UNDO_TIME: Duration = Duration::from_secs(5);
/// The time before a line in which its request may have begun.
const REQUEST_MARGIN: i64 = 15 * MINUTE;

fn sample(log: &Log) -> impl Iterator<Item = &Line> + Clone {
    let end = log.target().map_or(0, |target| target + SAMPLE_LINES / 2).max(SAMPLE_LINES).min(log.window.lines.len());
    log.window.lines.range(end.saturating_sub(SAMPLE_LINES)..end)
}

fn shapes(log: &Log) -> Picker {
    let item = |(shape, lines): (String, u64)| {
        Item::new(
            format!("{:>5}", number(lines)),
            title_of(&shape),
            Choice::Filter(Term::pattern(Kind::Like, shape, false)),
        )
    };
    let items = ranked(sample(log).map(|line| shape_of(&line.text))).into_iter().map(item).collect();
    Picker::new(
        format!(
            "Shapes of {} near the view, of {} in the range",
            count(sample(log).count() as u64, "line"),
            number(log.matched())
        ),
        "Enter only these   x hide   Esc close",
        items,
        false,
    )
}

/// The fields of the opened line, or else the most frequent values of all.
fn fields(log: &Log) -> Picker {
    let lines: Vec<_> = if log.opened.is_some() {
        log.target_line().into_iter().map(fields_of).collect()
    } else {
        sample(log).map(fields_of).collect()
    };
    let mut items = Vec::new();
    for (name, _) in ranked(lines.iter().flatten().map(|(name, _)| name.clone())).into_iter().take(MAX_FIELDS) {
        let values = lines.iter().flatten().filter(|(own, _)| *own == name).map(|(_, value)| value.clone());
        items.extend(ranked(values).into_iter().take(VALUES_PER_FIELD).map(|(value, count)| {
            let text =
                format!("{:>3}%  {}", count * 100 / lines.len() as u64, &value[..value.floor_char_boundary(500)]);
            Item::new(&*name, text, Choice::Filter(Term::field(&name, vec![value])))
        }));
    }
    Picker::new(
        format!("Fields of {}", count(lines.len() as u64, "line")),
        "Enter only this   x not this   Space collect   c column   Esc close",
        items,
        false,
    )
}

impl App {
    pub(super) fn run(&mut self, command: Command) {
        let (route, page) = (self.route(), (self.size.1 as isize - 3).max(2) / 2);
        match (command, &mut self.screen) {
            (Command::Quit, _) => self.effects.push(Effect::Quit),
            (Command::Keys, _) => {
                self.mode = Mode::Picker(Picker::new(
                    "Keys",
                    "j k scroll   Enter runs   Esc closes",
                    commands::items(self.is_logtap),
                    false,
                ))
            }
            (Command::Palette, _) => {
                self.mode = Mode::Picker(Picker::new(
                    "Command:",
                    "Type to narrow   Enter runs   Esc closes",
                    commands::items(self.is_logtap),
                    true,
                ))
            }
            (Command::Find, _) => self.ask(Purpose::Find, String::new()),
            (Command::Time, _) => self.ask(Purpose::Time, String::new()),
            (Command::Labels, _) if self.is_logtap => self.ask(Purpose::Label, String::new()),
            (Command::Labels, _) => self.list_labels(&route),
            (Command::Levels(rank), _) => self.narrow(vec![Term::minimum_level(rank)]),
            (Command::Mouse, _) => {
                self.takes_clicks ^= true;
                self.effects.push(Effect::TakeClicks(self.takes_clicks));
            }
            (Command::Clock, _) => self.change_clock(),
            (Command::Back, _) if self.saving.take().is_some_and(|task| task.is_running()) => {
                self.say("Saving is stopped; what it wrote is incomplete")
            }
            (Command::Move(rows), Screen::Overview(overview)) => overview.move_cursor(rows),
            (Command::Page(halves), Screen::Overview(overview)) => overview.move_cursor(halves * page),
            (Command::Pause, Screen::Overview(overview)) => overview.collect(),
            (Command::Open, Screen::Overview(overview)) => {
                let terms = overview.choice();
                self.narrow(terms);
            }
            (Command::Newest, Screen::Overview(_)) => self.narrow(Vec::new()),
            (Command::Back, Screen::Overview(_)) => self.go_back(),
            (_, Screen::Overview(_)) => self.say("That key needs lines: Enter opens some, G all"),
            (_, Screen::Log(_)) => self.run_in_log(command, route, page),
        }
    }

    fn run_in_log(&mut self, command: Command, route: Route, page: isize) {
        let Screen::Log(log) = &mut self.screen else { return };
        let target = log.target_line().cloned();
        match (command, target) {
            (Command::Pause, _) if let Some(replay) = &mut log.replay => replay.is_paused ^= true,
            (Command::Pause, _) if log.hold.is_none() => _ = log.pause(),
            (Command::Pause | Command::Newest, _) => log.follow(),
            (Command::Oldest, _) => log.go_to(Focus::Oldest),
            (Command::Move(rows), _) => {
                log.replay.iter_mut().for_each(|replay| replay.is_paused = true);
                log.move_cursor(rows);
            }
            (Command::Page(halves), _) if log.opened.is_some() => {
                let hold = log.pause();
                hold.entry_scroll = hold.entry_scroll.saturating_add_signed(halves * page);
            }
            (Command::Page(halves), _) => self.run(Command::Move(halves * page)),
            (Command::Seek(sought, side), _) => log.seek(sought, side),
            (Command::Select(rows), _) => {
                log.move_cursor(0);
                let cursor = log.hold.and_then(|hold| hold.cursor);
                log.selected = if rows == 0 { log.selected.xor(cursor) } else { log.selected.or(cursor) };
                log.move_cursor(rows);
            }
            (Command::Open, Some(line)) => {
                log.move_cursor(0);
                log.opened = Some(line.place()).filter(|place| log.opened != Some(*place));
            }
            (Command::Back, _) if log.opened.is_some() => log.opened = None,
            (Command::Back, _) if log.selected.is_some() => log.selected = None,
            (Command::Back, _) if log.search.is_some() => log.search = None,
            (Command::Back, _) => self.go_back(),
            (Command::Histogram, _) => {
                let chart = Chart::of(log, self.size.0);
                let time = chart.start_of(chart.first_choice(log));
                self.mode = Mode::Histogram((time, time));
            }
            (Command::Context, Some(line)) => {
                let stream = vec![Term::pattern(Kind::Logql, selector_text(line.stream()), false)];
                let (terms, focus) = (if log.terms() == stream { Vec::new() } else { stream }, log.focus_on_target());
                self.visit(Route { terms: Some(terms), focus, ..route });
            }
            (Command::Request, Some(line)) => {
                let Some(id) = correlation_id(&line) else { return self.say("This line has no request id") };
                let (from, to) = (
                    log.start.min(line.time.saturating_sub(REQUEST_MARGIN)),
                    route.to.map(|to| to.saturating_add(REQUEST_MARGIN)),
                );
                self.visit(Route {
                    terms: Some(vec![Term::pattern(Kind::Id, id, false)]),
                    from: Some(from),
                    to,
                    focus: Focus::Newest,
                    since: None,
                });
            }
            (Command::HideAlike, Some(line)) => {
                self.narrow(vec![Term::pattern(Kind::Like, shape_of(&line.text), true)])
            }
            (Command::Shapes, _) => self.mode = Mode::Picker(shapes(log)),
            (Command::Fields, _) => self.mode = Mode::Picker(fields(log)),
            (Command::Copy | Command::CopyAll, Some(_)) => {
                let range = if command == Command::Copy { log.selection() } else { 0..log.window.lines.len() };
                log.selected = None;
                if log.window.lines.range(range.clone()).map(|line| line.text.len() + 40).sum::<usize>()
                    > MAX_COPIED_BYTES
                {
                    return self.say("That is too much for the clipboard of a terminal; s saves a file");
                }
                self.effects.push(Effect::Copy(log.window.lines.range(range.clone()).map(as_text).collect()));
                self.say(format!("Sent {} to the clipboard", count(range.len() as u64, "line")));
            }
            (Command::CopyLink, line) => {
                // The page keeps times in milliseconds.
                let end = now().max(line.map_or(0, |line| line.time)) / SECOND * SECOND + SECOND;
                let route = Route {
                    from: Some(log.start / MILLISECOND * MILLISECOND),
                    to: route.to.or(Some(end)),
                    focus: log.focus_on_target(),
                    ..route
                };
                let link =
                    Link { server: self.source.endpoint.url(), tenant: self.source.endpoint.tenant(), route }.write();
                // Not every terminal takes a copy, and the status line cuts a link off.
                print_status(&format!("Sent a link to the clipboard; it is also printed when you quit: {link}"));
                self.effects.push(Effect::Copy(link));
            }
            (Command::ShowLogql, _) => {
                let query = log.query.replace('\n', " ");
                self.ask(Purpose::Find, query);
            }
            (Command::Mark, _) => self.mode = Mode::Prefix('m'),
            (Command::GoToMark, _) => self.mode = Mode::Prefix('\''),
            (Command::Save, _) => self.ask(Purpose::Save, self.settings.format(now(), "tailwater-%Y%m%d-%H%M%S.txt")),
            (Command::SaveCapture, _) => {
                let name = if self.is_logtap { "./filtered-%Y%m%d-%H%M%S" } else { "./capture-%Y%m%d-%H%M%S" };
                self.ask(Purpose::Save, self.settings.format(now(), name));
            }
            (Command::Alert, _) => self.toggle_alert(),
            (Command::Wrap, _) => (self.settings.wraps, self.settings.scroll) = (!self.settings.wraps, 0),
            (Command::LayOut, _) => self.settings.lays_out ^= true,
            (Command::Sideways(halves), _) => {
                self.settings.scroll =
                    self.settings.scroll.saturating_add_signed(halves * self.size.0 as isize / 2).min(16 << 10)
            }
            (Command::Clear, _) if self.cleared.take().is_some_and(|at| at.elapsed() < UNDO_TIME) => self.go_back(),
            (Command::Clear, _) => {
                self.visit(Route { from: Some(now()), to: None, focus: Focus::Newest, ..route });
                self.cleared = Some(Instant::now());
                self.say("Cleared; C again undoes it");
            }
            (Command::Stop, _)
                if !matches!(
                    log.connection,
                    Connection::Stopped(_) | Connection::Refused(..) | Connection::Lost(_)
                ) =>
            {
                log.stop()
            }
            (Command::Stop, _) => log.connect(),
            (Command::Faster | Command::Slower, _) => {
                let factor = if command == Command::Faster { 2.0 } else { 0.5 };
                if log.replay.is_none() && log.hold.is_none() {
                    log.go_to(Focus::Oldest);
                }
                let faster = |replay: Replay| Replay {
                    speed: (replay.speed * factor).clamp(0.125, 65_536.0),
                    is_paused: false,
                    ..replay
                };
                let speed = if self.is_logtap && command == Command::Slower { 64.0 } else { 1.0 };
                log.replay = Some(log.replay.map_or(Replay { speed, is_paused: false, clock: None }, faster));
            }
            _ => {}
        }
    }

    fn change_clock(&mut self) {
        let (clock, name) = match self.settings.clock {
            Clock::Local => (Clock::Utc, "UTC"),
            Clock::Utc => (Clock::Ago, "ago"),
            Clock::Ago => (Clock::SinceLast, "since the last line"),
            Clock::SinceLast => (Clock::Local, "local"),
        };
        self.settings.clock = clock;
        self.say(format!("Time: {name}"));
    }

    fn list_labels(&mut self, route: &Route) {
        let end = end_of(route.to);
        let start =
            self.log().map(|log| log.start).or(route.from).unwrap_or(now().saturating_sub(route.since.unwrap_or(0)));
        self.mode = Mode::Picker(Picker::new(
            "Labels:",
            "Type to narrow   Space collect   Enter open   Esc close",
            Vec::new(),
            true,
        ));
        self.listing = Some(self.source.spawn(|source| async move {
            let Schema { mut labels, service } = Schema::new(source.list("labels", start, end).await?);
            labels.sort_by_key(|name| *name != service);
            for name in labels.into_iter().take(MAX_LABELS) {
                let values = source.list(&format!("label/{}/values", filter::label_name(&name)), start, end).await?;
                source
                    .send(News::Labels(
                        values.into_iter().take(MAX_LABEL_VALUES).map(|value| (name.clone(), value)).collect(),
                    ))
                    .await;
            }
            Ok(News::Labels(Vec::new()))
        }));
    }

    /// An alert is a tail of its own, so it lasts while other lines are shown.
    fn toggle_alert(&mut self) {
        if self.alert.take().is_some_and(|task| task.is_running()) {
            return self.say("The alert has ended");
        }
        let Screen::Log(log) = &self.screen else { return };
        let terms =
            [log.terms(), &Vec::from_iter(log.search.iter().map(|search| Term::Pattern(search.pattern.clone())))]
                .concat();
        let query = filter::to_logql(&terms, &log.schema);
        self.alert = Some(self.source.spawn(|source| async move {
            let (mut feed, mut maker) =
                (Feed::open(&source.endpoint, &query, Timestamp::now()).await?, Lines::default());
            source
                .send(News::Note(
                    "The bell rings for a new line of this filter, at most once a minute; A ends it".to_owned(),
                ))
                .await;
            loop {
                if let feed::Item::Line(entry) = feed.next().await? {
                    source.send(News::Alert(maker.make(entry).into())).await;
                }
            }
        }));
    }

    pub(super) fn use_mark(&mut self, letter: char, sets: bool) {
        let Screen::Log(log) = &mut self.screen else { return };
        match self.marks.get(&letter) {
            _ if let Some(time) = log.paused_at.filter(|_| letter == '\'' && !sets) => self.go_to(Focus::Time(time)),
            _ if !letter.is_ascii_alphabetic() => self.say("A mark is a letter"),
            _ if sets => {
                self.marks.insert(letter, log.focus_on_target());
                self.say(format!("Mark {letter} is set"));
            }
            Some(&focus) => self.go_to(focus),
            None => self.say(format!("There is no mark {letter}")),
        }
    }

    /// Widens the range if necessary.
    fn go_to(&mut self, focus: Focus) {
        let (route, time) = (self.route(), focus.place().map_or(0, |(time, _)| time));
        match self.log() {
            Some(log) if time >= log.start && route.to.is_none_or(|to| time < to) => log.go_to(focus),
            Some(log) => {
                let from = Some(log.start.min(time));
                self.visit(Route {
                    from,
                    to: route.to.map(|to| to.max(time.saturating_add(REQUEST_MARGIN))),
                    focus,
                    ..route
                });
            }
            None => self.visit(Route { from: Some(time), to: route.to.filter(|to| time < *to), ..route }),
        }
    }

    /// `None` if the text is a filter. In logtap every pattern is a regular expression.
    pub(super) fn search_of(&self, text: &str) -> Option<Result<Search, String>> {
        if !self.is_logtap || text.starts_with('{') {
            return filter::search_of(text).map(Search::new);
        }
        let pattern = Pattern { kind: Kind::Anywhere, value: text.to_owned(), any_case: false, not: false };
        (!text.is_empty() && !text.starts_with(['!', '='])).then(|| Search::new(pattern))
    }

    /// A time of day is that of the day in view.
    fn parse_time(&mut self, text: &str) -> Result<i64, String> {
        let viewed = self.log().and_then(|log| log.target_line()).map_or_else(now, |line| line.time);
        let is_time_of_day = text.contains(':') && text.len() <= 12 && text.starts_with(|c: char| c.is_ascii_digit());
        let padding = if text.find(':') == Some(1) { "0" } else { "" };
        let whole = if is_time_of_day {
            format!("{} {padding}{text}", self.settings.format(viewed, "%F"))
        } else {
            text.to_owned()
        };
        let end = self.route().to.unwrap_or_else(now);
        let time = parse_instant(&whole, Timestamp(end), &self.settings.shown_zone())
            .map_err(|_| format!("{text} is no time; write 14:32, -10m or 2026-03-01 14:32"))?
            .nanos();
        Ok(if is_time_of_day && time > now() { time - 1440 * MINUTE } else { time })
    }

    pub(super) fn submit(&mut self, purpose: Purpose, text: &str) {
        match (purpose, self.search_of(text), &mut self.screen) {
            (Purpose::Label, ..) => {
                let mut route = Route { focus: Focus::Newest, ..self.route() };
                let terms = route.terms.get_or_insert_default();
                terms.retain(|term| !matches!(term, Term::Field { .. }));
                terms.extend(
                    text.split_once('=').map(|(name, value)| Term::field(name.trim(), vec![value.trim().to_owned()])),
                );
                self.visit(route);
            }
            _ if text.trim().is_empty() => {}
            (Purpose::Time, ..) => match self.parse_time(text.trim()) {
                Ok(time) => self.go_to(Focus::Time(time)),
                Err(text) => self.say(text),
            },
            (Purpose::Save, _, Screen::Log(log)) => {
                let home = text.strip_prefix("~/").zip(std::env::home_dir()).map(|(rest, home)| home.join(rest));
                let newest = log.window.lines.back().map_or(0, |line| line.time.saturating_add(1));
                let (query, range) =
                    (log.query.clone(), (log.start, log.route.to.unwrap_or(Timestamp::now().nanos().max(newest))));
                self.saving =
                    Some(self.source.spawn(|source| {
                        save(source, query, range, home.unwrap_or_else(|| PathBuf::from(text.trim())))
                    }));
            }
            (_, Some(Err(text)), _) => self.say(text),
            (_, Some(Ok(search)), Screen::Log(log)) => {
                log.search = Some(search);
                log.hold.iter_mut().for_each(|hold| hold.cursor = None);
                let first =
                    log.window.lines.iter().position(|line| {
                        self.is_logtap && log.search.as_ref().is_some_and(|search| search.matches(line))
                    });
                match first {
                    Some(index) => log.choose(index, true),
                    None => log.seek(Sought::Match, Side::Older),
                }
            }
            _ if self.is_logtap && !text.starts_with('{') => {
                self.narrow(vec![Term::pattern(
                    Kind::Anywhere,
                    text.strip_prefix(['!', '=']).unwrap_or(text),
                    text.starts_with('!'),
                )]);
            }
            _ => self.narrow(filter::filter_of(text)),
        }
    }
}
