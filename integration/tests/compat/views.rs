//! Saved views of a release: in its store, in its backup and in its exported file.

use serde_json::json;
use tailwater_integration::Client;
use tailwater_integration::fixtures::scenes::VIEWS;
use tailwater_integration::fixtures::{Machine, settings};
use tailwater_integration::rules::items;

use crate::{FIRST_WITH_TIES, machine};

async fn assert_views(machine: &Machine, client: &Client) {
    let listing = client.get(VIEWS).await.json();
    assert_eq!(items(&listing["views"]).len(), 2);
    assert_eq!(listing["views"], machine.notes["views"]);
}

#[tokio::test]
async fn views_keep_their_content_and_revisions() {
    let machine = machine(FIRST_WITH_TIES, "views");
    let server = machine.start(&settings()).await;
    let client = server.client();
    assert_views(&machine, &client).await;

    let applied = machine.run(&format!("views apply views.yaml --addr {}", server.url())).await;
    assert!([applied.stdout(), applied.stderr()].concat().contains("2 unchanged"));

    // An editor that was open during the upgrade can save, which uses up its revision.
    let released = items(&machine.notes["views"]).iter().find(|listed| listed["view"]["name"] == "slow").unwrap();
    for (filter, status) in [("first", 200), ("second", 409)] {
        let edit = json!({"revision": released["view"]["revision"], "filter": filter});
        assert_eq!(client.send("PUT", &format!("{VIEWS}/slow"), &[], edit.to_string()).await.status, status);
    }
}

#[tokio::test]
async fn backup_restores_views() {
    let machine = machine(FIRST_WITH_TIES, "views");
    machine.remove("data");
    machine.run("storage restore backup").await;

    let server = machine.start(&settings()).await;
    assert_views(&machine, &server.client()).await;
}
