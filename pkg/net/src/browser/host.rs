//! The header `Host`, the only one that reveals DNS rebinding.
//!
//! A web site that points its own name at a listener becomes the listener's origin. It chooses that
//! name, but the port in `Host` is always the one to which the browser connects.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::HeaderMap;
use hyper::header::{CONNECTION, HOST, HeaderValue, VIA};

use super::{is_browser, text};

const HTTP_PORT: u16 = 80;

const FORWARDING_HEADERS: [&str; 5] =
    ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

struct Host {
    name: String,
    /// `None` if it is out of range.
    port: Option<u16>,
}

impl Host {
    fn parse(value: impl AsRef<[u8]>) -> Self {
        let host = String::from_utf8_lossy(value.as_ref());
        match host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit())) {
            Some((name, port)) => Self { name: name.to_owned(), port: port.parse().ok() },
            None => Self { name: host.to_string(), port: Some(HTTP_PORT) },
        }
    }

    /// Returns true for addresses and `localhost`, which no answer of DNS changes.
    fn is_fixed(&self) -> bool {
        let name = normalize(&self.name);
        if let Some(address) = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return address.parse::<Ipv6Addr>().is_ok();
        }
        name == "localhost" || name.ends_with(".localhost") || name.parse::<Ipv4Addr>().is_ok()
    }

    /// Returns true if a web site may own the name. One without a dot is of the local network.
    fn may_be_public(&self) -> bool {
        self.name.contains('.') && !self.is_fixed()
    }
}

pub(super) fn may_be_public_origin(origin: &HeaderValue) -> bool {
    origin.as_bytes().rsplit(|byte| *byte == b'/').next().is_some_and(|host| Host::parse(host).may_be_public())
}

pub(super) fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns a host that is neither fixed nor listed. Browsers always send one.
pub(super) fn find_unlisted<'h>(names: &[String], headers: &'h HeaderMap) -> Option<&'h HeaderValue> {
    headers.get_all(HOST).iter().find(|value| {
        let host = Host::parse(value);
        !host.is_fixed() && !names.contains(&normalize(&host.name))
    })
}

/// Returns the host of a browser that has connected to `port` directly, by a public name. A proxy
/// that passes its own `Host` on names its own port.
pub(super) fn find_rebound(port: u16, headers: &HeaderMap) -> Option<&HeaderValue> {
    if !is_browser(headers) || is_proxied(headers) {
        return None;
    }

    headers.get_all(HOST).iter().find(|value| {
        let host = Host::parse(value);
        host.port == Some(port) && host.may_be_public()
    })
}

/// Returns true for headers that no browser sends, whatever a script asks for.
pub(super) fn is_proxied(headers: &HeaderMap) -> bool {
    let has_option =
        |name: &str| text(headers, CONNECTION).split(',').any(|option| option.trim().eq_ignore_ascii_case(name));
    let is_forwarded = FORWARDING_HEADERS.into_iter().any(|name| headers.contains_key(name));

    // Browsers write `Upgrade`. This spelling is that of nginx's manual, which people copy.
    let is_rewritten = text(headers, CONNECTION) == "upgrade";

    // A script can add forwarding headers, but only to requests that say `keep-alive`.
    headers.contains_key(VIA) || is_rewritten || has_option("close") || (is_forwarded && !has_option("keep-alive"))
}
