//! Shapes: lines with their numbers, ids and values blanked. A shape is a pattern of LogQL, so the
//! server can select or hide its lines.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::fixed;
use crate::fields::{CAUSE_NAMES, LEVEL_NAMES, MESSAGE_NAMES, is_among, strip_colours};

const BLANK: &str = "<_>";
const MAX_BYTES: usize = 400;
/// The literals that are kept of a line that is cut at [`MAX_BYTES`].
const LITERALS_OF_CUT_LINE: usize = 8;
const QUOTED: &str = r#""[^"\\]*(?:\\.[^"\\]*)*""#;

static VALUE: LazyLock<Regex> = LazyLock::new(|| {
    fixed(&format!(r#"("([[:word:].@-]+)": ?|(?-u:\b)([[:word:].]+)=)({QUOTED}|[^\s"{{}}\[\],]+)|{QUOTED}"#))
});
static REQUEST: LazyLock<Regex> = LazyLock::new(|| fixed(r#"^"("|[A-Z]+ /)"#));
static CALENDAR: LazyLock<Regex> = LazyLock::new(|| {
    fixed(
        r"(?-u:\b)(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[ /]+([0-9])",
    )
});
static WORD: LazyLock<Regex> = LazyLock::new(|| {
    fixed(
        r#"(\x1b\[[0-9;]*m|HTTP/[0-9.]+(?:" [0-9]{3}(?-u:\b))?|v[0-9]/)|<[[:word:]]+>|-?[[:word:]]+(?:[.:+@-]+[[:word:]]+)*"#,
    )
});
static CAPTURE: LazyLock<Regex> = LazyLock::new(|| fixed(r"<[[:word:]]+>|\x{fffd}+"));
static BLANKS: LazyLock<Regex> = LazyLock::new(|| fixed(r"<_>(?:[/,]? *<_>)+"));

fn blank_value(found: &Captures<'_>) -> String {
    let part = |group| found.get(group).map(|part| part.as_str());
    let name = part(2).or(part(3)).unwrap_or_default();
    let value = part(4).unwrap_or(&found[0]);

    let is_telling = is_among(name, &MESSAGE_NAMES) || is_among(name, &LEVEL_NAMES) || is_among(name, &CAUSE_NAMES);
    if is_telling || REQUEST.is_match(value) {
        return found[0].to_owned();
    }

    let blank = if value.starts_with('"') { r#""<_>""# } else { BLANK };
    format!("{}{blank}", part(1).unwrap_or_default())
}

/// Blanks a word that varies, or one in angle brackets, which LogQL would read as a capture.
fn blank_word(found: &Captures<'_>) -> String {
    let word = &found[0];
    let varies = word.contains(|c: char| c.is_ascii_digit() || "<@".contains(c))
        || (word.len() >= 8 && word.chars().all(|c| matches!(c, 'a'..='f')));
    let is_kept = found.get(1).is_some();

    if varies && !is_kept { BLANK.to_owned() } else { word.to_owned() }
}

/// Returns the longest start of a pattern that matches the text. As in LogQL, the first occurrence
/// of each literal counts, and a blank is never empty.
fn fit(pattern: &str, text: &str) -> String {
    let pattern = BLANKS.replace_all(pattern, BLANK);
    let literals: Vec<_> = pattern.split(BLANK).collect();

    let mut end = 0;
    for (index, literal) in literals.iter().enumerate().filter(|(_, literal)| !literal.is_empty()) {
        match text[end..].find(literal).filter(|at| index == 0 || *at > 0) {
            None => return literals[..index].join(BLANK) + BLANK,
            Some(at) => end += at + literal.len(),
        }
        if end == text.len() {
            return literals[..=index].join(BLANK);
        }
    }
    format!("{}{BLANK}", pattern.strip_suffix(BLANK).unwrap_or(&pattern))
}

/// Returns the shape of the first line of a text. It always matches the text.
pub(crate) fn shape_of(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }

    let start = &text[..text.floor_char_boundary(MAX_BYTES)];
    let indent = start.len() - start.trim_start().len();
    let line_end = start[indent..].find(['\r', '\n']).map_or(start.len(), |at| indent + at);
    let is_cut = line_end + 3 >= MAX_BYTES;

    let head = CAPTURE.replace_all(&start[..line_end], BLANK);
    let without_values = VALUE.replace_all(&head, blank_value);
    let without_months = CALENDAR.replace_all(&without_values, "$1");
    let mut blanked = WORD.replace_all(&without_months, blank_word).into_owned();
    if is_cut {
        let literals: Vec<_> = blanked.split(BLANK).take(LITERALS_OF_CUT_LINE).collect();
        blanked = literals.join(BLANK);
    }

    // A shape without a word would match nearly every line.
    let shape = fit(&blanked, text);
    let has_word = shape.chars().zip(shape.chars().skip(1)).any(|(a, b)| a.is_alphabetic() && b.is_alphabetic());
    if has_word { shape } else { fit(&head, text) }
}

/// Shortens a shape for people to its message and cause, if it has such fields.
pub(crate) fn title_of(shape: &str) -> String {
    static MESSAGE: LazyLock<Regex> = LazyLock::new(|| field_regex("msg|message"));
    static CAUSE: LazyLock<Regex> = LazyLock::new(|| field_regex("err|error|reason"));

    let field = |regex: &Regex| {
        let found = regex.captures(shape)?;
        Some(found.get(1).or(found.get(2))?.as_str())
    };
    let title = match (field(&MESSAGE), field(&CAUSE)) {
        (Some(message), Some(cause)) if cause != "null" => format!("{message}: {cause}"),
        (message, _) => message.unwrap_or(shape).to_owned(),
    };
    strip_colours(&title)
}

/// Matches a field of JSON or logfmt. The first group is a quoted value, the second a bare one.
fn field_regex(names: &str) -> Regex {
    fixed(&format!(r#"(?-u:\b)(?:{names})(?:": ?|=)(?:"((?:[^"\\]|\\.)+)|([^\s"{{}},]+))"#))
}

/// Returns distinct values with their counts, most frequent first.
pub(crate) fn ranked(values: impl Iterator<Item = String>) -> Vec<(String, u64)> {
    let mut counts = HashMap::<_, u64>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }

    let mut ranked = Vec::from_iter(counts);
    ranked.sort_by(|(a, count_of_a), (b, count_of_b)| count_of_b.cmp(count_of_a).then_with(|| a.cmp(b)));
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_blank_what_varies() {
        for (text, shape) in [
            ("payment 8123 refused rid=d2c0499a", "payment <_> refused rid=<_>"),
            (r#"{"level":"error","msg":"no <card>","user":"ann"}"#, r#"{"level":"error","msg":"no <_>","user":"<_>"}"#),
            (r#"10.0.0.1 "GET /api/v1/orders/7 HTTP/1.1" 502 13"#, r#"<_> "GET /api/v1/orders/<_> HTTP/1.1" 502 <_>"#),
            ("panic: größe\n  at main", "panic: größe<_>"),
            ("12 34", "12 34"),
        ] {
            assert_eq!(shape_of(text), shape);
        }
        assert_eq!(title_of(r#"level=error msg="charge failed" err=timeout id=<_>"#), "charge failed: timeout");
    }
}
