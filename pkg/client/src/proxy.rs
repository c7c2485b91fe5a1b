//! Tunnels through an HTTP proxy that the environment names.
//!
//! Plain HTTP uses a tunnel too. Every status that a request gets is therefore the server's, and a
//! refusal by the proxy is a failure to connect, after which senders keep their lines.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::endpoint::DEFAULT_HTTP_PORT;
use crate::{ConnectError, Error};

const MAX_HEAD_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// `host:port`
    pub(crate) address: String,
    /// The line of the header with its credentials, or nothing.
    authorization: String,
}

impl Proxy {
    /// Returns the proxy of `HTTPS_PROXY` or `HTTP_PROXY`, unless `NO_PROXY` covers the server.
    ///
    /// # Errors
    /// The variable has no URL of an HTTP proxy. The text does not quote it: it may have a
    /// password.
    pub(crate) fn find(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, Error> {
        let variable = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase())).unwrap_or_default();
        let name = if server.scheme_str() == Some("https") { "HTTPS_PROXY" } else { "HTTP_PROXY" };

        let url = variable(name);
        if url.is_empty() || is_exempt(server, &variable("NO_PROXY")) {
            return Ok(None);
        }

        let proxy = Self::parse(&url).ok_or_else(|| Error::Usage(format!("{name} must be http://HOST:PORT")))?;
        Ok(Some(proxy))
    }

    fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        if uri.scheme_str().is_some_and(|scheme| scheme != "http") {
            return None;
        }
        let authority = uri.authority()?;

        // A user without a password is sent without a colon.
        let authorization = match authority.as_str().rsplit_once('@') {
            Some((credentials, _)) => {
                let decoded: Vec<u8> = percent_decode_str(credentials).collect();
                format!("Proxy-Authorization: Basic {}\r\n", BASE64_STANDARD.encode(decoded))
            }
            None => String::new(),
        };

        let port = authority.port_u16().unwrap_or(DEFAULT_HTTP_PORT);
        Some(Self { address: format!("{}:{port}", authority.host()), authorization })
    }

    /// Opens a tunnel to `host:port`.
    pub(crate) async fn connect(&self, target: &str) -> Result<TcpStream, ConnectError> {
        let mut tcp = TcpStream::connect(&self.address)
            .await
            .map_err(|error| ConnectError::ProxyUnreachable { proxy: self.address.clone(), error })?;

        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", self.authorization);
        tcp.write_all(request.as_bytes()).await?;

        // The server behind it is silent until the client speaks, so nothing follows the head.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() > MAX_HEAD_BYTES || tcp.read_buf(&mut head).await? == 0 {
                break;
            }
        }

        let head = String::from_utf8_lossy(&head);
        let status_line = head.lines().next().unwrap_or_default();
        let status = status_line.split_once(' ').map_or("nothing", |(_version, status)| status);
        if !status.starts_with('2') {
            return Err(ConnectError::TunnelRefused { proxy: self.address.clone(), status: status.to_owned() });
        }
        Ok(tcp)
    }
}

/// Returns true if a list in the syntax of `NO_PROXY` has the server's name, domain or network.
fn is_exempt(server: &Uri, no_proxy: &str) -> bool {
    // The matcher needs some proxy to tell whether it applies. No connection is made to it.
    let matcher = Matcher::builder().all("http://proxy.invalid").no(no_proxy).build_lossy();
    matcher.intercept(server).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(server: &str, https_proxy: &str, no_proxy: &str) -> Result<Option<Proxy>, Error> {
        Proxy::find(&server.parse().unwrap(), |name| match name {
            "https_proxy" => Some(https_proxy.to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        })
    }

    #[test]
    fn proxy_url_gives_address_and_credentials() {
        let proxy = find("https://logs.example", "http://me:p%40ss@proxy.example:3128/", "").unwrap().unwrap();
        assert_eq!(proxy.address, "proxy.example:3128");
        assert_eq!(proxy.authorization, "Proxy-Authorization: Basic bWU6cEBzcw==\r\n");

        let proxy = find("https://logs.example", "me@proxy.example", "").unwrap().unwrap();
        assert_eq!(proxy.address, "proxy.example:80");
        assert_eq!(proxy.authorization, "Proxy-Authorization: Basic bWU=\r\n");

        assert_eq!(find("http://logs.example", "proxy.example", "").unwrap(), None);

        let error = find("https://logs.example", "socks5://me:secret@proxy.example", "").unwrap_err();
        assert_eq!(error.to_string(), "HTTPS_PROXY must be http://HOST:PORT");
    }

    #[test]
    fn no_proxy_covers_names_domains_and_networks() {
        let is_direct = |host: &str, no_proxy| {
            let proxy = find(&format!("https://{host}:3100"), "proxy.example", no_proxy);
            proxy.unwrap().is_none()
        };
        let list = "localhost, .inner.example,10.0.0.0/8,::1";

        for host in ["localhost", "inner.example", "a.inner.example", "10.2.3.4", "[::1]"] {
            assert!(is_direct(host, list), "{host}");
        }
        for host in ["logs.example", "winner.example", "192.0.2.1"] {
            assert!(!is_direct(host, list), "{host}");
            assert!(is_direct(host, "localhost, *"), "{host}");
        }
    }
}
