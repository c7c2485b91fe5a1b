//! HTTP requests to a provider, with the certificates and proxies that the commands use.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, HOST};
use http::{HeaderValue, Request, Uri};
use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use serde_json::Value;
use tailwater_client::{ClientError, Endpoint, EndpointOptions, HttpClient, SettingNames, TlsOptions};
use tailwater_private::url::{hide_secrets, is_loopback};

use crate::{Error, habits};

const TIMEOUT: Duration = Duration::from_secs(8);

/// The largest real documents, the keys of Entra ID, have 20 KB.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The way to a provider.
#[derive(Clone, Debug)]
pub struct Transport {
    ca_file: PathBuf,
    names: SettingNames,
    /// The way of sending the secret that has last worked. Providers ban clients that keep failing.
    secret_form: Arc<AtomicUsize>,
}

impl Transport {
    /// Creates a transport that trusts the certificates of `ca_file`, or those of this machine if
    /// that is empty. Errors call the file by the name of its `setting`.
    #[must_use]
    pub fn new(ca_file: &Path, setting: &'static str) -> Self {
        let names = SettingNames { addr: "the address", tls_ca: setting, ..SettingNames::default() };
        Self { ca_file: ca_file.to_owned(), names, secret_form: Arc::default() }
    }

    /// Checks the certificates and the proxy for a URL, without connecting. Blocks.
    ///
    /// # Errors
    /// [`Error::Misconfigured`]
    pub fn check(&self, url: &str) -> Result<(), Error> {
        self.endpoint(&parse(url)?).map(drop)
    }

    /// Gets a JSON document.
    pub(crate) async fn get_json(&self, url: &str) -> Result<Value, Error> {
        let body = self.get(url, None).await?;
        serde_json::from_slice(&body).map_err(|_| unavailable(url, "the response is not JSON"))
    }

    pub(crate) async fn get(&self, url: &str, bearer_token: Option<&str>) -> Result<Vec<u8>, Error> {
        let mut request = Request::get(parse(url)?).header(ACCEPT, "application/json");
        if let Some(token) = bearer_token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let request = request.body(Vec::new()).map_err(|_| unavailable(url, "its access token is no header"))?;

        let response = self.send(request).await?;
        if !response.status().is_success() {
            return Err(unavailable(url, format_args!("the response is {}", response.status())));
        }
        Ok(response.into_body())
    }

    /// Sends a request. The answers of a provider that is down, or of its proxy, are errors.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Error> {
        let (mut head, body) = request.into_parts();
        let url = head.uri.to_string();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());

        // Some providers make their issuer from this header, so a default port must stay out.
        if let Some(host) =
            head.uri.authority().and_then(|authority| HeaderValue::from_bytes(authority.as_str().as_bytes()).ok())
        {
            head.headers.insert(HOST, host);
        }

        // The certificates are read for each request, so that a renewed file applies.
        let transport = self.clone();
        let uri = head.uri.clone();
        let endpoint = tokio::task::spawn_blocking(move || transport.endpoint(&uri)).await;
        let endpoint = endpoint.map_err(|error| unavailable(&url, error))??;

        let mut http = HttpClient::new(Arc::new(endpoint)).with_response_limit(MAX_RESPONSE_BYTES);
        let sending = Box::pin(http.send_to(head.method, target, head.headers, Bytes::from(body)));
        let received = match tokio::time::timeout(TIMEOUT, sending).await {
            Ok(Ok(received)) => received,
            Ok(Err(ClientError::TooLarge)) => return Err(unavailable(&url, "the response is larger than 1 MiB")),
            // The library's own text advises a command's user to start a server.
            Ok(Err(ClientError::Connect { reason, .. })) => {
                return Err(unavailable(&url, format_args!("cannot connect: {reason}")));
            }
            Ok(Err(error)) => return Err(unavailable(&url, error)),
            Err(_) => return Err(unavailable(&url, format_args!("no response within {TIMEOUT:?}"))),
        };
        if tailwater_client::is_temporary(received.status) {
            return Err(unavailable(&url, format_args!("the response is {}", received.status)));
        }

        let mut response = HttpResponse::new(received.body.into());
        *response.status_mut() = received.status;
        *response.headers_mut() = received.headers;
        Ok(response)
    }

    fn endpoint(&self, url: &Uri) -> Result<Endpoint, Error> {
        let scheme = url.scheme_str().unwrap_or_default();
        let authority = url.authority().map_or("", |authority| authority.as_str());
        let options = EndpointOptions {
            addr: Some(format!("{scheme}://{authority}")),
            tls: TlsOptions { tls_ca: Some(self.ca_file.clone()), ..TlsOptions::default() },
            names: self.names,
            ..EndpointOptions::default()
        };

        let misconfigured = |error: tailwater_client::Error| Error::Misconfigured(error.to_string());
        let mut endpoint = options.endpoint().map_err(misconfigured)?;
        if !is_loopback(url.host().unwrap_or_default()) {
            endpoint.use_proxy().map_err(misconfigured)?;
        }
        Ok(endpoint)
    }
}

impl<'c> AsyncHttpClient<'c> for Transport {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Error>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let forms =
                [Some(request.clone()), habits::with_secret_in_form(&request), habits::with_unescaped_secret(&request)];
            let mut forms: Vec<_> = (0..).zip(forms).filter_map(|(number, form)| Some((number, form?))).collect();
            let known = self.secret_form.load(Ordering::Relaxed);
            forms.sort_by_key(|(number, _)| *number != known);

            let mut response = HttpResponse::default();
            for (number, form) in forms {
                response = self.send(form).await?;
                if !habits::refuses_client(&response) {
                    self.secret_form.store(number, Ordering::Relaxed);
                    break;
                }
            }
            Ok(response.map(habits::with_numbers))
        })
    }
}

fn parse(url: &str) -> Result<Uri, Error> {
    url.parse().map_err(|_| Error::Misconfigured(format!("{:?} is no URL", hide_secrets(url))))
}

pub(crate) fn unavailable(url: &str, what: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("{}: {what}", hide_secrets(url)))
}
