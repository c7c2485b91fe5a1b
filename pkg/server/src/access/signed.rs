//! Cookies and tickets: signed statements of an identity (pkg/access/FORMAT.md).
//!
//! Invariants:
//! * They contain no secret. Every member with the same secret and files accepts them.
//! * The signature also covers the hash of the token, or the fingerprint of the JWT's key. They end
//!   when the files no longer have it.
//! * A ticket is accepted once per member.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::hmac::{self, HMAC_SHA256, Key};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};
use tailwater_access::{BoundedMap, CredentialError, Identity, Method, Roles, Tenants};
use tailwater_model::{Digest, Timestamp};

use super::CodedError;
use super::caller::{Authenticated, Via};
use super::files::Credentials;

pub(super) const TICKET_LIFETIME: Duration = Duration::from_secs(30);

/// Most used tickets, and most ended sign-ins, that are remembered.
const MAX_REMEMBERED: usize = 100_000;

/// Browsers drop longer cookies.
const MAX_COOKIE_BYTES: usize = 4000;

/// A sign-in on the web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SignIn {
    pub(super) id: u64,
    pub(super) until: Timestamp,
}

/// Times are nanoseconds.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Statement {
    credential: String,
    /// For a JWT. That of a token is in the tokens file.
    identity: Option<JwtIdentity>,
    /// ID and end.
    sign_in: Option<(u64, i64)>,
    /// ID and end.
    ticket: Option<(u64, i64)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JwtIdentity {
    name: String,
    role: String,
    tenants: Vec<String>,
    expires: Option<i64>,
}

/// The reason for refusing a cookie or ticket.
pub(super) enum StatementError {
    /// This server has not signed it.
    Forged,
    Ended(CodedError),
}

pub(super) struct Signer {
    cookie_key: Key,
    ticket_key: Key,
    used_tickets: Mutex<UsedTickets>,
    signed_out: Mutex<BoundedMap<SignIn, ()>>,
}

struct UsedTickets {
    /// The end of each ticket, by its ID.
    ends: BoundedMap<u64, Timestamp>,
    /// The latest end of an evicted ticket. A ticket that ends no later may have been used.
    evicted_until: Timestamp,
}

impl Signer {
    pub(super) fn new(secret: Option<&[u8]>) -> Self {
        let root = match secret {
            Some(secret) => Key::new(HMAC_SHA256, secret),
            None => Key::generate(HMAC_SHA256, &SystemRandom::new()).expect("supported systems provide random bytes"),
        };
        let derive = |context: &[u8]| Key::new(HMAC_SHA256, hmac::sign(&root, context).as_ref());
        Self {
            cookie_key: derive(b"tailwater cookies 1"),
            ticket_key: derive(b"tailwater tickets 1"),
            used_tickets: Mutex::new(UsedTickets {
                ends: BoundedMap::new(MAX_REMEMBERED),
                evicted_until: Timestamp::MIN,
            }),
            signed_out: Mutex::new(BoundedMap::new(MAX_REMEMBERED)),
        }
    }

    /// The value of the cookie of a caller with a sign-in.
    pub(super) fn cookie(&self, caller: &Authenticated) -> Result<String, CodedError> {
        let cookie = sign(&self.cookie_key, caller, None);
        if cookie.len() > MAX_COOKIE_BYTES {
            return Err(CodedError::bad_request("the token names too many tenants for a cookie"));
        }
        Ok(cookie)
    }

    pub(super) fn ticket(&self, caller: &Authenticated, now: Timestamp) -> String {
        sign(&self.ticket_key, caller, Some((fastrand::u64(..), now.saturating_add(TICKET_LIFETIME).nanos())))
    }

    pub(super) fn sign_out(&self, sign_in: SignIn) {
        self.signed_out.lock().insert(sign_in, ());
    }

    pub(super) fn is_signed_out(&self, sign_in: SignIn) -> bool {
        self.signed_out.lock().get(&sign_in).is_some()
    }

    pub(super) fn verify(
        &self,
        text: &str,
        via: Via,
        credentials: &Credentials,
        roles: &Roles,
        now: Timestamp,
    ) -> Result<(Arc<Identity>, Option<SignIn>), StatementError> {
        let key = if via == Via::Ticket { &self.ticket_key } else { &self.cookie_key };
        let (statement, anchor) = open(key, text, credentials).ok_or(StatementError::Forged)?;
        let Statement { credential, identity, sign_in, ticket } = statement;

        let identity = match identity {
            None => credentials.tokens.check(&credential, &anchor, now).cloned(),
            Some(jwt) => jwt.into_identity(credential, anchor, roles, now),
        };
        let identity = identity.map_err(|error| StatementError::Ended(error.into()))?;

        let sign_in = sign_in.map(|(id, until)| SignIn { id, until: Timestamp(until) });
        if sign_in.is_some_and(|sign_in| sign_in.until <= now || self.is_signed_out(sign_in)) {
            return Err(StatementError::Ended(CodedError::unauthorized("token_expired", "the sign-in has ended")));
        }

        if let Some((id, until)) = ticket
            && (Timestamp(until) < now || !self.use_ticket(id, Timestamp(until)))
        {
            return Err(StatementError::Ended(CodedError::unauthorized(
                "token_expired",
                "the ticket is used or has expired",
            )));
        }

        Ok((identity, sign_in))
    }

    /// Returns false if the ticket may have been used.
    fn use_ticket(&self, id: u64, until: Timestamp) -> bool {
        let mut used = self.used_tickets.lock();
        let is_new = until > used.evicted_until && used.ends.get(&id).is_none();

        if let Some(evicted) = used.ends.insert(id, until) {
            used.evicted_until = used.evicted_until.max(evicted);
        }
        is_new
    }
}

impl JwtIdentity {
    fn into_identity(
        self,
        credential: String,
        anchor: Digest,
        roles: &Roles,
        now: Timestamp,
    ) -> Result<Arc<Identity>, CredentialError> {
        let expires = self.expires.map(Timestamp);
        if let Some(end) = expires.filter(|end| *end <= now) {
            return Err(CredentialError::Expired(end));
        }
        let role = Arc::clone(roles.get(&self.role).map_err(|_| CredentialError::Revoked)?);
        let tenants = Tenants::parse(&self.tenants).map_err(|_| CredentialError::Invalid)?;
        Ok(Arc::new(Identity {
            name: self.name,
            method: Method::Jwt,
            credential,
            anchor,
            role,
            tenants,
            expires,
            agent: None,
        }))
    }
}

fn sign(key: &Key, caller: &Authenticated, ticket: Option<(u64, i64)>) -> String {
    let Identity { name, method, credential, anchor, role, tenants, expires, .. } = &*caller.identity;
    let identity = (*method == Method::Jwt).then(|| JwtIdentity {
        name: name.clone(),
        role: role.name().to_owned(),
        tenants: tenants.names().into_iter().map(str::to_owned).collect(),
        expires: expires.map(Timestamp::nanos),
    });

    let sign_in = caller.sign_in.map(|sign_in| (sign_in.id, sign_in.until.nanos()));
    let statement = Statement { credential: credential.clone(), identity, sign_in, ticket };

    let json = serde_json::to_vec(&statement).expect("texts and numbers can be encoded");
    let signature = hmac::sign(key, &[&anchor.0, json.as_slice()].concat());
    format!("{}.{}", URL_SAFE_NO_PAD.encode(json), URL_SAFE_NO_PAD.encode(signature))
}

/// Returns a statement with a valid signature, and the anchor of its identity.
fn open(key: &Key, text: &str, credentials: &Credentials) -> Option<(Statement, Digest)> {
    if text.len() > 4 * MAX_COOKIE_BYTES {
        return None;
    }

    let (json, signature) = text.split_once('.')?;
    let json = URL_SAFE_NO_PAD.decode(json).ok()?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let statement: Statement = serde_json::from_slice(&json).ok()?;

    let is_signed = |anchor: &Digest| hmac::verify(key, &[&anchor.0, json.as_slice()].concat(), &signature).is_ok();
    let anchor = match statement.identity {
        None => credentials.tokens.hash_of(&statement.credential).filter(is_signed),
        Some(_) => credentials.issuers.fingerprints().copied().find(is_signed),
    };
    Some((statement, anchor?))
}

#[cfg(test)]
mod tests {
    use tailwater_access::{TokenList, Tokens};

    use super::*;

    #[test]
    fn tickets_and_cookies_end_and_do_not_stand_for_each_other() {
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let roles = Roles::default();
        let mut list = TokenList::default();
        let token = list.create("n", "read", Tenants::All, at(0), None).unwrap().0;
        let tokens = Arc::new(Tokens::new(list, &roles).unwrap());
        let identity = Arc::clone(tokens.verify(&token, &Digest::of(token.as_bytes()), at(0)).unwrap());
        let sign_in = SignIn { id: 1, until: at(100) };
        let caller =
            Authenticated { identity, via: Via::Cookie, address: [0; 4].into(), user: None, sign_in: Some(sign_in) };

        let signer = Signer::new(Some(b"s"));
        let credentials = Credentials { tokens, ..Credentials::default() };
        let is_valid = |text: &str, via, now| signer.verify(text, via, &credentials, &roles, at(now)).is_ok();
        let cookie = Signer::new(Some(b"s")).cookie(&caller).unwrap();
        let ticket = signer.ticket(&caller, at(0));

        assert!(!is_valid(&ticket, Via::Cookie, 0));
        assert!(!is_valid(&cookie, Via::Ticket, 0));

        assert!(is_valid(&ticket, Via::Ticket, 30));
        assert!(!is_valid(&ticket, Via::Ticket, 30), "it is used");
        assert!(!is_valid(&signer.ticket(&caller, at(0)), Via::Ticket, 31));

        assert!(is_valid(&cookie, Via::Cookie, 99));
        assert!(!is_valid(&cookie, Via::Cookie, 100));
        assert!(!is_valid(&Signer::new(None).cookie(&caller).unwrap(), Via::Cookie, 0));

        signer.sign_out(sign_in);
        assert!(!is_valid(&cookie, Via::Cookie, 0));
    }
}
