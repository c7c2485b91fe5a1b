//! The rules that keep web pages of other sites out of an HTTP listener
//! (docs/adr/0035-pages-of-other-sites.md).
//!
//! Invariants:
//! * A request without the headers of a browser passes, unless there is a list of hosts.
//! * No header that a script can set admits a request on its own. Scripts cannot set `Host`,
//!   `Origin`, `Connection`, `Via` or `Sec-*`, and need a preflight for all but a few others if the
//!   server has another origin.
//! * A refusal names the setting that allows the request.

mod host;
mod origin;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use hyper::header::{ACCEPT_LANGUAGE, AsHeaderName, ORIGIN, USER_AGENT};
use hyper::{HeaderMap, Method};

pub use self::origin::{find_foreign_origin, is_listed_origin};

const HOSTS_VARIABLE: &str = "TAILWATER_SERVER_ALLOWED_HOSTS";
const ORIGINS_VARIABLE: &str = "TAILWATER_SERVER_ALLOWED_ORIGINS";

const FETCH_SITE: &str = "sec-fetch-site";
const FETCH_MODE: &str = "sec-fetch-mode";

/// The names and pages that an operator allows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowLists {
    /// Names in lower case. If set, other names are refused, whoever sends them.
    pub hosts: Option<Vec<String>>,
    /// Origins as browsers send them, or `*` for all.
    pub origins: Vec<String>,
}

impl AllowLists {
    /// The lists of a command without a server's configuration, from the variables of
    /// `server.allowed_hosts` and `server.allowed_origins`.
    #[must_use]
    pub fn from_environment() -> Self {
        let variable = |name| std::env::var(name).unwrap_or_default();
        Self::parse(&variable(HOSTS_VARIABLE), &variable(ORIGINS_VARIABLE))
    }

    /// An invalid item matches no request, so it allows nothing.
    fn parse(hosts: &str, origins: &str) -> Self {
        let has_hosts = !["", "null", "~"].contains(&hosts.trim());
        Self {
            hosts: has_hosts.then(|| items(hosts).map(host::normalize).collect()),
            origins: items(origins).map(origin::normalize).collect(),
        }
    }
}

/// The items of `a,b` or `[a, 'b']`.
fn items(list: &str) -> impl Iterator<Item = &str> {
    let list = list.trim();
    let list = list.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(list);
    list.split(',').map(|item| item.trim().trim_matches(['\'', '"'])).filter(|item| !item.is_empty())
}

/// The place in which an operator sets the [`AllowLists`].
#[derive(Clone, Copy, Debug)]
pub enum ListSource {
    /// The keys below `server`.
    Configuration,
    /// See [`AllowLists::from_environment`].
    Environment,
}

/// The protection that a listener has apart from its [`Guard`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// It answers everybody who reaches it.
    None,
    /// It has TLS or asks for credentials. A page that rebinds its name has neither a certificate
    /// that fits nor the visitor's cookie.
    TlsOrCredentials,
}

/// The rules of one listener. Each error is the text of a response with status 403.
#[derive(Clone, Debug)]
pub struct Guard {
    allowed: AllowLists,
    source: ListSource,
    /// The port of an unprotected listener on a loopback address.
    local_port: Option<u16>,
}

impl Guard {
    /// `address` is the one that the listener has bound.
    #[must_use]
    pub fn new(allowed: AllowLists, source: ListSource, address: SocketAddr, protection: Protection) -> Self {
        let is_local = protection == Protection::None && address.ip().to_canonical().is_loopback();
        Self { allowed, source, local_port: is_local.then_some(address.port()) }
    }

    /// Checks `Host` against DNS rebinding. It applies to every request.
    ///
    /// # Errors
    /// The name is not in the list. Without a list: a browser calls a local listener directly, by a
    /// name that a web site may own.
    pub fn check_host(&self, headers: &HeaderMap) -> Result<(), String> {
        let refused = match (&self.allowed.hosts, self.local_port) {
            (Some(names), _) => host::find_unlisted(names, headers),
            (None, Some(port)) => host::find_rebound(port, headers),
            (None, None) => None,
        };
        let Some(host) = refused else { return Ok(()) };

        let setting = match self.source {
            ListSource::Configuration => "server.allowed_hosts",
            ListSource::Environment => HOSTS_VARIABLE,
        };
        Err(format!("the host {host:?} is not allowed; add its name to {setting}"))
    }

    /// Checks the origin of a WebSocket, to which browsers apply no same-origin policy.
    ///
    /// # Errors
    /// The origin is neither that of the listener nor allowed.
    pub fn check_origin(&self, headers: &HeaderMap) -> Result<(), String> {
        match find_foreign_origin(&self.allowed.origins, headers) {
            Some(origin) if !self.allows_all_origins() => Err(self.origin_refusal(origin.as_bytes())),
            _ => Ok(()),
        }
    }

    /// Checks `Origin` against DNS rebinding whoever sends it, as MCP demands.
    ///
    /// # Errors
    /// It names a web site at a local listener, and no list allows that.
    pub fn check_local_origin(&self, headers: &HeaderMap) -> Result<(), String> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
        let is_allowed = self.allowed.hosts.is_some()
            || self.allows_all_origins()
            || is_listed_origin(&self.allowed.origins, origin.as_bytes());
        if self.local_port.is_some() && !is_allowed && host::may_be_public_origin(origin) {
            return Err(self.origin_refusal(origin.as_bytes()));
        }
        Ok(())
    }

    /// Checks a request that changes something.
    ///
    /// # Errors
    /// As [`Guard::check_origin`], or a browser sends it for a page that it does not name.
    pub fn check_change(&self, method: &Method, headers: &HeaderMap) -> Result<(), String> {
        if headers.contains_key(ORIGIN) {
            return if origin::is_own_page_of_proxy(method, headers) { Ok(()) } else { self.check_origin(headers) };
        }
        if self.allows_all_origins() || !origin::may_hide_foreign_page(&self.allowed.origins, method, headers) {
            return Ok(());
        }

        Err(format!(
            "a page of another site may have sent this request, which changes something; send it with a program \
             such as curl, or add the origin of the page to {}",
            self.origins_setting()
        ))
    }

    /// The text for an origin that is not allowed.
    #[must_use]
    pub fn origin_refusal(&self, origin: &[u8]) -> String {
        let origin = String::from_utf8_lossy(origin);
        format!("the origin {origin:?} is not allowed; add it to {}", self.origins_setting())
    }

    fn allows_all_origins(&self) -> bool {
        is_listed_origin(&self.allowed.origins, b"*")
    }

    fn origins_setting(&self) -> String {
        match self.source {
            // `stream` and `demo` run a server without a file.
            ListSource::Configuration => format!("server.allowed_origins ({ORIGINS_VARIABLE})"),
            ListSource::Environment => ORIGINS_VARIABLE.to_owned(),
        }
    }
}

/// Returns false if [`Guard::check_change`] admits a POST with these headers under all settings.
#[must_use]
pub fn may_be_from_page(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN) || headers.contains_key(FETCH_SITE)
}

/// Returns true for the headers of a browser, which a proxy may have passed on.
#[must_use]
pub fn is_browser(headers: &HeaderMap) -> bool {
    if headers.contains_key(FETCH_SITE) {
        return true;
    }
    // `fetch` of Node.js sends this and a language. Browsers never send it without the site.
    if headers.contains_key(FETCH_MODE) {
        return false;
    }

    // The standard of `fetch` lets a script replace the user agent, but not remove the language.
    let agent = text(headers, USER_AGENT);
    headers.contains_key(ACCEPT_LANGUAGE) || (agent.starts_with("Mozilla/") && !agent.contains("PowerShell/"))
}

/// The first value of a header. It is empty if the header is absent or not ASCII.
fn text(headers: &HeaderMap, name: impl AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
