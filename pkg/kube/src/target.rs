//! The address of a receiver, and the question whether it answers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use serde_json::Value;
use tailwater_client::{Endpoint, HttpClient, TlsOptions};
use tailwater_source::kubernetes::{path, selector_text};
use tailwater_source::request_target;

use crate::cluster::{items, name_of};
use crate::tunnel::Tunnel;
use crate::{Cluster, ErrorKind, Receiver, pod, receiver};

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

/// The key in [`Counters`] of the number of restarts, each of which has reset the others.
pub(crate) const RESTARTS: &str = "restarts";

/// The state of a receiver as this machine sees it.
#[derive(Clone, Debug)]
pub(crate) enum Reachability {
    /// It has answered with these counters.
    Direct(Counters),
    /// The host is a service in the cluster, which has answered with these counters or could
    /// not be asked.
    Service(Option<Counters>),
    /// Its pod takes no lines for this reason, which may pass.
    NotReady(String),
    Failed(String),
}

impl Reachability {
    /// The counters, if the receiver has answered.
    pub(crate) fn counters(&self) -> Option<&Counters> {
        match self {
            Self::Direct(counters) | Self::Service(Some(counters)) => Some(counters),
            Self::Service(None) | Self::NotReady(_) | Self::Failed(_) => None,
        }
    }

    /// The reason why the receiver takes no lines.
    pub(crate) fn problem(&self) -> Option<&str> {
        match self {
            Self::NotReady(reason) | Self::Failed(reason) => Some(reason),
            Self::Direct(_) | Self::Service(_) => None,
        }
    }
}

impl fmt::Display for Reachability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(_) | Self::Service(Some(_)) => f.write_str("reachable"),
            Self::Service(None) => f.write_str("a service of the cluster; its counters cannot be read from here"),
            Self::NotReady(reason) | Self::Failed(reason) => write!(f, "unreachable: {reason}"),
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
    let response = response.map_err(|_| "no response within 5 s")?;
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

    /// Returns true if the host has the name that `deploy` gives a receiver.
    pub fn names_receiver(&self) -> bool {
        self.receiver_namespace("").is_some()
    }

    /// The namespace of the receiver that the host names, for pods of `namespace`.
    pub(crate) fn receiver_namespace<'a>(&'a self, namespace: &'a str) -> Option<&'a str> {
        let (name, namespace) = self.service(namespace)?;
        (name == receiver::NAME && !self.is_tls).then_some(namespace)
    }

    /// Returns true if the host cannot be a name outside the cluster.
    pub(crate) fn is_internal(&self) -> bool {
        self.service("").is_some() && (self.names_receiver() || self.host.split('.').count() != 2)
    }

    pub(crate) async fn reach(&self, cluster: &Cluster) -> Reachability {
        let Some((name, namespace)) = self.service(cluster.namespace()) else { return self.reach_directly("").await };

        let service_path = format!("{}/{name}", path("", namespace, "services"));
        let service = match cluster.call("GET", &service_path, None, "get services").await {
            Ok(service) => Some(service),
            Err(error) if error.kind == ErrorKind::NotFound => {
                return self.reach_directly(&format!(", and the namespace {namespace} has no service {name}")).await;
            }
            Err(_) => None,
        };

        if self.names_receiver() && service.as_ref().is_none_or(receiver::is_ours) {
            return self.reach_receiver(cluster, namespace).await;
        }
        match service {
            // A name of the cluster is not looked up here, where it may be that of another host.
            Some(service) => self.reach_service(cluster, namespace, &service).await,
            None => match self.reach_directly("").await {
                Reachability::Failed(_) if self.is_internal() => Reachability::Service(None),
                reached => reached,
            },
        }
    }

    async fn reach_directly(&self, remark: &str) -> Reachability {
        match request_counters(&self.url()).await {
            Ok(counters) => Reachability::Direct(counters),
            Err(reason) => Reachability::Failed(reason + remark),
        }
    }

    /// Looks at the ports and the pods of another program's service.
    async fn reach_service(&self, cluster: &Cluster, namespace: &str, service: &Value) -> Reachability {
        let name = name_of(service);
        let spec = &service["spec"];
        let is_proxied = spec["clusterIP"].is_string() && spec["clusterIP"] != "None";
        if is_proxied && !items(&spec["ports"]).iter().any(|port| port["port"] == self.port) {
            return Reachability::Failed(format!("Service/{name} has no port {}", self.port));
        }

        if spec["selector"].is_object() && spec["publishNotReadyAddresses"] != true {
            let labels = selector_text(&serde_json::json!({"matchLabels": spec["selector"]}));
            let request = request_target(&path("", namespace, "pods"), &[("labelSelector", &labels)]);
            if let Ok(list) = cluster.call("GET", &request, None, "list pods").await
                && !items(&list["items"]).iter().any(|pod| pod::is_ready(pod) && !pod::is_terminating(pod))
            {
                let reason = format!("Service/{name} has no ready pod");
                let is_starting = !items(&list["items"]).is_empty();
                return if is_starting { Reachability::NotReady(reason) } else { Reachability::Failed(reason) };
            }
        }
        Reachability::Service(None)
    }

    /// Looks at the pod of our receiver, and asks it if a tunnel is allowed.
    async fn reach_receiver(&self, cluster: &Cluster, namespace: &str) -> Reachability {
        let name = receiver::NAME;
        let found = match Receiver::find_in(cluster, namespace).await {
            Ok(Some(found)) => found,
            Ok(None) => return Reachability::Failed(format!("Pod/{name} is gone, and its lines with it")),
            Err(_) => return Reachability::Service(None),
        };

        if let Some(reason) = found.end_reason() {
            return Reachability::Failed(format!("Pod/{name} is dead: {reason}"));
        }
        if found.port() != self.port {
            return Reachability::Failed(format!("Pod/{name} has the port {}", found.port()));
        }
        if let Some(reason) = found.not_ready_reason() {
            return Reachability::NotReady(format!("Pod/{name} is not ready: {reason}"));
        }

        let Ok(tunnel) = Tunnel::open(cluster, namespace, name, self.port).await else {
            return Reachability::Service(None);
        };
        match request_counters(&format!("http://{}", tunnel.address())).await {
            Ok(mut counters) => {
                if found.restarts() > 0 {
                    counters.insert(RESTARTS.to_owned(), found.restarts().to_string());
                }
                Reachability::Service(Some(counters))
            }
            // The status of a pod lags behind a crash.
            Err(_) if tunnel.failure().is_some_and(|error| error.text.contains("connection refused")) => {
                Reachability::NotReady(format!("Pod/{name} does not accept connections"))
            }
            Err(_) => Reachability::Service(None),
        }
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
