//! Spans and names. `pkg/server/tests/server/edge/compare.rs` tests the ranking of planted causes.

use tailwater_model::Timestamp;

use super::Span;
use super::names::Kind;

fn span(start: i64, end: i64) -> Span {
    Span { start: Timestamp(start), end: Timestamp(end) }
}

#[test]
fn span_loses_the_parts_of_others() {
    assert_eq!(span(0, 10).without(&[span(6, 7), span(-5, 2), span(1, 3), span(4, 4)]), [span(3, 6), span(7, 10)]);
    assert_eq!(span(0, 10).without(&[span(20, 30)]), [span(0, 10)]);
    assert_eq!(span(0, 10).without(&[span(-1, 10)]), []);
}

#[test]
fn names_tell_kinds_in_any_spelling() {
    for (kind, names) in [
        (
            Kind::Duration,
            &["duration_ms", "responseTime", "upstream_response_time", "took", "db_ms", "build_duration_ms"][..],
        ),
        (Kind::Time, &["ts", "_timestamp", "createdAt", "uptime_seconds"]),
        (Kind::Id, &["request_id", "traceID", "pid", "client_port"]),
        (Kind::Release, &["version", "app_kubernetes_io_version", "build_id", "imageTag"]),
        (Kind::Status, &["status", "res_statusCode", "http_status"]),
        (Kind::Body, &["res_headers_etag", "body_bytes_sent", "responseSize", "req_content_length"]),
        (Kind::Other, &["route", "batch_size", "req_content_type", "grid", "valid", "s", "db_time"]),
    ] {
        for name in names {
            assert_eq!(Kind::of(name), kind, "{name}");
        }
    }
}

#[test]
fn sample_keeps_no_step_with_whole_seconds() {
    const SECOND: i64 = 1_000_000_000;
    for seconds in [500, 1000, 1009, 2000, 2018] {
        let grid = span(0, seconds * SECOND).windows(0.1);
        let steps = grid.steps();
        let ends = (0..i64::from(steps.count)).map(|index| steps.start.nanos() + index * steps.step);
        let sampled = ends.filter(|end| end % SECOND < grid.range()).count() as f64;

        assert!((0.08..0.12).contains(&(sampled / seconds as f64)), "{sampled} of {seconds}");
    }
}
