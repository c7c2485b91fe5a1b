//! What operators see of a server: its own metrics and its log.

use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Server, eventually};

#[tokio::test]
async fn series_of_alerts_start_at_zero() {
    let server = Server::with_config("limits_config: {max_line_size: 4}").await;
    let client = server.client();
    let text = client.get("/metrics").await.text();
    for series in [
        r#"tailwater_history_damaged_parts_total{reason="corrupt"}"#,
        r#"tailwater_history_unknown_format_parts_total{part="footer"}"#,
        r#"tailwater_discarded_lines_total{reason="line_too_long",tenant=""}"#,
        r#"tailwater_discarded_lines_all_tenants_total{reason="line_too_long"}"#,
        r#"tailwater_objects_operations_total{operation="put",outcome="unavailable"}"#,
        r#"tailwater_housekeeping_dropped_lines_total{reason="max_bytes"}"#,
        r#"tailwater_tails_closed_total{reason="failed"}"#,
    ] {
        assert!(text.contains(&format!("\n{series} 0\n")), "{series} in\n{text}");
    }
    assert_eq!(client.push(&Batch::one(r#"{app="a"}"#, "too long")).await.status, 400);
    for name in [
        "tailwater_discarded_lines_all_tenants_total",
        "tailwater_build_info",
        "tailwater_disk_free_bytes",
        "tailwater_disk_size_bytes",
        "process_start_time_seconds",
    ] {
        assert!(metric(&client, name).await >= Some(1.0), "{name}");
    }
}

#[tokio::test]
async fn log_is_parsed_by_the_logfmt_stage() {
    const STREAM: &str = r#"{app="self"}"#;
    let server = Server::start().await;
    let client = server.client().header("X-Request-Id", "r-1");
    client.send("POST", "/log_level?log_level=info", &[], "").await;
    eventually("the message", async || server.log().contains("log level set")).await;
    // The addresses are also printed as plain lines.
    let log = server.log();
    let lines: Vec<_> =
        log.lines().filter(|line| !line.starts_with("listening ") && !line.starts_with("web ")).collect();
    for line in &lines {
        client.push_ok(&Batch::one(STREAM, line)).await;
    }
    let parsed = format!(r#"{STREAM} | logfmt --strict | __error__="" | level=~"info|warn" | msg!="" | ts=~"2.+Z""#);
    assert_eq!(client.lines(&parsed).await.len(), lines.len(), "{log}");
    assert_eq!(client.lines(&format!(r#"{parsed} | msg="log level set" | id="r-1""#)).await.len(), 1, "{log}");
}
