//! The bodies of pushes as entries. Unlike a server, a receiver takes any label name and any time.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use tailwater_model::Timestamp;
use tailwater_wire::compress::{BodyLimits, Encoding};
use tailwater_wire::push::{self, DecodedPush, NO_TIMESTAMP, PushEndpoint};
use tailwater_wire::{labels, otlp};

use crate::format::entry::{Entry, Pair, Stream};
use crate::format::parse::{self, InvalidLine, LineError, Parser};
use crate::format::time::Time;
use crate::read::scan::to_text;
use crate::{Error, ErrorKind};

/// The largest body of a push as it is sent.
pub const MAX_BODY_BYTES: usize = 32 << 20;
const LIMITS: BodyLimits = BodyLimits { max_body: MAX_BODY_BYTES, max_decompressed: 64 << 20 };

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
pub(super) fn decode(request: &PushRequest<'_>, each: &mut Each<'_>) -> Result<Option<String>, Error> {
    let PushRequest { format, content_type, encoding, body } = *request;
    let now = Time::now();

    let plain = || {
        let name = encoding.unwrap_or_default();
        let encoding =
            Encoding::parse(name).ok_or_else(|| Error::usage(format!("Content-Encoding {name:?} not supported")))?;
        encoding.decode(body, &LIMITS).map_err(|error| refused(&error))
    };
    let loki = |endpoint| push::decode_request(endpoint, content_type, encoding, body, &LIMITS);

    let decoded = match format {
        PushFormat::Raw => return decode_raw(&to_text(&plain()?), now, each).map(|()| None),
        PushFormat::Loki => loki(PushEndpoint::V1),
        PushFormat::LokiLegacy => loki(PushEndpoint::Legacy),
        PushFormat::Otlp => otlp::decode_request(
            content_type,
            encoding,
            body,
            &LIMITS,
            Timestamp(now.nanos),
            &otlp::DEFAULT_INDEX_ATTRIBUTES,
        ),
    };

    if format == PushFormat::Loki
        && !decoded.as_ref().is_ok_and(|decoded| decoded.report.error().is_none())
        && let Ok(text) = plain()
        && let Some(result) = decode_as_logtap(&to_text(&text), now, each)
    {
        return result.map(|()| None);
    }

    let DecodedPush { push, report } = decoded.map_err(|error| refused(&error))?;
    let mut refusal = report.error().map(str::to_owned);
    for span in push.streams() {
        let text = push.labels(span);
        let stream = match labels::parse(text).or_else(|error| parse_any_names(&to_text(text)).ok_or(error)) {
            Ok(pairs) => Stream::new(pairs),
            Err(error) => {
                refusal.get_or_insert(error.to_string());
                continue;
            }
        };

        for entry in push.entries(span) {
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
    streams: Vec<LaxStream<'a>>,
}

#[derive(Deserialize)]
struct LaxStream<'a> {
    stream: Option<Map<String, Value>>,
    #[serde(borrow)]
    values: Vec<&'a RawValue>,
}

/// Reads JSON that logtap takes and Loki does not: with any content type, with times that are no
/// numbers, and with values that have no line. `None` if it is not that either.
fn decode_as_logtap(text: &str, now: Time, each: &mut Each<'_>) -> Option<Result<(), Error>> {
    let push: LaxPush<'_> = serde_json::Deserializer::from_str(text).into_iter().next()?.ok()?;

    let mut values = push.streams.iter().flat_map(|stream| &stream.values);
    let has_only_arrays = values.all(|value| value.get().starts_with('['));
    has_only_arrays.then(|| decode_lax(push, now, each))
}

fn decode_lax(push: LaxPush<'_>, now: Time, each: &mut Each<'_>) -> Result<(), Error> {
    for LaxStream { stream, values } in push.streams {
        let stream = Stream::new(parse::pairs(stream.unwrap_or_default()));

        for value in values {
            let parts: Vec<Value> =
                serde_json::from_str(value.get()).map_err(|error| Error::usage(format!("invalid value: {error}")))?;
            let mut parts = parts.into_iter();
            let Some(time) = parts.next().map(parse::text_of) else { continue };
            let Some(line) = parts.next().map(parse::text_of) else { continue };
            let meta = match parts.next() {
                Some(Value::Object(meta)) => parse::pairs(meta),
                _ => Vec::new(),
            };

            let time = time.parse().map_or(now, |nanos| now.at(nanos));
            each(&Entry { time, stream: &stream, line: &line, meta: &meta })?;
        }
    }
    Ok(())
}

fn decode_raw(text: &str, now: Time, each: &mut Each<'_>) -> Result<(), Error> {
    let mut parser = Parser::default();
    let values = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter::<&RawValue>();
    for (number, value) in (1u64..).zip(values) {
        let invalid = |what: &str| Error::usage(format!("entry {number} {what}; nothing was stored"));
        let value = value.map_err(|error| invalid(&format!("is not JSON ({error})")))?;

        match parser.parse(value.get()) {
            Ok(entry) => each(&entry)?,
            Err(InvalidLine { error: LineError::NoTime, entry }) => each(&Entry { time: now, ..entry })?,
            Err(InvalidLine { error: LineError::NoObject, .. }) => {
                return Err(invalid(r#"is not an object such as {"ts":…,"labels":{…},"msg":…}"#));
            }
            Err(_) => return Err(invalid("has a ts that is not a time of RFC 3339 between the years 1678 and 2262")),
        }
    }
    Ok(())
}
