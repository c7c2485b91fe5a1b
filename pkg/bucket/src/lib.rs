//! Clients of S3, Google Cloud Storage and Azure, for stores, backups and captures alike.
//!
//! Settings come from the variables and files of the providers' own tools, and [`BucketOptions`]
//! take precedence. docs/reference/running.md lists them.
//!
//! Invariants:
//! * Opening a bucket sends no request.
//! * Credentials have one source, which is chosen when the bucket is opened. A source that the user
//!   could name in 0.2.0 takes precedence over newer ones. The identity of the machine comes last,
//!   so a newer source replaces it, even the default profile of AWS.
//! * The endpoint never comes from a profile that no variable names.
//! * A fault in a variable or file that 0.2.0 has ignored is a warning, unless nothing else names
//!   the bucket's account.
//! * Errors, warnings and descriptions contain no secret.

mod aws;
mod azure;
mod clients;
mod credentials;
mod google;
mod options;
mod paths;
mod settings;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use object_store::client::HttpClient;
use object_store::multipart::MultipartStore;
use object_store::signer::Signer;
use object_store::{ObjectStore, RetryConfig};
use tailwater_private::url::hide_secrets_in;

pub use self::azure::ConnectionString;
pub use self::clients::{Clients, describe, is_refused_certificate};
pub use self::credentials::{CredentialError, STATUS_PREFIX, causes};
pub use self::options::{BackendOption, BucketOptions, Secret};
use self::settings::Environment;

/// Reason why a bucket cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A variable or a key of the configuration has an unusable value.
    #[error("{0}")]
    Value(String),
    /// The settings together, or the files that they name, do not make a client.
    #[error("{0}")]
    Client(String),
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        let mut reason = error.to_string();
        for cause in causes(&error) {
            let text = cause.to_string();
            if !reason.contains(&text) {
                reason = format!("{reason}: {text}");
            }
        }
        Self::Client(hide_secrets_in(&reason))
    }
}

/// The API of a bucket.
#[derive(Clone, Copy, Debug)]
pub enum Provider {
    /// S3, at AWS or elsewhere.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// The way in which requests are sent.
#[derive(Clone, Debug)]
pub struct Network {
    /// Retries within `object_store`.
    pub retry: RetryConfig,
    /// Timeout of connecting. `None` leaves it to the environment.
    pub connect_timeout: Option<Duration>,
    /// Creates the client for the bucket, and those for its credentials.
    pub connect: fn(Clients) -> object_store::Result<HttpClient>,
}

/// An opened bucket.
pub struct Bucket {
    /// Its objects.
    pub store: Arc<dyn ObjectStore>,
    /// Its uploads in parts.
    pub parts: Arc<dyn MultipartStore>,
    /// The signer of links. Azure has none.
    pub signer: Option<Arc<dyn Signer>>,
    /// The source of the credentials, as a noun phrase.
    pub credentials: String,
    /// Sentences about settings that are not used.
    pub warnings: Vec<String>,
}

impl Bucket {
    /// Opens the bucket of a URL without a prefix, such as `s3://logs`.
    ///
    /// # Errors
    /// A setting is missing or invalid.
    pub fn open(provider: Provider, url: &str, options: &BucketOptions, network: Network) -> Result<Self, Error> {
        let environment = Environment::of_process();
        match provider {
            Provider::S3 => aws::open(url, options, &environment, network),
            Provider::Google => google::open(url, options, &environment, network),
            Provider::Azure => azure::open(url, options, &environment, network),
        }
    }
}
