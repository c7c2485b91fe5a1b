//! Resume tokens: the position of a tail as text that a client presents to any querier of the
//! cluster.
//!
//! `pkg/querier/src/resume/FORMAT.md` describes the format.
//!
//! Invariants:
//! * The signature is checked before anything else. A refused token gets one of two errors:
//!   invalid, or made for another query.
//! * The query hash covers the tenants, their view, the canonical query and the encoding of frames.
//!   Tenants are therefore indexes into the query's tenants.
//! * [`SortKey`] and [`Checkpoint`] are part of the format. A change of their fields or of the
//!   order of lines needs a new [`VERSION`].
//! * A token has at most [`MAX_TOKEN_BYTES`]. Larger resume points have none, and
//!   [`TokenCodec::missing_reason`] returns the reason.

mod decode;
mod encode;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::RwLock;
use ring::{digest, hmac};
use tailwater_model::{Seq, TenantId, Timestamp, varint};
use tailwater_wire::frame::TailEncoding;

use self::decode::TokenReader;
use self::encode::{TokenWriter, backlog_section, spare_entries};
use crate::context::live::ContextProgress;
use crate::tail::catch_up::Unread;
use crate::tail::checkpoint::{Checkpoint, SortKey};
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::feed::FeedKey;
use crate::tail::losses::SettledLosses;

/// Maximum length of a token as text. Tokens travel in a header or the request target, and common
/// proxies limit both to about this size. A log takes about 40 bytes, during a catch-up 65.
pub(crate) const MAX_TOKEN_BYTES: usize = 8 << 10;

/// Maximum number of checkpoints in a token.
const MAX_CHECKPOINTS: usize = 4;

/// Maximum number of sources in a token. Each takes more than one byte.
const MAX_SOURCES: usize = MAX_TOKEN_BYTES;

/// Maximum length of a token's backlog before its compression.
const MAX_BACKLOG_BYTES: usize = 64 << 10;

/// Maximum number of streams with unfinished context that a token names.
const MAX_UNFINISHED_STREAMS: usize = 32;

/// Version of the token format, which includes the fields of checkpoints and the order of lines.
const VERSION: u8 = 1;

/// Length of an entry in the list of logs.
const LOG_BYTES: usize = 16;

const QUERY_HASH_BYTES: usize = 16;

/// Length of an HMAC-SHA256.
const SIGNATURE_BYTES: usize = 32;

/// Reasons for a missing token.
const TOO_LONG: &str = "the tail's position exceeds the 8 KiB of a token: it has too many sources (tenants x WALs)";
const NO_SECRET: &str = "the server has no secret to sign tokens with";

/// Content of a token.
#[derive(Clone, Debug)]
pub(crate) struct ResumeToken {
    /// See [`Delivered::origin`](crate::tail::delivered::Delivered::origin).
    pub(crate) origin: Timestamp,
    pub(crate) delay: Duration,
    pub(crate) resume_point: ResumePoint,
    /// Only for queries with context.
    pub(crate) context: Option<ContextProgress>,
    /// `None`: its querier knew no roster, or was of 0.3.0 or earlier.
    pub(crate) settled_losses: Option<SettledLosses>,
    /// Lines that `resume_point` has passed, and that the client has not received.
    pub(crate) backlog: Option<BacklogPoint>,
}

/// A position of a tail.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) origin: Timestamp,
    pub(crate) resume_point: ResumePoint,
}

/// Lines that wait for the store.
#[derive(Clone, Debug)]
pub(crate) struct BacklogPoint {
    /// A position before all of them. It is all that earlier releases see of the token.
    pub(crate) floor: Place,
    pub(crate) unread: Vec<Unread>,
}

/// Set of lines that a client has received.
#[derive(Clone, Debug)]
pub(crate) enum ResumePoint {
    /// All lines of these checkpoints.
    Checkpoints(Vec<PortableCheckpoint>),
    /// All lines of `checkpoints` and some lines of `target`.
    CatchUp {
        checkpoints: Vec<PortableCheckpoint>,
        target: PortableCheckpoint,
        /// Sources of which `target` has unread lines, and the last batch read. `None`: nothing has
        /// been read; the source starts at the log's position at the origin of the tail.
        unfinished: Vec<(SourceKey, Option<Seq>)>,
        partial: Option<PartialRead>,
    },
    /// A part of the history.
    History(HistoryProgress),
}

/// A range of a source whose lines are being sent in order of their keys. It begins after the last
/// batch read of that source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartialRead {
    pub(crate) source_key: SourceKey,
    /// Last batch of the range.
    pub(crate) through: Seq,
    /// Key of the last line sent, with source 0.
    pub(crate) last: SortKey,
}

/// Progress of a history that is being sent.
#[derive(Clone, Debug)]
pub(crate) struct HistoryProgress {
    /// History consists of lines in this checkpoint.
    pub(crate) checkpoint: PortableCheckpoint,
    pub(crate) start: Timestamp,
    pub(crate) limit: usize,
    /// Number of lines that the feed held back at the time of `checkpoint`.
    pub(crate) pending_lines: usize,
    pub(crate) last_sent: Option<LastSentLine>,
}

/// Last line sent of a history, identified by timestamp and stream, which do not depend on where
/// the line is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastSentLine {
    pub(crate) timestamp: Timestamp,
    pub(crate) stream_hash: u64,
    /// Number of lines sent with this timestamp and stream.
    pub(crate) lines: u64,
}

/// Reason why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    /// Malformed, damaged or signed with another secret.
    Invalid,
    /// Made for another query, other tenants or another encoding.
    Mismatch,
}

/// The first key signs, and all verify. Without one, tokens are neither created nor accepted.
type Keys = Arc<RwLock<Vec<hmac::Key>>>;

/// Secrets with which a querier signs and verifies tokens.
#[derive(Clone)]
pub(crate) struct TokenSecret(Keys);

impl TokenSecret {
    /// Uses the given secret, or a random one that is valid for the lifetime of the process.
    pub(crate) fn new(secret: Option<&[u8]>) -> Self {
        let key = match secret {
            Some(secret) => Some(hmac::Key::new(hmac::HMAC_SHA256, secret)),
            // Fails only on systems without random numbers.
            None => hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new()).ok(),
        };
        Self(Arc::new(RwLock::new(Vec::from_iter(key))))
    }

    /// Replaces the secrets, also in the codecs of open tails.
    pub(crate) fn replace(&self, secrets: &[Vec<u8>]) {
        *self.0.write() = secrets.iter().map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret)).collect();
    }

    /// Reason why [`TokenSecret::sign`] returned no token, unless it was too long.
    pub(crate) fn absence(&self) -> Option<&'static str> {
        self.0.read().is_empty().then_some(NO_SECRET)
    }

    /// Returns the token with this body. `None` if it would be too long or cannot be signed.
    pub(crate) fn sign(&self, mut body: Vec<u8>) -> Option<String> {
        // Base64 encodes 3 bytes as 4 characters.
        if (body.len() + SIGNATURE_BYTES).div_ceil(3) * 4 > MAX_TOKEN_BYTES {
            return None;
        }
        let signature = hmac::sign(self.0.read().first()?, &body);
        body.extend_from_slice(signature.as_ref());
        Some(BASE64_URL_SAFE_NO_PAD.encode(body))
    }

    /// Returns the body of a token with a valid signature.
    pub(crate) fn verify(&self, text: &str) -> Option<Vec<u8>> {
        if text.len() > MAX_TOKEN_BYTES {
            return None;
        }
        let mut body = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let signature = body.split_off(body.len().checked_sub(SIGNATURE_BYTES)?);
        let is_signed = self.0.read().iter().any(|key| hmac::verify(key, &body, &signature).is_ok());
        is_signed.then_some(body)
    }

    pub(crate) fn codec_for(&self, key: &FeedKey) -> TokenCodec {
        TokenCodec {
            secret: self.clone(),
            query_hash: query_hash(key),
            delay: key.delay,
            tenants: key.tenants.iter().map(|tenant| tenant.view.tenant().clone()).collect(),
        }
    }
}

/// Encodes, signs, verifies and decodes the tokens of one combination of tenants, query and
/// encoding.
#[derive(Clone)]
pub(crate) struct TokenCodec {
    secret: TokenSecret,
    query_hash: [u8; QUERY_HASH_BYTES],
    delay: Duration,
    tenants: Arc<[TenantId]>,
}

fn query_hash(key: &FeedKey) -> [u8; QUERY_HASH_BYTES] {
    let mut input = Vec::new();
    let write_text = |input: &mut Vec<u8>, text: &str| {
        varint::write(input, text.len() as u64);
        input.extend_from_slice(text.as_bytes());
    };
    varint::write(&mut input, key.tenants.len() as u64);
    for tenant in &key.tenants {
        write_text(&mut input, tenant.view.tenant().as_str());
    }
    varint::write(&mut input, key.names_tenants.into());
    write_text(&mut input, &key.query);
    match &key.encoding {
        TailEncoding::Legacy => varint::write(&mut input, 0),
        TailEncoding::V1 { categorize, flags } => {
            varint::write(&mut input, 1 + u64::from(*categorize));
            varint::write(&mut input, flags.len() as u64);
            flags.iter().for_each(|flag| write_text(&mut input, flag));
        }
    }
    input.extend(key.restriction().iter().flat_map(|restriction| restriction.fingerprint().0));
    let hash = digest::digest(&digest::SHA256, &input);
    let mut query_hash = [0; QUERY_HASH_BYTES];
    query_hash.copy_from_slice(&hash.as_ref()[..QUERY_HASH_BYTES]);
    query_hash
}

impl TokenCodec {
    /// Reason why [`TokenCodec::encode_with`] returned no token.
    pub(crate) fn missing_reason(&self) -> &'static str {
        self.secret.absence().unwrap_or(TOO_LONG)
    }

    #[cfg(test)]
    pub(crate) fn encode(&self, origin: Timestamp, resume_point: &ResumePoint) -> Option<String> {
        self.encode_with(origin, resume_point, None, None)
    }

    /// Encodes a token. Returns `None` if it would be too long or cannot be signed.
    pub(crate) fn encode_with(
        &self,
        origin: Timestamp,
        resume_point: &ResumePoint,
        context: Option<&ContextProgress>,
        settled: Option<&SettledLosses>,
    ) -> Option<String> {
        let mut writer = TokenWriter::new(self.header(origin));
        writer.resume_point(resume_point, &self.tenants, &spare_entries(settled, &[]))?;
        if let Some(context) = context {
            writer.context(context);
        }
        self.secret.sign(writer.into_bytes())
    }

    /// Like [`TokenCodec::encode_with`], for a tail with a backlog.
    pub(crate) fn encode_with_backlog(
        &self,
        origin: Timestamp,
        resume_point: &ResumePoint,
        backlog: &BacklogPoint,
        settled: Option<&SettledLosses>,
    ) -> Option<String> {
        let section = backlog_section(origin, resume_point, &backlog.unread, &self.tenants)?;
        let mut writer = TokenWriter::new(self.header(backlog.floor.origin));
        writer.resume_point(&backlog.floor.resume_point, &self.tenants, &spare_entries(settled, &section))?;
        self.secret.sign(writer.into_bytes())
    }

    /// Encodes the token of a client that has received all lines of a checkpoint.
    pub(crate) fn encode_checkpoint(
        &self,
        origin: Timestamp,
        source_keys: &Arc<[SourceKey]>,
        checkpoint: &Checkpoint,
        settled: Option<&SettledLosses>,
    ) -> Option<String> {
        let checkpoint = PortableCheckpoint::new(Arc::clone(source_keys), checkpoint.clone());
        self.encode_with(origin, &ResumePoint::Checkpoints(vec![checkpoint]), None, settled)
    }

    fn header(&self, origin: Timestamp) -> Vec<u8> {
        let mut header = vec![VERSION];
        header.extend_from_slice(&self.query_hash);
        varint::write(&mut header, varint::zigzag(origin.nanos()));
        varint::write(&mut header, u64::try_from(self.delay.as_nanos()).unwrap_or(u64::MAX));
        header
    }

    /// Verifies and decodes a token.
    pub(crate) fn decode(&self, text: &str) -> Result<ResumeToken, TokenError> {
        let body = self.secret.verify(text).ok_or(TokenError::Invalid)?;
        let body = body.strip_prefix(&[VERSION]).ok_or(TokenError::Invalid)?;
        let (query_hash, body) = body.split_at_checked(QUERY_HASH_BYTES).ok_or(TokenError::Mismatch)?;
        if query_hash != self.query_hash {
            return Err(TokenError::Mismatch);
        }
        TokenReader::new(body).token(&self.tenants).ok_or(TokenError::Invalid)
    }
}

#[cfg(test)]
mod tests;
