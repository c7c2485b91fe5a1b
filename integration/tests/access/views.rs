//! Saved views under access control: rights, restricted roles, the audit, and members of a cluster.

use futures_util::future::join_all;
use serde_json::{Value, json};
use tailwater_integration::{Client, Reply};

use crate::support::{Setup, admin, assert_fields, audited, holder};

const VIEWS: &str = "/api/v1/views";

async fn put(client: &Client, name: &str, view: Value) -> Reply {
    client.send("PUT", &format!("{VIEWS}/{name}"), &[], view.to_string()).await
}

async fn names(client: &Client) -> Vec<Value> {
    let listing = client.get(VIEWS).await.json();
    listing["views"].as_array().unwrap().iter().map(|listed| listed["view"]["name"].clone()).collect()
}

#[tokio::test]
async fn restricted_role_has_only_its_own_views() {
    let setup = Setup::new()
        .role("support", json!({"rights": ["read", "views"], "select": [r#"{team="shop"}"#]}))
        .role("blind", json!({"rights": ["views"]}));
    let server = setup.start().await;
    let operator = admin(&server, "shop");
    let support = holder(&server, "support");
    let reader = holder(&server, "read");
    put(&operator, "secret", json!({"filter": "card 4111111111111111"})).await;
    let own = put(&support, "own", json!({})).await.json();

    assert_eq!(names(&reader).await, ["own", "secret"]);
    assert_eq!(reader.get(VIEWS).await.json()["writable"], false);
    for method in ["GET", "DELETE"] {
        assert_eq!(support.send(method, "/api/v1/views/secret", &[], "").await.status, 404);
    }
    for client in [&support, &reader, &holder(&server, "blind")] {
        assert_eq!(put(client, "secret", json!({})).await.status, 403);
    }

    let edited = put(&operator, "own", json!({"revision": own["view"]["revision"], "filter": "edited"})).await;
    assert_eq!(edited.json()["role"], "support");
    assert_eq!(names(&support).await, ["own"]);
    assert_eq!(support.send("DELETE", "/api/v1/views/own", &[], "").await.status, 204);

    let set = audited(&server, "views.set");
    assert_eq!(set.len(), 3);
    assert!(set[0]["content"].as_str().is_some_and(|text| text.contains("card") && !text.contains("41111111")));
    assert_fields(&audited(&server, "views.deleted")[0], &json!({"role": "support", "tenant": "shop", "view": "own"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_views_and_admit_one_editor() {
    let setup = Setup::new();
    let cluster = setup.cluster(1, 1).await;
    let members = ["i0", "q0"].map(|name| (name, admin(cluster.server(name), "shop")));

    let created = join_all(members.iter().map(|(name, client)| put(client, name, json!({})))).await;
    for (_, client) in &members {
        assert_eq!(names(client).await, ["i0", "q0"]);
    }

    let revision = &created[0].json()["view"]["revision"];
    let edits = members.iter().map(|(name, client)| put(client, "i0", json!({"revision": revision, "filter": name})));
    let mut statuses: Vec<_> = join_all(edits).await.iter().map(|reply| reply.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409]);
}
