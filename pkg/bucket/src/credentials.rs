//! The source of a bucket's credentials, and the errors of getting them.
//!
//! `object_store` reports the answer of a token service like one of the store. Each provider of
//! credentials is therefore wrapped, so that its errors become a [`CredentialError`].

use std::error::Error as StdError;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::client::HttpError;
use tailwater_private::url::hide_secrets_in;

use crate::{describe, is_refused_certificate};

/// Most characters of a token service's answer in an error.
const MAX_CAUSE_CHARS: usize = 400;

/// Prefix of `object_store`'s message for an unsuccessful HTTP response.
pub const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

type SharedProvider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The place from which credentials come.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    /// A noun phrase.
    name: String,
    /// The places that had no credentials, if this source is only the last resort.
    searched: Option<String>,
}

impl Source {
    /// A source that the user has set up.
    pub(crate) fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), searched: None }
    }

    /// The machine's own identity, which is tried because `searched` has no credentials.
    pub(crate) fn last_resort(name: String, searched: String) -> Self {
        Self { name, searched: Some(searched) }
    }

    pub(crate) fn into_name(self) -> String {
        self.name
    }

    /// Makes the errors of a provider name this source.
    pub(crate) fn explain<T: Send + Sync + std::fmt::Debug + 'static>(
        &self,
        provider: &SharedProvider<T>,
    ) -> SharedProvider<T> {
        Arc::new(Explained { provider: Arc::clone(provider), source: self.clone() })
    }

    fn error(&self, error: &object_store::Error) -> CredentialError {
        let root = causes(error).last().map(describe).unwrap_or_default();
        let answer = root.strip_prefix(STATUS_PREFIX);
        let status = answer.and_then(|answer| answer.get(..3)?.parse::<u16>().ok());
        let failure = match status {
            Some(408 | 429 | 500..) => Failure::Outage,
            None if causes(error).any(|cause| cause.is::<HttpError>()) => {
                if self.searched.is_some() || is_refused_certificate(error) {
                    Failure::NoService
                } else {
                    Failure::Outage
                }
            }
            _ => Failure::Refusal,
        };

        let words: Vec<_> = answer.unwrap_or(&root).split_whitespace().collect();
        let cause: String = hide_secrets_in(&words.join(" ")).chars().take(MAX_CAUSE_CHARS).collect();
        let cause = cause.trim_end_matches(':');
        let name = &self.name;
        let text = match &self.searched {
            Some(searched) => format!("no credentials were found in {searched}, and {name} gives none ({cause})"),
            None => format!("no credentials come from {name} ({cause})"),
        };
        CredentialError { text, failure, status }
    }
}

/// Reason why a request was not sent for lack of credentials.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct CredentialError {
    text: String,
    failure: Failure,
    status: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// The source has answered that it has no credentials for this process.
    Refusal,
    /// Nothing is set up, and no metadata service can be reached; or the source is not trusted.
    NoService,
    /// The source is unreachable or overloaded.
    Outage,
}

impl CredentialError {
    /// The HTTP status with which the source has answered.
    pub fn status(&self) -> Option<u16> {
        self.status
    }

    /// Returns true if a retry may succeed.
    pub fn is_transient(&self) -> bool {
        self.failure != Failure::Refusal
    }

    /// Returns true if the error points to the setup, and not to an outage.
    pub fn is_fault_of_setup(&self) -> bool {
        self.failure != Failure::Outage
    }
}

#[derive(Debug)]
struct Explained<T> {
    provider: SharedProvider<T>,
    source: Source,
}

#[async_trait]
impl<T: Send + Sync + std::fmt::Debug> CredentialProvider for Explained<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let credential = self.provider.get_credential().await;
        credential.map_err(|error| object_store::Error::Generic {
            store: "credentials",
            source: Box::new(self.source.error(&error)),
        })
    }
}

/// The error and its causes, outermost first.
pub fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}
