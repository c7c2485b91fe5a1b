//! The connection to a NATS server: its certificates and credentials.

use std::path::Path;
use std::sync::Arc;

use async_nats::rustls::ClientConfig;
use async_nats::{Client, ConnectErrorKind, ConnectOptions, Event};
use tailwater_client::{SettingNames, TlsOptions};
use tailwater_source::broker::{Intake, Tls};
use tailwater_source::{NoticeKind, read_text};

use crate::{Settings, User};

const NAMES: SettingNames = SettingNames {
    addr: "the source",
    tls_ca: "--broker-tls-ca",
    tls_cert: "--broker-tls-cert",
    tls_key: "--broker-tls-key",
};
const AUTH_FLAGS: &str = "--broker-username, --nats-token-file, --nats-nkey-file and --nats-credentials-file";
/// The length of the seed of an NKey.
const SEED_BYTES: usize = 58;

enum Credentials {
    None,
    User(User),
    Token(String),
    Seed(String),
    /// The text of a file with a JWT and its seed.
    Jwt(String),
}

impl Credentials {
    fn read(settings: &Settings) -> Result<Self, String> {
        let text = |path: &Path| read_text(path).map_err(|error| error.to_string());
        let mut given = Vec::from_iter(settings.user.clone().map(Self::User));

        if let Some(path) = &settings.nats_token_file {
            given.push(Self::Token(text(path)?.trim().to_owned()));
        }
        if let Some(path) = &settings.nats_nkey_file {
            let content = text(path)?;
            let seed = content.lines().map(str::trim).find(|line| line.starts_with("SU") && line.len() == SEED_BYTES);
            let seed = seed.ok_or_else(|| format!("{}: no line is the seed of a user, SU…", path.display()))?;
            given.push(Self::Seed(seed.to_owned()));
        }
        if let Some(path) = &settings.nats_credentials_file {
            let content = text(path)?;
            if ConnectOptions::with_credentials(&content).is_err() {
                return Err(format!("{}: this is no file of credentials with a JWT and a seed", path.display()));
            }
            given.push(Self::Jwt(content));
        }

        if given.len() > 1 {
            return Err(format!("use only one of {AUTH_FLAGS}"));
        }
        Ok(given.pop().unwrap_or(Self::None))
    }

    fn options(&self) -> Result<ConnectOptions, String> {
        Ok(match self {
            Self::None => ConnectOptions::new(),
            Self::User(user) => ConnectOptions::with_user_and_password(user.name.clone(), user.password.clone()),
            Self::Token(token) => ConnectOptions::with_token(token.clone()),
            Self::Seed(seed) => ConnectOptions::with_nkey(seed.clone()),
            Self::Jwt(text) => ConnectOptions::with_credentials(text).map_err(|error| error.to_string())?,
        })
    }
}

pub(super) struct Connection {
    hosts: Vec<String>,
    credentials: Credentials,
    /// `None` leaves TLS to the server's demand, with the certificates of this machine.
    tls: Option<ClientConfig>,
}

impl Connection {
    pub(super) fn new(hosts: Vec<String>, settings: &Settings) -> Result<Self, String> {
        let tls = settings.tls.clone().map(|Tls { ca, cert, key, skips_verification }| {
            TlsOptions { tls_ca: ca, tls_cert: cert, tls_key: key, server_name: None, skips_verification }
                .config(&NAMES)
        });
        let tls = tls.transpose().map_err(|error| error.to_string())?;
        Ok(Self { hosts, credentials: Credentials::read(settings)?, tls })
    }

    /// Connects once. From then on the client reconnects by itself, and reports that.
    pub(super) async fn connect(&self, intake: &Arc<Intake>) -> Result<Client, String> {
        // The client's own task must not keep the run waiting.
        let intake = Arc::downgrade(intake);
        let mut options = self.credentials.options()?.name("tailwater").event_callback(move |event| {
            if let Some(intake) = intake.upgrade() {
                report(&intake, &event);
            }
            std::future::ready(())
        });
        if let Some(tls) = &self.tls {
            options = options.tls_client_config(tls.clone()).require_tls(true);
        }

        Box::pin(options.connect(&self.hosts)).await.map_err(|error| match error.kind() {
            ConnectErrorKind::AuthorizationViolation => {
                format!("the server rejected the credentials; see {AUTH_FLAGS}")
            }
            _ => format!("cannot connect: {error}"),
        })
    }
}

fn report(intake: &Intake, event: &Event) {
    match event {
        Event::Disconnected => intake.notify(NoticeKind::Warning, "the connection is lost; connecting again"),
        Event::ServerError(error) => intake.notify(NoticeKind::Error, format!("the server says: {error}")),
        _ => {}
    }
}
