//! Tunnels through an HTTP proxy that the environment names.

use std::io;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const MAX_HEAD_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// `host:port`
    pub address: String,
    /// The line of the header with its credentials, or nothing.
    authorization: String,
}

impl Proxy {
    /// The proxy for a host: that of `HTTPS_PROXY` or `HTTP_PROXY`, unless `NO_PROXY` has the host.
    ///
    /// # Errors
    /// The variable has no URL of an HTTP proxy. The text does not quote it: it may have a
    /// password.
    pub(crate) fn find(
        host: &str,
        is_https: bool,
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let get = |name: &str| get(name).or_else(|| get(&name.to_lowercase())).filter(|value| !value.is_empty());
        let (name, host) = (if is_https { "HTTPS_PROXY" } else { "HTTP_PROXY" }, host.trim_matches(['[', ']']));
        let names_host = |entry: &str| {
            let entry = entry.trim().trim_start_matches('.');
            entry == "*"
                || host.eq_ignore_ascii_case(entry)
                || (!entry.is_empty() && host.ends_with(&format!(".{entry}")))
        };
        let Some(url) = get(name).filter(|_| !get("NO_PROXY").unwrap_or_default().split(',').any(names_host)) else {
            return Ok(None);
        };
        let uri = url.parse::<hyper::Uri>().ok().filter(|uri| uri.scheme_str().is_none_or(|scheme| scheme == "http"));
        let authority =
            uri.as_ref().and_then(hyper::Uri::authority).ok_or(format!("{name} must be http://HOST:PORT"))?;
        let credentials = authority.as_str().rsplit_once('@').map(|(user, _)| Vec::from_iter(percent_decode_str(user)));
        let authorization =
            credentials.map(|text| format!("Proxy-Authorization: Basic {}\r\n", BASE64_STANDARD.encode(text)));
        let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80));
        Ok(Some(Self { address, authorization: authorization.unwrap_or_default() }))
    }

    /// Opens a tunnel to `host:port`.
    pub(crate) async fn connect(&self, target: &str) -> io::Result<TcpStream> {
        let failed = |what: String| io::Error::other(format!("the proxy {}: {what}", self.address));
        let mut tcp = TcpStream::connect(&self.address).await.map_err(|error| failed(error.to_string()))?;
        tcp.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", self.authorization).as_bytes())
            .await?;
        // The server behind it is silent until the client speaks, so nothing follows the head.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() > MAX_HEAD_BYTES || tcp.read_buf(&mut head).await? == 0 {
                break;
            }
        }
        let head = String::from_utf8_lossy(&head);
        let status = head.lines().next().and_then(|line| line.split_once(' ')).map_or("nothing", |(_, status)| status);
        if status.starts_with('2') { Ok(tcp) } else { Err(failed(format!("it answers {status:.100}"))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_names_the_proxy_and_its_exceptions() {
        let get = |name: &str| match name {
            "https_proxy" => Some("http://me:p%40ss@proxy.example:3128/".to_owned()),
            "NO_PROXY" => Some("localhost, .inner.example".to_owned()),
            _ => None,
        };
        let proxy = Proxy::find("logs.example", true, get).unwrap().unwrap();
        assert_eq!(
            (&*proxy.address, &*proxy.authorization),
            ("proxy.example:3128", "Proxy-Authorization: Basic bWU6cEBzcw==\r\n")
        );
        for (host, is_https) in [("logs.example", false), ("localhost", true), ("a.inner.example", true)] {
            assert_eq!(Proxy::find(host, is_https, get), Ok(None), "{host}");
        }
    }
}
