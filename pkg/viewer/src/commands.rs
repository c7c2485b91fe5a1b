//! The commands with their keys and names. They are those of the web page.

use super::dialog::{Choice, Item};
use super::log::Sought;
use super::tty::Key;
use super::window::Side;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Pause,
    Move(isize),
    /// In halves of the screen.
    Page(isize),
    Newest,
    Oldest,
    Find,
    Seek(Sought, Side),
    /// With the rank of the least severe level.
    Levels(usize),
    Labels,
    Time,
    Histogram,
    Open,
    Context,
    Request,
    HideAlike,
    Shapes,
    Fields,
    Select(isize),
    Copy,
    CopyAll,
    CopyLink,
    ShowLogql,
    Mark,
    GoToMark,
    Save,
    SaveCapture,
    Alert,
    Wrap,
    LayOut,
    Sideways(isize),
    Clock,
    Mouse,
    Clear,
    Stop,
    Faster,
    Slower,
    Palette,
    Back,
    Keys,
    Quit,
}

/// `g` is pressed twice.
const COMMANDS: &[(&[&str], &str, Command)] = &[
    (&["Space", "f"], "Pause, resume", Command::Pause),
    (&["j", "Down"], "Next line", Command::Move(1)),
    (&["k", "Up"], "Previous line", Command::Move(-1)),
    (&["d"], "Half a page down", Command::Page(1)),
    (&["u"], "Half a page up", Command::Page(-1)),
    (&["PgDn"], "A page down", Command::Page(2)),
    (&["PgUp"], "A page up", Command::Page(-2)),
    (&["G", "End"], "Newest line, and follow", Command::Newest),
    (&["gg", "Home"], "Start of the range", Command::Oldest),
    (&["/"], "Find a text; /!text hides, /=text keeps only, /app=api filters", Command::Find),
    (&["n"], "Next match", Command::Seek(Sought::Match, Side::Newer)),
    (&["N"], "Previous match", Command::Seek(Sought::Match, Side::Older)),
    (&["e"], "Next error", Command::Seek(Sought::Error, Side::Newer)),
    (&["E"], "Previous error", Command::Seek(Sought::Error, Side::Older)),
    (&["1"], "Errors only", Command::Levels(1)),
    (&["2"], "Warnings and worse", Command::Levels(2)),
    (&["3"], "Info and worse", Command::Levels(3)),
    (&["4"], "All levels", Command::Levels(4)),
    (&["l"], "Choose services and labels", Command::Labels),
    (&["t"], "Go to a time", Command::Time),
    (&["h"], "Choose a range in the histogram", Command::Histogram),
    (&["Enter"], "Open the entry, close it", Command::Open),
    (&["c"], "Context: the lines of its stream; again: of all", Command::Context),
    (&["r"], "Follow the request of this line", Command::Request),
    (&["x"], "Hide lines alike", Command::HideAlike),
    (&["z"], "Group lines alike", Command::Shapes),
    (&["F"], "Fields and columns", Command::Fields),
    (&["V"], "Select lines", Command::Select(0)),
    (&["Shift-Down"], "Select down", Command::Select(1)),
    (&["Shift-Up"], "Select up", Command::Select(-1)),
    (&["y"], "Copy the line or the selection", Command::Copy),
    (&[], "Copy all loaded lines", Command::CopyAll),
    (&["Y"], "Copy a link to the line", Command::CopyLink),
    (&[], "Show and edit the LogQL", Command::ShowLogql),
    (&["m"], "Set a mark: m and a letter", Command::Mark),
    (&["'"], "Go to a mark: ' and its letter; '' to where you paused", Command::GoToMark),
    (&["s"], "Save as text, JSON lines or CSV", Command::Save),
    (&[], "Save as capture", Command::SaveCapture),
    (&["A"], "Alert on this filter, or end the alert", Command::Alert),
    (&["w"], "Wrap lines", Command::Wrap),
    (&["p"], "Lay out JSON and logfmt", Command::LayOut),
    (&["Right"], "Scroll right", Command::Sideways(1)),
    (&["Left"], "Scroll left", Command::Sideways(-1)),
    (&["T"], "Time: local, UTC, ago, since the last line", Command::Clock),
    (&[], "Mouse: clicks choose lines, or select text again", Command::Mouse),
    (&["C"], "Clear; again within 5 s: undo", Command::Clear),
    (&["S"], "Stop, start again", Command::Stop),
    (&["]"], "Replay from this line; faster", Command::Faster),
    (&["["], "Replay more slowly", Command::Slower),
    (&[":", "Ctrl-k"], "Every command by name", Command::Palette),
    (&["Esc"], "Close; take back the last filter", Command::Back),
    (&["?"], "All keys", Command::Keys),
    (&["q"], "Quit", Command::Quit),
];

pub(super) fn name_of(key: &Key) -> String {
    match key {
        Key::Char(' ') => "Space".to_owned(),
        Key::Char(c) => c.to_string(),
        Key::Ctrl(c) => format!("Ctrl-{c}"),
        Key::Named(name) => (*name).to_owned(),
        Key::Paste(_) | Key::Click(_) => String::new(),
    }
}

/// In logtap, `w` saves.
fn keys_of(keys: &'static [&'static str], command: Command, is_logtap: bool) -> &'static [&'static str] {
    match command {
        Command::Wrap if is_logtap => &["W"],
        Command::SaveCapture if is_logtap => &["w"],
        _ => keys,
    }
}

pub(super) fn find(name: &str, is_logtap: bool) -> Option<Command> {
    COMMANDS
        .iter()
        .find(|(keys, _, command)| keys_of(keys, *command, is_logtap).contains(&name))
        .map(|(.., command)| *command)
}

pub(super) fn items(is_logtap: bool) -> Vec<Item> {
    COMMANDS
        .iter()
        .map(|(keys, name, command)| {
            Item::new(keys_of(keys, *command, is_logtap).join(" "), *name, Choice::Command(*command))
        })
        .collect()
}
