//! The stages that read and rewrite text: `logfmt`, `regex`, `replace`, `template`, `output`,
//! `decolorize` and `eventlogmessage`.

use std::ops::Range;

use tailwater_agent::pipeline::{Record, Span, Value};
use tailwater_golang::regex::{CaptureRegex, compile_captures};
use tailwater_golang::template::{LabelLookup, Template, TemplateData};
use tailwater_model::Timestamp;

use super::{BoxedStage, Scope, change, json};
use crate::config::item::{Item, is_label_name};

/// A longer result of `replace` leaves the text as it was.
const MAX_RESULT_BYTES: usize = 32 << 20;
/// Further lines of a Windows event are not looked at.
const MAX_EVENT_FIELDS: usize = 256;

/// The next key at or after `at` with its value, and true if that has escapes. `None` at the end of
/// the line, and where it is broken.
fn next_pair(text: &[u8], at: &mut usize) -> Option<(Range<usize>, Range<usize>, bool)> {
    let word_end = |from: usize| {
        text[from..].iter().position(|b| matches!(b, 0..=b' ' | b'=' | b'"')).map_or(text.len(), |n| from + n)
    };
    let start = *at + text[*at..].iter().position(|byte| *byte > b' ')?;
    let key = start..word_end(start);
    let (value, has_escapes);
    match text[key.end..] {
        _ if key.is_empty() => return None,
        [b'"', ..] => return None,
        [b'=', b'"', ..] => {
            let mut end = key.end + 2;
            loop {
                end += memchr::memchr2(b'"', b'\\', text.get(end..)?)?;
                if text[end] == b'"' {
                    break;
                }
                end += 2;
            }
            (value, *at) = (key.end + 2..end, end + 1);
            has_escapes = text[value.clone()].contains(&b'\\');
        }
        [b'=', ..] => {
            *at = word_end(key.end + 1);
            text.get(*at).is_none_or(|byte| *byte <= b' ').then_some(())?;
            (value, has_escapes) = (key.end + 1..*at, false);
        }
        _ => (value, has_escapes, *at) = (key.end..key.end, false, key.end),
    }
    Some((key, value, has_escapes))
}

pub(super) fn logfmt(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let source = scope.source(&item.keys("mapping source").get("source"), "nothing is parsed");
    let mapping = item.get("mapping").pairs().into_iter();
    let mapping: Vec<_> =
        mapping.map(|(name, key)| (name.to_owned(), key.string().unwrap_or(name.to_owned()))).collect();
    if mapping.is_empty() {
        return item.fail("needs `mapping`, such as {level: level}");
    }
    scope.values.extend(mapping.iter().map(|(name, _)| name.clone()));
    change(move |record, shared| {
        let (source, mut at) = (record.source(source.as_deref())?, 0);
        loop {
            let (key, value, has_escapes) = next_pair(record.text(source), &mut at)?;
            for (name, wanted) in &mapping {
                if record.text(source.part(key.clone())) != wanted.as_bytes() {
                    continue;
                }
                let mut value = source.part(value.clone());
                if has_escapes {
                    shared.scratch.clear();
                    json::unescape(record.text(value), &mut shared.scratch)?;
                    value = record.add(&shared.scratch);
                }
                record.set_value(name, Value::Text(value));
            }
        }
    })
}

/// The expression of a stage with its named groups, which become values.
fn expression(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<(CaptureRegex, Vec<(usize, String)>)> {
    let item = item.get("expression");
    let regex = item.check(compile_captures(item.required()?))?;
    let names: Vec<_> = regex.names().map(|(index, name)| (index, name.to_owned())).collect();
    scope.values.extend(names.iter().map(|(_, name)| name.clone()));
    Some((regex, names))
}

pub(super) fn regex(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let source = scope.source(&item.keys("expression source").get("source"), "nothing is parsed");
    let (regex, names) = expression(item, scope)?;
    if names.is_empty() {
        item.get("expression").warn("has no named group, so it sets no value; write (?P<name>…)");
    }
    let mut groups = regex.groups();
    change(move |record, _| {
        let source = record.source(source.as_deref())?;
        regex.find(record.text(source), &mut groups).then_some(())?;
        for (index, name) in &names {
            record.set_value(name, Value::Text(source.part(groups.get(*index).unwrap_or_default())));
        }
        Some(())
    })
}

/// The values of an entry as a template sees them.
struct Values<'a> {
    record: &'a Record,
    value: Option<&'a [u8]>,
}

impl LabelLookup for Values<'_> {
    fn get(&self, name: &str) -> Option<&[u8]> {
        match name {
            "Entry" => Some(self.record.line()),
            "Value" if self.value.is_some() => self.value,
            _ => self.record.value(name),
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        self.record.values().for_each(|(name, value)| visit(name, value));
        self.value.into_iter().for_each(|value| visit(b"Value", value));
        visit(b"Entry", self.record.line());
    }

    fn defaults_to_empty(&self) -> bool {
        false
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// A template, and whether it needs the clock.
struct Formula(Template, bool);

impl Formula {
    fn parse(item: &Item<'_>) -> Option<Self> {
        let text = item.text().unwrap_or_default();
        Some(Self(item.check(Template::parse_with_sprig("template", text))?, text.contains("now")))
    }

    fn append(&self, record: &Record, value: Option<&[u8]>, out: &mut Vec<u8>) -> Option<()> {
        let (labels, now) = (&Values { record, value }, if self.1 { Timestamp::now().0 } else { 0 });
        self.0.execute(&TemplateData { labels, line: record.line(), timestamp: record.time.0, now }, out).ok()
    }
}

pub(super) fn replace(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let name = scope.source(&item.keys("expression source replace").get("source"), "nothing is replaced");
    let (formula, (regex, names)) = (Formula::parse(&item.get("replace")), expression(item, scope)?);
    let count = regex.group_count();
    if count == 0 {
        item.get("expression").warn("has no group, and only groups are replaced; put it in parentheses");
    }
    if item
        .get("replace")
        .text()
        .is_some_and(|text| !text.contains("{{") && (text.contains("${1}") || text.contains("$1")))
    {
        item.get("replace").warn("$1 is plain text here, and replaces each group; put only the secret in a group");
    }
    // The ranges of the groups of the first match in the result.
    let (formula, mut groups, mut first) = (formula?, regex.groups(), Vec::<(usize, Range<usize>)>::new());
    change(move |record, shared| {
        let (source, out) = (record.source(name.as_deref())?, &mut shared.scratch);
        let (text, mut copied, mut matches, mut is_valid) = (record.text(source), 0, 0, true);
        regex.find(text, &mut groups).then_some(())?;
        out.clear();
        first.clear();
        regex.for_each(text, |groups| {
            for (index, range) in (1..=count).filter_map(|index| Some((index, groups.get(index)?))) {
                // A group inside another one is replaced with it.
                if range.start >= copied {
                    out.extend_from_slice(&text[copied..range.start]);
                    let start = out.len();
                    is_valid &= formula.append(record, Some(&text[range.clone()]), out).is_some();
                    first.extend((matches == 0).then_some((index, start..out.len())));
                    copied = range.end;
                }
            }
            (matches, is_valid) = (matches + 1, is_valid && out.len() <= MAX_RESULT_BYTES);
            is_valid
        });
        is_valid.then_some(())?;
        out.extend_from_slice(&text[copied..]);
        let result = record.add(out);
        match &name {
            Some(name) => record.set_value(name, Value::Text(result)),
            None => record.line = result,
        }
        for (index, name) in &names {
            let range = first.iter().find(|(known, _)| known == index).map(|(_, range)| range.clone());
            range.into_iter().for_each(|range| record.set_value(name, Value::Text(result.part(range))));
        }
        Some(())
    })
}

pub(super) fn template(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let (name, formula) =
        (item.keys("source template").get("source").required(), Formula::parse(&item.get("template")));
    let (name, formula) = (name?.to_owned(), formula?);
    scope.values.insert(name.clone());
    change(move |record, shared| {
        shared.scratch.clear();
        formula.append(record, record.value(&name), &mut shared.scratch)?;
        let value = if shared.scratch.is_empty() { Value::Removed } else { Value::Text(record.add(&shared.scratch)) };
        record.set_value(&name, value);
        Some(())
    })
}

pub(super) fn output(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    item.keys("source").get("source").required()?;
    let name = scope.source(&item.get("source"), "the line stays as it is")?;
    change(move |record, _| record.value_span(&name).map(|line| record.line = line))
}

pub(super) fn decolorize(_: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    change(|record, shared| {
        tailwater_logql::pipeline::decolorize(record.line(), &mut shared.scratch)
            .then(|| record.line = record.add(&shared.scratch))
    })
}

pub(super) fn event_message(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let source = item.keys("source overwrite_existing drop_invalid_labels").get("source").string();
    let (overwrites, drops_invalid) =
        (item.get("overwrite_existing").is_true(), item.get("drop_invalid_labels").is_true());
    scope.has_unknown_values = true;
    let mut name = String::new();
    change(move |record, _| {
        let mut rest: Span = record.value_span(source.as_deref().unwrap_or("message"))?;
        for _ in 0..MAX_EVENT_FIELDS {
            let end = memchr::memchr(b'\n', record.text(rest)).unwrap_or(rest.len());
            let line = &record.text(rest)[..end];
            if let Some(colon) = memchr::memchr(b':', line) {
                let (key, value) = (String::from_utf8_lossy(&line[..colon]), &line[colon + 1..]);
                let start = end - value.trim_ascii_start().len();
                let (value, is_wanted) =
                    (rest.part(start..start + value.trim_ascii().len()), !drops_invalid || is_label_name(&key));
                name.clear();
                let is_valid = |at: usize, c: char| c.is_ascii_alphabetic() || (at > 0 && c.is_ascii_digit());
                name.extend(key.char_indices().map(|(at, c)| if is_valid(at, c) { c } else { '_' }));
                name.push_str(if name.is_empty() { "_" } else { "" });
                name.push_str(if !overwrites && record.has_value(&name) { "_extracted" } else { "" });
                is_wanted.then(|| record.set_value(&name, Value::Text(value)));
            }
            rest = (end < rest.len()).then(|| rest.part(end + 1..rest.len()))?;
        }
        Some(())
    })
}
