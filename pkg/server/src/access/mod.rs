//! Access control: the caller of a request, and the rights of its role (docs/access.md).
//!
//! Invariants:
//! * Handlers learn of their caller only from a [`Caller`], which only [`admit`] creates.
//! * Checks run in the order credential (401), right (403), origin (403). The tenant follows in
//!   [`crate::tenancy`].
//! * No token, hash, cookie or ticket is logged.

mod audit;
mod caller;
mod coded_error;
mod fetch;
mod files;
mod issuers;
mod keyring;
pub(crate) mod oidc;
mod presented;
mod refusals;
pub(crate) mod scope;
mod seal;
pub(crate) mod sign_in;
mod signed;
mod signing;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tailwater_access::{CredentialError, FailureLimiter, Identity, Method, Right, Roles, Tenants, token};
use tailwater_config::{AuthConfig, Config, ConfigError};
use tailwater_model::{Clock, Digest, Timestamp};
use tailwater_net::browser::find_foreign_origin;
use tokio::sync::watch;

pub(crate) use self::audit::Audit;
use self::caller::Via;
pub(crate) use self::caller::{Authenticated, Caller};
pub(crate) use self::coded_error::CodedError;
use self::fetch::FetchedKeys;
pub(crate) use self::fetch::fetch_missing_key;
pub use self::files::AccessFiles;
use self::files::{Credentials, Files};
use self::keyring::Keyring;
pub(crate) use self::keyring::exchange::SendKeys;
use self::oidc::Provider;
use self::presented::Presented;
use self::refusals::RefusalLog;
use self::signed::{SignIn, Signer, StatementError};
use self::signing::Signing;
use crate::api_error::ApiError;
use crate::metrics::AccessMetrics;

/// Longest sleep of an open socket before it looks at the clock, which may have been set.
const MAX_SLEEP: Duration = Duration::from_secs(600);

/// Close reasons of sockets whose credential has ended.
pub(crate) const REVOKED: &str = "the token is revoked";
pub(crate) const EXPIRED: &str = "the token has expired";

/// The requirement of a route on its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// No credential.
    Open,
    /// Any valid credential.
    Any,
    /// A right, in the tenants of the credential.
    Right(Right),
    /// The same for a WebSocket, whose credential may be in its address.
    Socket(Right),
    /// A right, and all tenants.
    Global(Right),
}

/// The state of access control. A server without it has none.
pub(crate) struct Access {
    config: AuthConfig,
    allowed_origins: Vec<String>,
    has_tls: bool,
    roles: Roles,
    clock: Arc<dyn Clock>,
    files: Mutex<Files>,
    fetched: FetchedKeys,
    provider: Option<Provider>,
    /// Notifies open sockets of every change that may end them.
    credentials: watch::Sender<Credentials>,
    limiter: Mutex<FailureLimiter>,
    refusals: RefusalLog,
    pub(crate) keyring: Arc<Keyring>,
    /// Set before the first request; the secret may be in the store.
    signing: OnceLock<Signing>,
    pub(crate) audit: Audit,
    metrics: AccessMetrics,
}

/// Decides whether a request may reach its handler.
///
/// # Errors
/// The request is refused.
pub(crate) fn admit(access: Option<&Access>, need: Need, request: &Request) -> Result<Caller, CodedError> {
    let Some(access) = access else { return Ok(Caller::anybody()) };
    let caller = access.authenticate(request, matches!(need, Need::Socket(_)))?;

    let Identity { role, tenants, .. } = &*caller.identity;
    match need {
        Need::Right(right) | Need::Socket(right) | Need::Global(right) if !role.has(right) => {
            return Err(CodedError::forbidden(format!("the role '{}' may not {}", role.name(), right.action())));
        }
        Need::Global(_) if *tenants != Tenants::All => {
            return Err(CodedError::forbidden("this concerns all tenants, and the token is not for '*'".to_owned()));
        }
        _ => {}
    }

    // Browsers add the cookie by themselves, so it proves no intent.
    if caller.via == Via::Cookie && (matches!(need, Need::Socket(_)) || !request.method().is_safe()) {
        access.check_origin(request)?;
    }
    Ok(Caller::authenticated(caller))
}

/// A public name of what an identity ends with: its token, the key of its JWT, or the rule of its
/// sign-in.
pub(crate) fn revocation_key(identity: &Identity) -> String {
    match identity.method {
        Method::Token => identity.credential.clone(),
        Method::Jwt | Method::Oidc => format!("key:{}", identity.anchor.short()),
    }
}

impl Access {
    /// Returns true if the token or key of a [`revocation_key`] may still run sessions.
    pub(crate) fn is_in_force(&self, key: &str, now: Timestamp) -> bool {
        let Credentials { tokens, issuers, .. } = &*self.credentials.borrow();
        let may_stream = |hash| tokens.check(key, &hash, now).is_ok_and(|identity| identity.role.has(Right::Stream));
        match key.strip_prefix("key:") {
            Some(digits) => issuers.anchors().any(|anchor| anchor.digest.short() == digits),
            None => tokens.hash_of(key).is_some_and(may_stream),
        }
    }

    /// Returns true if a [`Caller::principal`] is a token that is no longer valid, and `new` is a
    /// token of the same name, as far as that is known.
    pub(crate) fn replaces_token(&self, new: &Identity, principal: &str, name: Option<&str>) -> bool {
        let tokens = &self.credentials.borrow().tokens;
        let is_valid =
            tokens.hash_of(principal).is_some_and(|hash| tokens.check(principal, &hash, self.clock.now()).is_ok());
        // The principal of a JWT is a role and a name.
        let are_tokens = new.method == Method::Token && !principal.contains(' ');
        are_tokens && !is_valid && name.or_else(|| tokens.name_of(principal)).is_none_or(|name| name == new.name)
    }

    /// Reads the files of credentials. `None` if access control is off.
    ///
    /// # Errors
    /// A file cannot be used.
    pub(crate) fn open(
        config: &Config,
        clock: &Arc<dyn Clock>,
        registry: &mut Registry,
    ) -> Result<Option<Arc<Self>>, ConfigError> {
        if !config.auth.is_on() {
            return Ok(None);
        }

        let roles =
            config.roles().map_err(|error| ConfigError { at: "auth.roles".to_owned(), what: error.to_string() })?;
        let (files, credentials) = Files::open(&config.auth, &roles)?;
        let metrics = AccessMetrics::register(registry);
        let access = Self {
            audit: Audit::open(config, Arc::clone(clock), metrics.audit_failures.clone())?,
            config: config.auth.clone(),
            allowed_origins: config.server.allowed_origins.clone(),
            has_tls: config.server.http_tls.is_on(),
            roles,
            clock: Arc::clone(clock),
            files: Mutex::new(files),
            fetched: FetchedKeys::open(config)?,
            provider: config.auth.provider().map(Provider::open).transpose()?,
            credentials: watch::Sender::new(credentials),
            limiter: Mutex::new(FailureLimiter::new(config.auth.failures_per_minute)),
            refusals: RefusalLog::new(),
            keyring: Arc::new(Keyring::open(config, clock, metrics.signing_keys.clone())),
            signing: OnceLock::new(),
            metrics,
        };

        access.load_cached_keys();
        Ok(Some(Arc::new(access)))
    }

    fn signer(&self) -> Result<&Signer, CodedError> {
        self.signing
            .get()
            .map(|signing| &signing.signer)
            .ok_or_else(|| ApiError::internal("nothing can be signed yet").into())
    }

    fn authenticate(&self, request: &Request, is_socket: bool) -> Result<Authenticated, CodedError> {
        let address = presented::address(request, &self.config.trusted_proxies);
        let now = self.clock.now();

        match presented::find(request, is_socket)? {
            Presented::Token { text, user } => {
                let identity = self.verify(&text, address, now)?;
                Ok(Authenticated { identity, via: Via::Request, address, user, sign_in: None })
            }
            Presented::Signed { text, via, user } => {
                let verified = self.signer()?.verify(&text, via, &self.credentials.borrow(), &self.roles, now);
                match verified {
                    Ok((identity, sign_in)) => Ok(Authenticated { identity, via, address, user, sign_in }),
                    Err(StatementError::Refused(error)) => Err(self.refuse(error, &text, address, now).via(via)),
                    Err(StatementError::Ended(error)) => Err(self.counted(error).via(via)),
                }
            }
        }
    }

    /// Verifies a token or JWT.
    fn verify(&self, text: &str, address: IpAddr, now: Timestamp) -> Result<Arc<Identity>, CodedError> {
        let hash = Digest::of(text.as_bytes());

        // A valid signature is no guess, so it passes a block. A renewed JWT is always a new one.
        if !text.starts_with(token::PREFIX) {
            let issuers = Arc::clone(&self.credentials.borrow().issuers);
            return issuers
                .verify(&self.roles, text, &hash, now)
                .map_err(|error| self.refuse(error, text, address, now));
        }

        // A blocked address must not learn whether its guess is right.
        self.check_blocked(&hash, address, now)?;
        let verified = self.credentials.borrow().tokens.verify(text, &hash, now).cloned();
        let identity = verified.map_err(|error| self.refuse(error, text, address, now))?;

        self.limiter.lock().succeed(address, &hash, now);
        Ok(identity)
    }

    /// Reports the cause to the operator, and counts a guess against its address.
    fn refuse(&self, error: CredentialError, text: &str, address: IpAddr, now: Timestamp) -> CodedError {
        self.metrics.refusal(error.cause());
        self.refusals.report(&error, text, address);

        if error.cause().may_be_guess() {
            let hash = Digest::of(text.as_bytes());
            if let Err(blocked) = self.check_blocked(&hash, address, now) {
                return blocked;
            }
            self.fail(&hash, address, now);
        }
        self.counted(error.into())
    }

    fn check_blocked(&self, hash: &Digest, address: IpAddr, now: Timestamp) -> Result<(), CodedError> {
        let Some(wait) = self.limiter.lock().wait(address, hash, now) else { return Ok(()) };
        Err(self.counted(CodedError::blocked(wait)))
    }

    fn fail(&self, hash: &Digest, address: IpAddr, now: Timestamp) {
        let Some(block) = self.limiter.lock().fail(address, hash, now) else { return };
        let seconds = block.as_secs();
        tracing::warn!(%address, seconds, "too many wrong credentials: new tokens from this address are rejected");
        self.audit.note("auth.blocked", None, &[("address", address.to_string().into()), ("seconds", seconds.into())]);
    }

    fn counted(&self, error: CodedError) -> CodedError {
        self.metrics.failure(error.code);
        error
    }

    fn check_origin(&self, request: &Request) -> Result<(), CodedError> {
        let Some(origin) = find_foreign_origin(&self.allowed_origins, request.headers()) else { return Ok(()) };

        let parameters = presented::parameters(request);
        let pass = parameters.get("pass");
        if self.signing.get().is_some_and(|signing| signing.passes.is_valid(pass, self.clock.now())) {
            return Ok(());
        }

        let origin = String::from_utf8_lossy(origin.as_bytes());
        Err(CodedError::forbidden(format!("requests from {origin} are not allowed; add it to server.allowed_origins")))
    }

    /// Waits until a caller's credential has ended. Returns the reason.
    pub(crate) async fn ended(&self, caller: &Authenticated) -> &'static str {
        let mut changes = self.credentials.subscribe();
        loop {
            let now = self.clock.now();
            if let Some(reason) = self.end_of(caller, &changes.borrow_and_update(), now) {
                return reason;
            }

            let left = caller.expires().map_or(MAX_SLEEP, |end| end.since(now).min(MAX_SLEEP));
            let _changed_or_due = tokio::time::timeout(left, changes.changed()).await;
        }
    }

    fn end_of(&self, caller: &Authenticated, credentials: &Credentials, now: Timestamp) -> Option<&'static str> {
        let identity = &caller.identity;
        match identity.method {
            Method::Jwt | Method::Oidc if !credentials.issuers.has_anchor_of(identity) => return Some(REVOKED),
            Method::Jwt | Method::Oidc => {}
            Method::Token => match credentials.tokens.check(&identity.credential, &identity.anchor, now) {
                Ok(current) if grants_the_same(current, identity) => {}
                Ok(_) => return Some("the token has changed"),
                Err(CredentialError::Expired(_)) => return Some(EXPIRED),
                Err(_) => return Some(REVOKED),
            },
        }

        if identity.expires.is_some_and(|end| end <= now) {
            return Some(EXPIRED);
        }

        let has_ended =
            |sign_in: SignIn| sign_in.until <= now || self.signer().is_ok_and(|signer| signer.is_signed_out(sign_in));
        caller.sign_in.is_some_and(has_ended).then_some("signed out")
    }
}

fn grants_the_same(a: &Identity, b: &Identity) -> bool {
    a.role.name() == b.role.name() && a.tenants == b.tenants && a.expires == b.expires
}
