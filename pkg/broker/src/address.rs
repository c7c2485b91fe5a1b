//! The syntax of `kafka://BROKERS/TOPIC` and `nats://HOSTS/SUBJECT`.
//!
//! Invariant: a valid source has no secret, so it may be printed. An invalid one is never quoted.

use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Kafka,
    Nats,
}

impl Scheme {
    /// The scheme of a source, and the text after it.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        match text.split_once("://")? {
            ("kafka", rest) => Some((Self::Kafka, rest)),
            ("nats", rest) => Some((Self::Nats, rest)),
            _ => None,
        }
    }

    fn form(self) -> &'static str {
        match self {
            Self::Kafka => "kafka://HOST:PORT,HOST:PORT/TOPIC",
            Self::Nats => "nats://HOST:PORT/SUBJECT",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Kafka => 9092,
            Self::Nats => 4222,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) scheme: Scheme,
    /// Each is `HOST:PORT`.
    pub(crate) hosts: Vec<String>,
    /// The topics or the subject.
    pub(crate) path: String,
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let Some((scheme, rest)) = Scheme::split(text) else {
            return Err(Error::Usage("a broker begins with kafka:// or nats://".to_owned()));
        };
        let invalid = |what: &str| Error::Usage(format!("{what}; write {}", scheme.form()));

        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if rest.contains('@') {
            return Err(invalid("credentials belong in flags such as --broker-username, not in the source"));
        }
        if path.contains('?') && !path.starts_with('^') {
            return Err(invalid("settings belong in flags such as --consumer-group, not in the source"));
        }

        let hosts: Option<Vec<_>> = authority.split(',').map(|host| with_port(host, scheme.default_port())).collect();
        let hosts = hosts.ok_or_else(|| invalid("the address of a broker is invalid"))?;
        if path.is_empty() {
            return Err(invalid("the source does not say what to read"));
        }
        Ok(Self { scheme, hosts, path: path.to_owned() })
    }
}

/// Returns `None` if the text is neither `HOST` nor `HOST:PORT`.
fn with_port(text: &str, default: u16) -> Option<String> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, default),
    };

    let is_valid = match host.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')) {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    };
    is_valid.then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_get_the_port_of_their_scheme() {
        let kafka = Address::parse("kafka://a,b:1,[::1],[::1]:2/^logs-.?").unwrap();
        assert_eq!(kafka.hosts, ["a:9092", "b:1", "[::1]:9092", "[::1]:2"]);
        assert_eq!(kafka.path, "^logs-.?");

        assert_eq!(Address::parse("nats://a/logs.>").unwrap().hosts, ["a:4222"]);
    }

    #[test]
    fn invalid_sources_are_not_quoted() {
        for (text, reason) in [
            ("nats://ann:hunter2@a/logs", "credentials"),
            ("kafka://ann:1/hunter2@a/logs", "credentials"),
            ("kafka://a/logs?password=hunter2", "settings"),
            ("kafka://a:hunter2/logs", "address"),
            ("kafka://a,/logs", "address"),
            ("kafka:///logs", "address"),
            ("nats://a", "what to read"),
        ] {
            let error = Address::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
