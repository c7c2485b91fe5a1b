//! The state of the viewer, and what keys and news do to it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use jiff::tz::TimeZone;

use super::backend::{Letter, News, Source, Task};
use super::commands::{self, Command};
use super::dialog::{Choice, Field, Item, Picker, Prompt, Purpose};
use super::draw::{Charset, Chart, Clock, Settings};
use super::filter::{self, Term};
use super::log::{Connection, Log, Replay};
use super::overview::Overview;
use super::route::{Focus, Route};
use super::tty::Key;
use super::{Options, Panel};

const MESSAGE_TIME: Duration = Duration::from_secs(5);
const MAX_HISTORY: usize = 100;
const ALERT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) enum Screen {
    Overview(Box<Overview>),
    Log(Box<Log>),
}

/// Where keys go.
pub(super) enum Mode {
    Normal,
    /// The first key of `gg`, or of a mark.
    Prefix(char),
    Prompt(Prompt),
    Picker(Picker),
    /// The start times of the bars at both ends of a range. The second one moves.
    Histogram((i64, i64)),
}

/// A side effect that the main loop carries out on the terminal.
pub(super) enum Effect {
    Copy(String),
    Ring,
    TakeClicks(bool),
    Quit,
}

pub(super) struct App {
    pub(super) source: Source,
    pub(super) screen: Screen,
    pub(super) mode: Mode,
    pub(super) settings: Settings,
    pub(super) charset: Charset,
    pub(super) panel: Option<Panel>,
    pub(super) is_logtap: bool,
    pub(super) message: Option<(String, Instant)>,
    /// The loaded matches of the search, and those up to the cursor.
    pub(super) hits: (u64, u64),
    /// `None` if other lines have been loaded since.
    hits_counted: Option<Instant>,
    /// Columns and rows.
    pub(super) size: (usize, usize),
    pub(super) effects: Vec<Effect>,
    pub(super) marks: HashMap<char, Focus>,
    pub(super) takes_clicks: bool,
    pub(super) cleared: Option<Instant>,
    /// The views that Esc returns to.
    history: Vec<Route>,
    typed: Vec<String>,
    max_lines: usize,
    pub(super) saving: Option<Task>,
    pub(super) listing: Option<Task>,
    pub(super) alert: Option<Task>,
    alerted: Option<Instant>,
}

fn open(source: &Source, route: Route, max_lines: usize) -> Screen {
    if route.terms.is_some() {
        Screen::Log(Log::open(source, route, max_lines).into())
    } else {
        Screen::Overview(Overview::open(source, route).into())
    }
}

impl App {
    pub(super) fn new(source: Source, options: Options) -> Self {
        let Options { route, max_lines, no_color, is_logtap, panel, replay_speed, note } = options;
        let mut screen = open(&source, route, max_lines);
        if let Screen::Log(log) = &mut screen {
            log.replay = replay_speed.map(|speed| Replay { speed, is_paused: false, clock: None });
        }
        let settings = Settings {
            clock: Clock::Local,
            zone: TimeZone::system(),
            wraps: false,
            lays_out: false,
            scroll: 0,
            columns: Vec::new(),
        };
        Self {
            source,
            screen,
            mode: Mode::Normal,
            settings,
            charset: Charset::detect(no_color),
            panel,
            is_logtap,
            message: note.map(|text| (text, Instant::now())),
            hits: (0, 0),
            hits_counted: None,
            size: (80, 24),
            effects: Vec::new(),
            marks: HashMap::new(),
            takes_clicks: false,
            cleared: None,
            history: Vec::new(),
            typed: Vec::new(),
            max_lines,
            saving: None,
            listing: None,
            alert: None,
            alerted: None,
        }
    }

    pub(super) fn say(&mut self, text: impl Into<String>) {
        self.message = Some((text.into(), Instant::now()));
    }

    pub(super) fn log(&mut self) -> Option<&mut Log> {
        if let Screen::Log(log) = &mut self.screen { Some(log) } else { None }
    }

    /// The present view. A paused one has its place.
    pub(super) fn route(&self) -> Route {
        match &self.screen {
            // A view that is opened from the first screen has its range, so that the counts agree.
            Screen::Overview(overview) => Route { since: Some(overview.since()), ..overview.route.clone() },
            Screen::Log(log) => {
                Route { focus: log.hold.map_or(Focus::Newest, |_| log.focus_on_target()), ..log.route.clone() }
            }
        }
    }

    pub(super) fn visit(&mut self, route: Route) {
        self.history.push(self.route());
        self.history.drain(..self.history.len().saturating_sub(MAX_HISTORY));
        self.show(route);
    }

    fn show(&mut self, route: Route) {
        let search = self.log().and_then(|log| log.search.take());
        (self.screen, self.mode) = (open(&self.source, route, self.max_lines), Mode::Normal);
        self.log().into_iter().for_each(|log| log.search.clone_from(&search));
    }

    /// A paused view stays at its time.
    pub(super) fn narrow(&mut self, added: Vec<Term>) {
        let route = self.route();
        let terms = Some(filter::add(route.terms.as_deref().unwrap_or_default(), added));
        if terms != route.terms {
            self.visit(Route {
                terms,
                focus: route.focus.place().map_or(Focus::Newest, |(time, _)| Focus::Time(time)),
                ..route
            });
        }
    }

    /// In a view that was just opened, this removes the last filter.
    pub(super) fn go_back(&mut self) {
        let mut route = Route { focus: Focus::Newest, ..self.route() };
        let has_terms = route.terms.take_if(|terms| terms.pop().is_none()).is_some() || route.terms.is_some();
        if let Some(route) = self.history.pop().or(has_terms.then_some(route)) {
            self.show(route);
        }
    }

    /// Advances what depends on time. It runs before each frame.
    pub(super) fn tick(&mut self, is_after_key: bool) {
        self.message.take_if(|(_, since)| since.elapsed() > MESSAGE_TIME);
        let Screen::Log(log) = &mut self.screen else { return };
        log.tick();
        if let Some(search) = log
            .search
            .as_ref()
            .filter(|_| is_after_key || self.hits_counted.is_none_or(|at| at.elapsed().as_secs() >= 1))
        {
            let cursor = log.hold.and_then(|hold| hold.cursor);
            let hits = log.window.lines.iter().filter(|line| search.matches(line));
            self.hits =
                hits.fold((0, 0), |(all, before), line| (all + 1, before + u64::from(Some(line.place()) <= cursor)));
            self.hits_counted = Some(Instant::now());
        }
        if let Some(text) = log.message.take() {
            self.say(text);
        }
    }

    pub(super) fn take_news(&mut self, (task, news): Letter) {
        let is_from = |own: &Option<Task>| own.as_ref().is_some_and(|own| *own == task);
        let is_own = is_from(&self.saving) || is_from(&self.listing) || is_from(&self.alert);
        match (news, &mut self.screen) {
            (news, Screen::Log(log)) if log.is_addressee(task) => {
                self.hits_counted.take_if(|_| matches!(news, News::Pages(_)));
                log.take_news(task, news);
                // The lines of the last good filter stay.
                if let Connection::Refused(trouble, _) = log.connection.clone()
                    && trouble.is_invalid
                    && let Some(route) = self.history.pop()
                {
                    self.show(route);
                    self.say(trouble.text);
                }
            }
            (News::Summary(summary), Screen::Overview(overview)) if overview.task == task => {
                (overview.summary, overview.trouble) = (Some(*summary), None)
            }
            (News::Failed(trouble), Screen::Overview(overview)) if overview.task == task => {
                overview.trouble = Some(trouble)
            }
            (News::Labels(pairs), _) if is_own => {
                if let Mode::Picker(picker) = &mut self.mode {
                    let item = |(name, value): (String, String)| {
                        Item::new(&*name, &*value, Choice::Filter(Term::field(&name, vec![value.clone()])))
                    };
                    picker.items.extend(pairs.into_iter().map(item));
                }
            }
            (News::Alert(line), _) if is_own && self.alerted.is_none_or(|at| at.elapsed() >= ALERT_INTERVAL) => {
                self.alerted = Some(Instant::now());
                self.effects.push(Effect::Ring);
                self.say(format!("Alert: {}", &line.text[..line.text.floor_char_boundary(1000)]));
            }
            (News::Note(text), _) if is_own => self.say(text),
            (News::Failed(trouble), _) if is_own => self.say(trouble.text),
            _ => {}
        }
    }

    pub(super) fn ask(&mut self, purpose: Purpose, text: String) {
        self.mode = Mode::Prompt(Prompt {
            purpose,
            is_proposal: purpose == Purpose::Save,
            field: Field::new(text),
            recalled: 0,
        });
    }

    pub(super) fn press(&mut self, key: &Key) {
        self.message = None;
        let name = commands::name_of(key);
        match std::mem::replace(&mut self.mode, Mode::Normal) {
            Mode::Prompt(prompt) => self.type_into(prompt, key),
            Mode::Picker(picker) => self.pick(picker, key, &name),
            Mode::Histogram(_) if name == "?" => self.run(Command::Keys),
            Mode::Histogram(brush) => self.brush(brush, &name),
            Mode::Prefix('g') if name == "g" => self.run(Command::Oldest),
            Mode::Prefix(prefix @ ('m' | '\'')) => {
                if let Key::Char(letter) = key {
                    self.use_mark(*letter, prefix == 'm');
                }
            }
            _ if let (Key::Click(row), Screen::Log(log)) = (key, &mut self.screen) => {
                let index = log.rows.get(*row).and_then(|place| log.window.index_of((*place)?));
                index.into_iter().for_each(|index| log.choose(index, false));
            }
            _ if name == "g" => self.mode = Mode::Prefix('g'),
            _ if let Key::Paste(text) = key => self.ask(Purpose::Find, text.trim().replace(['\r', '\n'], " ")),
            _ => commands::find(&name, self.is_logtap).into_iter().for_each(|command| self.run(command)),
        }
    }

    fn type_into(&mut self, mut prompt: Prompt, key: &Key) {
        match key {
            Key::Named("Esc") => return self.submit_nothing(prompt.purpose),
            Key::Named("Enter") => {
                let text = prompt.field.text;
                self.typed.retain(|earlier| *earlier != text);
                self.typed.extend(Some(text.clone()).filter(|text| !text.is_empty()));
                self.typed.drain(..self.typed.len().saturating_sub(MAX_HISTORY));
                return self.submit(prompt.purpose, &text);
            }
            Key::Named(arrow @ ("Up" | "Down")) => {
                prompt.recalled =
                    prompt.recalled.saturating_add_signed(if *arrow == "Up" { 1 } else { -1 }).min(self.typed.len());
                prompt.field =
                    Field::new(self.typed.get(self.typed.len() - prompt.recalled).cloned().unwrap_or_default());
            }
            Key::Char(_) | Key::Paste(_) if prompt.is_proposal => {
                prompt.field = Field::default();
                prompt.field.edit(key);
            }
            _ => prompt.field.edit(key),
        }
        prompt.is_proposal = false;
        if prompt.purpose == Purpose::Find {
            let search = self.search_of(&prompt.field.text).and_then(Result::ok);
            self.log().into_iter().for_each(|log| log.search.clone_from(&search));
        }
        self.mode = Mode::Prompt(prompt);
    }

    fn submit_nothing(&mut self, purpose: Purpose) {
        if let Some(log) = self.log().filter(|_| purpose == Purpose::Find) {
            log.search = None;
        }
    }

    fn pick(&mut self, mut picker: Picker, key: &Key, name: &str) {
        let choice = picker.chosen().map(|item| item.choice.clone());
        match (name, choice) {
            ("Esc", _) => return,
            ("q" | "?", _) if !picker.takes_text => return,
            ("Enter", Some(Choice::Command(command))) => return self.run(command),
            ("Enter", Some(Choice::Filter(term))) => {
                let mut terms = Vec::<Term>::new();
                for item in picker.items.into_iter().filter(|item| item.is_collected) {
                    let Choice::Filter(Term::Field { name, values, .. }) = item.choice else { continue };
                    match terms.iter_mut().find(|term| matches!(term, Term::Field { name: same, .. } if *same == name))
                    {
                        Some(Term::Field { values: earlier, .. }) => earlier.extend(values),
                        _ => terms.push(Term::field(&name, values)),
                    }
                }
                return self.narrow(if terms.is_empty() { vec![term] } else { terms });
            }
            ("Space", Some(Choice::Filter(Term::Field { .. }))) => {
                picker.chosen().into_iter().for_each(|item| item.is_collected ^= true)
            }
            ("x", Some(Choice::Filter(term))) if !picker.takes_text => {
                return self.narrow(filter::parse(&format!("-{term}")));
            }
            ("c", Some(Choice::Filter(Term::Field { name, .. }))) if !picker.takes_text => {
                let columns = &mut self.settings.columns;
                if columns.extract_if(.., |column| *column == name).count() == 0 {
                    columns.push(name);
                }
                return;
            }
            _ => picker.edit(key, self.size.1 as isize / 2),
        }
        self.mode = Mode::Picker(picker);
    }

    fn brush(&mut self, (anchor, moving): (i64, i64), name: &str) {
        let width = self.size.0;
        let Some(chart) = self.log().map(|log| Chart::of(log, width)) else { return };
        let moved =
            |bars: i64| (moving + bars * chart.length).clamp(chart.start_of(0), chart.start_of(chart.bars.len() - 1));
        self.mode = Mode::Histogram(match name {
            "Left" => (moved(-1), moved(-1)),
            "Right" => (moved(1), moved(1)),
            "Shift-Left" | "H" => (anchor, moved(-1)),
            "Shift-Right" | "L" => (anchor, moved(1)),
            "Enter" => {
                let (from, to) = (anchor.min(moving), anchor.max(moving) + chart.length);
                return self.visit(Route { from: Some(from), to: Some(to), focus: Focus::Oldest, ..self.route() });
            }
            "Esc" | "h" | "q" => return,
            _ => (anchor, moving),
        });
    }
}
