//! The five requests to the engine's API, and the parts of their responses that are used.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::header::{DATE, HOST};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tailwater_model::Timestamp;

use super::address::{Address, variable};
use crate::context::SourceError;
use crate::http::{self, Body, JsonLines, nullable, root_cause, target};
use crate::scrape::{Discovered, meta_label};
use crate::{Options, Start};

/// The oldest version that Docker 29 accepts.
const PREFERRED_VERSION: (u32, u32) = (1, 44);
/// Docker 23 has reworked the following of rotated logs.
const REWORKED_VERSION: (u32, u32) = (1, 42);
/// Margin for the header `Date`, which has whole seconds.
const DATE_MARGIN: Duration = Duration::from_secs(2);
/// The last two are Podman's names for `die` and `destroy`.
const EVENT_FILTERS: &str = r#"{"type":["container"],"event":["start","die","destroy","rename","died","remove"]}"#;

pub(super) type LabelMap = BTreeMap<String, String>;

/// The value of a label, empty if it is absent.
pub(super) fn label<'a>(labels: &'a LabelMap, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Version {
    api_version: String,
    #[serde(rename = "MinAPIVersion")]
    min_api_version: String,
    #[serde(deserialize_with = "nullable")]
    components: Vec<serde_json::Value>,
}

/// An item of the list of containers.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Summary {
    pub(super) id: String,
    #[serde(deserialize_with = "nullable")]
    names: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) labels: LabelMap,
    state: String,
    // Only the rules of a job see the following fields. All others are skipped without a tree.
    network_settings: serde_json::Value,
    ports: serde_json::Value,
    host_config: serde_json::Value,
}

impl Summary {
    /// The labels of Prometheus's discovery, with the first network and port.
    pub(super) fn discovered(&self) -> Discovered {
        use serde_json::Value;

        let network = self.network_settings["Networks"].as_object().and_then(|networks| networks.iter().next());
        let (network, address) = network.map_or(("", &Value::Null), |(name, address)| (name, address));
        let port = self.ports.as_array().into_iter().flatten().find(|port| port["Type"] == "tcp");
        let port = port.unwrap_or(&Value::Null);
        let name = Value::from(format!("/{}", self.name()));
        let fields = [
            ("container_id", &Value::from(self.id.as_str())),
            ("container_name", &name),
            ("container_network_mode", &self.host_config["NetworkMode"]),
            ("network_name", &Value::from(network)),
            ("network_id", &address["NetworkID"]),
            ("network_ip", &address["IPAddress"]),
            ("port_private", &port["PrivatePort"]),
            ("port_public", &port["PublicPort"]),
            ("port_public_ip", &port["IP"]),
        ];

        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        let own =
            self.labels.iter().map(|(name, value)| (meta_label("__meta_docker_container_label_", name), value.clone()));
        given.map(|(name, value)| (meta_label("__meta_docker_", name), text(value))).chain(own).collect()
    }

    /// The container's own name. The others are those of links, such as `/web/db`.
    pub(super) fn name(&self) -> &str {
        self.names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/')).unwrap_or(&self.id)
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(self.state.as_str(), "running" | "restarting" | "paused")
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Details {
    pub(super) name: String,
    pub(super) created: String,
    pub(super) config: Config,
    pub(super) state: State,
    pub(super) host_config: HostConfig,
    pub(super) restart_count: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    pub(super) tty: bool,
    pub(super) image: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) labels: LabelMap,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: String,
    pub(super) running: bool,
    pub(super) paused: bool,
    pub(super) restarting: bool,
    #[serde(rename = "OOMKilled")]
    pub(super) oom_killed: bool,
    pub(super) exit_code: i64,
    pub(super) started_at: String,
    pub(super) finished_at: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostConfig {
    #[serde(deserialize_with = "nullable")]
    pub(super) log_config: LogConfig,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct LogConfig {
    #[serde(rename = "Type")]
    pub(super) driver: String,
    #[serde(deserialize_with = "nullable")]
    config: LabelMap,
}

impl LogConfig {
    /// The size that a log has at least once its first file is deleted. `None` if that is 0.
    pub(super) fn full_bytes(&self) -> Option<f64> {
        let default = if self.driver == "json-file" { 1.0 } else { 5.0 };
        let files = self.config.get("max-file").and_then(|files| files.parse().ok()).unwrap_or(default);
        Some(self.rotation_bytes()? * (files - 1.0)).filter(|bytes| *bytes > 0.0)
    }

    /// The size at which the engine rotates the log.
    pub(super) fn rotation_bytes(&self) -> Option<f64> {
        let default = if matches!(self.driver.as_str(), "json-file" | "journald" | "k8s-file") { "" } else { "20m" };
        let size = self.config.get("max-size").map_or(default, String::as_str).to_ascii_lowercase();
        let (number, unit) = size.split_at(size.find(char::is_alphabetic).unwrap_or(size.len()));
        let exponent =
            ['k', 'm', 'g'].iter().position(|prefix| unit.starts_with(*prefix)).map_or(0, |at| at as i32 + 1);
        Some(number.trim().parse::<f64>().ok()? * 1000_f64.powi(exponent)).filter(|bytes| *bytes > 0.0)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Event {
    pub(super) action: String,
    pub(super) actor: Actor,
    #[serde(rename = "timeNano")]
    pub(super) time: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Actor {
    #[serde(rename = "ID")]
    pub(super) id: String,
    /// The container's labels, `name`, and `exitCode`.
    #[serde(deserialize_with = "nullable")]
    pub(super) attributes: LabelMap,
}

pub(super) struct Engine {
    address: Address,
    /// The prefix of all paths, such as `/v1.44`.
    prefix: String,
    pub(super) is_podman: bool,
    /// True if the engine may send a line twice in a row at a rotation.
    pub(super) repeats_lines: bool,
    /// The nanoseconds by which the engine's clock is clearly ahead of ours.
    clock_offset: i64,
}

fn seconds(time: Timestamp) -> String {
    format!("{}.{:09}", time.0.max(0) / 1_000_000_000, time.0.max(0) % 1_000_000_000)
}

impl Engine {
    /// Finds the engine and agrees on a version of the API.
    pub(super) async fn connect(options: &Options) -> Result<Self, SourceError> {
        let address = Address::find(options.docker.host.as_deref())?;
        let mut engine =
            Self { address, prefix: String::new(), is_podman: false, repeats_lines: false, clock_offset: 0 };
        let (head, body) = engine.get("/version").await?.into_parts();
        let date = head.headers.get(DATE).and_then(|date| jiff::fmt::rfc2822::parse(date.to_str().ok()?).ok());
        let offset = date.map(|date| date.timestamp().duration_since(jiff::Timestamp::now()));

        if let Some(offset) = offset
            && offset.unsigned_abs() > DATE_MARGIN
        {
            engine.clock_offset = offset.as_nanos() as i64;
        }

        let version: Version = body.json().await?;
        let parse = |text: &str| {
            text.split_once('.').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)))
        };
        let newest = parse(&version.api_version).unwrap_or(PREFERRED_VERSION);
        let oldest = parse(&version.min_api_version).unwrap_or_default();
        let (major, minor) = PREFERRED_VERSION.min(newest).max(oldest);
        let chosen = variable("DOCKER_API_VERSION").unwrap_or(format!("{major}.{minor}"));

        engine.prefix = format!("/v{}", http::escape(chosen.trim_start_matches('v')));
        engine.is_podman = version.components.iter().any(|component| component["Name"] == "Podman Engine");
        engine.repeats_lines = newest < REWORKED_VERSION && !engine.is_podman;
        Ok(engine)
    }

    /// The time of the engine's clock.
    pub(super) fn now(&self) -> Timestamp {
        Timestamp(Timestamp::now().0.saturating_add(self.clock_offset))
    }

    pub(super) async fn list(&self) -> Result<Vec<Summary>, SourceError> {
        self.get("/containers/json?all=1").await?.into_body().json().await
    }

    /// The containers that pass the engine's filters, which are JSON.
    pub(super) async fn list_filtered(&self, filters: &str) -> Result<Vec<Summary>, SourceError> {
        self.get(&target("/containers/json", &[("all", "1"), ("filters", filters)])).await?.into_body().json().await
    }

    pub(super) async fn inspect(&self, id: &str) -> Result<Details, SourceError> {
        self.get(&format!("/containers/{}/json", http::escape(id))).await?.into_body().json().await
    }

    /// The events from a moment ago on.
    pub(super) async fn events(&self) -> Result<JsonLines, SourceError> {
        let since = seconds(self.now().saturating_sub(DATE_MARGIN));
        let response = self.get(&target("/events", &[("since", &since), ("filters", EVENT_FILTERS)])).await?;
        Ok(JsonLines::new(response.into_body()))
    }

    pub(super) async fn logs(&self, id: &str, start: Start, follow: bool) -> Result<Body, SourceError> {
        let parameters = [
            ("stdout", "1"),
            ("stderr", "1"),
            ("timestamps", "1"),
            ("follow", if follow { "1" } else { "" }),
            ("since", &start.since.map(seconds).unwrap_or_default()),
            ("tail", &start.tail.map(|lines| lines.to_string()).unwrap_or_default()),
        ];
        Ok(self.get(&target(&format!("/containers/{}/logs", http::escape(id)), &parameters)).await?.into_body())
    }

    /// Sends a request on a connection of its own.
    async fn get(&self, path: &str) -> Result<Response<Body>, SourceError> {
        let url = self.address.shown_url();
        let failed = |error: &dyn std::error::Error| {
            SourceError::temporary(format!("the Docker engine at {url} did not respond: {}", root_cause(error)))
        };
        let exchange = async {
            let socket = TokioIo::new(self.address.connect().await?);
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(socket).await.map_err(|e| failed(&e))?;

            // It ends with the response, which also reports its errors.
            tokio::spawn(connection);
            let request = Request::get(format!("{}{path}", self.prefix)).header(HOST, "docker");
            let request = request.body(Empty::<Bytes>::new()).map_err(|error| failed(&error))?;
            sender.send_request(request).await.map_err(|error| failed(&error))
        };

        let response = tokio::time::timeout(http::TIMEOUT, exchange).await.map_err(|e| failed(&e))??.map(Body::new);
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let mut text = format!("the Docker engine returned {status}: {}", response.into_body().message().await);
        if text.contains("client version") && variable("DOCKER_API_VERSION").is_some() {
            text.push_str("; unset DOCKER_API_VERSION");
        }

        let failure =
            if status.is_client_error() { SourceError::permanent(text) } else { SourceError::temporary(text) };
        Err(failure.with_status(status.as_u16()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_logs_follow_the_driver_and_its_options() {
        let config = |json: &str| serde_json::from_str::<LogConfig>(json).unwrap();

        assert_eq!(config(r#"{"Type":"json-file","Config":null}"#).rotation_bytes(), None);
        assert_eq!(config(r#"{"Type":"local"}"#).full_bytes(), Some(80e6));

        let single_file = config(r#"{"Type":"json-file","Config":{"max-size":"1.5K"}}"#);
        assert_eq!(single_file.rotation_bytes(), Some(1500.0));
        assert_eq!(single_file.full_bytes(), None);
    }
}
