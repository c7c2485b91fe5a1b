//! Addresses to listen on, as flags give them.

use std::io;

use tokio::net::TcpListener;

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddr {
    /// Name or address. IPv6 addresses are in brackets.
    pub host: String,
    /// 0 picks a free port.
    pub port: u16,
}

/// Listens on a host, which may be in brackets. `::` means all addresses of both families, or those
/// of IPv4 on a machine without IPv6.
pub async fn listen(host: &str, port: u16) -> io::Result<TcpListener> {
    let host = host.trim_matches(['[', ']']);
    match TcpListener::bind((host, port)).await {
        Err(error) if host == "::" && error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind(("0.0.0.0", port)).await
        }
        bound => bound,
    }
}

/// Parses `host:port`, `[v6]:port` or `:port` (all addresses).
pub fn parse_listen_addr(text: &str) -> Result<ListenAddr, String> {
    let usage_error =
        || format!("{text:?} is not an address to listen on; write HOST:PORT, for example 127.0.0.1:3100");
    let (host, port) = text.rsplit_once(':').ok_or_else(usage_error)?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.contains(':') && !bracketed {
        return Err(usage_error());
    }
    let port = port.parse().map_err(|_| usage_error())?;
    Ok(ListenAddr { host: if host.is_empty() { "0.0.0.0".to_owned() } else { host.to_owned() }, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_needs_host_and_port() {
        let listen = |host: &str, port| Ok(ListenAddr { host: host.to_owned(), port });
        assert_eq!(parse_listen_addr("127.0.0.1:0"), listen("127.0.0.1", 0));
        assert_eq!(parse_listen_addr("[::1]:3100"), listen("[::1]", 3100));
        assert_eq!(parse_listen_addr("localhost:80"), listen("localhost", 80));
        assert_eq!(parse_listen_addr(":3100"), listen("0.0.0.0", 3100));
        for bad in ["3100", "127.0.0.1", "::1:3100", "host:port", "host:70000", ""] {
            assert!(parse_listen_addr(bad).is_err(), "{bad}");
        }
    }
}
