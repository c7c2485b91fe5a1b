//! The address of a receiver.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use tailwater_source::kubernetes::path;

use crate::{Cluster, ErrorKind};

/// `HOST:PORT`, after `https://` for TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    text: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
}

/// Requests to a receiver from this machine.
pub trait Probe {
    /// The body of any answer to `GET URL/metrics`, or the reason why there is none.
    fn metrics(&self, url: &str) -> impl Future<Output = Result<String, String>>;
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (text, is_tls) = (text.trim_end_matches('/'), text.starts_with("https://"));
        let address = text.strip_prefix(if is_tls { "https://" } else { "http://" }).unwrap_or(text);
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inner) => inner.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
        };
        let port = port.parse().ok().filter(|port| is_host && *port > 0);
        let port = port.ok_or("write HOST:PORT, [IPV6]:PORT or https://HOST:PORT")?;
        Ok(Self { text: if is_tls { text } else { address }.to_owned(), host: host.to_owned(), port, is_tls })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The state of a receiver as this machine sees it.
#[derive(Clone, Debug)]
pub(crate) enum Reach {
    /// It has answered with these counters.
    Direct(BTreeMap<String, String>),
    /// Its name is that of a service in the cluster, which has answered with these counters or
    /// could not be asked.
    Service(Option<BTreeMap<String, String>>),
    Failed(String),
}

fn counters(metrics: &str) -> BTreeMap<String, String> {
    let samples = metrics.lines().filter_map(|line| line.strip_prefix("logtap_")?.rsplit_once(' '));
    samples.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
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

    pub(crate) async fn reach(&self, cluster: &Cluster, probe: &impl Probe) -> Reach {
        // A name of the cluster is not looked up here, where it may be that of another host.
        let mut absence = String::new();
        if let Some((name, namespace)) = self.service(cluster.namespace()) {
            match cluster
                .call("GET", &format!("{}/{name}", path("", namespace, "services")), None, "get services")
                .await
            {
                Ok(_) => {
                    return Reach::Service(
                        crate::receiver::metrics(cluster, (name, namespace), self, probe).await.map(|m| counters(&m)),
                    );
                }
                Err(error) if error.kind == ErrorKind::NotFound => {
                    absence = format!(", and the namespace {namespace} has no service {name}")
                }
                Err(_) => {}
            }
        }
        probe
            .metrics(&self.url())
            .await
            .map_or_else(|reason| Reach::Failed(reason + &absence), |text| Reach::Direct(counters(&text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_have_a_host_and_a_port() {
        let urls =
            ["recv:3100", "http://a.b:1/", "https://[::1]:443"].map(|text| text.parse::<Target>().unwrap().url());
        assert_eq!(urls, ["http://recv:3100", "http://a.b:1", "https://[::1]:443"]);
        assert!(
            ["recv", ":1", "a:0", "::1:80", "$(X):1", "a\n:1", "u:p@a:1"]
                .iter()
                .all(|text| text.parse::<Target>().is_err())
        );
    }
}
