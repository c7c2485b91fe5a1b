//! The address of a receiver, and the question whether it answers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use tailwater_client::{Endpoint, HttpClient, TlsOptions};
use tailwater_source::kubernetes::path;

use crate::tunnel::Tunnel;
use crate::{Cluster, ErrorKind, receiver};

const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// `HOST:PORT`, after `https://` for TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    text: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_tls = text.starts_with("https://");
        let text = text.trim_end_matches('/');
        let address = text.strip_prefix(if is_tls { "https://" } else { "http://" }).unwrap_or(text);
        let (host, port) = address.rsplit_once(':').unwrap_or_default();

        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inner) => inner.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
        };
        let Some(port) = port.parse().ok().filter(|port| is_host && *port > 0) else {
            return Err("write HOST:PORT, [IPV6]:PORT or https://HOST:PORT".to_owned());
        };

        let shown = if is_tls { text } else { address };
        Ok(Self { text: shown.to_owned(), host: host.to_owned(), port, is_tls })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The samples of a receiver by their names, without the prefix `logtap_`.
pub(crate) type Counters = BTreeMap<String, String>;

/// The state of a receiver as this machine sees it.
#[derive(Clone, Debug)]
pub(crate) enum Reachability {
    /// It has answered with these counters.
    Direct(Counters),
    /// The host is a service in the cluster, which has answered with these counters or could
    /// not be asked.
    Service(Option<Counters>),
    Failed(String),
}

impl Reachability {
    /// The counters, if the receiver has answered.
    pub(crate) fn counters(&self) -> Option<&Counters> {
        match self {
            Self::Direct(counters) | Self::Service(Some(counters)) => Some(counters),
            Self::Service(None) | Self::Failed(_) => None,
        }
    }
}

impl fmt::Display for Reachability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(_) | Self::Service(Some(_)) => f.write_str("reachable"),
            Self::Service(None) => f.write_str("a service of the cluster; its counters cannot be read from here"),
            Self::Failed(reason) => write!(f, "unreachable: {reason}"),
        }
    }
}

/// Returns the counters in any answer to `GET URL/metrics`, or the reason why there is no answer.
async fn request_counters(url: &str) -> Result<Counters, String> {
    // The request has no secret, and pods may trust a certificate that this machine does not.
    let tls = TlsOptions { skips_verification: true, ..TlsOptions::default() };
    let endpoint = Endpoint::parse(url, HeaderMap::new(), &tls).map_err(|error| error.to_string())?;
    let mut client = HttpClient::new(Arc::new(endpoint));

    let response = tokio::time::timeout(METRICS_TIMEOUT, client.get_response("/metrics", &[])).await;
    let response = response.map_err(|_| "no answer within 5 s")?;
    let text = response.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())?.text();

    let samples = text.lines().filter_map(|line| line.strip_prefix("logtap_")?.rsplit_once(' '));
    Ok(samples.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

impl Target {
    /// The URL without a path.
    pub fn url(&self) -> String {
        format!("{}://{}:{}", if self.is_tls { "https" } else { "http" }, self.host, self.port)
    }

    /// The service and its namespace, if the host has the form of a name in a cluster.
    fn service<'a>(&'a self, namespace: &'a str) -> Option<(&'a str, &'a str)> {
        match self.host.split('.').collect::<Vec<_>>()[..] {
            _ if self.host.starts_with('[') || self.host == "localhost" => None,
            [name] => Some((name, namespace)),
            [name, namespace] | [name, namespace, "svc", ..] => Some((name, namespace)),
            _ => None,
        }
    }

    pub(crate) async fn reach(&self, cluster: &Cluster) -> Reachability {
        // A name of the cluster is not looked up here, where it may be that of another host.
        let mut absence = String::new();
        if let Some((name, namespace)) = self.service(cluster.namespace()) {
            let service = format!("{}/{name}", path("", namespace, "services"));
            match cluster.call("GET", &service, None, "get services").await {
                Ok(_) => return Reachability::Service(self.counters_of_service(cluster, name, namespace).await),
                Err(error) if error.kind == ErrorKind::NotFound => {
                    absence = format!(", and the namespace {namespace} has no service {name}");
                }
                Err(_) => {}
            }
        }

        match request_counters(&self.url()).await {
            Ok(counters) => Reachability::Direct(counters),
            Err(reason) => Reachability::Failed(reason + &absence),
        }
    }

    /// Asks the receiver behind a service, if that is ours and a tunnel is allowed.
    async fn counters_of_service(&self, cluster: &Cluster, name: &str, namespace: &str) -> Option<Counters> {
        if name != receiver::NAME || self.is_tls {
            return None;
        }

        let tunnel = Tunnel::open(cluster, namespace, receiver::NAME, self.port).await.ok()?;
        request_counters(&format!("http://{}", tunnel.address())).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_have_a_host_and_a_port() {
        for (text, url) in [
            ("recv:3100", "http://recv:3100"),
            ("http://a.b:1/", "http://a.b:1"),
            ("https://[::1]:443", "https://[::1]:443"),
        ] {
            assert_eq!(text.parse::<Target>().unwrap().url(), url);
        }

        for text in ["recv", ":1", "a:0", "::1:80", "$(X):1", "a\n:1", "u:p@a:1"] {
            assert!(text.parse::<Target>().is_err(), "{text}");
        }
    }
}
