//! The provider of `auth.oidc`, which turns a finished flow into an identity.
//!
//! Invariant: only a new sign-in needs the provider. The server starts, and existing sign-ins last,
//! while it is away.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tailwater_access::jwt::{IdToken, Keys, OidcConfig};
use tailwater_access::{Cause, CredentialError, Identity, Roles};
use tailwater_config::{ConfigError, read_text};
use tailwater_model::Timestamp;
use tailwater_oidc::{Client, Error, Metadata, Registration, Tokens, Transport};
use tailwater_querier::run_blocking;

use super::throttle::{Throttle, Throttled};
use crate::access::fetch::Renewal;

const MAX_SECRET_BYTES: u64 = 4096;

/// The way by which somebody signs in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Browser,
    Device,
}

/// The reason why a sign-in has failed.
pub(super) enum SignInError {
    Provider(Error),
    /// The provider has granted the flow and then gone away. Its code is used up.
    Interrupted(Error),
    Token(CredentialError),
    Throttled,
}

impl From<Throttled> for SignInError {
    fn from(_: Throttled) -> Self {
        Self::Throttled
    }
}

impl From<Error> for SignInError {
    fn from(error: Error) -> Self {
        Self::Provider(error)
    }
}

impl From<CredentialError> for SignInError {
    fn from(error: CredentialError) -> Self {
        Self::Token(error)
    }
}

/// The documents of the provider, as last fetched.
pub(super) struct Published {
    pub(super) metadata: Metadata,
    keys: Keys,
}

/// A flow that the provider has granted.
pub(super) struct Granted<'a> {
    pub(super) flow: Flow,
    pub(super) client: &'a Client<'a>,
    pub(super) tokens: Tokens,
    pub(super) nonce: Option<String>,
}

pub(in crate::access) struct Provider {
    pub(super) config: OidcConfig,
    transport: Transport,
    published: Mutex<Option<Arc<Published>>>,
    pub(in crate::access) renewal: Renewal,
    /// Each flow has its own bounds, so that a flood of one leaves the other open.
    pub(super) browsers: Throttle,
    pub(super) devices: Throttle,
}

impl Provider {
    /// Checks the files of the settings. Nothing is fetched yet. Blocks.
    pub(in crate::access) fn open(config: &OidcConfig) -> Result<Self, ConfigError> {
        let error_at = |key: &str, what: String| ConfigError { at: format!("auth.oidc.{key}"), what };

        let transport = Transport::new(&config.provider.ca_file, "auth.oidc.ca_file");
        transport.check(&config.provider.issuer).map_err(|error| error_at("issuer", error.to_string()))?;
        read_secret(&config.client_secret_file).map_err(|what| error_at("client_secret_file", what))?;
        read_secret(&config.device_client_secret_file).map_err(|what| error_at("device_client_secret_file", what))?;

        Ok(Self {
            config: config.clone(),
            transport,
            published: Mutex::default(),
            renewal: Renewal::default(),
            browsers: Throttle::default(),
            devices: Throttle::default(),
        })
    }

    /// Never returns.
    pub(in crate::access) async fn keep_current(&self, failures: &Counter) {
        self.renewal.run("auth.oidc.issuer", failures, || self.fetch()).await;
    }

    async fn fetch(&self) -> Result<(), Error> {
        let metadata = Metadata::fetch(&self.transport, &self.config.provider.issuer).await?;
        let document = metadata.fetch_keys(&self.transport).await?;
        let keys =
            Keys::from_published(&document).map_err(|error| Error::Misconfigured(format!("its JWKS: {error}")))?;

        *self.published.lock() = Some(Arc::new(Published { metadata, keys }));
        Ok(())
    }

    /// The documents of the provider. They are fetched if no fetch has succeeded yet.
    pub(super) async fn published(&self) -> Result<Arc<Published>, Error> {
        if self.published.lock().is_none() {
            self.renewal.demand().await?;
        }
        self.published.lock().clone().ok_or_else(|| Error::Unavailable("it has not responded yet".to_owned()))
    }

    fn has_own_client(&self, flow: Flow) -> bool {
        flow == Flow::Device && !self.config.device_client_id.is_empty()
    }

    fn client_id(&self, flow: Flow) -> &str {
        if self.has_own_client(flow) { &self.config.device_client_id } else { &self.config.client_id }
    }

    pub(super) fn client<'a>(&'a self, published: &'a Published, flow: Flow) -> Result<Client<'a>, Error> {
        // The file is read each time, so that a rotated secret needs no restart.
        let (key, path) = if self.has_own_client(flow) {
            ("device_client_secret_file", &self.config.device_client_secret_file)
        } else {
            ("client_secret_file", &self.config.client_secret_file)
        };
        let secret = run_blocking(|| read_secret(path))
            .map_err(|what| Error::Misconfigured(format!("auth.oidc.{key}: {what}")))?;

        let registration = Registration { id: self.client_id(flow), secret, scopes: &self.config.scopes };
        Ok(Client::new(&self.transport, &published.metadata, registration))
    }

    /// Verifies the tokens of a flow. The identity lasts `until` then.
    pub(super) async fn identify(
        &self,
        granted: Granted<'_>,
        roles: &Roles,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<Identity, SignInError> {
        let Granted { flow, client, tokens, nonce } = granted;
        let verify = |published: Arc<Published>| {
            IdToken::verify(
                &self.config,
                &published.keys,
                &tokens.id_token,
                self.client_id(flow),
                nonce.as_deref(),
                now,
            )
        };

        let mut token = match verify(self.published().await?) {
            // The provider may have rotated its keys.
            Err(error) if matches!(error.cause(), Cause::Algorithm | Cause::UnknownKey | Cause::Signature) => {
                self.renewal.demand().await.map_err(SignInError::Interrupted)?;
                verify(self.published().await?)?
            }
            verified => verified?,
        };

        if token.lacks_claims()
            && let Some(user_info) = client.user_info(&tokens).await.map_err(SignInError::Interrupted)?
        {
            token.add_user_info(&user_info)?;
        }
        Ok(token.identity(roles, until)?)
    }
}

/// Returns `None` for a public client. Blocks.
fn read_secret(path: &Path) -> Result<Option<String>, String> {
    if path.as_os_str().is_empty() {
        return Ok(None);
    }

    let text = read_text(path, MAX_SECRET_BYTES).map_err(|what| format!("{} {what}", path.display()))?;
    match text.trim() {
        "" => Err(format!("{} is empty; write the client's secret into it", path.display())),
        secret if secret.contains(char::is_control) => {
            Err(format!("{} has several lines; write only the client's secret into it", path.display()))
        }
        secret => Ok(Some(secret.to_owned())),
    }
}
