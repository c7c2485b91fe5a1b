//! `/api/v1/tails`: the open tails, their line counts and their lag.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tailwater_access::{Right, Tenants};

use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::response;
use crate::tenancy::Claim;

/// Lists the tails of the tenants that the request names, else of all tenants of the caller. A tail
/// of several tenants is visible only with all of them. Queries are texts of people, so only
/// administrators see those of others.
pub(crate) async fn list(State(app): State<Arc<App>>, caller: Caller, headers: HeaderMap) -> Response {
    let granted = caller.credential().map_or(Tenants::All, |caller| caller.identity.tenants.clone());
    let visible = match app.tenancy.claim(&caller, &headers) {
        Ok(Claim::Default(_)) => granted,
        Err(error) if error == ApiError::no_tenant() && caller.credential().is_some() => granted,
        claim => match claim.and_then(|claim| app.tenancy.query_tenants(claim)) {
            Ok(tenants) => Tenants::Listed(tenants.as_slice().to_vec()),
            Err(error) => return error.into_response(),
        },
    };

    let owner = if caller.may(Right::Admin) { None } else { caller.owner() };
    let tails = app.querier.tails().into_iter().filter(|tail| {
        tail.tenants.as_slice().iter().all(|tenant| visible.contains(tenant))
            && (owner.is_none() || tail.owner == owner)
    });

    let tails: Vec<_> = tails
        .map(|tail| {
            json!({
                "id": tail.id,
                "tenant": tail.tenants.to_string(),
                "query": tail.query,
                "opened_at": tail.opened_at.nanos().to_string(),
                "behind_ms": u64::try_from(tail.behind.as_millis()).unwrap_or(u64::MAX),
                "ledger": {
                    "matched": tail.ledger.matched,
                    "delivered": tail.ledger.delivered,
                    "dropped": tail.ledger.dropped,
                    "trimmed": tail.ledger.trimmed,
                },
            })
        })
        .collect();

    let mut response = response::ok(response::JSON_UTF8, json!({ "tails": tails }).to_string());
    response.headers_mut().insert("cache-control", HeaderValue::from_static("no-store"));
    response
}
