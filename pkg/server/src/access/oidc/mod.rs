//! The routes by which the web page and `tailwater login` sign in at the provider
//! (docs/sign-in.md, docs/adr/0036-sign-in.md).
//!
//! Invariants:
//! * The server keeps nothing between the steps of a flow, so each may reach another member.
//! * The provider's tokens never leave the server. Clients get a cookie or token of its own.

mod provider;
mod throttle;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tailwater_access::{CredentialError, Identity};
use tailwater_model::LogLimiter;
use tailwater_model::format::format_time;
use tailwater_oidc::{Attempt, DevicePoll, Error, Prompt};
use tailwater_visibility::redact::LOGIN_PREFIX;

pub(super) use self::provider::Provider;
use self::provider::{Flow, Granted, SignInError};
use super::caller::Via;
use super::presented;
use super::sign_in::{description, json_response, read_json};
use super::{Access, CodedError};
use crate::api_error::ApiError;
use crate::app::App;

pub(crate) const PROVIDER_PATH: &str = "/api/v1/oidc";
pub(crate) const AUTHORIZE_PATH: &str = "/api/v1/oidc/authorize";
pub(crate) const DEVICE_PATH: &str = "/api/v1/oidc/device";
pub(crate) const TOKEN_PATH: &str = "/api/v1/oidc/token";

/// Strangers can cause the first kind at will, which must not hide the second.
static FAILED_FLOWS: LogLimiter = LogLimiter::new(Duration::from_secs(10));
static REFUSED_PEOPLE: LogLimiter = LogLimiter::new(Duration::from_secs(1));

#[derive(Deserialize)]
struct AuthorizeRequest {
    redirect_uri: String,
    #[serde(default)]
    other_account: bool,
}

/// The provider's answer to a browser, with what the browser has kept of its attempt.
#[derive(Deserialize)]
struct CodeRequest {
    code: String,
    state: String,
    iss: Option<String>,
    secret: String,
    redirect_uri: String,
}

#[derive(Deserialize)]
struct PollRequest {
    device_code: String,
    /// The last pause in seconds.
    interval: u64,
}

fn configured(app: &App) -> Result<(&Access, &Provider), CodedError> {
    let found = app.access.as_deref().and_then(|access| Some((access, access.provider.as_ref()?)));
    found.ok_or_else(|| CodedError::new(StatusCode::NOT_FOUND, "no_provider", "auth.oidc is not set"))
}

fn parse<T: DeserializeOwned>(json: Value) -> Result<T, CodedError> {
    serde_json::from_value(json).map_err(|error| CodedError::bad_request(&format!("the body is invalid: {error:.100}")))
}

/// `GET /api/v1/oidc`
pub(crate) async fn show(State(app): State<Arc<App>>) -> Result<Response, CodedError> {
    let (access, provider) = configured(&app)?;
    let accepts_tokens = !access.config.tokens_file.as_os_str().is_empty() || access.config.issuers().next().is_some();

    Ok(json_response(&json!({ "issuer": provider.config.provider.issuer, "accepts_tokens": accepts_tokens })))
}

/// `POST /api/v1/oidc/authorize`
pub(crate) async fn authorize(State(app): State<Arc<App>>, request: Request) -> Result<Response, CodedError> {
    let (access, provider) = configured(&app)?;
    let address = presented::address(&request, &access.config.trusted_proxies);
    let AuthorizeRequest { redirect_uri, other_account } = parse(read_json(&app, request).await?)?;

    let attempt = Attempt::random();
    let prompt = if other_account { Prompt::Login } else { Prompt::IfNeeded };
    let building = async {
        // A browser that is sent to an absent provider shows an error that explains nothing.
        provider.renewal.demand().await?;
        let published = provider.published().await?;
        Ok(provider.client(&published, Flow::Browser)?.authorization_url(&attempt, &redirect_uri, prompt)?)
    };
    let url = building.await.map_err(|error| access.report(error, address))?;

    Ok(json_response(&json!({ "url": url, "secret": attempt.secret() })))
}

/// Finishes the flow of a browser. `body` is that of `POST /session`.
pub(super) async fn redeem_code(app: &App, body: Value, address: IpAddr) -> Result<Identity, CodedError> {
    let (access, provider) = configured(app)?;
    let CodeRequest { code, state, iss, secret, redirect_uri } = parse(body)?;

    let redeeming = async {
        let Some(attempt) = Attempt::resume(&secret, &state) else {
            return Err(Error::Refused("its state is that of another sign-in".to_owned()).into());
        };
        let published = provider.published().await?;
        published.metadata.check_responder(iss.as_deref())?;

        let _turn = provider.browsers.turn(address).await?;
        let client = provider.client(&published, Flow::Browser)?;
        let tokens = client.exchange_code(&attempt, &redirect_uri, &code).await?;

        let granted = Granted { flow: Flow::Browser, client: &client, tokens, nonce: Some(attempt.nonce()) };
        access.identify(provider, granted).await
    };
    Box::pin(redeeming).await.map_err(|error| access.report(error, address))
}

/// `POST /api/v1/oidc/device`
pub(crate) async fn device(State(app): State<Arc<App>>, request: Request) -> Result<Response, CodedError> {
    let (access, provider) = configured(&app)?;
    let address = presented::address(&request, &access.config.trusted_proxies);

    let requesting = async {
        provider.devices.start(address)?;
        let published = provider.published().await?;
        let _turn = provider.devices.turn(address).await?;
        let client = provider.client(&published, Flow::Device)?;
        Ok(client.request_device_code().await?)
    };
    let code = Box::pin(requesting).await.map_err(|error| access.report(error, address))?;

    Ok(json_response(&json!(code)))
}

/// `POST /api/v1/oidc/token`
pub(crate) async fn token(State(app): State<Arc<App>>, request: Request) -> Result<Response, CodedError> {
    enum Progress {
        Pending(Duration),
        SignedIn(Identity),
    }

    let (access, provider) = configured(&app)?;
    let address = presented::address(&request, &access.config.trusted_proxies);
    let PollRequest { device_code, interval } = parse(read_json(&app, request).await?)?;

    let polling = async {
        let published = provider.published().await?;
        let _turn = provider.devices.turn(address).await?;
        let client = provider.client(&published, Flow::Device)?;

        match client.poll_device_code(&device_code, Duration::from_secs(interval)).await? {
            DevicePoll::Pending(next) => Ok(Progress::Pending(next)),
            DevicePoll::Granted(tokens) => {
                let granted = Granted { flow: Flow::Device, client: &client, tokens, nonce: None };
                access.identify(provider, granted).await.map(Progress::SignedIn)
            }
        }
    };

    match Box::pin(polling).await.map_err(|error| access.report(error, address))? {
        Progress::Pending(next) => {
            Ok((StatusCode::ACCEPTED, json_response(&json!({ "interval": next.as_secs() }))).into_response())
        }
        Progress::SignedIn(identity) => {
            let (caller, statement) = access.begin_sign_in(Arc::new(identity), Via::Login, address)?;

            let mut answer = description(&caller);
            answer["token"] = format!("{LOGIN_PREFIX}{statement}").into();
            Ok(json_response(&answer))
        }
    }
}

impl Access {
    async fn identify(&self, provider: &Provider, granted: Granted<'_>) -> Result<Identity, SignInError> {
        let now = self.clock.now();
        let until = now.saturating_add(self.config.cookie_lifetime);

        let identity = provider.identify(granted, &self.roles, now, until).await?;
        self.metrics.sign_in("accepted");
        Ok(identity)
    }

    /// Counts and logs a failure. The user learns its reason too, because the ID token came from
    /// the provider and is no guess.
    fn report(&self, error: SignInError, address: IpAddr) -> CodedError {
        let log = if matches!(error, SignInError::Token(_)) { &REFUSED_PEOPLE } else { &FAILED_FLOWS };
        let result = match error {
            SignInError::Provider(Error::Unavailable(_) | Error::Misconfigured(_)) | SignInError::Interrupted(_) => {
                "failed"
            }
            SignInError::Provider(Error::Refused(_)) | SignInError::Token(_) => "refused",
            SignInError::Throttled => "throttled",
        };
        self.metrics.sign_in(result);

        let error = CodedError::from(error);
        if let Some(suppressed) = log.allow() {
            tracing::warn!(%address, suppressed, "a sign-in has failed: {}", error.text());
        }
        error
    }
}

impl From<SignInError> for CodedError {
    fn from(error: SignInError) -> Self {
        let invalid = |what: &str| Self::unauthorized("token_invalid", format!("the ID token is not valid: {what}"));

        match error {
            SignInError::Provider(Error::Unavailable(what)) => {
                let text = format!("the identity provider cannot be reached: {what}");
                Self::with_code(
                    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text).retry_after(5),
                    "provider_unavailable",
                )
            }
            // No status of 500 and above, which clients would retry.
            SignInError::Provider(Error::Misconfigured(what)) => {
                let text = format!("the settings of auth.oidc do not fit the identity provider: {what}");
                Self::new(StatusCode::CONFLICT, "provider_misconfigured", text)
            }
            SignInError::Provider(Error::Refused(what)) => {
                Self::unauthorized("sign_in_refused", format!("the sign-in was rejected: {what}"))
            }
            SignInError::Interrupted(what) => {
                let text =
                    format!("the identity provider became unreachable during the sign-in; sign in again: {what}");
                Self::unauthorized("sign_in_refused", text)
            }
            SignInError::Throttled => {
                let error =
                    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many sign-ins at once; try again in a minute");
                Self::with_code(error.retry_after(60), "too_many_sign_ins")
            }
            SignInError::Token(CredentialError::Invalid(fault)) => invalid(&fault.detail),
            SignInError::Token(CredentialError::Expired(time)) => {
                invalid(&format!("it expired at {}; compare the clocks of provider and server", format_time(time)))
            }
            SignInError::Token(error) => error.into(),
        }
    }
}
