//! Redaction when reading, in cases with known answers.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use tailwater_integration::s3::files;
use tailwater_integration::{Batch, Client, Server, now_ns};

use crate::support::{ALL, SECOND, Setup, admin, entry, holder, move_to_blocks, outcome, restart, texts, vector};

const CARD: &str = "4539148803436467";
const MASKED_LINE: &str = "card [REDACTED:cc] of [REDACTED:email]";

fn setup() -> Setup {
    Setup::new().role("masked", json!({"rights": ["read"], "redact": ["all"]})).with_small_log()
}

/// Pushes a card and an address in a plain line, JSON, logfmt, a label and structured metadata.
async fn push_secrets(server: &Server, tenant: &str) {
    let at = now_ns() - SECOND;
    let batch = Batch::new()
        .line(r#"{app="plain"}"#, at, &format!("card {CARD} of user@example.com"))
        .line(r#"{app="json"}"#, at, &format!(r#"{{"card":{CARD},"ok":1}}"#))
        .line(r#"{app="logfmt"}"#, at, &format!("card={CARD}"))
        .line(r#"{app="logfmt"}"#, at + 1, "card=4111111111111111")
        .line(r#"{app="label", user="user@example.com"}"#, at, "one")
        .line(r#"{app="label", user="other@example.com"}"#, at + 1, "two")
        .with_metadata(r#"{app="metadata"}"#, at, "paid", &[("card", CARD)]);
    admin(server, tenant).push_ok(&batch).await;
}

#[tokio::test]
async fn queries_see_only_the_replacement() {
    let setup = setup();
    let server = setup.start().await;
    push_secrets(&server, "shop").await;
    let client = holder(&server, "masked");
    for is_in_blocks in [false, true] {
        if is_in_blocks {
            move_to_blocks(&server).await;
        }
        check_lines(&client).await;
        check_fields(&client).await;
        // Nothing that is kept for one view answers another.
        assert_eq!(texts(&holder(&server, "read"), &format!("{ALL} |= `{CARD}`")).await.len(), 3);
    }
}

async fn check_lines(client: &Client) {
    let guesses = [CARD, "4539148803436468", "4", "4539", "453914880343", "user@"];
    let misses = guesses.map(|guess| format!("|= `{guess}`")).into_iter();
    for filter in misses.chain(["|~ `4539.*`".to_owned(), "|> `card 4<_>`".to_owned()]) {
        assert_eq!(texts(client, &format!(r#"{{app="plain"}} {filter}"#)).await, [""; 0], "{filter}");
        assert_eq!(texts(client, &format!(r#"{{app="plain"}} !{}"#, &filter[1..])).await, [MASKED_LINE], "{filter}");
    }
    for (query, expected) in [
        (r#"{app="plain"} |= "[REDACTED:cc]""#, MASKED_LINE),
        (r#"{app="plain"} | line_format "{{ b64enc __line__ }}""#, &BASE64_STANDARD.encode(MASKED_LINE)),
        (r#"{app="plain"} | line_format "{{ substr 5 9 __line__ }}""#, "[RED"),
        (r#"{app="plain"} | line_format `{{ substr 5 7 __line__ | printf "%x" }}`"#, "5b52"),
        (r#"{app="plain"} | line_format `{{ regexReplaceAll "[^0-9:]" __line__ "" }}`"#, "::"),
        (r#"{app="json"}"#, r#"{"card":"[REDACTED:cc]","ok":1}"#),
        (r#"{app="json"} | json | line_format "{{.card}} {{.ok}}{{.__error__}}""#, "[REDACTED:cc] 1"),
        (r#"{app="metadata"} | card="[REDACTED:cc]""#, "paid"),
    ] {
        assert_eq!(texts(client, query).await, [expected], "{query}");
    }
}

async fn check_fields(client: &Client) {
    let by_card = r#"sum by (card) (count_over_time({app=~"logfmt|metadata"} | logfmt [1h]))"#;
    for query in [by_card, &format!("topk(5, {by_card})")] {
        assert_eq!(vector(client, query).await, json!([[{"card": "[REDACTED:cc]"}, "3"]]), "{query}");
    }
    let unwrapped = r#"max_over_time({app="logfmt"} | logfmt | unwrap card [1h])"#;
    let (status, text) = outcome(&client.get_with("/loki/api/v1/query", &[("query", unwrapped)]).await);
    assert!(status == 400 && text.contains("[REDACTED:cc]") && !text.contains("4539"), "{status} {text}");
    for query in [r#"{user="user@example.com"}"#, &format!(r#"{{app="metadata"}} | card="{CARD}""#)] {
        assert_eq!(texts(client, query).await, [""; 0], "{query}");
    }
    assert_eq!(texts(client, r#"{user="[REDACTED:email]"}"#).await, ["one", "two"]);
    assert_eq!(client.get("/loki/api/v1/label/user/values").await.json()["data"], json!(["[REDACTED:email]"]));
    let series = client.get_with("/loki/api/v1/series", &[("match[]", r#"{app="label"}"#)]).await.json();
    assert_eq!(series["data"], json!([{"app": "label", "service_name": "label", "user": "[REDACTED:email]"}]));
}

#[tokio::test]
async fn fields_are_secret_by_their_names() {
    const MARK: &str = "[REDACTED:secret]";
    let setup = setup();
    let server = setup.start().await;
    let at = now_ns() - SECOND;
    let batch = Batch::new()
        .with_metadata(r#"{app="a", api_key="swordfish"}"#, at, "one", &[("db_password", "open sesame")])
        .with_metadata(r#"{app="a", api_key="marlin"}"#, at + 1, "two", &[("db_password", "tiger")]);
    admin(&server, "shop").push_ok(&batch).await;

    let client = holder(&server, "masked");
    for is_in_blocks in [false, true] {
        if is_in_blocks {
            move_to_blocks(&server).await;
        }

        for guess in [r#"{api_key="marlin"}"#, r#"{api_key=~"s.*"}"#, r#"{app="a"} | db_password="tiger""#] {
            assert_eq!(texts(&client, guess).await, [""; 0], "{guess}");
            assert_eq!(texts(&holder(&server, "read"), guess).await.len(), 1, "{guess}");
        }
        let counts = vector(&client, r#"sum by (api_key, db_password) (count_over_time({app="a"}[1h]))"#).await;
        assert_eq!(counts, json!([[{"api_key": MARK, "db_password": MARK}, "2"]]));
        assert_eq!(client.get("/loki/api/v1/label/api_key/values").await.json()["data"], json!([MARK]));
    }
}

#[tokio::test]
async fn tenant_label_is_never_redacted() {
    let setup = setup().set("querier", "multi_tenant_queries_enabled: true").tokens(&entry("all", "masked", &["*"]));
    let server = setup.start().await;
    for tenant in ["192.0.2.1", "192.0.2.2"] {
        push_secrets(&server, tenant).await;
    }
    let client = holder(&server, "all").header("X-Scope-OrgID", "192.0.2.1|192.0.2.2");
    let counts = vector(&client, r#"sum by (__tenant_id__, user) (count_over_time({app="label"}[1h]))"#).await;
    let of = |tenant| json!([{"__tenant_id__": tenant, "user": "[REDACTED:email]"}, "2"]);
    assert_eq!(counts, json!([of("192.0.2.1"), of("192.0.2.2")]));
}

#[tokio::test]
async fn warnings_name_no_blocks() {
    let setup = setup();
    let server = setup.start().await;
    push_secrets(&server, "shop").await;
    move_to_blocks(&server).await;
    for block in files(server.home().data(), ".blk") {
        std::fs::write(block, "damaged").unwrap();
    }
    let server = restart(server).await;
    let warnings = async |name| {
        let answer = holder(&server, name).get_with("/loki/api/v1/query_range", &[("query", ALL)]).await.json();
        answer["warnings"].clone()
    };
    let detailed = warnings("read").await;
    assert!(detailed.to_string().contains(".blk"), "{detailed}");
    assert_eq!(warnings("masked").await, json!(["the answer is partial: a part of the history cannot be read"]));
}
