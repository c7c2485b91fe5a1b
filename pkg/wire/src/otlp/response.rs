//! Responses to OTLP requests, in the encoding of the request.

use prost::encoding::{bytes, string, uint64};
use serde_json::json;

use crate::media;

/// The encoding of an OTLP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpEncoding {
    /// Binary protobuf.
    Protobuf,
    /// The JSON mapping of protobuf.
    Json,
}

impl OtlpEncoding {
    /// The encoding that a `Content-Type` names.
    #[must_use]
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        match media::parse(content_type).ok()?.as_ref() {
            "application/x-protobuf" | "application/protobuf" => Some(Self::Protobuf),
            "application/json" => Some(Self::Json),
            _ => None,
        }
    }

    /// The `Content-Type` of responses.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Protobuf => "application/x-protobuf",
            Self::Json => "application/json",
        }
    }

    /// Encodes an `ExportLogsServiceResponse`. It has `partial_success` unless `message` is empty.
    /// A message without rejected records is a warning.
    #[must_use]
    pub fn response(self, rejected: u64, message: &str) -> Vec<u8> {
        match self {
            Self::Json if message.is_empty() => b"{}".to_vec(),
            Self::Protobuf if message.is_empty() => Vec::new(),
            Self::Json if rejected == 0 => json!({"partialSuccess": {"errorMessage": message}}).to_string().into(),
            Self::Json => {
                json!({"partialSuccess": {"rejectedLogRecords": rejected.to_string(), "errorMessage": message}})
                    .to_string()
                    .into()
            }
            Self::Protobuf => {
                let mut out = Vec::new();
                bytes::encode(1, &number_and_text(rejected, message), &mut out);
                out
            }
        }
    }

    /// Encodes a `google.rpc.Status` with a gRPC status code.
    #[must_use]
    pub fn status(self, code: u8, message: &str) -> Vec<u8> {
        match self {
            Self::Json => json!({"code": code, "message": message}).to_string().into(),
            Self::Protobuf => number_and_text(code.into(), message),
        }
    }
}

/// Encodes a message with a number in field 1 and a text in field 2.
fn number_and_text(number: u64, text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    if number != 0 {
        uint64::encode(1, &number, &mut out);
    }
    string::encode(2, &text.to_owned(), &mut out);
    out
}
