//! URLs that name one request instead of a server, as those of webhooks do.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Uri};

use crate::{Endpoint, TlsOptions};

/// A whole URL, in the parts that [`crate::HttpClient::post_to`] needs.
pub struct RequestUrl {
    /// The server, with the credentials of the URL and the proxy of the environment.
    pub endpoint: Arc<Endpoint>,
    /// The path with the query.
    pub target: String,
}

impl RequestUrl {
    /// Parses `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH][?QUERY]`. There is no error text,
    /// because it would quote the secrets of the URL.
    pub fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let authority = uri.authority()?.as_str();
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));

        let mut headers = HeaderMap::new();
        if !user.is_empty() {
            let credentials = BASE64_STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(user)));
            headers.insert(AUTHORIZATION, format!("Basic {credentials}").parse().ok()?);
        }

        let server = format!("{}://{host}", uri.scheme_str()?);
        let mut endpoint = Endpoint::parse(&server, headers, &TlsOptions::default()).ok()?;
        endpoint.use_proxy().ok()?;

        let target = match uri.query() {
            Some(query) => format!("{}?{query}", uri.path()),
            None => uri.path().to_owned(),
        };
        Some(Self { endpoint: Arc::new(endpoint), target })
    }
}
