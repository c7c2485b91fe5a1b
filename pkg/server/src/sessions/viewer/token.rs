//! The resume tokens of sessions (docs/formats/agents.md): that of a tail, and what a viewer has
//! besides. Only the first part is signed. It is bound to the query, and so to the filter.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use tailwater_sessions::{Filter, Session, Volume};

/// Most lines after the tail's token that a token names.
pub(super) const MAX_SKIPS: usize = 200;

/// The last loss of the agent that a viewer knows of; see [`tailwater_sessions::Loss`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub(super) struct KnownLoss {
    pub(super) number: u64,
    pub(super) total: u64,
}

impl From<(u64, u64)> for KnownLoss {
    fn from((number, total): (u64, u64)) -> Self {
        Self { number, total }
    }
}

impl From<KnownLoss> for (u64, u64) {
    fn from(loss: KnownLoss) -> Self {
        (loss.number, loss.total)
    }
}

/// The state of a viewer over all its connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Received {
    #[serde(rename = "n")]
    pub(super) volume: Volume,
    #[serde(rename = "l")]
    pub(super) loss: KnownLoss,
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
        let json = URL_SAFE_NO_PAD.decode(parts.next().unwrap_or_default()).ok()?;
        let hashes = URL_SAFE_NO_PAD.decode(parts.next().unwrap_or_default()).ok()?;
        if hashes.len() > size_of::<u64>() * MAX_SKIPS {
            return None;
        }

        let received = if json.is_empty() { Received::default() } else { serde_json::from_slice(&json).ok()? };
        let skips = hashes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        Some(Self { tail, received, skips })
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

/// The keys that the secret of a session gives.
struct Keys {
    cipher: LessSafeKey,
    /// Derives a nonce from the text, so that different texts never share one.
    nonces: hmac::Key,
}

impl Keys {
    fn derive(secret: &str) -> Option<Self> {
        let root = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&root, b"cipher").as_ref()).ok()?;
        let nonces = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&root, b"nonce").as_ref());
        Some(Self { cipher: LessSafeKey::new(cipher), nonces })
    }
}

/// The value of [`Received::filter`]. `session` is `None` for `/ws/logs`, which begins without a
/// filter.
pub(super) fn seal_unless_first(session: Option<&Session>, filter: &Filter) -> Option<String> {
    match session {
        Some(session) if *filter != session.first_filter => seal(&session.secret, filter),
        None if *filter != Filter::default() => seal("", filter),
        _ => None,
    }
}

/// Encrypts a filter: a viewer may have that of the owner without the right to read it.
fn seal(secret: &str, filter: &Filter) -> Option<String> {
    let keys = Keys::derive(secret)?;
    let mut text = filter.to_json().to_string().into_bytes();

    let nonce: [u8; NONCE_LEN] = *hmac::sign(&keys.nonces, &text).as_ref().first_chunk()?;
    keys.cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok()?;
    Some(URL_SAFE_NO_PAD.encode([&nonce[..], &text].concat()))
}

pub(super) fn unseal(secret: &str, sealed: &str) -> Option<Filter> {
    let keys = Keys::derive(secret)?;
    let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;

    let (nonce, text) = bytes.split_first_chunk_mut()?;
    let text = keys.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text).ok()?;
    Filter::parse(&serde_json::from_slice(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::testing::{filter, session};

    #[test]
    fn token_keeps_its_format() {
        let text = format!("tail.{}.AQAAAAAAAAA", URL_SAFE_NO_PAD.encode(r#"{"n":[1,2],"l":[3,4],"f":"x"}"#));
        let received = Received {
            volume: Volume { lines: 1, bytes: 2 },
            loss: KnownLoss { number: 3, total: 4 },
            filter: Some("x".to_owned()),
        };
        let token = Token { tail: "tail".to_owned(), received, skips: vec![1] };

        assert_eq!(token.encode(), text);
        assert_eq!(Token::parse(&text), Some(token));
        assert_eq!(Token::parse("tail"), Some(Token { tail: "tail".to_owned(), ..Token::default() }));
    }

    #[test]
    fn token_names_only_the_newest_lines() {
        let token = Token { skips: (0..=MAX_SKIPS as u64).collect(), ..Token::default() };
        assert_eq!(Token::parse(&token.encode()).unwrap().skips, token.skips[1..]);
    }

    #[test]
    fn damaged_tokens_are_refused() {
        let too_many = format!("tail..{}", URL_SAFE_NO_PAD.encode([0; 8 * (MAX_SKIPS + 1)]));
        for text in ["tail.!", "tail.eA", "tail..!", &too_many] {
            assert_eq!(Token::parse(text), None, "{text}");
        }
    }

    #[test]
    fn sealed_filter_opens_only_in_its_session() {
        let session = session("s");
        assert_eq!(seal_unless_first(Some(&session), &session.first_filter), None);

        let sealed = seal_unless_first(Some(&session), &filter("private")).unwrap();
        assert!(!String::from_utf8_lossy(&URL_SAFE_NO_PAD.decode(&sealed).unwrap()).contains("private"));
        assert_eq!(unseal(&session.secret, &sealed), Some(filter("private")));
        assert_eq!(unseal("another secret", &sealed), None);
        assert_eq!(unseal(&session.secret, &sealed[4..]), None);
    }
}
