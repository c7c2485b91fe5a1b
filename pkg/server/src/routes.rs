//! All routes, and what applies to every request: its id, its span, its metrics, the check of its
//! host, and CORS. A known path with another method is answered with 405, any other path with 404.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures_util::FutureExt as _;
use futures_util::future::Either;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use tailwater_model::LogLimiter;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument as _, Span};

use crate::api_error::CLIENT_GONE;
use crate::app::App;
use crate::cluster::members_page;
use crate::push::PushReceiver;
use crate::read::{self, endpoint};
use crate::request_id::{REQUEST_ID, RequestId};
use crate::{admin, delete, host, origin, push, tail, ui};

const READY_PATH: &str = "/ready";

static FAILED_REQUESTS: LogLimiter = LogLimiter::new(Duration::from_secs(1));

/// The routes of a listener.
#[derive(Clone)]
pub(crate) struct Routes {
    router: Router,
    /// Serves pushes without the router, whose layers cost as much as storing a small push.
    pushes: Option<Arc<(Arc<App>, Arc<PushReceiver>)>>,
}

impl From<Router> for Routes {
    fn from(router: Router) -> Self {
        Self { router, pushes: None }
    }
}

impl Routes {
    /// The routes of the HTTP port.
    pub(crate) fn http(app: Arc<App>, receiver: Arc<PushReceiver>) -> Self {
        Self { router: router(Arc::clone(&app), &receiver), pushes: Some(Arc::new((app, receiver))) }
    }

    /// All routes, those of pushes too.
    pub(crate) fn router(&self) -> Router {
        self.router.clone()
    }

    /// Answers a request.
    pub(crate) fn call(&self, request: Request) -> impl Future<Output = Response> + use<> {
        let is_called = |(path, _): &(&str, _)| request.method() == Method::POST && request.uri().path() == *path;
        let Some((state, (path, format))) = self.pushes.clone().zip(push::http::ROUTES.into_iter().find(is_called))
        else {
            return Either::Left(TowerToHyperService::new(self.router()).call(request).map(|Ok(response)| response));
        };
        // Boxed, because the future is large, and is moved several times.
        Either::Right(Box::pin(async move {
            let (app, receiver) = &*state;
            let id = RequestId::from_headers(request.headers());
            // A push that is stored here rarely logs, and creates its span then.
            let needs_span = !app.distributor.stores_locally() || LevelFilter::current() >= LevelFilter::DEBUG;
            let span = if needs_span { request_span(app, &id, path, &request) } else { Span::none() };
            let respond = |request| push::http::respond(receiver, request, format, &id);
            pin!(observe(app, path, &id, request, respond)).instrument(span).await
        }))
    }
}

fn router(app: Arc<App>, receiver: &Arc<PushReceiver>) -> Router {
    let tail = || get(tail::tail).post(tail::tail);
    let pushes = push::http::ROUTES.into_iter().fold(Router::new(), |router, (path, format)| {
        let receiver = Arc::clone(receiver);
        let handler = move |request: Request| async move {
            let id = RequestId::from_headers(request.headers());
            push::http::respond(&receiver, request, format, &id).await
        };
        router.route(path, post(handler))
    });
    pushes
        .route("/loki/api/v1/query_range", endpoint(read::range))
        .route("/loki/api/v1/query", endpoint(read::instant))
        .route("/loki/api/v1/label", endpoint(read::label_names))
        .route("/loki/api/v1/labels", endpoint(read::label_names))
        .route("/loki/api/v1/label/{name}/values", endpoint(read::label_values))
        .route("/loki/api/v1/series", endpoint(read::series))
        .route("/loki/api/v1/index/stats", endpoint(read::index_stats))
        .route("/loki/api/v1/index/shards", endpoint(read::index_shards))
        .route("/loki/api/v1/index/volume", endpoint(read::index_volume))
        .route("/loki/api/v1/index/volume_range", endpoint(read::index_volume_range))
        .route("/loki/api/v1/detected_labels", endpoint(read::detected_labels))
        .route("/loki/api/v1/detected_fields", endpoint(read::detected_fields))
        .route("/loki/api/v1/detected_field/{name}/values", endpoint(read::field_values))
        .route("/loki/api/v1/patterns", endpoint(read::patterns))
        .route("/loki/api/v1/tail", tail())
        .route("/loki/api/v1/format_query", get(admin::format_query).post(admin::format_query))
        .route("/loki/api/v1/drilldown-limits", get(admin::drilldown_limits))
        .route("/loki/api/v1/status/buildinfo", get(admin::buildinfo))
        .route("/api/prom/query", endpoint(read::legacy_query))
        .route("/api/prom/label", endpoint(read::label_names))
        .route("/api/prom/label/{name}/values", endpoint(read::label_values))
        .route("/api/prom/series", endpoint(read::series))
        .route("/api/prom/tail", tail())
        .route("/api/v1/tails", get(tail::list))
        .route("/prometheus/api/v1/rules", get(admin::no_rules))
        .route("/prometheus/api/v1/alerts", get(admin::no_alerts))
        .route("/loki/api/v1/delete", get(delete::list).post(delete::add).put(delete::add).delete(delete::cancel))
        .route("/flush", get(admin::flush).post(admin::flush))
        .route(READY_PATH, get(admin::ready))
        .route("/metrics", get(admin::metrics))
        .route("/config", get(admin::config))
        .route("/config/tenant/v1/limits", get(admin::tenant_limits))
        .route("/services", get(admin::services))
        .route("/ring", get(members_page::members).delete(members_page::forget))
        .route("/memberlist", get(members_page::members))
        .route("/log_level", get(admin::log_level).post(admin::log_level))
        .route("/ui", get(ui::redirect))
        .route("/ui/", get(ui::file))
        .route("/ui/{*file}", get(ui::file))
        .route(ui::PASS_PATH, get(ui::pass))
        .fallback(fallback)
        .layer(from_fn_with_state(Arc::clone(&app), observe_routed))
        .with_state(app)
}

/// `/` is no route, because clients other than browsers get 404 for every method.
async fn fallback(request: Request) -> Response {
    if ui::is_browser_at_root(request.method(), request.uri(), request.headers()) {
        let (head, _) = request.into_parts();
        return ui::redirect(head.uri, head.headers).await;
    }
    admin::not_found(request).await
}

/// The name of a route in log messages: the last fixed segment of its path, except that all ways to
/// push or to query share a name.
fn route_name(path: &str) -> &str {
    match path.rsplit('/').find(|segment| !segment.is_empty() && !segment.starts_with('{')).unwrap_or_default() {
        "logs" => "push",
        "query_range" => "query",
        name => name,
    }
}

/// Measures a request, and reports it when it is complete. If the client disconnects, this is
/// dropped with the status [`CLIENT_GONE`].
struct RequestMeasurement<'a> {
    app: &'a App,
    id: &'a RequestId,
    method: &'static str,
    route: &'a str,
    started_at: Instant,
    status: u16,
}

impl Drop for RequestMeasurement<'_> {
    fn drop(&mut self) {
        let Self { app, id, method, route, started_at, status } = *self;
        let took = started_at.elapsed();
        app.metrics.request(method, route, status, took);
        // Not being ready is the normal answer during a start or a shutdown.
        if status >= 500
            && route != READY_PATH
            && let Some(suppressed) = FAILED_REQUESTS.allow()
        {
            let _span = id.enter_missing_span(route_name(route), None);
            tracing::warn!(method, route, status, ?took, suppressed, "request failed");
        }
    }
}

fn request_span(app: &App, id: &RequestId, route: &str, request: &Request) -> Span {
    let span = id.span(route_name(route), app.tenancy.tenant_for_log(request.headers()));
    if app.cluster.is_some() {
        id.attach_to(&span);
    }
    span
}

/// Gives a request of the router its id and its span, and observes it.
async fn observe_routed(
    State(app): State<Arc<App>>,
    path: Option<MatchedPath>,
    request: Request,
    next: Next,
) -> Response {
    let (id, route) = (RequestId::from_headers(request.headers()), path.as_ref().map_or("other", MatchedPath::as_str));
    let span = request_span(&app, &id, route, &request);
    observe(&app, route, &id, request, |request| next.run(request)).instrument(span).await
}

/// Checks and measures a request. Every request of the HTTP port passes this.
async fn observe<F: Future<Output = Response>>(
    app: &App,
    route: &str,
    id: &RequestId,
    request: Request,
    respond: impl FnOnce(Request) -> F,
) -> Response {
    let method = match *request.method() {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        _ => "other",
    };
    let mut measurement =
        RequestMeasurement { app, id, method, route, started_at: Instant::now(), status: CLIENT_GONE };
    let config = &app.config.server;
    let mut response = match host::check(config.allowed_hosts.as_deref(), request.headers()) {
        Err(error) => error.into_response(),
        // No other origin may read a pass.
        Ok(()) if request.uri().path() == ui::PASS_PATH => respond(request).await,
        Ok(()) => origin::with_cors(&config.allowed_origins, request, respond).await,
    };
    measurement.status = response.status().as_u16();
    response.headers_mut().insert(REQUEST_ID.clone(), id.clone().into_header());
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_names_group_pushes_and_queries() {
        for (path, name) in [
            ("/loki/api/v1/push", "push"),
            ("/otlp/v1/logs", "push"),
            ("/loki/api/v1/query_range", "query"),
            ("/api/prom/query", "query"),
            ("/loki/api/v1/tail", "tail"),
            ("/loki/api/v1/label/{name}/values", "values"),
        ] {
            assert_eq!(route_name(path), name);
        }
    }
}
