//! Credentials from `AWS_CONTAINER_CREDENTIALS_FULL_URI`, as EKS Pod Identity serves them.
//!
//! `object_store` asks this endpoint only with a token in a file, which must not end with a
//! newline. Here the token may also be in a variable, or missing.

use std::error::Error as StdError;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use async_trait::async_trait;
use http::header::{AUTHORIZATION, HeaderValue};
use jiff::{SignedDuration, Timestamp};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequestBody};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::Secret;
use crate::credentials::STATUS_PREFIX;
use crate::settings::{Environment, Settings, is_url, trim};

/// Time before their expiry from which credentials are renewed.
const RENEWAL_MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// Shortest time between renewals of credentials that are still valid.
const RENEWAL_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// The addresses of the agents of ECS and EKS, which AWS's own clients ask without TLS.
const AGENT_ADDRESSES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];

type Cause = Box<dyn StdError + Send + Sync>;

/// The address and the token with which credentials are asked for.
#[derive(Debug)]
pub(super) struct ContainerEndpoint {
    url: Secret,
    /// It is read for each request, because it rotates. It takes precedence over `token`.
    token_file: Option<String>,
    token: Option<Secret>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

struct Lease {
    credential: Arc<AwsCredential>,
    expiry: Timestamp,
    /// Time of the last attempt to renew it.
    asked: Timestamp,
}

struct ContainerProvider {
    endpoint: ContainerEndpoint,
    client: HttpClient,
    /// The lock is held during a renewal.
    lease: Mutex<Option<Lease>>,
}

impl ContainerEndpoint {
    pub(super) fn new(url: &str, settings: &Settings, environment: &Environment) -> Self {
        Self {
            url: Secret(url.to_owned()),
            token_file: settings.get(Key::ContainerAuthorizationTokenFile).map(str::to_owned),
            token: environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(|token| Secret(token.to_owned())),
        }
    }

    pub(super) fn into_provider(self, client: HttpClient) -> AwsCredentialProvider {
        Arc::new(ContainerProvider { endpoint: self, client, lease: Mutex::default() })
    }

    async fn authorization(&self) -> Result<Option<HeaderValue>, Cause> {
        let token = match (&self.token_file, &self.token) {
            // The path is not quoted, because a token in its place could have any form.
            (Some(path), _) => tokio::fs::read_to_string(path).await.map_err(|error| {
                format!("the file in AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE cannot be read: {error}")
            })?,
            (None, Some(Secret(token))) => token.clone(),
            (None, None) => return Ok(None),
        };

        let mut header = HeaderValue::from_bytes(trim(&token).as_bytes())
            .map_err(|_| "the token of AWS_CONTAINER_AUTHORIZATION_TOKEN or its file has a control character")?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    async fn fetch(&self, client: &HttpClient) -> Result<Lease, Cause> {
        let Secret(url) = &self.url;
        if !is_url(url) {
            return Err("it is no valid URL".into());
        }

        let mut request = http::Request::get(url).body(HttpRequestBody::empty())?;
        if let Some(header) = self.authorization().await? {
            request.headers_mut().insert(AUTHORIZATION, header);
        }

        let response = client.execute(request).await?;
        if !response.status().is_success() {
            return Err(format!("{STATUS_PREFIX}{}", response.status()).into());
        }

        // The parser's message could quote a secret.
        let body = response.into_body().bytes().await?;
        let answer: Answer = serde_json::from_slice(&body).map_err(|_| "its response has no credentials")?;
        if [Some(&answer.access_key_id), answer.token.as_ref()]
            .into_iter()
            .flatten()
            .any(|text| text.contains(char::is_control))
        {
            return Err("its credentials have a control character".into());
        }

        let expiry = answer.expiration.map_or(Ok(Timestamp::MAX), |text| text.parse())?;
        let credential =
            AwsCredential { key_id: answer.access_key_id, secret_key: answer.secret_access_key, token: answer.token };
        Ok(Lease { credential: Arc::new(credential), expiry, asked: Timestamp::now() })
    }
}

/// Returns true if a URL has plain HTTP, and a host other than this machine or an agent of AWS.
pub(super) fn is_exposed(url: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default();
    let is_local = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || AGENT_ADDRESSES.contains(&address),
        Err(_) => host == "localhost",
    };

    url.scheme() == "http" && !is_local
}

#[async_trait]
impl CredentialProvider for ContainerProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.lease.lock().await;
        let now = Timestamp::now();
        current.take_if(|lease| lease.expiry <= now);

        if let Some(lease) = &mut *current {
            if now.duration_until(lease.expiry) > RENEWAL_MARGIN || now.duration_since(lease.asked) < RENEWAL_INTERVAL {
                return Ok(Arc::clone(&lease.credential));
            }
            lease.asked = now;
        }

        match (self.endpoint.fetch(&self.client).await, &*current) {
            (Ok(lease), _) => Ok(Arc::clone(&current.insert(lease).credential)),
            (Err(_), Some(valid)) => Ok(Arc::clone(&valid.credential)),
            (Err(source), None) => Err(object_store::Error::Generic { store: "S3", source }),
        }
    }
}

impl fmt::Debug for ContainerProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerProvider").finish_non_exhaustive()
    }
}
