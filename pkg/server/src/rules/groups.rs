//! Loki's API that lists and changes groups of rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use tailwater_querier::run_blocking;
use tailwater_rules::{RuleGroup, group_yaml, namespaces_yaml, parse_group};

use super::{api_error, audit, ruler, scope};
use crate::access::{Audit, Caller};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::{Form, unescape};
use crate::http::{body, response};

/// The routes of all groups, of a namespace and of a group, in both of Loki's spellings.
pub(crate) const PATHS: [[&str; 3]; 2] = [
    ["/loki/api/v1/rules", "/loki/api/v1/rules/{namespace}", "/loki/api/v1/rules/{namespace}/{group}"],
    ["/api/prom/rules", "/api/prom/rules/{namespace}", "/api/prom/rules/{namespace}/{group}"],
];

const YAML: &str = "application/yaml";

/// Largest posted group, in bytes.
const MAX_GROUP_BYTES: usize = 4 << 20;

/// The names in a path.
#[derive(Default)]
struct Names {
    namespace: Option<String>,
    group: Option<String>,
}

impl Names {
    fn of(uri: &Uri) -> Result<Self, ApiError> {
        let rest = PATHS.iter().find_map(|[prefix, ..]| uri.path().strip_prefix(prefix)).unwrap_or_default();
        let mut names = rest.split('/').skip(1).map(decode);
        Ok(Self { namespace: names.next().transpose()?, group: names.next().transpose()? })
    }
}

/// Grafana encodes names twice, and other clients once.
fn decode(segment: &str) -> Result<String, ApiError> {
    let once = unescape(segment.as_bytes(), false).map_err(ApiError::bad_request)?;
    let name = unescape(once.as_bytes(), false).unwrap_or(once);
    check_name(&name)?;
    Ok(name)
}

/// Loki makes files of the names, so it could not take these back.
fn check_name(name: &str) -> Result<(), ApiError> {
    if name.starts_with('/') || name.starts_with("../") || name == ".." {
        return Err(ApiError::bad_request(format!("the name {name:?} must not begin with / or ../")));
    }
    Ok(())
}

/// `GET /loki/api/v1/rules`, also with a namespace
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let ruler = ruler(&app)?;
    let scope = scope(&app, &caller, &headers)?;
    let Names { namespace, .. } = Names::of(&uri)?;
    let form = Form::parse(b"", uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
    let wanted = parse_labels(form.get("labels"))?;

    let mut namespaces = ruler.groups(&scope).await.map_err(api_error)?;
    namespaces.retain(|name, _| namespace.as_ref().is_none_or(|namespace| name == namespace));
    if namespaces.is_empty() {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "no rule groups found"));
    }

    let mut listed = BTreeMap::new();
    for (name, groups) in namespaces {
        let groups: Vec<RuleGroup> = groups.iter().filter_map(|group| with_labels(group, &wanted)).collect();
        if !groups.is_empty() {
            listed.insert(name, groups);
        }
    }
    Ok(response::ok(YAML, namespaces_yaml(&listed)))
}

fn parse_labels(text: &str) -> Result<Vec<(&str, &str)>, ApiError> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    let invalid = |pair| ApiError::bad_request(format!("labels has {pair:?}; write NAME:VALUE"));
    pairs.map(|pair| pair.split_once(':').ok_or_else(|| invalid(pair))).collect()
}

/// Returns a group with only the rules that have one of some labels, unless none has.
fn with_labels(group: &RuleGroup, wanted: &[(&str, &str)]) -> Option<RuleGroup> {
    let mut filtered = group.clone();
    if wanted.is_empty() {
        return Some(filtered);
    }

    filtered.rules.retain(|rule| {
        let labels = group.labels_of(rule);
        wanted.iter().any(|(name, value)| labels.get(*name).is_some_and(|own| own == value))
    });
    (!filtered.rules.is_empty()).then_some(filtered)
}

/// `GET /loki/api/v1/rules/{namespace}/{group}`
pub(crate) async fn show(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let ruler = ruler(&app)?;
    let scope = scope(&app, &caller, &headers)?;
    let Names { namespace, group } = Names::of(&uri)?;

    let found = ruler.group(&scope, &namespace.unwrap_or_default(), &group.unwrap_or_default()).await;
    Ok(response::ok(YAML, group_yaml(&*found.map_err(api_error)?)))
}

/// `POST /loki/api/v1/rules/{namespace}`
pub(crate) async fn set(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Result<Response, ApiError> {
    let ruler = ruler(&app)?;
    let scope = scope(&app, &caller, request.headers())?;
    let namespace = Names::of(request.uri())?.namespace.unwrap_or_default();

    let timeout = app.config.server.http_server_read_timeout;
    let body = body::collect(request.into_body(), MAX_GROUP_BYTES, timeout, app.distributor.body_memory()).await?;
    let text =
        tailwater_config::decode_text(&body).map_err(|reason| ApiError::bad_request(format!("the body {reason}")))?;
    let group = run_blocking(|| parse_group(&text)).map_err(|problems| {
        // lokitool shows only the first line.
        ApiError::bad_request(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })?;
    check_name(&group.name)?;

    let rules: Vec<_> = group.rules.iter().map(|rule| Audit::typed(&format!("{}: {}", rule.name, rule.expr))).collect();
    let names = [
        ("namespace", Audit::typed(&namespace)),
        ("group", Audit::typed(&group.name)),
        ("rules", rules.into()),
        ("labels", group.rules.iter().map(|rule| audited_pairs(&group.labels_of(rule))).collect()),
        ("annotations", group.rules.iter().map(|rule| audited_pairs(&rule.annotations)).collect()),
    ];
    ruler
        .set_group(&scope, &namespace, group, &|| audit(&app, &caller, "rules.set", &scope, &names))
        .await
        .map_err(api_error)?;
    Ok(accepted())
}

/// `DELETE /loki/api/v1/rules/{namespace}`, also with a group
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let ruler = ruler(&app)?;
    let scope = scope(&app, &caller, &headers)?;
    let Names { namespace, group } = Names::of(&uri)?;
    let namespace = namespace.unwrap_or_default();

    let names = [("namespace", Audit::typed(&namespace)), ("group", group.as_deref().map(Audit::typed).into())];
    ruler
        .delete(&scope, &namespace, group.as_deref(), &|| audit(&app, &caller, "rules.deleted", &scope, &names))
        .await
        .map_err(api_error)?;
    Ok(accepted())
}

fn audited_pairs(pairs: &BTreeMap<String, String>) -> serde_json::Value {
    pairs.iter().map(|(name, text)| (name, Audit::typed(text))).collect()
}

fn accepted() -> Response {
    let mut response = response::ok("application/json", r#"{"status":"success"}"#);
    *response.status_mut() = StatusCode::ACCEPTED;
    response
}
