//! The signatures of cookies and tickets (pkg/access/FORMAT.md, docs/adr/0033-cookie-keys.md).
//!
//! Invariants:
//! * A signature covers an [`Anchor`], so it ends when the files no longer have that.
//! * The key of version 1 follows from the secret of resume tokens. Unless that secret is long,
//!   such signatures are made and accepted only while a member knows no others.

use std::sync::Arc;

use ring::hmac::{self, HMAC_SHA256};
use ring::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey};
use tailwater_access::{Cause, CredentialError};
use tailwater_model::Digest;

use super::caller::Via;
use super::keyring::{Keyring, key_pair, public_key};
use crate::resume_secret::Origin;

const VERSION: u8 = 2;
const KEY_ID_BYTES: usize = 8;
const HINT_BYTES: usize = 4;

/// The length of a seal of version 1, which is an HMAC alone.
const LEGACY_BYTES: usize = 32;

/// The hash of a token, or with its issuer a key of JWTs or a rule for sign-ins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Anchor<'a> {
    pub(super) digest: Digest,
    pub(super) issuer: Option<&'a str>,
}

impl Anchor<'_> {
    fn binding(&self) -> Digest {
        Digest::of(&[&self.digest.0, self.issuer.unwrap_or_default().as_bytes()].concat())
    }
}

/// Makes and checks seals: signatures with the names of their key and anchor.
pub(super) struct Sealer {
    keyring: Arc<Keyring>,
    /// The key that a long secret gives. It replaces the keyring, so a new secret ends all cookies.
    derived: Option<Ed25519KeyPair>,
    /// The root of the keys of version 1.
    legacy: Option<hmac::Key>,
}

fn message(via: Via, binding: &Digest, statement: &[u8]) -> Vec<u8> {
    let context = if via == Via::Ticket { b"tailwater tickets 2" } else { b"tailwater cookies 2" };
    [context, &binding.0[..], statement].concat()
}

fn legacy_key(root: &hmac::Key, via: Via) -> hmac::Key {
    let context = if via == Via::Ticket { b"tailwater tickets 1" } else { b"tailwater cookies 1" };
    hmac::Key::new(HMAC_SHA256, hmac::sign(root, context).as_ref())
}

fn unknown_signer(detail: &str) -> CredentialError {
    CredentialError::invalid(Cause::UnknownSigner, detail)
}

pub(super) fn malformed() -> CredentialError {
    CredentialError::invalid(Cause::Malformed, "it is no cookie or ticket of this server")
}

/// Returns true if a seal names its anchor, and that is none of these.
pub(super) fn names_none_of<'a>(seal: &[u8], mut anchors: impl Iterator<Item = Anchor<'a>>) -> bool {
    let hint = seal.strip_prefix(&[VERSION]).and_then(|rest| rest.get(KEY_ID_BYTES..KEY_ID_BYTES + HINT_BYTES));
    seal.len() != LEGACY_BYTES && hint.is_some_and(|hint| !anchors.any(|anchor| anchor.binding().0.starts_with(hint)))
}

impl Sealer {
    /// `secret` is that of resume tokens.
    pub(super) fn new(keyring: Arc<Keyring>, secret: Option<&[u8]>, origin: Origin) -> Self {
        let legacy = secret.map(|secret| hmac::Key::new(HMAC_SHA256, secret));
        let derived = match (&legacy, origin) {
            (Some(root), Origin::LongSecret) => Some(key_pair(hmac::sign(root, b"tailwater signing key 2").as_ref())),
            _ => None,
        };
        Self { keyring, derived, legacy }
    }

    pub(super) fn seal(&self, via: Via, anchor: &Anchor<'_>, statement: &[u8]) -> Vec<u8> {
        if let Some(root) = &self.legacy
            && self.keyring.has_legacy_member()
        {
            return hmac::sign(&legacy_key(root, via), &[&anchor.digest.0, statement].concat()).as_ref().to_vec();
        }

        let pair = self.derived.as_ref().unwrap_or(&self.keyring.pair);
        let binding = anchor.binding();
        let signature = pair.sign(&message(via, &binding, statement));
        [&[VERSION], &public_key(pair).0[..KEY_ID_BYTES], &binding.0[..HINT_BYTES], signature.as_ref()].concat()
    }

    /// Returns the one of `anchors` with which a statement was sealed.
    pub(super) fn open<'a>(
        &self,
        via: Via,
        anchors: &[Anchor<'a>],
        statement: &[u8],
        seal: &[u8],
    ) -> Result<Anchor<'a>, CredentialError> {
        if seal.len() == LEGACY_BYTES {
            return self.open_legacy(via, anchors, statement, seal);
        }

        let rest = seal.strip_prefix(&[VERSION]).ok_or_else(malformed)?;
        let (key_id, rest) = rest.split_at_checked(KEY_ID_BYTES).ok_or_else(malformed)?;
        let (hint, signature) = rest.split_at_checked(HINT_BYTES).ok_or_else(malformed)?;

        let key = match &self.derived {
            Some(pair) => Some(public_key(pair)).filter(|key| key.0.starts_with(key_id)),
            None => self.keyring.find(key_id),
        };
        let key = key.ok_or_else(|| unknown_signer("this server does not know the key of its cookie or ticket"))?;

        let mut candidates = anchors.iter().filter(|anchor| anchor.binding().0.starts_with(hint)).peekable();
        if candidates.peek().is_none() {
            return Err(unknown_signer("the files no longer have the token or key behind its cookie or ticket"));
        }

        let key = UnparsedPublicKey::new(&ED25519, key.0);
        let signed =
            candidates.find(|anchor| key.verify(&message(via, &anchor.binding(), statement), signature).is_ok());
        signed.copied().ok_or_else(|| CredentialError::invalid(Cause::Signature, "its cookie or ticket is altered"))
    }

    fn open_legacy<'a>(
        &self,
        via: Via,
        anchors: &[Anchor<'a>],
        statement: &[u8],
        seal: &[u8],
    ) -> Result<Anchor<'a>, CredentialError> {
        let refused = || unknown_signer("its cookie or ticket has the key of release 0.2.0; a new sign-in replaces it");
        let is_needed = self.keyring.has_legacy_member();
        let key = match &self.legacy {
            Some(root) if is_needed || self.derived.is_some() => legacy_key(root, via),
            _ => return Err(refused()),
        };

        let is_signed =
            |anchor: &&Anchor<'a>| hmac::verify(&key, &[&anchor.digest.0, statement].concat(), seal).is_ok();
        let mut signed = anchors.iter().filter(is_signed);
        let first = *signed.next().ok_or_else(refused)?;

        // Version 1 does not cover the issuer, which is in doubt if several have the key.
        if signed.all(|other| other.issuer == first.issuer) {
            Ok(first)
        } else if is_needed {
            Ok(Anchor { issuer: None, ..first })
        } else {
            Err(refused())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::keyring::tests::{open, send};
    use super::*;
    use crate::cluster::peers::Peer;

    const KEY: Digest = Digest([7; 32]);
    const ANCHORS: [Anchor<'static>; 2] =
        [Anchor { digest: KEY, issuer: Some("a") }, Anchor { digest: KEY, issuer: Some("b") }];

    fn sealer(origin: Origin) -> Sealer {
        Sealer::new(open(&tempfile::tempdir().unwrap()), Some(b"secret"), origin)
    }

    fn accepts(sealer: &Sealer, seal: &[u8]) -> bool {
        sealer.open(Via::Cookie, &ANCHORS[..1], b"{}", seal).is_ok()
    }

    #[test]
    fn only_a_long_secret_gives_the_key() {
        for origin in [Origin::LongSecret, Origin::ShortSecret, Origin::Generated] {
            let ours = sealer(origin);
            let theirs = sealer(origin);
            let seal = theirs.seal(Via::Cookie, &ANCHORS[0], b"{}");
            assert_eq!(accepts(&ours, &seal), origin == Origin::LongSecret);

            send(&theirs.keyring, &ours.keyring);
            assert!(accepts(&ours, &seal));
        }
    }

    #[test]
    fn version_1_lasts_as_long_as_its_members() {
        let cookie_key = hmac::sign(&hmac::Key::new(HMAC_SHA256, b"secret"), b"tailwater cookies 1");
        let released = hmac::sign(&hmac::Key::new(HMAC_SHA256, cookie_key.as_ref()), &[&KEY.0[..], b"{}"].concat());
        let old = Peer { name: "old".to_owned(), generation: 1, address: ([127, 0, 0, 1], 1).into() };

        for origin in [Origin::LongSecret, Origin::ShortSecret, Origin::Generated] {
            let sealer = sealer(origin);
            sealer.keyring.change_legacy_members(|legacy| legacy.extend([old.clone()]));
            assert_eq!(sealer.seal(Via::Cookie, &ANCHORS[0], b"{}"), released.as_ref());
            assert!(accepts(&sealer, released.as_ref()));

            sealer.keyring.change_legacy_members(|legacy| legacy.clear());
            assert_eq!(accepts(&sealer, released.as_ref()), origin == Origin::LongSecret);
            assert!(sealer.open(Via::Cookie, &ANCHORS, b"{}", released.as_ref()).is_err(), "its issuer is in doubt");
        }
    }

    #[test]
    fn seal_covers_issuer_and_statement() {
        let sealer = sealer(Origin::Generated);
        let seal = sealer.seal(Via::Cookie, &ANCHORS[1], b"{}");
        assert_eq!(sealer.open(Via::Cookie, &ANCHORS, b"{}", &seal), Ok(ANCHORS[1]));
        assert!(!accepts(&sealer, &seal));
        assert_eq!(sealer.open(Via::Cookie, &ANCHORS, b"[]", &seal).unwrap_err().cause(), Cause::Signature);

        for length in 0..seal.len() {
            assert!(sealer.open(Via::Cookie, &ANCHORS, b"{}", &seal[..length]).is_err(), "{length}");
        }
    }
}
