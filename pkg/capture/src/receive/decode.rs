//! The bodies of pushes as entries. Unlike a server, a receiver takes any label name and any time.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;
use tailwater_model::Timestamp;
use tailwater_text::json;
use tailwater_wire::compress::Encoding;
use tailwater_wire::push::{self, DecodedPush, NO_TIMESTAMP, PushEndpoint};
use tailwater_wire::{labels, otlp};

use super::{MAX_LABELS_BYTES, MAX_LINE_BYTES, PushLimits, entry_too_large, labels_too_large, too_large};
use crate::format::entry::{Entry, Pair, Stream};
use crate::format::parse::{self, InvalidLine, LineError, MAX_PAIRS, Parser};
use crate::format::time::Time;
use crate::read::scan::{text_len, to_text};
use crate::{Error, ErrorKind};

/// The largest body of a push as it is sent.
pub const MAX_BODY_BYTES: usize = 32 << 20;

/// The endpoints of a receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushFormat {
    /// `/loki/api/v1/push`
    Loki,
    /// `/api/prom/push`
    LokiLegacy,
    /// `/otlp/v1/logs`
    Otlp,
    /// `/logtap/raw`: the lines of a data file.
    Raw,
}

/// A push as it was sent.
#[derive(Clone, Copy, Debug)]
pub struct PushRequest<'a> {
    /// The endpoint that got it.
    pub format: PushFormat,
    /// The header `Content-Type`.
    pub content_type: Option<&'a str>,
    /// The header `Content-Encoding`.
    pub encoding: Option<&'a str>,
    /// The body, still compressed.
    pub body: &'a [u8],
}

type Each<'e> = dyn FnMut(&Entry<'_>) -> Result<(), Error> + 'e;

fn refused(error: &tailwater_wire::Error) -> Error {
    let is_large = error.kind() == tailwater_wire::ErrorKind::TooLarge;
    Error::new(if is_large { ErrorKind::TooLarge } else { ErrorKind::Usage }, error.to_string())
}

/// Passes on the entries. Returns why others were left out.
pub(super) fn decode(
    request: &PushRequest<'_>,
    limits: PushLimits,
    each: &mut Each<'_>,
) -> Result<Option<String>, Error> {
    let PushRequest { format, content_type, encoding, body } = *request;
    let now = Time::now();

    let plain = || {
        let name = encoding.unwrap_or_default();
        let encoding =
            Encoding::parse(name).ok_or_else(|| Error::usage(format!("Content-Encoding {name:?} not supported")))?;
        let bytes = encoding.decode(body, &limits.body).map_err(|error| refused(&error))?;

        // The replacement of an invalid byte takes three.
        if 3 * bytes.len() > limits.batch_bytes && text_len(&bytes) > limits.batch_bytes {
            return Err(too_large("the push is too large once its invalid UTF-8 is replaced".to_owned()));
        }
        Ok(bytes)
    };
    let loki = |endpoint| push::decode_request(endpoint, content_type, encoding, body, &limits.body);

    let decoded = match format {
        PushFormat::Raw => return decode_raw(&to_text(&plain()?), now, each).map(|()| None),
        PushFormat::Loki => loki(PushEndpoint::V1),
        PushFormat::LokiLegacy => loki(PushEndpoint::Legacy),
        PushFormat::Otlp => otlp::decode_request_within(
            limits.batch_bytes,
            content_type,
            encoding,
            body,
            &limits.body,
            Timestamp(now.nanos),
            &otlp::DEFAULT_INDEX_ATTRIBUTES,
        ),
    };

    if format == PushFormat::Loki && !decoded.as_ref().is_ok_and(|decoded| decoded.report.error().is_none()) {
        match plain() {
            Ok(text) if let Some(result) = decode_as_logtap(&to_text(&text), now, each) => {
                return result.map(|()| None);
            }
            // Larger limits may admit it.
            Err(error) if error.kind == ErrorKind::TooLarge => return Err(error),
            _ => {}
        }
    }

    let DecodedPush { push, report } = decoded.map_err(|error| refused(&error))?;
    let mut refusal = report.error().map(str::to_owned);
    for span in push.streams() {
        // Sizes are checked before anything is copied.
        let text = push.labels(span);
        if text.len() > MAX_LABELS_BYTES {
            return Err(labels_too_large());
        }

        let stream = match labels::parse(text).or_else(|error| parse_any_names(&to_text(text)).ok_or(error)) {
            Ok(pairs) => Stream::new(pairs),
            Err(error) => {
                refusal.get_or_insert(error.to_string());
                continue;
            }
        };

        for entry in push.entries(span) {
            if push.metadata(entry).len() > MAX_PAIRS {
                return Err(labels_too_large());
            }
            let meta_bytes: usize = push.metadata(entry).map(|(name, value)| name.len() + value.len()).sum();
            if push.line(entry).len() + meta_bytes > MAX_LINE_BYTES {
                return Err(entry_too_large());
            }

            let time = if entry.timestamp == NO_TIMESTAMP { now } else { now.at(entry.timestamp) };
            let meta: Vec<Pair> =
                push.metadata(entry).map(|(name, value)| (to_text(name).into(), to_text(value).into())).collect();
            each(&Entry { time, stream: &stream, line: &to_text(push.line(entry)), meta: &meta })?;
        }
    }
    Ok(refusal)
}

/// Parses `{name="value", …}` whose names have any characters.
fn parse_any_names(text: &str) -> Option<Vec<Pair>> {
    let mut rest = text.strip_prefix('{')?;
    let mut pairs = Vec::new();
    while rest != "}" {
        let (name, quoted) = rest.split_once("=\"")?;
        let mut characters = quoted.chars();
        let mut value = String::new();
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => value.push(characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?),
                other => value.push(other),
            }
        }
        pairs.push((name.into(), value.into()));

        rest = characters.as_str();
        if rest != "}" {
            rest = rest.strip_prefix(", ").or_else(|| rest.strip_prefix(','))?;
        }
    }
    Some(pairs)
}

#[derive(Deserialize)]
struct LaxPush<'a> {
    #[serde(borrow)]
    streams: &'a RawValue,
}

#[derive(Deserialize)]
struct LaxStream<'a> {
    #[serde(borrow)]
    stream: Option<&'a RawValue>,
    #[serde(borrow)]
    values: &'a RawValue,
}

fn invalid_value() -> Error {
    Error::usage("a stream or a value of the push is invalid")
}

fn unusable(error: LineError) -> Error {
    if error == LineError::TooLarge { labels_too_large() } else { invalid_value() }
}

/// Passes on the text of each item of an array, up to the first error. No list of them is made.
fn for_each_item<'a>(array: &'a str, mut each: impl FnMut(&'a str) -> Result<(), Error>) -> Result<(), Error> {
    if !array.starts_with('[') {
        return Err(invalid_value());
    }

    let mut result = Ok(());
    let visited = json::visit(array, |_, item| {
        if result.is_ok() {
            result = each(item);
        }
    });
    visited.ok_or_else(invalid_value)?;
    result
}

/// Passes on the texts of the labels and of the values of each stream.
fn for_each_stream(push: &LaxPush<'_>, mut each: impl FnMut(&str, &str) -> Result<(), Error>) -> Result<(), Error> {
    for_each_item(push.streams.get(), |stream| {
        let LaxStream { stream, values } = serde_json::from_str(stream).map_err(|_| invalid_value())?;
        each(stream.map_or("{}", RawValue::get), values.get())
    })
}

/// Reads JSON that logtap takes and Loki does not: with any content type, with times that are no
/// numbers, and with values that have no line. `None` if it is not that either.
fn decode_as_logtap(text: &str, now: Time, each: &mut Each<'_>) -> Option<Result<(), Error>> {
    let push: LaxPush<'_> = serde_json::Deserializer::from_str(text).into_iter().next()?.ok()?;

    let begins_with =
        |value: &str, bracket: char| if value.starts_with(bracket) { Ok(()) } else { Err(invalid_value()) };
    let has_form = for_each_stream(&push, |labels, values| {
        begins_with(labels, '{')?;
        for_each_item(values, |value| begins_with(value, '['))
    });
    has_form.ok()?;

    Some(for_each_stream(&push, |labels, values| {
        let stream = parse::parse_stream(labels).map_err(unusable)?;
        for_each_item(values, |value| decode_lax_value(value, &stream, now, each))
    }))
}

fn decode_lax_value(value: &str, stream: &Arc<Stream>, now: Time, each: &mut Each<'_>) -> Result<(), Error> {
    if parse::is_too_long(value.as_bytes()) {
        return Err(entry_too_large());
    }

    let mut parts = [None; 3];
    let mut free = parts.iter_mut();
    for_each_item(value, |part| {
        if let Some(slot) = free.next() {
            *slot = Some(part);
        }
        Ok(())
    })?;
    let [Some(time), Some(line), meta] = parts else { return Ok(()) };

    let time = parse::text_of(time).map_err(unusable)?.parse().map_or(now, |nanos| now.at(nanos));
    let line = parse::text_of(line).map_err(unusable)?;
    let meta = match meta {
        Some(meta) if meta.starts_with('{') => parse::pairs(meta).map_err(unusable)?,
        _ => Vec::new(),
    };
    each(&Entry { time, stream, line: &line, meta: &meta })
}

fn decode_raw(text: &str, now: Time, each: &mut Each<'_>) -> Result<(), Error> {
    let mut parser = Parser::default();
    let values = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter::<&RawValue>();
    for (number, value) in (1u64..).zip(values) {
        let invalid = |what: &str| Error::usage(format!("entry {number} {what}; nothing was stored"));
        let value = value.map_err(|error| invalid(&format!("is not JSON ({error})")))?;
        if parse::is_too_long(value.get().as_bytes()) {
            return Err(entry_too_large());
        }

        match parser.parse(value.get()) {
            Ok(entry) => each(&entry)?,
            Err(InvalidLine { error: LineError::NoTime, entry }) => each(&Entry { time: now, ..entry })?,
            Err(InvalidLine { error: LineError::NoObject, .. }) => {
                return Err(invalid(r#"is not an object such as {"ts":…,"labels":{…},"msg":…}"#));
            }
            Err(InvalidLine { error: LineError::TooLarge, .. }) => return Err(labels_too_large()),
            Err(_) => return Err(invalid("has a ts that is not a time of RFC 3339 between the years 1678 and 2262")),
        }
    }
    Ok(())
}
