//! Cookies and tickets: signed statements of an identity (pkg/access/FORMAT.md).
//!
//! Invariants:
//! * They contain no secret. Every member of the cluster with the same files accepts them.
//! * The signature also covers the hash of the token, or the key and issuer of the JWT. They end
//!   when the files no longer have it.
//! * A ticket is accepted once per member.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tailwater_access::{BoundedMap, Cause, CredentialError, Identity, Method, Roles, Tenants};
use tailwater_model::Timestamp;

use super::CodedError;
use super::caller::{Authenticated, Via};
use super::files::Credentials;
use super::issuers::Issuers;
use super::seal::{self, Anchor, Sealer, malformed};

pub(super) const TICKET_LIFETIME: Duration = Duration::from_secs(30);

/// Most used tickets, and most ended sign-ins, that are remembered.
const MAX_REMEMBERED: usize = 100_000;

/// Longest value of a cookie. Browsers drop a cookie whose name and value exceed 4,096 bytes.
const MAX_COOKIE_BYTES: usize = 4064;

/// Longest statement that is read. A ticket repeats all tenants of the largest JWT.
const MAX_TEXT_BYTES: usize = 20 << 10;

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
    /// For a JWT, or a sign-in at the provider. That of a token is in the tokens file.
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
    /// It is not this server's, or its token or JWT has ended.
    Refused(CredentialError),
    /// The sign-in has ended, or the ticket is spent.
    Ended(CodedError),
}

pub(super) struct Signer {
    sealer: Sealer,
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
    pub(super) fn new(sealer: Sealer) -> Self {
        Self {
            sealer,
            used_tickets: Mutex::new(UsedTickets {
                ends: BoundedMap::new(MAX_REMEMBERED),
                evicted_until: Timestamp::MIN,
            }),
            signed_out: Mutex::new(BoundedMap::new(MAX_REMEMBERED)),
        }
    }

    /// The value of the cookie of a caller with a sign-in. The token of `tailwater login` is the
    /// same.
    pub(super) fn cookie(&self, caller: &Authenticated) -> Result<String, CodedError> {
        let cookie = self.sign(Via::Cookie, caller, None);
        if cookie.len() > MAX_COOKIE_BYTES {
            return Err(CodedError::bad_request("the token names too many tenants for a cookie"));
        }
        Ok(cookie)
    }

    pub(super) fn ticket(&self, caller: &Authenticated, now: Timestamp) -> String {
        self.sign(Via::Ticket, caller, Some((fastrand::u64(..), now.saturating_add(TICKET_LIFETIME).nanos())))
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
        let (statement, anchor) = self.open(via, text, credentials).map_err(StatementError::Refused)?;
        let Statement { credential, identity, sign_in, ticket } = statement;

        let identity = match identity {
            None => credentials.tokens.check(&credential, &anchor.digest, now).cloned(),
            Some(jwt) => jwt.into_identity(credential, credentials.issuers.method_of(&anchor), anchor, roles, now),
        };
        let identity = identity.map_err(StatementError::Refused)?;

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

    fn sign(&self, via: Via, caller: &Authenticated, ticket: Option<(u64, i64)>) -> String {
        let Identity { name, issuer, method, credential, anchor, role, tenants, expires, .. } = &*caller.identity;
        let identity = (*method != Method::Token).then(|| JwtIdentity {
            name: name.clone(),
            role: role.name().to_owned(),
            tenants: tenants.names().into_iter().map(str::to_owned).collect(),
            expires: expires.map(Timestamp::nanos),
        });

        let sign_in = caller.sign_in.map(|sign_in| (sign_in.id, sign_in.until.nanos()));
        let statement = Statement { credential: credential.clone(), identity, sign_in, ticket };

        let json = serde_json::to_vec(&statement).expect("texts and numbers can be encoded");
        let seal = self.sealer.seal(via, &Anchor { digest: *anchor, issuer: issuer.as_deref() }, &json);
        format!("{}.{}", URL_SAFE_NO_PAD.encode(json), URL_SAFE_NO_PAD.encode(seal))
    }

    /// Returns a statement with a valid signature, and the anchor of its identity.
    fn open<'c>(
        &self,
        via: Via,
        text: &str,
        credentials: &'c Credentials,
    ) -> Result<(Statement, Anchor<'c>), CredentialError> {
        let Parts { statement, json, seal } = Parts::decode(text)?;

        let of_token = |digest| Anchor { digest, issuer: None };
        let anchors = match statement.identity {
            None => Vec::from_iter(credentials.tokens.hash_of(&statement.credential).map(of_token)),
            Some(_) => credentials.issuers.anchors().collect(),
        };
        let anchor = self.sealer.open(via, &anchors, &json, &seal)?;
        Ok((statement, anchor))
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

/// A cookie or ticket whose seal is not verified yet.
struct Parts {
    statement: Statement,
    /// The text of the statement, which the seal covers.
    json: Vec<u8>,
    seal: Vec<u8>,
}

impl Parts {
    fn decode(text: &str) -> Result<Self, CredentialError> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(malformed());
        }

        let (json, seal) = text.split_once('.').ok_or_else(malformed)?;
        let json = URL_SAFE_NO_PAD.decode(json).map_err(|_| malformed())?;
        let seal = URL_SAFE_NO_PAD.decode(seal).map_err(|_| malformed())?;
        let statement = serde_json::from_slice(&json).map_err(|_| malformed())?;
        Ok(Self { statement, json, seal })
    }
}

/// Returns true if a cookie or ticket stems from a key or rule that no issuer has.
pub(super) fn lacks_anchor(text: &str, issuers: &Issuers) -> bool {
    let Ok(Parts { statement, seal, .. }) = Parts::decode(text) else { return false };
    statement.identity.is_some() && seal::names_none_of(&seal, issuers.anchors())
}

impl JwtIdentity {
    fn into_identity(
        self,
        credential: String,
        method: Method,
        anchor: Anchor<'_>,
        roles: &Roles,
        now: Timestamp,
    ) -> Result<Arc<Identity>, CredentialError> {
        let expires = self.expires.map(Timestamp);
        if let Some(end) = expires.filter(|end| *end <= now) {
            return Err(CredentialError::Expired(end));
        }
        let role = Arc::clone(roles.get(&self.role).map_err(|_| CredentialError::Revoked)?);
        let tenants =
            Tenants::parse(&self.tenants).map_err(|error| CredentialError::invalid(Cause::Claim, error.to_string()))?;
        Ok(Arc::new(Identity {
            name: self.name,
            issuer: anchor.issuer.map(str::to_owned),
            method,
            credential,
            anchor: anchor.digest,
            role,
            tenants,
            expires,
            agent: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use tailwater_access::{TokenList, Tokens};
    use tailwater_model::Digest;

    use super::super::keyring::tests::open;
    use super::*;
    use crate::resume_secret::Origin;

    fn signer_with(secret: &[u8]) -> Signer {
        Signer::new(Sealer::new(open(&tempfile::tempdir().unwrap()), Some(secret), Origin::LongSecret))
    }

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

        let signer = signer_with(b"s");
        let credentials = Credentials { tokens, ..Credentials::default() };
        let is_valid = |text: &str, via, now| signer.verify(text, via, &credentials, &roles, at(now)).is_ok();
        let cookie = signer_with(b"s").cookie(&caller).unwrap();
        let ticket = signer.ticket(&caller, at(0));

        assert!(!is_valid(&ticket, Via::Cookie, 0));
        assert!(!is_valid(&cookie, Via::Ticket, 0));

        assert!(is_valid(&ticket, Via::Ticket, 30));
        assert!(!is_valid(&ticket, Via::Ticket, 30), "it is used");
        assert!(!is_valid(&signer.ticket(&caller, at(0)), Via::Ticket, 31));

        assert!(is_valid(&cookie, Via::Cookie, 99));
        assert!(!is_valid(&cookie, Via::Cookie, 100));
        assert!(!is_valid(&signer_with(b"other").cookie(&caller).unwrap(), Via::Cookie, 0));

        signer.sign_out(sign_in);
        assert!(!is_valid(&cookie, Via::Cookie, 0));
    }
}
