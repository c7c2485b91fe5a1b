//! `| json label="path"`: extracts single values of a JSON line.
//!
//! A path is a sequence of `field`, `.field`, `["any text"]` and `[N]`; it does not start with a
//! dot. A field consists of ASCII letters, digits, `_` and `-`.
//!
//! Invariants:
//! * The text is scanned once, from left to right, until every path has found its value. The rest
//!   is not read.
//! * The first value on a path is used.
//! * A path without a value makes its label empty.

use tailwater_text::json_scan::{self as scan, ValueKind};

use super::Scratch;
use super::labels::LineLabels;
use super::names::NameId;

/// Maximum number of elements per path.
const MAX_PATH: usize = 256;

const UNEXPECTED_CHAR: &str = "unexpected char";
const ODD_KEY_ADVICE: &str = r#". Write keys with special characters in brackets, as in `event["@time"]`"#;

/// Element of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathElement {
    Key(Box<[u8]>),
    Index(usize),
}

/// Label and the path of its value.
#[derive(Debug)]
pub(crate) struct PathExtraction {
    pub(crate) label: NameId,
    pub(crate) path: Box<[PathElement]>,
}

/// Progress of the scan for a [`PathExtraction`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PathProgress {
    /// Number of path elements matched by the current position.
    depth: usize,
    found: bool,
}

pub(crate) fn run(extractions: &[PathExtraction], line: &[u8], labels: &mut LineLabels, scratch: &mut Scratch) {
    // Paths replace labels that earlier stages have set, so they run even if a metric query has all
    // its labels. Like the other parsers, they then report no errors.
    let reports_errors = !labels.is_complete();
    let Some(first) = line.first() else { return };
    if !matches!(first, b'{' | b'"' | b'[') {
        if reports_errors {
            labels.set_parser_error(super::json::ERROR, "");
        }
        return;
    }
    scratch.progress.clear();
    scratch.progress.resize(extractions.len(), PathProgress::default());
    let mut delivered = 0;
    if let Err(details) = walk(extractions, line, labels, scratch, &mut delivered)
        && reports_errors
    {
        labels.set_parser_error(super::json::ERROR, details);
    }
    if delivered < extractions.len() {
        for extraction in extractions {
            if labels.projects(extraction.label) && labels.get(extraction.label).is_none() {
                labels.set(extraction.label, "");
            }
        }
    }
}

fn walk(
    extractions: &[PathExtraction],
    line: &[u8],
    labels: &mut LineLabels,
    scratch: &mut Scratch,
    delivered: &mut usize,
) -> Result<(), &'static str> {
    let mut level = 0_usize;
    let mut at = 0;
    while *delivered < extractions.len() {
        let Some(next) =
            line.get(at..).and_then(|rest| rest.iter().position(|b| matches!(b, b'"' | b'{' | b'}' | b'[')))
        else {
            return Ok(());
        };
        at += next;
        match line[at] {
            b'{' => {
                level += 1;
                at += 1;
            }
            b'}' => {
                level = level.saturating_sub(1);
                at += 1;
            }
            b'[' => {
                let projection = |(p, e): (&PathProgress, &PathExtraction)| {
                    !p.found && p.depth == level && matches!(e.path.get(level), Some(PathElement::Index(_)))
                };
                let Some(end) = scan::block_end(line, at, b'[', b']') else { return Ok(()) };
                if scratch.progress.iter().zip(extractions).any(projection) {
                    for (index, extraction) in extractions.iter().enumerate() {
                        if !projection((&scratch.progress[index], extraction)) {
                            continue;
                        }
                        if let Some(value) = at_path(&line[at..end], &extraction.path[level..], scratch) {
                            scratch.progress[index].found = true;
                            *delivered += 1;
                            deliver(extraction.label, value?, labels, scratch);
                        }
                    }
                }
                at = end;
            }
            _ => {
                let Some(end) = scan::string_end(line, at + 1) else { return Ok(()) };
                let raw = &line[at + 1..end];
                at = end + 1;
                let Some(colon) = scan::skip_space(line, at).filter(|c| line[*c] == b':') else { continue };
                let Some(depth) = level.checked_sub(1) else { return Err(scan::MALFORMED) };
                at = colon + 1;
                let (key, _) = scan::unescape(raw, &mut scratch.key);
                let (mut complete, mut deeper) = (false, false);
                for (progress, extraction) in scratch.progress.iter_mut().zip(extractions) {
                    if progress.found || progress.depth < depth {
                        continue;
                    }
                    progress.depth = depth;
                    if matches!(extraction.path.get(depth), Some(PathElement::Key(step)) if **step == *key) {
                        progress.depth = level;
                        complete |= extraction.path.len() == level;
                        deeper |= extraction.path.len() > level;
                    }
                }
                let Some(begin) = scan::skip_space(line, at) else { return Ok(()) };
                at = begin;
                if deeper && !complete {
                    continue;
                }
                let value = scan::value(line, begin);
                if complete {
                    let value = value?;
                    for (index, extraction) in extractions.iter().enumerate() {
                        let progress = &mut scratch.progress[index];
                        if !progress.found && progress.depth == level && extraction.path.len() == level {
                            progress.found = true;
                            *delivered += 1;
                            deliver(extraction.label, value, labels, scratch);
                        }
                    }
                }
                if !deeper {
                    match value {
                        Ok(value) => at = value.end,
                        // An unterminated value hides the rest of the line; an unknown word is
                        // skipped.
                        Err(scan::UNKNOWN) => {}
                        Err(_) => return Ok(()),
                    }
                }
            }
        }
    }
    Ok(())
}

/// Finds the value on a path within a value; `None` if there is none.
fn at_path<'a>(
    text: &'a [u8],
    path: &[PathElement],
    scratch: &mut Scratch,
) -> Option<Result<scan::JsonValue<'a>, &'static str>> {
    let mut value = match scan::value(text, scan::skip_space(text, 0)?) {
        Ok(value) => value,
        Err(details) => return Some(Err(details)),
    };
    for step in path {
        let inner = match (step, value.kind) {
            (PathElement::Key(key), ValueKind::Object) => find_key(value.raw, key, scratch)?,
            (PathElement::Index(index), ValueKind::Array) => find_index(value.raw, *index)?,
            _ => return None,
        };
        match inner {
            Ok(inner) => value = inner,
            Err(details) => return Some(Err(details)),
        }
    }
    Some(Ok(value))
}

fn find_key<'a>(
    object: &'a [u8],
    key: &[u8],
    scratch: &mut Scratch,
) -> Option<Result<scan::JsonValue<'a>, &'static str>> {
    let mut at = 1;
    let mut first = true;
    loop {
        let Ok(scan::Member::Key(raw, value_at)) = scan::member(object, at, first) else { return None };
        first = false;
        let value = scan::value(object, value_at);
        if scan::unescape(raw, &mut scratch.key).0 == key {
            return Some(value);
        }
        at = scan::after_value(object, value.ok()?.end).ok()??;
    }
}

fn find_index(array: &[u8], index: usize) -> Option<Result<scan::JsonValue<'_>, &'static str>> {
    let mut at = scan::skip_space(array, 1).filter(|at| array[*at] != b']')?;
    let mut passed = 0;
    loop {
        let value = scan::value(array, at);
        if passed == index {
            return Some(value);
        }
        passed += 1;
        let comma = scan::skip_space(array, value.ok()?.end).filter(|at| array[*at] == b',')?;
        at = scan::skip_space(array, comma + 1)?;
    }
}

fn deliver(label: NameId, value: scan::JsonValue<'_>, labels: &mut LineLabels, scratch: &mut Scratch) {
    let Some(target) = labels.projected_target(label) else { return };
    match value.kind {
        ValueKind::Null => labels.set(target, ""),
        ValueKind::String | ValueKind::Array => {
            let (text, escapes) = scan::unescape(value.raw, &mut scratch.text);
            labels.set_unescaped(target, text, escapes);
        }
        ValueKind::Number | ValueKind::Bool | ValueKind::Object => labels.set_lossy(target, value.raw),
    }
}

/// Token of a path expression.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PathToken {
    Dot,
    Open,
    Close,
    Text(Box<[u8]>),
    Field(Box<[u8]>),
    Index(usize),
}

impl PathToken {
    fn name(token: Option<&Self>) -> &'static str {
        match token {
            None => "$end",
            Some(Self::Dot) => "DOT",
            Some(Self::Open) => "LSB",
            Some(Self::Close) => "RSB",
            Some(Self::Text(_)) => "STRING",
            Some(Self::Field(_)) => "FIELD",
            Some(Self::Index(_)) => "INDEX",
        }
    }
}

/// Parses a path.
pub(crate) fn parse(expression: &[u8]) -> Result<Box<[PathElement]>, String> {
    let (tokens, broken) = tokens(expression);
    let is_odd_key =
        broken.as_ref().is_some_and(|msg| msg.starts_with(UNEXPECTED_CHAR)) && tokens.last() != Some(&PathToken::Open);
    let advice = if is_odd_key { ODD_KEY_ADVICE } else { "" };
    let refuse =
        |msg: String| format!("cannot parse expression [{}]: {msg}{advice}", String::from_utf8_lossy(expression));
    let mut tokens = tokens.into_iter();
    let mut path = Vec::new();
    let unexpected = |token: Option<&PathToken>, expecting: &str| {
        refuse(format!("syntax error: unexpected {}{expecting}", PathToken::name(token)))
    };
    loop {
        match tokens.next() {
            Some(PathToken::Field(key)) if path.is_empty() => path.push(PathElement::Key(key)),
            Some(PathToken::Dot) if !path.is_empty() => match tokens.next() {
                Some(PathToken::Field(key)) => path.push(PathElement::Key(key)),
                other => return Err(unexpected(other.as_ref(), ", expecting FIELD")),
            },
            Some(PathToken::Open) => {
                path.push(match tokens.next() {
                    Some(PathToken::Text(key)) => PathElement::Key(key),
                    Some(PathToken::Index(index)) => PathElement::Index(index),
                    other => return Err(unexpected(other.as_ref(), ", expecting STRING or INDEX")),
                });
                match tokens.next() {
                    Some(PathToken::Close) => {}
                    other => return Err(unexpected(other.as_ref(), ", expecting RSB")),
                }
            }
            other if path.is_empty() => return Err(unexpected(other.as_ref(), ", expecting LSB or FIELD")),
            None => break,
            other => return Err(unexpected(other.as_ref(), "")),
        }
        if path.len() > MAX_PATH {
            return Err(refuse(format!("more than {MAX_PATH} elements")));
        }
    }
    match broken {
        Some(msg) => Err(refuse(msg)),
        None => Ok(path.into()),
    }
}

/// Returns the tokens up to the end or to the first invalid one, with its error.
fn tokens(text: &[u8]) -> (Vec<PathToken>, Option<String>) {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(b) = text.get(at) {
        let rest = &text[at..];
        let (token, len) = match b {
            b' ' | b'\t' | b'\n' => {
                at += 1;
                continue;
            }
            b'.' => (PathToken::Dot, 1),
            b'[' => (PathToken::Open, 1),
            b']' => (PathToken::Close, 1),
            b'"' => {
                let len = rest[1..].iter().position(|b| matches!(b, b'"' | b']')).unwrap_or(rest.len() - 1);
                (PathToken::Text(rest[1..=len].into()), (len + 2).min(rest.len()))
            }
            b if b.is_ascii_alphabetic() || *b == b'_' => {
                let ends = |b: &u8| !b.is_ascii_alphanumeric() && !matches!(b, b'_' | b'-');
                let len = rest.iter().position(ends).unwrap_or(rest.len());
                (PathToken::Field(rest[..len].into()), len)
            }
            b if b.is_ascii_digit() => {
                let len = rest.iter().position(|b| !b.is_ascii_digit()).unwrap_or(rest.len());
                match (rest.get(len), std::str::from_utf8(&rest[..len]).ok().and_then(|n| n.parse::<i64>().ok())) {
                    (Some(b']'), Some(n)) => (PathToken::Index(usize::try_from(n).unwrap_or(usize::MAX)), len),
                    (Some(b'.'), _) => return (tokens, Some("cannot use float as array index".to_owned())),
                    (Some(b']') | None, _) => return (tokens, Some("no array index".to_owned())),
                    (Some(_), _) => return (tokens, Some(format!("non-integer value: {}", first_char(&rest[len..])))),
                }
            }
            _ => return (tokens, Some(format!("{UNEXPECTED_CHAR} {}", first_char(rest)))),
        };
        tokens.push(token);
        at += len;
    }
    (tokens, None)
}

/// Returns the first character of a text.
pub(crate) fn first_char(text: &[u8]) -> char {
    tailwater_golang::unicode::decode(text).map_or('\u{fffd}', |(c, _)| c)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(expression: &str) -> String {
        let text = parse(expression.as_bytes()).expect_err(expression);
        text.strip_prefix(&format!("cannot parse expression [{expression}]: ")).expect("prefix").to_owned()
    }

    #[test]
    fn paths_parse() {
        let key = |k: &str| PathElement::Key(k.as_bytes().into());
        let path = |e: &str| parse(e.as_bytes()).expect(e).into_vec();
        assert_eq!(path("a.b_1"), [key("a"), key("b_1")]);
        assert_eq!(path(r#"["x y"][2].z["w"]"#), [key("x y"), PathElement::Index(2), key("z"), key("w")]);
        assert_eq!(path(" a . b [ 0] "), [key("a"), key("b"), PathElement::Index(0)]);
        assert_eq!(path(r#"[""]"#), [key("")]);
    }

    #[test]
    fn invalid_paths_are_refused() {
        assert_eq!(refusal(""), "syntax error: unexpected $end, expecting LSB or FIELD");
        assert_eq!(refusal("q w"), "syntax error: unexpected FIELD");
        assert_eq!(refusal("q]"), "syntax error: unexpected RSB");
        assert_eq!(refusal(".q"), "syntax error: unexpected DOT, expecting LSB or FIELD");
        assert_eq!(refusal("q."), "syntax error: unexpected $end, expecting FIELD");
        assert_eq!(refusal("q..w"), "syntax error: unexpected DOT, expecting FIELD");
        assert_eq!(refusal(r#""q"]"#), "syntax error: unexpected STRING, expecting LSB or FIELD");
        assert_eq!(refusal(r#"["q"#), "syntax error: unexpected $end, expecting RSB");
        assert_eq!(refusal(r#"q["w]"#), "syntax error: unexpected $end, expecting RSB");
        assert_eq!(refusal(r#"["q""w"]"#), "syntax error: unexpected STRING, expecting RSB");
        for e in ["q[1.5]", "q[-1]", "q[0", "[0", "q[99999999999999999999]", "q[0 ]"] {
            assert_eq!(refusal(e), "syntax error: unexpected $end, expecting STRING or INDEX");
        }
        assert_eq!(refusal("[w]"), "syntax error: unexpected FIELD, expecting STRING or INDEX");
        assert_eq!(refusal("[]"), "syntax error: unexpected RSB, expecting STRING or INDEX");
        assert_eq!(refusal("q?"), format!("unexpected char ?{ODD_KEY_ADVICE}"));
        assert_eq!(refusal("qé"), format!("unexpected char é{ODD_KEY_ADVICE}"));
        assert_eq!(refusal("é"), format!("syntax error: unexpected $end, expecting LSB or FIELD{ODD_KEY_ADVICE}"));
    }
}
