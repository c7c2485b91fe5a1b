//! Prometheus' API that lists the states of rules and their alerts.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use serde_json::{Value, json};
use tailwater_access::Right;
use tailwater_ruler::status::{RuleStatus, Status};

use super::scope;
use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::http::response;

/// `/prometheus/api/v1/rules`
pub(crate) async fn rules(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let Some(mut status) = status(&app, &caller, &headers, &uri).await? else {
        return Ok(success(&json!({"groups": []})));
    };

    let form = Form::parse(b"", uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
    let is_alerting = match form.get("type").to_ascii_lowercase().as_str() {
        "" => None,
        "alert" => Some(true),
        "record" => Some(false),
        _ => return Err(ApiError::bad_request(format!("type has {:?}; write alert or record", form.get("type")))),
    };
    let admits = |parameter: &str, name: &str| {
        form.all(parameter).next().is_none() || form.all(parameter).any(|wanted| wanted == name)
    };
    let is_wanted = |rule: &RuleStatus| {
        admits("rule_name", &rule.name) && is_alerting.is_none_or(|wanted| wanted == rule.alerting.is_some())
    };

    status.groups.retain_mut(|group| {
        group.rules.retain(is_wanted);
        admits("file", &group.file) && admits("rule_group", &group.name) && !group.rules.is_empty()
    });
    Ok(success(&json!(status)))
}

/// `/prometheus/api/v1/alerts`
pub(crate) async fn alerts(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let status = status(&app, &caller, &headers, &uri).await?.unwrap_or_default();
    let silent = status.groups.iter().filter(|group| group.is_silent);
    let warnings: Vec<_> = silent
        .map(|group| {
            format!("the alerts of {}/{} are missing, because its member does not respond", group.file, group.name)
        })
        .collect();

    let rules = status.groups.into_iter().flat_map(|group| group.rules);
    let alerts: Vec<_> = rules.filter_map(|rule| rule.alerting).flat_map(|alerting| alerting.alerts).collect();

    let mut data = json!({"alerts": alerts});

    if !status.problems.is_empty() {
        data["problems"] = json!(status.problems);
    }
    if warnings.is_empty() {
        return Ok(success(&data));
    }
    Ok(response::ok("application/json", json!({"status": "success", "data": data, "warnings": warnings}).to_string()))
}

/// Returns `None` for a caller that may not read. Grafana asks with any credential.
async fn status(app: &App, caller: &Caller, headers: &HeaderMap, uri: &Uri) -> Result<Option<Status>, ApiError> {
    if !app.config.ruler.enable_api {
        return Err(ApiError::not_found());
    }
    if !caller.may(Right::Read) {
        return Ok(None);
    }

    let scope = scope(app, caller, headers)?;
    // Alerts quote lines.
    if let Some(audit) = app.audit_of_reads() {
        let fields = [("tenant", scope.tenant.as_str().into()), ("route", uri.path().into()), ("query", "".into())];
        audit.record("query", caller.credential(), &fields)?;
    }

    let mut status = match &app.rules.ruler {
        Ok(ruler) => ruler.status(&scope).await,
        Err(_) if scope.is_restricted => Status { problems: vec!["no rule runs".to_owned()], ..Status::default() },
        Err(reason) => Status { problems: vec![format!("no rule runs: {reason}")], ..Status::default() },
    };

    status.writable &= caller.may(Right::Rules);
    status.may_mute &= caller.may(Right::Rules);
    Ok(Some(status))
}

fn success(data: &Value) -> Response {
    response::ok("application/json", format!(r#"{{"status":"success","data":{data}}}"#))
}
