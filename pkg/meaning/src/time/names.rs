//! The names of months, weekdays and zones.

use jiff::tz::Offset;

use crate::scan::is_any;

const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// Abbreviations that have one common meaning, with their hours ahead of UTC.
#[rustfmt::skip]
const ZONES: [(&str, i8); 33] = [
    ("UTC", 0), ("GMT", 0), ("WET", 0), ("WEST", 1), ("CET", 1), ("CEST", 2), ("EET", 2), ("EEST", 3), ("MSK", 3),
    ("HKT", 8), ("SGT", 8), ("AWST", 8), ("JST", 9), ("KST", 9), ("AEST", 10), ("AEDT", 11), ("NZST", 12),
    ("NZDT", 13), ("EDT", -4), ("EST", -5), ("CDT", -5), ("MDT", -6), ("MST", -7), ("PDT", -7), ("PST", -8),
    ("AKDT", -8), ("AKST", -9), ("HST", -10), ("BRT", -3), ("SAST", 2), ("WIB", 7), ("MEZ", 1), ("MESZ", 2),
];
/// Abbreviations that several zones share. They belong to the time, but give no offset.
const AMBIGUOUS_ZONES: [&str; 4] = ["AST", "BST", "CST", "IST"];
pub(super) const MAX_MONTH_BYTES: usize = "septiembre".len();

/// Returns the offset of a zone's abbreviation, unless it is unknown or has several meanings.
#[must_use]
pub fn zone_offset(name: &[u8]) -> Option<Offset> {
    let (_, hours) = ZONES.iter().find(|(known, _)| known.as_bytes() == name)?;
    Offset::from_hours(*hours).ok()
}

pub(super) fn abbreviation(name: &[u8]) -> Option<&'static str> {
    if !matches!(name, [b'A'..=b'Z', .., b'T' | b'C' | b'K' | b'B' | b'Z']) {
        return None;
    }
    ZONES.iter().map(|(known, _)| *known).chain(AMBIGUOUS_ZONES).find(|known| known.as_bytes() == name)
}

pub(super) fn is_weekday(name: &[u8]) -> bool {
    is_any(name, &WEEKDAYS) || WEEKDAYS.iter().any(|day| day.as_bytes()[..3] == *name)
}

/// Returns the number of a month in English, or as the common locales of Europe abbreviate it.
pub(super) fn month(name: &[u8]) -> Option<u32> {
    let mut buffer = [0; MAX_MONTH_BYTES];
    let small = buffer.get_mut(..name.len())?;
    small.copy_from_slice(name);
    small.make_ascii_lowercase();

    Some(match str::from_utf8(small).ok()? {
        "jan" | "january" | "janv" | "jän" | "ene" | "gen" | "янв" => 1,
        "feb" | "february" | "févr" | "fev" | "фев" | "февр" => 2,
        "mar" | "march" | "mär" | "märz" | "mrz" | "mars" | "mrt" | "мар" => 3,
        "apr" | "april" | "avr" | "avril" | "abr" | "апр" => 4,
        "may" | "mai" | "mag" | "mei" | "maj" | "мая" | "май" => 5,
        "jun" | "june" | "juni" | "juin" | "giu" | "июн" => 6,
        "jul" | "july" | "juli" | "juil" | "lug" | "июл" => 7,
        "aug" | "august" | "août" | "ago" | "авг" => 8,
        "sep" | "september" | "sept" | "set" | "сен" | "сент" => 9,
        "oct" | "october" | "okt" | "ott" | "out" | "окт" => 10,
        "nov" | "november" | "ноя" | "нояб" => 11,
        "dec" | "december" | "dez" | "déc" | "dic" | "des" | "дек" => 12,
        _ => return None,
    })
}
