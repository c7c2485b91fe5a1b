//! The parts of a JWT whose signature is not verified yet.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::Algorithm;
use super::object::Object;
use crate::{Cause, CredentialError};

/// Longest token. It fits into a header of 16 KiB. One of Entra ID with its 200 groups has about
/// 11,500 bytes.
const MAX_TOKEN_BYTES: usize = 16_000;

/// Longest part of a token's value that a [`Fault`](crate::Fault) repeats.
const MAX_SHOWN_CHARS: usize = 200;

/// The values of `typ` that stand for an access token.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];

pub(super) struct Token<'t> {
    pub(super) algorithm: Algorithm,
    pub(super) key_id: Option<String>,
    pub(super) claims: Object,
    /// The text that the signature covers.
    pub(super) message: &'t str,
    pub(super) signature: Vec<u8>,
}

impl<'t> Token<'t> {
    /// Parses a token that has come in a header.
    pub(super) fn parse(text: &'t str) -> Result<Self, CredentialError> {
        if text.len() > MAX_TOKEN_BYTES {
            let detail = format!("it has {} bytes; allowed: {MAX_TOKEN_BYTES}", text.len());
            return Err(CredentialError::invalid(Cause::TooLarge, detail));
        }
        Self::parse_unbounded(text)
    }

    /// Parses a token whose size the caller has bounded.
    pub(super) fn parse_unbounded(text: &'t str) -> Result<Self, CredentialError> {
        let malformed = || CredentialError::invalid(Cause::Malformed, "it is neither a token of this server nor a JWT");
        let (message, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, claims) = message.split_once('.').ok_or_else(malformed)?;
        let header = Object::decode(header).ok_or_else(malformed)?;
        let claims = Object::decode(claims).ok_or_else(malformed)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| malformed())?;

        check_header(&header)?;
        let algorithm = header.text("alg").and_then(Algorithm::named).ok_or_else(|| {
            let supported = Algorithm::ALL.map(|(name, _)| name).join(", ");
            let detail = format!("alg is {}; supported: {supported}", shown(header.get("alg")));
            CredentialError::invalid(Cause::Algorithm, detail)
        })?;

        Ok(Self { algorithm, key_id: header.text("kid").map(str::to_owned), claims, message, signature })
    }
}

fn check_header(header: &Object) -> Result<(), CredentialError> {
    let is_known_type = |typ: &str| TYPES.iter().any(|known| known.eq_ignore_ascii_case(typ));

    let detail = if header.get("crit").is_some() {
        "it has crit, and no extension is supported".to_owned()
    } else if header.get("typ").is_some_and(|typ| !typ.as_str().is_some_and(is_known_type)) {
        format!("typ is {}; allowed: {}", shown(header.get("typ")), TYPES.join(", "))
    } else if header.get("kid").is_some_and(|id| !id.is_string()) {
        "kid is no text".to_owned()
    } else {
        return Ok(());
    };
    Err(CredentialError::invalid(Cause::Header, detail))
}

/// A value that anybody may have chosen, as short JSON in printable ASCII.
pub(super) fn shown(value: Option<&Value>) -> String {
    let Some(value) = value else { return "missing".to_owned() };
    let printable = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
    value.to_string().chars().take(MAX_SHOWN_CHARS).map(printable).collect()
}
