//! The setting `server.allowed_origins`. Origins are kept as browsers send them in the header
//! `Origin`, so that they can be compared as text.

use http::Uri;
use serde_json::Value;
use tailwater_yaml::Yaml;

use super::formats::{TextList, ValueFormat};

/// Value format of a list of origins.
pub(super) struct Origins;

impl ValueFormat for Origins {
    type Value = Vec<String>;

    fn parse(node: &Yaml) -> Result<Vec<String>, String> {
        const ALLOWED: &str =
            "SCHEME://HOST or SCHEME://HOST:PORT in ASCII, without a path or wildcard, or '*' for all";
        let origin = |text: &String| {
            normalise(text.trim()).ok_or_else(|| format!("{text:?} is not an origin; allowed: {ALLOWED}"))
        };
        TextList::parse(node)?.iter().map(origin).collect()
    }

    fn to_json(value: &Vec<String>) -> Value {
        TextList::to_json(value)
    }
}

fn normalise(text: &str) -> Option<String> {
    if text == "*" {
        return Some(text.to_owned());
    }

    let uri: Uri = text.trim_end_matches('/').to_ascii_lowercase().parse().ok()?;
    let scheme = uri.scheme_str()?;
    let authority = uri.authority()?;
    let host = uri.host()?;
    if text.contains(['*', '@', '?', '#']) || uri.path() != "/" || scheme.is_empty() || host.is_empty() {
        return None;
    }

    let port = if authority.as_str() == host { None } else { Some(authority.port_u16()?) };
    Some(match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalised_or_refused() {
        for (text, origin) in [
            ("*", "*"),
            ("HTTPS://Logs.Example:443/", "https://logs.example"),
            ("http://localhost:80", "http://localhost"),
            ("http://localhost:443", "http://localhost:443"),
            ("http://[::1]:3000/", "http://[::1]:3000"),
            ("tauri://localhost", "tauri://localhost"),
        ] {
            assert_eq!(normalise(text).as_deref(), Some(origin));
        }
        for bad in ["", "null", "host:3000", "http://", "http://a/b", "http://*.a", "http://u@a", "http://a:99999"] {
            assert_eq!(normalise(bad), None, "{bad}");
        }
    }
}
