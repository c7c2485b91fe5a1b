//! Tests of the messages for Slack.

use serde_json::json;

use super::*;

async fn message(alerts: Vec<Alert>) -> Value {
    let mock = Mock::start(200).await;
    let rig = Rig::start(to_receiver(ReceiverKind::Slack, &mock.url("/")));
    rig.send(alerts);
    mock.take(1).await[0].json()
}

/// All objects within a value.
fn objects(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(objects).collect(),
        Value::Object(fields) => fields.values().flat_map(objects).chain([value]).collect(),
        _ => Vec::new(),
    }
}

#[tokio::test]
async fn late_firing_says_that_it_is_over() {
    let replayed = Alert { ended_at: Some(resolved("a").ends_at), ..firing("a") };
    for alerts in [vec![replayed], vec![firing("a"), resolved("a")]] {
        let text = message(alerts).await["text"].to_string();
        assert!(text.contains("Fired from 2023-11-14T22:13:20Z to 2023-11-14T22:14:50Z, and is over"), "{text}");
    }
}

#[tokio::test]
async fn message_has_state_summary_lines_and_link() {
    let lines = vec!["\u{1b}[31mpayment failed\u{1b}[0m".to_owned(), "card declined\n".to_owned()];
    let alert = Alert { lines, page_url: "https://logs.example/#q=a|b&t=1".to_owned(), ..firing("a") };

    let body = message(vec![alert, resolved("b"), again(firing("c"))]).await;

    let text = "FIRING: `Errors`\n\
                Firing since 2023-11-14T22:13:20Z\n```\ntoo many errors\npod=a\n```\n\
                ```\npayment failed\ncard declined\n```\n<https://logs.example/#q=a%7Cb&amp;t=1|Show the lines>\n\
                Resolved at 2023-11-14T22:14:50Z after 1m 30s\n```\ntoo many errors\npod=b\n```\n<https://grafana.example/explore|Show the lines>\n\
                `1 more firing · rules.yaml / checks · tenant shop`";
    assert_eq!(body["text"], text);
    assert_eq!(body["blocks"][0]["text"]["text"], "FIRING: Errors");

    let parts = &body["blocks"][1]["elements"];
    let lines = json!([{"type": "text", "text": "payment failed\ncard declined"}]);
    assert_eq!(parts[1], json!({"type": "rich_text_preformatted", "elements": lines}));
    assert_eq!(parts[2]["elements"][0]["url"], "https://logs.example/#q=a%7Cb&t=1");
}

#[tokio::test]
async fn foreign_text_stays_text() {
    let hostile = "```\n<!channel> @here <https://evil.example|click> [a](https://evil.example) `";
    let mut alert = Alert { lines: vec![hostile.to_owned()], generator_url: String::new(), ..firing(hostile) };
    alert.annotations = pairs(&[("description", hostile)]);
    alert.rule = RuleName { namespace: hostile.to_owned(), group: hostile.to_owned(), rule: hostile.to_owned() };

    let body = message(vec![alert]).await;

    let text = body["text"].as_str().unwrap();
    assert!(!text.contains(['<', '>']) && !text.contains("@here"), "{text}");
    let outside_code: String = text.replace("```", "`").split('`').step_by(2).collect();
    assert_eq!(outside_code.trim(), "FIRING: \nFiring since 2023-11-14T22:13:20Z");

    for object in objects(&body["blocks"]).into_iter().filter(|object| object["text"].is_string()) {
        assert!(object["type"] == "text" || object["type"] == "plain_text", "{object}");
    }
    assert_eq!(body["blocks"][1]["elements"][1]["elements"][0]["text"], hostile);
}

#[tokio::test]
async fn message_keeps_within_the_limits() {
    for filler in ["&", "é", "\u{7}", "\n"] {
        let long = filler.repeat(4000);
        let alert = |pod: usize| {
            let mut alert = Alert { lines: vec![long.clone(); 6], ..firing(&format!("{pod}{long}")) };
            alert.annotations = pairs(&[("summary", &long), ("description", &format!("a{long}"))]);
            alert.rule.rule = long.clone();
            alert
        };

        let body = message((0..12).map(alert).collect()).await;

        let text = body["text"].as_str().unwrap();
        assert!(text.len() < 11_000, "{filler:?}: {}", text.len());
        assert!(text.contains(&format!("{} more firing", 14 - body["blocks"].as_array().unwrap().len())));
        assert!(body["blocks"][0]["text"]["text"].as_str().unwrap().chars().count() <= 150);
        for text in objects(&body["blocks"]).into_iter().filter_map(|object| object["text"].as_str()) {
            assert!((1..=3000).contains(&text.chars().count()), "{filler:?}: {}", text.len());
        }
    }
}
