//! Addresses to listen on, as flags give them.

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddr {
    /// Name or address. IPv6 addresses are in brackets.
    pub host: String,
    /// 0 picks a free port.
    pub port: u16,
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
