//! The warning in an empty response if sender and reader disagree about naming a tenant. It is
//! given only while `auth_enabled` is unset, and never names another tenant.

use std::time::Duration;

use serde_json::Value;
use tailwater_model::{TenantId, TenantIds};
use tailwater_wire::response::OTHER_TENANTS_HINT;

use crate::app::App;

/// Responses above this size are not empty.
const MAX_EMPTY_BYTES: usize = 8 << 10;

/// Longest delay of a response by a look at the object store.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);

/// Adds the warning to a JSON response, if it applies.
pub(super) async fn add(app: &App, tenants: &TenantIds, body: &mut Vec<u8>) {
    let (Some(default), [tenant]) = (app.tenancy.optional_default(), tenants.as_slice()) else { return };
    if is_in_log(app, Some(tenant)) || !is_empty(body) {
        return;
    }

    let (other, advice) = if tenant == default {
        (None, ", and this request names none: name one with the header X-Scope-OrgID")
    } else {
        (Some(default), ": those that were pushed without the header X-Scope-OrgID are read without it")
    };

    let applies =
        async { !is_in_blocks(app, Some(tenant)).await && (is_in_log(app, other) || is_in_blocks(app, other).await) };
    if tokio::time::timeout(STORE_TIMEOUT, applies).await == Ok(true) {
        crate::http::response::add_warnings(body, &[format!("{OTHER_TENANTS_HINT}{advice}")]);
    }
}

/// Returns true for a response that has neither results nor warnings.
fn is_empty(body: &[u8]) -> bool {
    body.len() <= MAX_EMPTY_BYTES
        && serde_json::from_slice::<Value>(body).is_ok_and(|response| {
            let results = response["data"].get("result").unwrap_or(&response["data"]);
            response["status"] == "success"
                && response["warnings"].is_null()
                && results.as_array().is_none_or(Vec::is_empty)
        })
}

/// Returns true if the log of this process has lines of the tenant, or with `None`, of any.
fn is_in_log(app: &App, tenant: Option<&TenantId>) -> bool {
    app.distributor.ingester().is_some_and(|ingester| ingester.has_lines(tenant))
}

async fn is_in_blocks(app: &App, tenant: Option<&TenantId>) -> bool {
    match (app.storage.catalog(), tenant) {
        (Some(catalog), Some(tenant)) => catalog.days(tenant).await.is_ok_and(|days| !days.0.is_empty()),
        (Some(catalog), None) => catalog.tenants().await.is_ok_and(|tenants| !tenants.is_empty()),
        (None, _) => false,
    }
}
