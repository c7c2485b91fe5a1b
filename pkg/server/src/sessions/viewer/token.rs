//! The resume tokens of sessions (docs/formats/agents.md): that of a tail, and what a viewer has
//! besides. Only the first part is signed. It is bound to the query, and so to the filter.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use tailwater_sessions::Filter;

/// Most lines after the tail's token that a token names.
pub(super) const MAX_SKIPS: usize = 200;

/// What a viewer has received, over all its connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Received {
    /// Lines and their bytes.
    #[serde(rename = "n")]
    pub(super) volume: (u64, u64),
    /// Number and total of the last loss of the agent that it knows.
    #[serde(rename = "l")]
    pub(super) loss: (u64, u64),
    /// Its filter from [`seal`], unless that is the first one of the session.
    #[serde(rename = "f", skip_serializing_if = "Option::is_none")]
    pub(super) filter: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Token {
    /// Empty at the beginning of the session.
    pub(super) tail: String,
    pub(super) received: Received,
    /// The hashes of lines after `tail` that the viewer has.
    pub(super) skips: Vec<u64>,
}

impl Token {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '.');
        let tail = parts.next()?.to_owned();
        let [json, hashes] = [(); 2].map(|()| URL_SAFE_NO_PAD.decode(parts.next().unwrap_or_default()).ok());
        let (json, hashes) = (json?, hashes.filter(|bytes| bytes.len() <= 8 * MAX_SKIPS)?);
        let received = if json.is_empty() { Received::default() } else { serde_json::from_slice(&json).ok()? };
        Some(Self { tail, received, skips: hashes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect() })
    }

    pub(super) fn encode(&self) -> String {
        let mut text = format!("{}.", self.tail);
        URL_SAFE_NO_PAD.encode_string(serde_json::to_vec(&self.received).unwrap_or_default(), &mut text);
        if !self.skips.is_empty() {
            text.push('.');
            let newest = &self.skips[self.skips.len().saturating_sub(MAX_SKIPS)..];
            URL_SAFE_NO_PAD.encode_string(Vec::from_iter(newest.iter().flat_map(|hash| hash.to_le_bytes())), &mut text);
        }
        text
    }
}

/// Returns the keys of the cipher and of its nonces.
fn keys(secret: &str) -> Option<(LessSafeKey, hmac::Key)> {
    let derive = |context: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), context.as_bytes());
    let cipher = UnboundKey::new(&CHACHA20_POLY1305, derive("cipher").as_ref()).ok()?;
    Some((LessSafeKey::new(cipher), hmac::Key::new(hmac::HMAC_SHA256, derive("nonce").as_ref())))
}

/// Encrypts a filter: a viewer may have that of the owner without the right to read it.
pub(super) fn seal(secret: &str, filter: &Filter) -> Option<String> {
    let ((cipher, nonces), mut text) = (keys(secret)?, filter.to_json().to_string().into_bytes());
    let nonce: [u8; NONCE_LEN] = *hmac::sign(&nonces, &text).as_ref().first_chunk()?;
    cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok()?;
    Some(URL_SAFE_NO_PAD.encode([&nonce[..], &text].concat()))
}

pub(super) fn unseal(secret: &str, sealed: &str) -> Option<Filter> {
    let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let (nonce, text) = bytes.split_first_chunk_mut()?;
    let text = keys(secret)?.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text).ok()?;
    Filter::parse(&serde_json::from_slice(text).ok()?).ok()
}
