//! The functions that Promtail's templates have beyond Loki's: hashes, and the part of the library
//! sprig that works on texts, lists and maps.

use std::rc::Rc;

use ring::digest;
use sha3::Digest as _;

use super::funcs::{
    self, ANY, ANYS, Function, FunctionCall, FunctionResult, INT_TEXT, TEXT, TEXTS, answer, bool, fixed, variadic,
};
use super::math::to_int;
use super::value::{ParamType, ReflectValue, StringMap, Value};
use super::{builtin, json, text};
use crate::quote::quote;
use crate::{number, unicode};

/// Most items that a function puts into a list.
const MAX_ITEMS: usize = 1 << 16;
const TEXTS_INT: &[ParamType] = &[ParamType::Text, ParamType::Text, ParamType::Int];
const TEXT_ANY: &[ParamType] = &[ParamType::Text, ParamType::Any];
const ANY_TEXT: &[ParamType] = &[ParamType::Any, ParamType::Text];

pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|function| function.name == name).or_else(|| funcs::find(name))
}

static FUNCTIONS: &[Function] = &[
    // Hashes.
    fixed("Hash", TEXTS, |c| hex(&sha3::Sha3_256::digest([c.text(0), c.text(1)].concat()))),
    fixed("Sha2Hash", TEXTS, |c| hex(digest::digest(&digest::SHA256, &[c.text(0), c.text(1)].concat()).as_ref())),
    fixed("sha1sum", TEXT, |c| hex(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, c.text(0)).as_ref())),
    fixed("sha256sum", TEXT, |c| hex(digest::digest(&digest::SHA256, c.text(0)).as_ref())),
    fixed("sha512sum", TEXT, |c| hex(digest::digest(&digest::SHA512, c.text(0)).as_ref())),
    // Text.
    fixed("toString", ANY, |c| answer(shown(c, c.value(0)))),
    variadic("cat", &[], ParamType::Any, |c| spaced(c, |text| text)),
    variadic("quote", &[], ParamType::Any, |c| spaced(c, |text| quote(&text).into_bytes())),
    variadic("squote", &[], ParamType::Any, |c| spaced(c, |text| [b"'", &text[..], b"'"].concat())),
    fixed("trimall", TEXTS, |c| answer(text::trim(c.text(1), c.text(0), true, true))),
    fixed("nospace", TEXT, |c| answer(lossy(c.text(0)).split_whitespace().collect::<String>().into_bytes())),
    fixed("abbrev", INT_TEXT, |c| match usize::try_from(c.int(0)) {
        Ok(width @ 4..) if c.text(1).len() > width => answer([&c.text(1)[..width - 3], b"..."].concat()),
        _ => answer(c.text(1)),
    }),
    fixed("snakecase", TEXT, |c| answer(words(c.text(0)).join(&b'_'))),
    fixed("kebabcase", TEXT, |c| answer(words(c.text(0)).join(&b'-'))),
    fixed("camelcase", TEXT, |c| answer(words(c.text(0)).iter().flat_map(|w| text::title(w)).collect::<Vec<_>>())),
    fixed("base", TEXT, |c| answer(c.text(0).rsplit(|b| *b == b'/').find(|part| !part.is_empty()).unwrap_or(b"."))),
    fixed("dir", TEXT, |c| answer(memchr::memrchr(b'/', c.text(0)).map_or(&b"."[..], |at| &c.text(0)[..at.max(1)]))),
    fixed("ext", TEXT, |c| {
        let dot = memchr::memrchr2(b'.', b'/', c.text(0)).filter(|at| c.text(0)[*at] == b'.');
        answer(dot.map_or(&b""[..], |at| &c.text(0)[at..]))
    }),
    fixed("env", TEXT, |c| answer(c.data.labels.variable(&lossy(c.text(0))).unwrap_or_default().into_bytes())),
    // Regular expressions.
    fixed("regexMatch", TEXTS, |c| c.with_regex(|regex| bool(regex.find(c.text(1), &mut regex.groups())))),
    fixed("regexFind", TEXTS, |c| {
        c.with_regex(|regex| answer(matches(c, regex, 1).pop().map_or(&b""[..], |range| &c.text(1)[range])))
    }),
    fixed("regexFindAll", TEXTS_INT, |c| {
        c.with_regex(|regex| list(matches(c, regex, c.int(2)).into_iter().map(|range| Value::text(&c.text(1)[range]))))
    }),
    fixed("regexSplit", TEXTS_INT, |c| {
        c.with_regex(|regex| {
            let (found, mut start) = (matches(c, regex, c.int(2).saturating_sub(1)), 0);
            let ranges = found.into_iter().chain(std::iter::once(c.text(1).len()..0));
            list(ranges.map(|range| Value::text(&c.text(1)[std::mem::replace(&mut start, range.end)..range.start])))
        })
    }),
    // Numbers.
    fixed("atoi", TEXT, |c| plain(Value::int(number::atoi(c.text(0)).unwrap_or(0)))),
    fixed("int64", ANY, |c| plain(Value::int64(to_int(c.value(0))))),
    fixed("add1", ANY, |c| plain(Value::int64(to_int(c.value(0)).wrapping_add(1)))),
    // Choice.
    fixed("empty", ANY, |c| bool(builtin::is_empty(c.value(0), c.data))),
    variadic("coalesce", &[], ParamType::Any, |c| {
        Ok(c.args.iter().find(|arg| !builtin::is_empty(&arg.value, c.data)).cloned().unwrap_or(ReflectValue::NIL))
    }),
    fixed("ternary", &[ParamType::Any, ParamType::Any, ParamType::Any], |c| match c.value(2) {
        Value::Bool(is_true) => plain(c.value(usize::from(!is_true)).clone()),
        other => Err(format!("expected bool; got {}", other.type_name())),
    }),
    // Lists.
    variadic("list", &[], ParamType::Any, |c| list(c.args.iter().map(|arg| arg.value.clone()))),
    fixed("splitList", TEXTS, |c| list(split(c.text(0), c.text(1), -1))),
    fixed("join", TEXT_ANY, |c| {
        let (mut joined, items) = (Vec::new(), items(c.value(1)).iter().filter(|item| !matches!(item, Value::Nil)));
        for (index, item) in items.enumerate() {
            joined.extend_from_slice(if index > 0 { c.text(0) } else { b"" });
            c.printer.value(item, &mut joined);
            joined = text::bounded(true, joined)?;
        }
        answer(joined)
    }),
    fixed("first", ANY, |c| plain(items(c.value(0)).first().cloned().unwrap_or(Value::Nil))),
    fixed("last", ANY, |c| plain(items(c.value(0)).last().cloned().unwrap_or(Value::Nil))),
    fixed("rest", ANY, |c| list(items(c.value(0)).iter().skip(1).cloned())),
    fixed("initial", ANY, |c| list(items(c.value(0)).split_last().into_iter().flat_map(|(_, rest)| rest).cloned())),
    fixed("reverse", ANY, |c| list(items(c.value(0)).iter().rev().cloned())),
    fixed("compact", ANY, |c| list(items(c.value(0)).iter().filter(|v| !builtin::is_empty(v, c.data)).cloned())),
    fixed("has", ANYS, |c| {
        let (wanted, kind) = (shown(c, c.value(0)), c.value(0).type_name());
        bool(items(c.value(1)).iter().any(|item| item.type_name() == kind && shown(c, item) == wanted))
    }),
    fixed("uniq", ANY, |c| {
        let mut seen = std::collections::BTreeSet::new();
        list(items(c.value(0)).iter().filter(|item| seen.insert(shown(c, item))).cloned())
    }),
    fixed("sortAlpha", ANY, |c| {
        let mut texts: Vec<_> = items(c.value(0)).iter().map(|item| shown(c, item)).collect();
        texts.sort();
        list(texts.into_iter().map(Value::text))
    }),
    // Maps.
    fixed("split", TEXTS, |c| numbered(split(c.text(0), c.text(1), -1))),
    fixed("splitn", &[ParamType::Text, ParamType::Int, ParamType::Text], |c| {
        numbered(split(c.text(0), c.text(2), c.int(1)))
    }),
    variadic("dict", &[], ParamType::Any, |c| {
        let value = |pair: &[ReflectValue<'_>]| (shown(c, &pair[0].value).into(), pair.len());
        let keys: Vec<(Box<[u8]>, usize)> = c.args.chunks(2).map(value).collect();
        let pairs = keys.into_iter().enumerate().map(|(index, (key, length))| {
            (key, if length == 2 { c.value(2 * index + 1).clone() } else { Value::borrowed(b"") })
        });
        plain(Value::StringMap(Rc::new(pairs.collect())))
    }),
    fixed("get", ANY_TEXT, |c| plain(member(c).unwrap_or(Value::borrowed(b"")))),
    fixed("hasKey", ANY_TEXT, |c| bool(member(c).is_some())),
    fixed("mustFromJson", TEXT, |c| match json::decode_json(c.text(0))? {
        Value::Nil => Err("invalid JSON".to_owned()),
        value => plain(value),
    }),
    fixed("toJson", ANY, |c| to_json(c, true)),
    fixed("toRawJson", ANY, |c| to_json(c, false)),
];

fn plain(value: Value<'_>) -> FunctionResult<'_> {
    Ok(ReflectValue::plain(value))
}

fn list<'a>(items: impl IntoIterator<Item = Value<'a>>) -> FunctionResult<'a> {
    plain(Value::List(items.into_iter().collect()))
}

fn numbered(parts: Vec<Value<'_>>) -> FunctionResult<'_> {
    let key = |index: usize| format!("_{index}").into_bytes().into();
    let map: StringMap<'_> = parts.into_iter().enumerate().map(|(index, part)| (key(index), part)).collect();
    plain(Value::StringMap(Rc::new(map)))
}

/// The items of a list. Another value is a list of itself.
fn items<'v, 'a>(value: &'v Value<'a>) -> &'v [Value<'a>] {
    if let Value::List(items) = value { items } else { std::slice::from_ref(value) }
}

fn member<'a>(call: &FunctionCall<'_, 'a>) -> Option<Value<'a>> {
    match call.value(0) {
        Value::StringMap(map) => map.get(call.text(1)).cloned(),
        Value::Labels => call.data.labels.get(&lossy(call.text(1))).map(Value::borrowed),
        _ => None,
    }
}

fn lossy(text: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(text)
}

fn hex<'a>(bytes: &[u8]) -> FunctionResult<'a> {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    answer(digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]).collect::<Vec<_>>())
}

fn shown(call: &FunctionCall<'_, '_>, value: &Value<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    call.printer.value(value, &mut text);
    text
}

/// All arguments that are not nil, with spaces between them.
fn spaced<'a>(call: &FunctionCall<'_, 'a>, wrap: impl Fn(Vec<u8>) -> Vec<u8>) -> FunctionResult<'a> {
    let given = call.args.iter().filter(|arg| !matches!(arg.value, Value::Nil));
    answer(given.map(|arg| wrap(shown(call, &arg.value))).collect::<Vec<_>>().join(&b' '))
}

/// The words of a name in lower case. They end at separators and before capital letters.
fn words(name: &[u8]) -> Vec<Vec<u8>> {
    let (mut words, letters) = (vec![Vec::new()], Vec::from_iter(unicode::runes(name).map(|(_, c, _)| c)));
    for (index, letter) in letters.iter().enumerate() {
        let is_separator = matches!(letter, '_' | '-' | ' ');
        let follows_capital = index > 0 && letters[index - 1].is_uppercase();
        let starts = letter.is_uppercase()
            && (!follows_capital || letters.get(index + 1).is_some_and(|next| next.is_lowercase()));
        words.extend((is_separator || starts).then(Vec::new));
        if let Some(word) = words.last_mut().filter(|_| !is_separator) {
            unicode::push(word, unicode::to_lower(*letter));
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

fn limit(count: i64) -> usize {
    usize::try_from(count).unwrap_or(MAX_ITEMS).min(MAX_ITEMS)
}

/// `strings.SplitN`
fn split<'a>(separator: &[u8], text: &[u8], count: i64) -> Vec<Value<'a>> {
    let (separator, text) = (lossy(separator), lossy(text));
    let parts = text.splitn(limit(count), &*separator).filter(|part| !separator.is_empty() || !part.is_empty());
    parts.map(|part| Value::text(part.as_bytes())).collect()
}

/// The first `count` matches in the second argument, or all if that is negative.
fn matches(call: &FunctionCall<'_, '_>, regex: &crate::regex::CaptureRegex, count: i64) -> Vec<std::ops::Range<usize>> {
    let mut found = Vec::new();
    regex.for_each(call.text(1), |groups| {
        found.extend(groups.get(0).filter(|_| found.len() < limit(count)));
        found.len() < limit(count)
    });
    found
}

fn to_json<'a>(call: &FunctionCall<'_, 'a>, escapes_html: bool) -> FunctionResult<'a> {
    let mut text = Vec::new();
    write_json(call, call.value(0), escapes_html, &mut text);
    text::bounded(true, text).and_then(answer)
}

fn write_json(call: &FunctionCall<'_, '_>, value: &Value<'_>, escapes_html: bool, out: &mut Vec<u8>) {
    let write_map = |map: &StringMap<'_>, out: &mut Vec<u8>| {
        out.push(b'{');
        for (index, (key, value)) in map.iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            crate::quote::write_json(key, escapes_html, out);
            out.push(b':');
            write_json(call, value, escapes_html, out);
        }
        out.push(b'}');
    };
    match value {
        // Lists that contain each other twice would otherwise grow without a limit.
        _ if out.len() > super::exec::MAX_VALUE_BYTES => {}
        Value::Nil => out.extend_from_slice(b"null"),
        Value::Text(text) => crate::quote::write_json(text, escapes_html, out),
        Value::Time(_) => crate::quote::write_json(&shown(call, value), escapes_html, out),
        Value::Float(number) => out.extend_from_slice(number::format_f(*number).as_bytes()),
        Value::Bool(_) | Value::Int(..) | Value::Struct(_) => call.printer.value(value, out),
        Value::List(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write_json(call, item, escapes_html, out);
            }
            out.push(b']');
        }
        Value::StringMap(map) | Value::TextMap(map) => write_map(map, out),
        Value::Labels => {
            let mut map = StringMap::new();
            call.data.labels.each(&mut |name, text| drop(map.insert(name.into(), Value::text(text))));
            write_map(&map, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::template::{LabelLookup, Template, TemplateData};

    struct Values;

    impl LabelLookup for Values {
        fn get(&self, name: &str) -> Option<&[u8]> {
            (name == "path").then_some(b"/api/<v1>/orderItems.json")
        }

        fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
            visit(b"path", self.get("path").unwrap());
        }

        fn defaults_to_empty(&self) -> bool {
            false
        }
    }

    #[test]
    fn functions_give_the_results_of_sprig() {
        for (template, expected) in [
            (
                "{{ .none }} {{ .none | default 1 }} {{ coalesce .none \"\" 2 }} {{ empty .none }}",
                "<no value> 1 2 true",
            ),
            ("{{ splitList \"/\" .path | compact | initial | join \"+\" }}", "api+<v1>"),
            ("{{ (split \"/\" .path)._1 }} {{ (splitn \"/\" 3 .path)._2 }}", "api <v1>/orderItems.json"),
            ("{{ base .path | snakecase }} {{ ext .path }} {{ dir .path }}", "order_items.json .json /api/<v1>"),
            ("{{ regexFind \"v[0-9]\" .path }} {{ regexSplit \"[<>]\" .path 2 | first }}", "v1 /api/"),
            ("{{ get (dict \"a\" 1) \"a\" }} {{ hasKey . \"path\" }} {{ has 1 (list \"1\") }}", "1 true false"),
            (
                "{{ toJson . }} {{ list 1 nil | toRawJson }}",
                r#"{"path":"/api/\u003cv1\u003e/orderItems.json"} [1,null]"#,
            ),
            ("{{ sha1sum \"a\" | trunc 6 }} {{ ternary 1 2 false }} {{ quote 1 \"b\" }}", "86f7e4 2 \"1\" \"b\""),
        ] {
            let (mut out, data) = (Vec::new(), TemplateData { labels: &Values, line: b"", timestamp: 0, now: 0 });
            Template::parse_with_sprig("t", template).unwrap().execute(&data, &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{template}");
        }
        assert!(Template::parse("t", "{{ sha1sum .a }}").is_err(), "LogQL does not get these functions");
    }
}
