//! The documents that a provider publishes: its metadata (Discovery 1.0), and its keys.

use oauth2::{AuthUrl, DeviceAuthorizationUrl, TokenUrl};
use serde::Deserialize;
use serde_json::Value;

use crate::transport::unavailable;
use crate::{Error, Transport};

/// The addresses and abilities of a provider.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    issuer: String,
    authorization_response_iss_parameter_supported: Option<bool>,
    pub(crate) authorization_endpoint: AuthUrl,
    pub(crate) token_endpoint: TokenUrl,
    pub(crate) device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    pub(crate) userinfo_endpoint: Option<String>,
    jwks_uri: String,
    pub(crate) scopes_supported: Option<Vec<String>>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Metadata {
    /// Fetches the metadata of an issuer.
    ///
    /// # Errors
    /// The document cannot be fetched, or is that of another issuer.
    pub async fn fetch(transport: &Transport, issuer: &str) -> Result<Self, Error> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = transport.get_json(&url).await?;
        Self::parse(document, &url, issuer)
    }

    fn parse(document: Value, url: &str, issuer: &str) -> Result<Self, Error> {
        check_issuer(&document, issuer)?;
        let metadata: Self = serde_json::from_value(document).map_err(|error| unavailable(url, error))?;

        let required = [metadata.authorization_endpoint.as_str(), &metadata.token_endpoint, &metadata.jwks_uri];
        let device = metadata.device_authorization_endpoint.as_ref().map(|endpoint| endpoint.as_str());
        for endpoint in required.into_iter().chain(device).chain(metadata.userinfo_endpoint.as_deref()) {
            check_scheme(url, endpoint)?;
        }
        Ok(metadata)
    }

    /// Checks the `iss` with which a browser has come back, against a code of another provider
    /// (RFC 9207).
    ///
    /// # Errors
    /// [`Error::Refused`]
    pub fn check_responder(&self, iss: Option<&str>) -> Result<(), Error> {
        let is_expected = self.authorization_response_iss_parameter_supported == Some(true);
        if iss.map_or(!is_expected, |issuer| issuer == self.issuer) {
            return Ok(());
        }
        Err(Error::Refused("its response does not name this server's provider in iss".to_owned()))
    }

    /// Fetches the provider's JWKS document.
    ///
    /// # Errors
    /// [`Error::Unavailable`]
    pub async fn fetch_keys(&self, transport: &Transport) -> Result<Value, Error> {
        transport.get_json(&self.jwks_uri).await
    }
}

/// Fetches the JWKS document at a URL, or the one that the issuer's metadata at this URL names.
///
/// # Errors
/// A document cannot be fetched, or is that of another issuer.
pub async fn fetch_keys(transport: &Transport, url: &str, issuer: &str) -> Result<Value, Error> {
    let document = transport.get_json(url).await?;
    let Some(keys_url) = document["jwks_uri"].as_str() else { return Ok(document) };

    check_issuer(&document, issuer)?;
    check_scheme(url, keys_url)?;
    transport.get_json(keys_url).await
}

/// Tokens carry the provider's own spelling of its name, so a different one could never match.
fn check_issuer(document: &Value, issuer: &str) -> Result<(), Error> {
    match document["issuer"].as_str() {
        Some(own) if own == issuer => Ok(()),
        Some(own) => Err(Error::Misconfigured(format!(
            "the provider calls itself {own:.200?}, and the configured issuer is {issuer:?}; they must be equal"
        ))),
        None => Err(Error::Misconfigured(format!("the discovery document of {issuer} names no issuer"))),
    }
}

/// Browsers are sent to an endpoint, so it must be no script either.
fn check_scheme(document_url: &str, endpoint: &str) -> Result<(), Error> {
    let allows_http = document_url.starts_with("http://");
    if endpoint.starts_with("https://") || (allows_http && endpoint.starts_with("http://")) {
        return Ok(());
    }

    Err(Error::Misconfigured(format!(
        "the provider names the address {endpoint:.200?}, which lacks https://; behind a proxy, tell it its public URL"
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(name: &str, value: &str) -> Result<Metadata, Error> {
        let mut document = json!({
            "issuer": "https://id", "jwks_uri": "https://id/keys", "scopes_supported": null,
            "authorization_endpoint": "https://id/auth", "token_endpoint": "https://other/token",
        });
        document[name] = value.into();
        Metadata::parse(document, "https://id/.well-known/openid-configuration", "https://id")
    }

    #[test]
    fn metadata_of_another_issuer_is_refused() {
        assert!(parse("issuer", "https://id").is_ok());

        let error = parse("issuer", "https://id/").unwrap_err().to_string();
        assert!(error.contains(r#"calls itself "https://id/", and the configured issuer is "https://id""#), "{error}");
    }

    #[test]
    fn answer_names_the_issuer_if_that_is_announced() {
        let silent = parse("issuer", "https://id").unwrap();
        let announcing = Metadata { authorization_response_iss_parameter_supported: Some(true), ..silent.clone() };

        assert!(silent.check_responder(None).is_ok());
        assert!(silent.check_responder(Some("https://other")).is_err());
        assert!(announcing.check_responder(None).is_err());
        assert!(announcing.check_responder(Some("https://id")).is_ok());
    }

    #[test]
    fn issuer_with_tls_has_no_endpoint_without() {
        let endpoints = [
            "authorization_endpoint",
            "token_endpoint",
            "jwks_uri",
            "userinfo_endpoint",
            "device_authorization_endpoint",
        ];
        for name in endpoints {
            assert!(parse(name, "https://id/x").is_ok(), "{name}");
            assert!(parse(name, "http://id/x").is_err(), "{name}");
            assert!(parse(name, "javascript:alert(1)").is_err(), "{name}");
        }
    }
}
