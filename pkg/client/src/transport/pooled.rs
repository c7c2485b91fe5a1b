//! Requests through reqwest, which opens and reuses the connections.

use std::io;

use bytes::Bytes;
use hyper::{Request, Response, Uri};
use reqwest::Url;

use super::CONNECT_TIMEOUT;
use crate::error::causes;
use crate::tls::{HandshakeError, unused_config};
use crate::{ClientError, ConnectError, Endpoint, TransportError};

/// Returns the URL of a request, or `None` if reqwest cannot send it as it is meant.
pub(super) fn url_for(endpoint: &Endpoint, target: &Uri) -> Option<Url> {
    let has_other_name = endpoint.tls().is_some_and(|tls| tls.has_other_name);
    if endpoint.address_file().is_some() || endpoint.proxy().is_some() || has_other_name {
        return None;
    }

    // A whole URL as the target is meant for a proxy.
    if target.authority().is_some() {
        return None;
    }

    // Parsing resolves `..` and escapes some characters, but the user's target must arrive as is.
    let target = target.path_and_query()?.as_str();
    let url = Url::parse(&format!("{}{target}", endpoint.origin())).ok()?;
    url.as_str().ends_with(target).then_some(url)
}

/// A client of reqwest, which is built for the first request.
#[derive(Default)]
pub(super) struct Pool {
    client: Option<reqwest::Client>,
}

impl Pool {
    pub(super) async fn send(
        &mut self,
        endpoint: &Endpoint,
        url: Url,
        request: Request<Bytes>,
    ) -> Result<Response<reqwest::Body>, ClientError> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(build_client(endpoint).map_err(|error| classify(endpoint, &error))?),
        };

        let (head, body) = request.into_parts();
        let mut request = reqwest::Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        *request.body_mut() = Some(body.into());

        let response = client.execute(request).await.map_err(|error| classify(endpoint, &error))?;
        Ok(response.into())
    }
}

fn build_client(endpoint: &Endpoint) -> reqwest::Result<reqwest::Client> {
    // Without a configuration, reqwest would load the roots of this machine even for `http`.
    let tls = endpoint.tls().map_or_else(unused_config, |tls| tls.config.as_ref().clone());

    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .retry(reqwest::retry::never())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(None)
        .pool_max_idle_per_host(1);

    // The callers have their own timeouts. The kernel must not end a connection before them, as it
    // would after 30 seconds of a server that does not read a push.
    let builder = builder.tcp_keepalive(None).tcp_keepalive_interval(None).tcp_keepalive_retries(None);
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(None);

    builder.build()
}

fn classify(endpoint: &Endpoint, error: &reqwest::Error) -> ClientError {
    if !error.is_connect() {
        return endpoint.transport_error(TransportError::of(error));
    }
    if let Some(reason) = HandshakeError::find(error) {
        return ClientError::Tls { address: endpoint.address(), reason };
    }
    if error.is_timeout() {
        return endpoint.connect_error(ConnectError::Timeout(CONNECT_TIMEOUT));
    }

    let innermost = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>()).last();
    let reason = match innermost {
        Some(error) => error.into(),
        None => ConnectError::Network(causes(error).last().map(ToString::to_string).unwrap_or_default()),
    };
    endpoint.connect_error(reason)
}
