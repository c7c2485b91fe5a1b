//! The flags that say how `push`, `stream`, `agent` and `open` read times and join lines.

use clap::{Args, ValueEnum};
use jiff::tz::{Offset, TimeZone};
use regex::bytes::Regex;
use tailwater_meaning::{DateOrder, TimeRules};
use tailwater_source::{Multiline, TraceHint};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TimeChoice {
    /// The time at which the line is read
    Read,
    /// The timestamp in the line; a line without a timestamp follows the previous line
    Auto,
}

/// The source of the time of a line.
#[derive(Args, Clone, Debug)]
pub(crate) struct TimeArgs {
    /// Timestamp source for files, pipes and programs: read (time of reading) or auto (parsed from
    /// the line)
    #[arg(long, value_enum, value_name = "FROM", default_value = "read", hide_possible_values = true)]
    time: TimeChoice,
    /// Time zone for timestamps without a zone: Europe/Berlin, +02:00, utc or local [default:
    /// local]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, allow_hyphen_values = true)]
    input_zone: Option<TimeZone>,
    #[command(flatten)]
    order: DateOrderArg,
}

/// The order of the numbers in dates.
#[derive(Args, Clone, Debug)]
pub(crate) struct DateOrderArg {
    /// Field order in dates such as 03/04/26: dmy, mdy or ymd [default: detected from the input]
    #[arg(long, value_name = "ORDER", value_parser = parse_date_order)]
    pub(crate) date_order: Option<DateOrder>,
}

/// The end of inputs that are complete.
#[derive(Args, Clone, Debug)]
pub(crate) struct LastDateArg {
    /// Date of the last line, if timestamps lack a date or year [default: the file's modification
    /// time]
    #[arg(long, value_name = "YYYY-MM-DD")]
    pub(crate) last_date: Option<jiff::civil::Date>,
}

impl TimeArgs {
    /// Returns true if lines keep their own times.
    pub(crate) fn is_auto(&self) -> bool {
        self.time == TimeChoice::Auto
    }

    /// `None` if lines get the time of reading.
    pub(crate) fn own_times(&self) -> Option<TimeRules> {
        self.is_auto().then(|| TimeRules {
            zone: self.input_zone.clone().unwrap_or_else(TimeZone::system),
            date_order: self.order.date_order,
            last_date: None,
        })
    }

    /// A message if the flags do not do what they seem to.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        let of_zone = self.input_zone.as_ref().map(|_zone| "--input-zone has no effect without --time auto");
        let of_order = self.order.date_order.map(|_order| "--date-order has no effect without --time auto");
        of_zone.or(of_order).filter(|_warning| !self.is_auto())
    }
}

/// The rule that joins lines into entries.
#[derive(Args, Debug)]
pub(crate) struct MultilineArgs {
    /// Join stack traces into multiline entries; the default for stream, open, pods: and push
    /// --time auto
    #[arg(long)]
    multiline: bool,
    /// Keep each line as a separate entry; the default for agent and push
    #[arg(long, overrides_with_all = ["multiline", "multiline_start"])]
    no_multiline: bool,
    /// Start a new entry at each matching line, and append other lines to the previous entry
    #[arg(long, value_name = "REGEX")]
    multiline_start: Option<Regex>,
}

impl MultilineArgs {
    /// `default` applies if no flag is given.
    pub(crate) fn rule(&self, default: Multiline) -> Multiline {
        match &self.multiline_start {
            Some(start) => Multiline::StartsWith(start.clone()),
            None if self.multiline => Multiline::StackTraces,
            None if self.no_multiline => Multiline::Off,
            None => default,
        }
    }

    /// Returns the advice for a user who has not chosen the `rule` that cuts stack traces.
    pub(crate) fn hint(&self, rule: &Multiline) -> TraceHint {
        TraceHint::new(matches!(rule, Multiline::Off) && !self.no_multiline)
    }
}

fn parse_date_order(text: &str) -> Result<DateOrder, &'static str> {
    DateOrder::ALL.into_iter().find(|order| order.name().eq_ignore_ascii_case(text)).ok_or("write dmy, mdy or ymd")
}

pub(crate) fn parse_zone(text: &str) -> Result<TimeZone, String> {
    if text.contains('=') {
        return Err("only `tailwater open` takes NAME=ZONE; run one command for each zone".to_owned());
    }

    let zone = match text.to_ascii_lowercase().as_str() {
        "local" => Some(TimeZone::system()),
        "utc" | "z" => Some(TimeZone::UTC),
        lower => match parse_offset(lower.strip_prefix("utc").unwrap_or(lower)) {
            Some(offset) => Some(TimeZone::fixed(offset)),
            None => TimeZone::get(text).ok(),
        },
    };
    zone.ok_or_else(|| "this machine does not know the zone; write a name such as Europe/Berlin, an offset such as +02:00, utc or local".to_owned())
}

/// Parses `+2`, `-05`, `+0530` and `+05:30`.
fn parse_offset(text: &str) -> Option<Offset> {
    let digits = text.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() > 2 => digits.split_at_checked(digits.len() - 2)?,
        None => (digits, "0"),
    };

    let hours = hours.parse::<u8>().ok().filter(|hours| *hours < 24)?;
    let minutes = minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?;
    let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
    Offset::from_seconds(if text.starts_with('-') { -seconds } else { seconds }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_are_names_or_offsets() {
        let minutes =
            |text| parse_zone(text).map(|zone| zone.to_offset(jiff::Timestamp::UNIX_EPOCH).seconds() / 60).ok();

        let valid = ["UTC", "Europe/Berlin", "+05:30", "-0330", "+2", "UTC-5"];
        assert_eq!(valid.map(minutes), [0, 60, 330, -210, 120, -300].map(Some));
        assert_eq!(["", "Mars/Olympus", "+25", "+01:60", "2"].map(minutes), [None; 5]);
    }
}
