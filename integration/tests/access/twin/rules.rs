//! The alerts of a restricted role equal those of its twin, with their lines and their templates.

use serde_json::{Value, json};
use tailwater_integration::rules::{items, post_group, states, wait_for};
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
    json!({"name": name, "interval": "1s", "rules": rules})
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

#[tokio::test]
async fn alerts_of_roles_equal_those_of_their_twins() {
    for seed in seeds::for_test("access-twin-rules") {
        let setup = setup();
        let mut run = Run::new(seed);
        let mut roles = Role::all();
        let (real, twin) = tokio::join!(setup.start(), setup.start());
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
