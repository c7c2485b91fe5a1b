//! Shapes: lines with their numbers, ids and values blanked. A shape is a pattern of LogQL, so the
//! server can select or hide its lines.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::fixed;
use crate::fields::{CAUSE_NAMES, LEVEL_NAMES, MESSAGE_NAMES, is_among, strip_colours};

const BLANK: &str = "<_>";
const MAX_BYTES: usize = 400;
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
    let (name, value) = (part(2).or(part(3)).unwrap_or_default(), part(4).unwrap_or(&found[0]));
    if [&MESSAGE_NAMES[..], &LEVEL_NAMES, &CAUSE_NAMES].iter().any(|names| is_among(name, names))
        || REQUEST.is_match(value)
    {
        return found[0].to_owned();
    }
    format!("{}{}", part(1).unwrap_or_default(), if value.starts_with('"') { r#""<_>""# } else { BLANK })
}

/// Words in angle brackets are blanked too, since LogQL reads them as captures.
fn blank_word(found: &Captures<'_>) -> String {
    let word = &found[0];
    let varies = word.contains(|c: char| c.is_ascii_digit() || "<@".contains(c))
        || (word.len() >= 8 && word.chars().all(|c| matches!(c, 'a'..='f')));
    if varies && found.get(1).is_none() { BLANK } else { word }.to_owned()
}

/// The longest start of a pattern that matches the text. As in LogQL, the first occurrence of each
/// literal counts, and a blank is never empty.
fn fit(pattern: &str, text: &str) -> String {
    let pattern = BLANKS.replace_all(pattern, BLANK);
    let (literals, mut end) = (Vec::from_iter(pattern.split(BLANK)), 0);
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

/// The shape of the first line of a text. It always matches the text.
pub(crate) fn shape_of(text: &str) -> String {
    let head = &text[..text.floor_char_boundary(MAX_BYTES)];
    let indent = head.len() - head.trim_start().len();
    let head = &head[..head[indent..].find(['\r', '\n']).map_or(head.len(), |at| indent + at)];
    let (is_cut, head) = (head.len() + 3 >= MAX_BYTES, CAPTURE.replace_all(head, BLANK));
    let blanked =
        WORD.replace_all(&CALENDAR.replace_all(&VALUE.replace_all(&head, blank_value), "$1"), blank_word).into_owned();
    let shape = fit(&if is_cut { Vec::from_iter(blanked.split(BLANK).take(8)).join(BLANK) } else { blanked }, text);
    // A shape without a word would match nearly every line.
    let has_word = shape.chars().zip(shape.chars().skip(1)).any(|(a, b)| a.is_alphabetic() && b.is_alphabetic());
    if text.is_empty() {
        String::new()
    } else if has_word {
        shape
    } else {
        fit(&head, text)
    }
}

/// A shape for people: its message and cause, if it has such fields.
pub(crate) fn title_of(shape: &str) -> String {
    static FIELDS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        ["msg|message", "err|error|reason"]
            .map(|names| fixed(&format!(r#"(?-u:\b)(?:{names})(?:": ?|=)(?:"((?:[^"\\]|\\.)+)|([^\s"{{}},]+))"#)))
    });
    let field = |regex: &Regex| regex.captures(shape).and_then(|found| Some(found.get(1).or(found.get(2))?.as_str()));
    strip_colours(&match FIELDS.each_ref().map(field) {
        [Some(message), Some(cause)] if cause != "null" => format!("{message}: {cause}"),
        [message, _] => message.unwrap_or(shape).to_owned(),
    })
}

/// Distinct values with their counts, most frequent first.
pub(crate) fn ranked(values: impl Iterator<Item = String>) -> Vec<(String, u64)> {
    let mut counts = HashMap::<_, u64>::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    let mut ranked = Vec::from_iter(counts);
    ranked.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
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
