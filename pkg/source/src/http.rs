//! Requests and response bodies of the APIs of Docker and Kubernetes.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::context::SourceError;
use crate::lines::{EncodingChoice, LineReader};

/// Time limit for the head of a response, and for each part of a body that is not a stream.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_DOCUMENT_BYTES: usize = 128 << 20;
const MAX_MESSAGE_CHARS: usize = 500;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Escapes a segment of a path, or the value of a parameter.
pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// A path with those parameters that have a value.
pub fn target(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<_> = given.map(|(name, value)| format!("{name}={}", escape(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

/// The innermost cause of an error. The outer ones name layers of libraries.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// Reads `null`, which Go writes for empty lists and maps, as the default.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(value: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(value)?.unwrap_or_default())
}

pub(crate) struct Body(UnsyncBoxBody<Bytes, SourceError>);

impl Body {
    pub(crate) fn new(body: impl hyper::body::Body<Data = Bytes, Error: std::error::Error> + Send + 'static) -> Self {
        Self(
            body.map_err(|error| SourceError::temporary(format!("connection lost: {}", root_cause(&error))))
                .boxed_unsync(),
        )
    }

    /// The next bytes, or `None` at a normal end. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        Ok(self.0.frame().await.transpose()?.map(|frame| frame.into_data().unwrap_or_default()))
    }

    async fn bytes(mut self) -> Result<Vec<u8>, SourceError> {
        let mut all = Vec::new();
        let late = |_| SourceError::temporary("the response has stalled");
        while let Some(bytes) = tokio::time::timeout(TIMEOUT, self.next()).await.map_err(late)?? {
            all.extend_from_slice(&bytes);
            if all.len() > MAX_DOCUMENT_BYTES {
                return Err(SourceError::permanent(format!(
                    "a response is larger than {} MiB",
                    MAX_DOCUMENT_BYTES >> 20
                )));
            }
        }
        Ok(all)
    }

    pub(crate) async fn json<T: DeserializeOwned>(self) -> Result<T, SourceError> {
        parse(&self.bytes().await?)
    }

    /// The reason of a refusal: the field `message`, or else the text.
    pub(crate) async fn message(self) -> String {
        #[derive(Deserialize)]
        struct ErrorBody {
            message: String,
        }

        let bytes = self.bytes().await.unwrap_or_default();
        let text = parse::<ErrorBody>(&bytes).map_or_else(|_| String::from_utf8_lossy(&bytes).into(), |r| r.message);
        text.trim().chars().take(MAX_MESSAGE_CHARS).collect()
    }
}

pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, SourceError> {
    serde_json::from_slice(json).map_err(|error| SourceError::temporary(format!("a response cannot be read: {error}")))
}

/// A body with one JSON document per line.
pub(crate) struct JsonLines {
    body: Body,
    lines: LineReader,
}

impl JsonLines {
    pub(crate) fn new(body: Body) -> Self {
        Self { body, lines: LineReader::new(EncodingChoice::Raw, MAX_DOCUMENT_BYTES) }
    }

    /// The next document, or `None` at a normal end. Cancel-safe.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, SourceError> {
        loop {
            match self.lines.next_line() {
                Ok(Some(line)) if line.text.trim_ascii().is_empty() => {}
                Ok(Some(line)) => return parse(&line.text).map(Some),
                _ => match self.body.next().await? {
                    Some(bytes) => self.lines.push_bytes(&bytes),
                    None => return Ok(None),
                },
            }
        }
    }
}
