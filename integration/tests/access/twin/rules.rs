//! The alerts of a restricted role equal those of its twin, with their lines and their templates.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tailwater_integration::rules::{Sink, items, post_group, states, wait_for};
use tailwater_integration::{Client, eventually_ok, seeds};

use super::entries::Role;
use super::{Run, push_to_both, setup};
use crate::support::{ALL, admin, holder};

fn group(name: &str) -> Value {
    let count = format!("sum by (app, user) (count_over_time({ALL} [1h]))");
    let annotations = json!({
        "lines": "{{ $labels.__lines__ }}",
        "all": format!("{{{{ range query `sum by (team) (bytes_over_time({ALL} [1h]))` }}}}{{{{ . }}}}{{{{ end }}}}"),
    });
    let rules = json!([
        {"alert": "Count", "expr": count, "annotations": annotations},
        {"alert": "Line", "expr": ALL, "annotations": {"line": "{{ $labels.__line__ }}"}},
    ]);
    json!({"name": name, "labels": {"of": name},  "interval": "1s", "rules": rules})
}

/// Returns the alerts of both rules without their times.
async fn alerts(client: &Client) -> Vec<Value> {
    let states = states(client).await;
    let alerts = states.values().flat_map(|rule| items(&rule["alerts"]));
    alerts.map(|alert| json!([alert["labels"], alert["annotations"], alert["value"], alert["linesQuery"]])).collect()
}

/// The error shows the alerts that only one of the two has.
async fn compare(role: &Client, twin: &Client) -> Result<(), String> {
    let of_role = alerts(role).await;
    let of_twin = alerts(twin).await;
    if of_role.len() > 2 && of_role == of_twin {
        return Ok(());
    }

    let only_role: Vec<_> = of_role.iter().filter(|alert| !of_twin.contains(alert)).collect();
    let only_twin: Vec<_> = of_twin.iter().filter(|alert| !of_role.contains(alert)).collect();
    Err(format!("{:#}", json!({"alerts": of_role.len(), "only the role": only_role, "only its twin": only_twin})))
}

/// Compares the first messages, which are about the same stored lines.
fn compare_messages(sinks: &[Sink; 2], role: &str) -> Result<(), String> {
    let [real, twin] = sinks.each_ref().map(|sink| {
        let alerts = sink.alerts("Count").into_iter().filter(|alert| alert["labels"]["of"] == role);
        alerts
            .map(|alert| json!([alert["labels"], alert["annotations"], alert["lines"]]).to_string())
            .collect::<BTreeSet<_>>()
    });
    if !real.is_empty() && real == twin {
        Ok(())
    } else {
        Err(format!("{:#?}", Vec::from_iter(real.symmetric_difference(&twin))))
    }
}

#[tokio::test]
async fn alerts_of_roles_equal_those_of_their_twins() {
    for seed in seeds::for_test("access-twin-rules") {
        let sinks = [Sink::start().await, Sink::start().await];
        let [real, twin] = sinks.each_ref().map(|sink| {
            let receiver = json!({"name": "hook", "webhook_url": sink.url("/hook"), "group_wait": "10ms"});
            setup().set("ruler", &format!("receivers: [{receiver}]"))
        });
        let mut run = Run::new(seed);
        let mut roles = Role::all();
        let (real, twin) = tokio::join!(real.start(), twin.start());
        push_to_both(&mut roles, &[&real], &[&twin], &run.generator.distinct_pushes()).await;

        let pairs: Vec<_> =
            roles.iter().map(|role| (role.name, [holder(&real, role.name), admin(&twin, role.name)])).collect();
        for (name, clients) in &pairs {
            for client in clients {
                post_group(client, &group(name)).await;
            }
        }
        for client in pairs.iter().flat_map(|(_, clients)| clients) {
            wait_for(client, "Line", "health", "ok").await;
        }

        for (name, _) in &pairs {
            eventually_ok(&format!("equal messages of the role {name}"), async || compare_messages(&sinks, name)).await;
        }

        // `__line__` is the last line of the rule's tail, which sorts by timestamp only the lines
        // that it reads together. Timing would decide whether it reads two pushes together.
        let one_push = run.generator.distinct_pushes().concat();
        push_to_both(&mut roles, &[&real], &[&twin], &[one_push]).await;

        for (name, [one, other]) in &pairs {
            wait_for(other, "Line", "state", "firing").await;
            eventually_ok(&format!("equal alerts of the role {name}"), async || compare(one, other).await).await;
        }
    }
}
