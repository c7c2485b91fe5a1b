//! The check of the header `Host` against `server.allowed_hosts`.
//!
//! With DNS rebinding, a web site points its own name at this server and so becomes its origin.
//! Only the name in `Host` reveals that. No site can rebind an IP address or `localhost`.

use std::net::{Ipv4Addr, Ipv6Addr};

use axum::http::header::HOST;
use axum::http::{HeaderMap, StatusCode};

use crate::api_error::ApiError;

/// Checks the host of a request. Browsers always send one, so a request without it passes.
///
/// # Errors
/// 403 if there is a list, and the host is neither in it, nor a loopback name, nor an IP address.
pub(crate) fn check(allowed: Option<&[String]>, headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(allowed) = allowed else { return Ok(()) };
    let foreign = headers.get_all(HOST).iter().find(|host| !host.to_str().is_ok_and(|host| is_allowed(allowed, host)));
    let Some(host) = foreign else { return Ok(()) };

    let text = format!("the host {host:?} is not allowed; add its name to server.allowed_hosts");
    Err(ApiError::new(StatusCode::FORBIDDEN, text).with_newline())
}

fn is_allowed(allowed: &[String], host: &str) -> bool {
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    let name = with_port.map_or(host, |(name, _)| name).trim_end_matches('.').to_ascii_lowercase();
    if let Some(address) = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }
    name == "localhost" || name.ends_with(".localhost") || name.parse::<Ipv4Addr>().is_ok() || allowed.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_loopback_names_addresses_or_listed() {
        let allowed = ["logs.example".to_owned()];
        for host in ["localhost", "a.LOCALHOST:1", "127.0.0.1:3100", "192.0.2.1", "[::1]", "[::1]:1", "Logs.example.:1"]
        {
            assert!(is_allowed(&allowed, host), "{host}");
        }
        for host in ["", "localhost.example", "mylocalhost", "127.0.0.1.example", "a.logs.example", "[a.example]"] {
            assert!(!is_allowed(&allowed, host), "{host}");
        }
    }
}
