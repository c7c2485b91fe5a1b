//! Decoder for the body of a push request: selects the format by content type and encoding.
//!
//! Invariants: protobuf is always compressed with snappy, whatever `Content-Encoding` says; gzip
//! and deflate are applied on top of that. JSON is never compressed with snappy.

use super::decode::decode_leniently;
use super::{DecodedPush, Push, decode_protobuf, json};
use crate::compress::{self, BodyLimits, Encoding};
use crate::sniff::{self, BodyKind};
use crate::{Error, media};

/// The push endpoint of Loki's API that received a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PushEndpoint {
    /// `/loki/api/v1/push`
    V1,
    /// `/api/prom/push`
    Legacy,
}

/// Decodes the body of a push request.
///
/// # Errors
/// [`Error::Malformed`] for a missing or invalid content type, an unknown encoding or an invalid
/// body; [`Error::TooLarge`] above the limits.
pub fn decode_request(
    endpoint: PushEndpoint,
    content_type: Option<&str>,
    content_encoding: Option<&str>,
    body: &[u8],
    limits: &BodyLimits,
) -> Result<DecodedPush, Error> {
    let name = content_encoding.unwrap_or_default();
    let encoding = match Encoding::parse(name) {
        Some(Encoding::Identity | Encoding::Snappy) => Encoding::Identity,
        Some(encoding @ (Encoding::Gzip | Encoding::Deflate)) => encoding,
        _ => return Err(Error::malformed(format!("Content-Encoding {name:?} not supported"))),
    };
    let body = encoding.decode(body, limits).map_err(|error| error.with_hint(|| Some(sniff::wrong_encoding(name))))?;
    let (read_as, decoded) = match media::parse(content_type.unwrap_or_default()) {
        Ok(media_type) if media_type == "application/json" => (Some(BodyKind::LokiJson), json::decode(endpoint, &body)),
        Ok(_) => (Some(BodyKind::LokiSnappy), compress::snappy(&body, limits).and_then(decode_leniently)),
        Err(error) => (None, Err(error)),
    };
    decoded.map_err(|error| error.with_hint(|| sniff::hint(&body, read_as)))
}

/// Decodes the message of a gRPC call to `logproto.Pusher`.
///
/// # Errors
/// [`Error::Malformed`] for an invalid message; [`Error::TooLarge`] above the limits.
pub fn decode_message(encoding: Encoding, message: &[u8], limits: &BodyLimits) -> Result<DecodedPush, Error> {
    decode_leniently(encoding.decode(message, limits)?.into_owned())
}

/// Returns true if a valid body with these headers has the format of [`super::encode_snappy`]:
/// protobuf, compressed only with snappy.
#[must_use]
pub fn is_snappy_protobuf(content_type: Option<&str>, content_encoding: Option<&str>) -> bool {
    matches!(content_encoding.unwrap_or_default(), "" | "snappy")
        && media::parse(content_type.unwrap_or_default()).is_ok_and(|media_type| media_type != "application/json")
}

/// Decodes the output of [`super::encode_snappy`] or a body that [`is_snappy_protobuf`].
///
/// # Errors
/// [`Error::Malformed`] for an invalid body; [`Error::TooLarge`] above the limits.
pub fn decode_snappy(body: &[u8], limits: &BodyLimits) -> Result<Push, Error> {
    decode_protobuf(compress::snappy(body, limits)?)
}
