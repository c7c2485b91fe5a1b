//! Validation of metric tails, for clients that request them with `metrics=1`. Loki has no such
//! tails, so it has no texts for their errors.

use axum::http::Uri;
use tailwater_logql::ast::MetricExpr;
use tailwater_logql::metric::{SampleQuery, leaves};
use tailwater_model::Limits;
use tailwater_querier::{MetricTailRequest, OnSlow, check_metric, run_blocking};

use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::params::{StepParams, TailParams};
use crate::read::is_legacy;
use crate::tenancy::Claim;

/// Validates a request for a metric tail. `expr` is `None` if the query is a log query.
pub(super) fn parse(
    app: &App,
    uri: &Uri,
    form: &Form,
    tail: &TailParams,
    on_slow: OnSlow,
    expr: Option<MetricExpr>,
    (caller, claim): (&Caller, Claim),
) -> Result<MetricTailRequest, ApiError> {
    let Some(expr) = expr else {
        return Err(ApiError::bad_request("metrics=1 is for metric queries, this is a log query"));
    };
    if is_legacy(uri) {
        return Err(ApiError::bad_request("legacy endpoints only support streams result type"));
    }
    if on_slow == OnSlow::Drop {
        return Err(ApiError::bad_request("on_slow=drop is for log queries, steps are never dropped"));
    }

    let StepParams { step, start } = StepParams::parse(form, tail, app.clock.now()).map_err(ApiError::bad_request)?;
    let tenants = app.tenancy.tail_tenants(claim)?;
    let limits = Limits::strictest(tenants.as_slice().iter().map(|tenant| app.limits.limits(tenant)));
    check_metric(&expr, &limits)?;

    // The querier compiles the query once more for its tenants. Compiling it here finds errors
    // before the handshake.
    run_blocking(|| {
        leaves(&expr).iter().try_for_each(|leaf| SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).map(drop))
    })?;

    Ok(MetricTailRequest {
        views: caller.views(tenants),
        owner: caller.owner(),
        expr,
        step,
        start,
        delay_for: tail.delay_for,
    })
}
