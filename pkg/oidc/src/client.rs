//! The authorization code flow with PKCE (RFC 7636), and the device flow (RFC 8628).

use std::borrow::Cow;
use std::time::Duration;

use futures_util::future::BoxFuture;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AsyncHttpClient, AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet, EndpointSet,
    ErrorResponseType, ExtraTokenFields, HttpRequest, PkceCodeChallenge, RedirectUrl, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardErrorResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse as _,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;

use crate::{Attempt, Error, Metadata, Transport};

/// The scopes that give a name and groups. A provider refuses those that it does not know.
const USUAL_SCOPES: [&str; 3] = ["profile", "email", "groups"];

/// Longest pause between two polls that is passed on.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Deserialize, Serialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type TokenResponse = StandardTokenResponse<IdTokenField, BasicTokenType>;

type OAuthClient<Set = EndpointSet> = oauth2::Client<
    BasicErrorResponse,
    TokenResponse,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    Set,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    Set,
>;

/// The client that the operator has registered at the provider.
pub struct Registration<'a> {
    /// Its `client_id`.
    pub id: &'a str,
    /// `None` for a public client.
    pub secret: Option<String>,
    /// The scopes beside `openid`. Empty: the usual ones that the provider offers.
    pub scopes: &'a [String],
}

/// The treatment of somebody whom the provider already knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prompt {
    /// The provider signs the person in without asking.
    IfNeeded,
    /// The provider asks again, so that another account can be chosen.
    Login,
}

/// The result of a sign-in. The ID token is not verified yet.
pub struct Tokens {
    /// The JWT that says who has signed in.
    pub id_token: String,
    access_token: String,
}

/// A sign-in that waits for its user to confirm it in a browser. It is sent to the command as is.
#[derive(Serialize)]
pub struct DeviceCode(StandardDeviceAuthorizationResponse);

/// The state of a [`DeviceCode`].
pub enum DevicePoll {
    /// The user has not decided yet. The next poll is due after this time.
    Pending(Duration),
    /// The user has signed in.
    Granted(Tokens),
}

/// A registered client of a provider.
pub struct Client<'a> {
    transport: &'a Transport,
    metadata: &'a Metadata,
    oauth: OAuthClient,
    has_basic_authentication: bool,
    scopes: Vec<Scope>,
}

impl<'a> Client<'a> {
    /// Creates a client. Nothing is sent.
    #[must_use]
    pub fn new(transport: &'a Transport, metadata: &'a Metadata, registration: Registration<'_>) -> Self {
        let mut oauth = OAuthClient::<EndpointNotSet>::new(ClientId::new(registration.id.to_owned()))
            .set_auth_uri(metadata.authorization_endpoint.clone())
            .set_token_uri(metadata.token_endpoint.clone())
            .set_auth_type(auth_type(metadata));
        let has_basic_authentication =
            registration.secret.is_some() && matches!(oauth.auth_type(), AuthType::BasicAuth);
        if let Some(secret) = registration.secret {
            oauth = oauth.set_client_secret(ClientSecret::new(secret));
        }

        let scopes = scopes(metadata, registration.scopes).into_iter().map(|name| Scope::new(name.to_owned()));
        Self { transport, metadata, oauth, has_basic_authentication, scopes: scopes.collect() }
    }

    /// The address to which a browser goes to sign in.
    ///
    /// # Errors
    /// `redirect_url` is no URL.
    pub fn authorization_url(&self, attempt: &Attempt, redirect_url: &str, prompt: Prompt) -> Result<String, Error> {
        let mut request = self
            .oauth
            .authorize_url(|| CsrfToken::new(attempt.state()))
            .set_redirect_uri(parse_redirect(redirect_url)?)
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&attempt.verifier()))
            .add_scopes(self.scopes.clone())
            .add_extra_param("nonce", attempt.nonce());
        if prompt == Prompt::Login {
            request = request.add_extra_param("prompt", "login");
        }

        let (url, _state) = request.url();
        Ok(url.into())
    }

    /// Exchanges the code with which the browser has come back.
    ///
    /// # Errors
    /// The provider is away, or refuses the code or the client.
    pub fn exchange_code<'f>(
        &'f self,
        attempt: &'f Attempt,
        redirect_url: &'f str,
        code: &'f str,
    ) -> BoxFuture<'f, Result<Tokens, Error>> {
        Box::pin(async move {
            let request = self
                .oauth
                .exchange_code(AuthorizationCode::new(code.to_owned()))
                .set_redirect_uri(parse_redirect(redirect_url)?)
                .set_pkce_verifier(attempt.verifier());

            tokens_of(&request.request_async(self.transport).await?)
        })
    }

    /// Begins the device flow.
    ///
    /// # Errors
    /// The provider is away, lacks this flow, or does not allow it to the client.
    pub fn request_device_code(&self) -> BoxFuture<'_, Result<DeviceCode, Error>> {
        Box::pin(async move {
            let Some(url) = self.metadata.device_authorization_endpoint.clone() else {
                return Err(Error::Misconfigured("the provider does not offer the device flow".to_owned()));
            };

            let oauth = self.oauth.clone().set_device_authorization_url(url);
            let mut request = oauth.exchange_device_code().add_scopes(self.scopes.clone());
            // Some providers look for the client only in the form.
            if self.has_basic_authentication {
                request = request.add_extra_param("client_id", oauth.client_id().as_str());
            }

            match request.request_async(self.transport).await.map_err(Error::from) {
                Ok(response) => Ok(DeviceCode(response)),
                // No user has taken part yet.
                Err(Error::Refused(text) | Error::Misconfigured(text)) => Err(Error::Misconfigured(format!(
                    "{text}; check the client's secret, and that it is allowed the device flow"
                ))),
                Err(error) => Err(error),
            }
        })
    }

    /// Asks once whether the user has confirmed a device code. `interval` is the last pause.
    ///
    /// # Errors
    /// The provider is away, the user has declined, or the code has expired.
    pub fn poll_device_code<'f>(
        &'f self,
        device_code: &'f str,
        interval: Duration,
    ) -> BoxFuture<'f, Result<DevicePoll, Error>> {
        Box::pin(async move {
            // Of the provider's first answer, a poll uses only the code and the interval.
            let first_answer = json!({
                "device_code": device_code, "interval": interval.min(MAX_INTERVAL).as_secs(), "expires_in": 60,
                "user_code": "", "verification_uri": self.metadata.token_endpoint,
            });
            let first_answer: StandardDeviceAuthorizationResponse =
                serde_json::from_value(first_answer).map_err(|error| Error::Refused(error.to_string()))?;

            // The library would poll in a loop, also through an outage. Its first pause or failure
            // ends the call, because it is the command that waits.
            let (interrupt, mut interruptions) = mpsc::channel(1);
            let pause = |next: Duration| {
                let _unless_failed = interrupt.try_send(Ok(next));
                std::future::pending()
            };
            let send = Reporting { transport: self.transport.clone(), failures: interrupt.clone() };
            let polling = self.oauth.exchange_device_access_token(&first_answer).request_async(&send, pause, None);

            tokio::select! {
                response = polling => Ok(DevicePoll::Granted(tokens_of(&response?)?)),
                Some(interruption) = interruptions.recv() => interruption.map(DevicePoll::Pending),
            }
        })
    }

    /// Fetches the claims of the UserInfo endpoint. `None` if the provider has none.
    ///
    /// # Errors
    /// [`Error::Unavailable`]
    pub fn user_info<'f>(&'f self, tokens: &'f Tokens) -> BoxFuture<'f, Result<Option<Vec<u8>>, Error>> {
        Box::pin(async move {
            let Some(url) = &self.metadata.userinfo_endpoint else { return Ok(None) };
            self.transport.get(url, Some(&tokens.access_token)).await.map(Some)
        })
    }
}

/// A transport that also reports its failures to a channel.
struct Reporting {
    transport: Transport,
    failures: mpsc::Sender<Result<Duration, Error>>,
}

impl<'c> AsyncHttpClient<'c> for Reporting {
    type Error = Error;
    type Future = <Transport as AsyncHttpClient<'c>>::Future;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let response = self.transport.call(request).await;
            if let Err(error) = &response {
                let _only_one = self.failures.try_send(Err(error.clone()));
            }
            response
        })
    }
}

/// Basic authentication is the default of the standard.
fn auth_type(metadata: &Metadata) -> AuthType {
    let offers =
        |name: &str| metadata.token_endpoint_auth_methods_supported.iter().flatten().any(|known| known == name);
    if offers("client_secret_post") && !offers("client_secret_basic") {
        AuthType::RequestBody
    } else {
        AuthType::BasicAuth
    }
}

fn scopes<'a>(metadata: &Metadata, configured: &'a [String]) -> Vec<&'a str> {
    let is_offered = |name: &&str| match &metadata.scopes_supported {
        Some(offered) => offered.iter().any(|known| known == name),
        None => *name != "groups",
    };

    let mut scopes = vec!["openid"];
    if configured.is_empty() {
        scopes.extend(USUAL_SCOPES.into_iter().filter(is_offered));
    } else {
        scopes.extend(configured.iter().flat_map(|names| names.split_whitespace()).filter(|name| *name != "openid"));
    }
    scopes
}

fn parse_redirect(url: &str) -> Result<Cow<'static, RedirectUrl>, Error> {
    let url = RedirectUrl::new(url.to_owned()).map_err(|_| Error::Refused("redirect_uri is no URL".to_owned()))?;
    Ok(Cow::Owned(url))
}

fn tokens_of(response: &TokenResponse) -> Result<Tokens, Error> {
    let Some(id_token) = response.extra_fields().id_token.clone() else {
        return Err(Error::Misconfigured(
            "the provider sends no ID token; allow the client the scope openid".to_owned(),
        ));
    };
    Ok(Tokens { id_token, access_token: response.access_token().secret().clone() })
}

impl<T> From<RequestTokenError<Error, StandardErrorResponse<T>>> for Error
where
    T: ErrorResponseType + std::fmt::Display + 'static,
{
    fn from(error: RequestTokenError<Error, StandardErrorResponse<T>>) -> Self {
        match error {
            RequestTokenError::Request(error) => error,
            RequestTokenError::ServerResponse(response) => {
                let code = response.error().to_string();
                let reason = response.error_description().and_then(|text| text.lines().next());
                let reason = reason.map(|text| format!(" ({text:.300})")).unwrap_or_default();

                let text = format!("the provider returned {code:.100}{reason}").replace(char::is_control, " ");

                match code.as_str() {
                    "invalid_client" => Self::Misconfigured(format!("{text}; check client_id and client_secret_file")),
                    "invalid_scope" => Self::Misconfigured(format!("{text}; check scopes")),
                    "unauthorized_client" | "unsupported_grant_type" => Self::Misconfigured(text),
                    _ => Self::Refused(text),
                }
            }
            // The parser's message and the body may hold a token.
            RequestTokenError::Parse(error, _) => {
                Self::Unavailable(format!("the provider's response is not valid OAuth, at {}", error.path()))
            }
            RequestTokenError::Other(text) => Self::Unavailable(format!("the provider's response is unusable: {text}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn metadata(scopes: &Value, methods: &Value) -> Metadata {
        let document = json!({
            "issuer": "https://id", "jwks_uri": "https://id/keys",
            "authorization_endpoint": "https://id/a", "token_endpoint": "https://id/t",
            "scopes_supported": scopes, "token_endpoint_auth_methods_supported": methods,
        });
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn scopes_are_those_offered_or_configured() {
        let offering = |offered: Value| metadata(&offered, &Value::Null);

        assert_eq!(scopes(&offering(json!(["openid", "groups", "phone"])), &[]), ["openid", "groups"]);
        assert_eq!(scopes(&offering(Value::Null), &[]), ["openid", "profile", "email"]);
        assert_eq!(scopes(&offering(json!([])), &["openid roles".into(), "x".into()]), ["openid", "roles", "x"]);
    }

    #[test]
    fn secret_goes_into_the_body_only_if_needed() {
        let is_in_body = |methods: Value| matches!(auth_type(&metadata(&Value::Null, &methods)), AuthType::RequestBody);

        assert!(is_in_body(json!(["client_secret_post"])));
        assert!(!is_in_body(json!(["client_secret_post", "client_secret_basic"])));
        assert!(!is_in_body(Value::Null));
    }
}
