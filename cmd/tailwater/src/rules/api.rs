//! The routes of rules, which Loki has too, except for those of mutes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::{HeaderMap, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tailwater_client::{ClientError, HttpClient, HttpResponse, RefusalCause};
use tailwater_rules::{group_yaml, parse_group};
use tailwater_yaml::{Dialect, Yaml};

use crate::error::Error;
use crate::flags::ServerArgs;

const GROUPS_PATH: &str = "/loki/api/v1/rules";
const STATUS_PATH: &str = "/prometheus/api/v1/rules";
const MUTE_PATH: &str = "/api/v1/rules/mute";

/// Dots are escaped, because proxies resolve the segments `.` and `..`.
const ESCAPED_IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupName {
    pub(super) namespace: String,
    pub(super) group: String,
}

/// Groups as YAML in one spelling, so that equal groups have equal texts.
pub(super) type GroupTexts = BTreeMap<GroupName, String>;

pub(super) struct Api {
    http: HttpClient,
}

impl Api {
    pub(super) fn new(server: &ServerArgs) -> Result<Self, Error> {
        Ok(Self { http: HttpClient::new(Arc::new(server.endpoint()?)) })
    }

    /// Returns the `data` of the status API.
    pub(super) async fn status(&mut self) -> Result<Value, Error> {
        let body = self.http.get(STATUS_PATH, &[]).await.map_err(request_error)?;

        let data = self.data_of(&body)?;
        if !data.is_object() {
            return Err(self.invalid("it has no `data`".to_owned()));
        }
        Ok(data)
    }

    pub(super) async fn groups(&mut self) -> Result<GroupTexts, Error> {
        let response = self.http.get_response(GROUPS_PATH, &[]).await?;
        if is_missing(&response) {
            return Ok(GroupTexts::new());
        }

        let body = response.success_body().map_err(request_error)?;
        group_texts(&String::from_utf8_lossy(&body)).map_err(|reason| self.invalid(reason))
    }

    /// Returns false if the server says that it has no such group or namespace.
    pub(super) async fn has(&mut self, namespace: &str, group: Option<&str>) -> Result<bool, Error> {
        Ok(!is_missing(&self.http.get_response(&path(namespace, group), &[]).await?))
    }

    pub(super) async fn post(&mut self, namespace: &str, group: &str) -> Result<(), Error> {
        let response = self.http.post(&path(namespace, None), "application/yaml", group.to_owned().into()).await;
        response.and_then(HttpResponse::success_body).map(drop).map_err(request_error)
    }

    pub(super) async fn delete(&mut self, namespace: &str, group: Option<&str>) -> Result<(), Error> {
        self.http.delete(&path(namespace, group), &[]).await.map(drop).map_err(request_error)
    }

    /// Returns the end of the mute, as the server writes it.
    pub(super) async fn mute(&mut self, name: &str, duration: Duration) -> Result<String, Error> {
        let duration = format!("{}s", duration.as_secs());
        let target = self.http.endpoint().target(MUTE_PATH, &[("name", name), ("for", &duration)]);
        let response = self.http.post_to(&target, HeaderMap::new(), bytes::Bytes::new()).await;
        let body = response.and_then(HttpResponse::success_body).map_err(mute_error)?;

        let data = self.data_of(&body)?;
        data["mutedUntil"].as_str().map(str::to_owned).ok_or_else(|| self.invalid("it has no `mutedUntil`".to_owned()))
    }

    pub(super) async fn unmute(&mut self, name: &str) -> Result<(), Error> {
        self.http.delete(MUTE_PATH, &[("name", name)]).await.map(drop).map_err(mute_error)
    }

    fn data_of(&self, body: &[u8]) -> Result<Value, Error> {
        let mut answer: Value = serde_json::from_slice(body).map_err(|error| self.invalid(error.to_string()))?;
        Ok(answer.get_mut("data").map(Value::take).unwrap_or_default())
    }

    fn invalid(&self, reason: String) -> Error {
        ClientError::InvalidResponse { address: self.http.endpoint().address(), reason }.into()
    }
}

/// Returns the path of a namespace or a group. Servers decode the names twice.
fn path(namespace: &str, group: Option<&str>) -> String {
    let mut path = GROUPS_PATH.to_owned();
    for name in std::iter::once(namespace).chain(group) {
        path.push('/');
        path.push_str(&utf8_percent_encode(name, ESCAPED_IN_NAME).to_string().replace('%', "%25"));
    }
    path
}

/// Returns true if the server knows the route, and has nothing there.
fn is_missing(response: &HttpResponse) -> bool {
    response.status == StatusCode::NOT_FOUND
        && RefusalCause::of(response.status, &response.text()) != RefusalCause::UnknownPath
}

fn request_error(error: ClientError) -> Error {
    if error.refusal_cause() != Some(RefusalCause::UnknownPath) {
        return error.with_plain_text().into();
    }

    let text = "the server has no rules API\n  it runs an earlier release, its ruler is off, ruler.enable_api is \
         false, or the path in --addr is wrong";
    Error::Failed(text.to_owned())
}

fn mute_error(error: ClientError) -> Error {
    if error.refusal_cause() != Some(RefusalCause::UnknownPath) {
        return error.into();
    }

    let text = "the server cannot mute rules\n  it is Loki or an earlier release, or its rules API is off; use a \
         silence in Alertmanager";
    Error::Failed(text.to_owned())
}

/// Reads the map from namespaces to their groups.
fn group_texts(answer: &str) -> Result<GroupTexts, String> {
    let root = tailwater_yaml::parse(answer, Dialect::Verbatim).map_err(|error| error.to_string())?;
    if matches!(root.value, Yaml::Scalar(_) | Yaml::List(_)) {
        return Err("it is no map of namespaces".to_owned());
    }

    let mut texts = GroupTexts::new();
    for (namespace, groups) in root.value.pairs() {
        for group in groups.value.items() {
            let name = GroupName {
                namespace: namespace.value.text().unwrap_or_default().to_owned(),
                group: group.value.get("name").and_then(Yaml::text).ok_or("a group has no name")?.to_owned(),
            };

            // A group that we would refuse differs from every valid one, whatever its spelling.
            let json = escape_for_yaml(&as_json(&group.value));
            texts.insert(name, parse_group(&json).map_or_else(|_| json + "\n", |group| group_yaml(&group)));
        }
    }
    Ok(texts)
}

/// Writes JSON without the control characters that YAML would refuse.
fn escape_for_yaml(json: &Value) -> String {
    tailwater_terminal::escape::json_document(&json.to_string())
}

fn as_json(value: &Yaml) -> Value {
    match value {
        Yaml::Null => Value::Null,
        Yaml::Scalar(text) => text.as_str().into(),
        Yaml::List(items) => items.iter().map(|item| as_json(&item.value)).collect(),
        Yaml::Map(pairs) => {
            pairs.iter().map(|(key, item)| (key.value.text().unwrap_or_default(), as_json(&item.value))).collect()
        }
    }
}
