//! Stores with earlier levels, derived data, partitions, a backup and a loss.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tailwater_integration::client::QueryLine;
use tailwater_integration::cluster::Settings;
use tailwater_integration::fixtures::scenes::{
    LARGE_DAY_LINES, PARTITIONED_LINES, large_day_line, level_settings, partitioned_line, partitions, random_id,
};
use tailwater_integration::fixtures::{
    ALL, DELETE_TENANT, END, Machine, START, assert_same_lines, batch_lines, batch_of, count_errors, query, settings,
    stop,
};
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::{Client, Server, eventually};

use crate::{
    FIRST_WITH_TIES, FIRST_WITH_VERSION_2, assert_batches_in_blocks, assert_queries, flush, machine, push,
    test_each_release,
};

/// Lets the compactor work, and delete replaced blocks, at once.
fn eager(settings: Settings) -> Settings {
    settings.set("compactor", "compaction_interval: 100ms").set("compactor", "retention_delete_delay: 1s")
}

async fn assert_lines(when: &str, client: &Client, query: &str, expected: impl IntoIterator<Item = QueryLine>) {
    let query = RangeQuery { query, start: START, end: END, limit: 5_000, forward: true };
    let result = query.read(client).await.unwrap();
    assert!(result.warnings.is_empty(), "{when}: {:?}", result.warnings);
    assert_same_lines(when, result.lines, Vec::from_iter(expected));
}

async fn assert_large_day(when: &str, client: &Client) {
    let all = format!("{ALL} | drop detected_level");
    assert_lines(when, client, &all, (0..LARGE_DAY_LINES).map(large_day_line)).await;

    let search = format!("{ALL} |= `{}` | drop detected_level", random_id(2 * 4_711));
    assert_lines(when, client, &search, [large_day_line(4_711)]).await;
    assert_eq!(count_errors(client).await.0, LARGE_DAY_LINES / 2, "{when}");
}

#[tokio::test]
async fn large_day_keeps_its_lines_with_new_levels_and_derived_data() {
    let machine = machine(FIRST_WITH_VERSION_2, "large-day");
    let released_blocks = machine.files("data/store", ".blk");
    assert_eq!(machine.notes["errors"], LARGE_DAY_LINES / 4);

    let unchanged = level_settings().set("storage", "block_version: 1").set("storage", "derived_data: false");
    let server = machine.start(&unchanged).await;
    assert_large_day("as released", &server.client()).await;
    stop(server).await;

    let server = machine.start(&eager(level_settings())).await;
    let client = server.client();
    eventually("the blocks to be replaced", async || !released_blocks.iter().any(|block| block.exists())).await;
    eventually("the summary to answer", async || count_errors(&client).await.1 > 0).await;
    eventually("the index to answer", async || {
        query(&client, &format!("{ALL} |= `deadlock`")).await;
        metric(&client, "tailwater_history_keys_skipped_lines_total").await > Some(0.0)
    })
    .await;

    assert_large_day("rewritten", &client).await;
    stop(server).await;
    machine.run("storage check").await;
}

fn derived_objects(machine: &Machine, suffix: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = machine.files("data/store/.derived", suffix);
    assert!(!paths.is_empty(), "no object ends in {suffix}");
    paths.iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

#[tokio::test]
async fn index_answers_as_released_and_the_summary_is_rebuilt() {
    let machine = machine(FIRST_WITH_TIES, "derived");
    let released_head = derived_objects(&machine, "day.head");
    let released_index = derived_objects(&machine, ".keys");
    let server = machine.start(&level_settings().set("storage", "block_version: 1")).await;
    let client = server.client();

    // The summary has the levels of an earlier rule. The compactor's first round replaces it.
    let (errors, summarized) = count_errors(&client).await;
    assert_eq!(errors, LARGE_DAY_LINES / 2);
    assert!(summarized == 0 || derived_objects(&machine, "day.head") != released_head, "the old summary was used");
    assert_lines("an absent word", &client, &format!("{ALL} |= `deadlock`"), []).await;
    assert_eq!(metric(&client, "tailwater_history_keys_skipped_lines_total").await, Some(f64::from(LARGE_DAY_LINES)));

    // If keys were computed differently now, the index would rule out words and IDs that occur.
    let word = format!("{ALL} |= `stock` | drop detected_level");
    assert_lines("a word", &client, &word, (0..LARGE_DAY_LINES).step_by(4).map(large_day_line)).await;
    assert_large_day("opened", &client).await;

    assert_eq!(metric(&client, "tailwater_history_derived_failures_total").await, Some(0.0));
    stop(server).await;
    assert!(derived_objects(&machine, ".keys") == released_index, "the index was rewritten");

    let server = machine.start(&eager(level_settings())).await;
    let client = server.client();
    let from_summary = (LARGE_DAY_LINES / 2, u64::from(LARGE_DAY_LINES / 2));
    eventually("the new summary to answer", async || count_errors(&client).await == from_summary).await;
    assert_large_day("rebuilt", &client).await;
    stop(server).await;
}

#[tokio::test]
async fn partitions_are_read_extended_and_compacted() {
    let machine = machine(FIRST_WITH_VERSION_2, "partitions");
    machine.run("storage check").await;

    // A removed block is deleted only if its time of removal is in the past.
    let Some(server) = machine.start_back_then(&settings()).await else { return };
    let client = server.client();
    assert_lines("opened", &client, ALL, (0..PARTITIONED_LINES).map(partitioned_line)).await;
    client.push_ok(&batch_of([partitioned_line(PARTITIONED_LINES)])).await;
    flush(&server).await;
    stop(server).await;
    assert!(partitions(&machine).len() > 1);

    let Some(server) = machine.start_back_then(&eager(settings())).await else { return };
    eventually("the day to need no partitions", async || partitions(&machine).is_empty()).await;
    assert_lines("compacted", &server.client(), ALL, (0..=PARTITIONED_LINES).map(partitioned_line)).await;
    stop(server).await;
    machine.run("storage check").await;
}

/// Replaces the data folder by the backup, and checks its batches and its delete request.
async fn restore(machine: &Machine, batches: u32) -> Server {
    machine.remove("data");
    machine.run("storage restore backup").await;
    let server = machine.start(&settings()).await;
    assert_queries("restored", &server, batches).await;

    let mut visible = batch_lines(DELETE_TENANT, [0]);
    visible.retain(|line| !line.line.contains("phone="));
    assert_lines("restored", &server.tenant(DELETE_TENANT), ALL, visible).await;
    server
}

test_each_release!(backup_is_restored_and_continued_from_the_restored_store: from_fbbe21d, from_52df84b4, from_2d01853a);
async fn backup_is_restored_and_continued_from_the_restored_store(release: &str) {
    let machine = machine(release, "backup");
    machine.run("storage restore --dry-run backup").await;

    let server = restore(&machine, 2).await;
    push(&server, 2).await;
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;

    machine.run("storage restore backup --data-dir second").await;
    assert_batches_in_blocks("continued", &machine.project.path("second"), 3).await;
}

test_each_release!(upgraded_server_continues_its_backup: from_fbbe21d, from_52df84b4, from_2d01853a);
async fn upgraded_server_continues_its_backup(release: &str) {
    let machine = machine(release, "backup");
    let released_blocks = machine.files("backup", ".blk");

    let server = machine.start(&settings()).await;
    push(&server, 3).await;
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;
    assert!(!released_blocks.is_empty() && released_blocks.iter().all(|block| block.exists()));

    restore(&machine, 4).await;
}

#[tokio::test]
async fn recorded_loss_warns_until_it_is_accepted() {
    let machine = machine(FIRST_WITH_VERSION_2, "loss");
    let server = machine.start(&settings()).await;
    let client = server.tenant("blue");

    let (_, warnings) = query(&client, ALL).await;
    assert!(warnings.iter().any(|warning| warning.contains("lost")), "{warnings:?}");
    assert_lines("another tenant", &server.tenant("green"), ALL, []).await;

    assert_eq!(server.client().send("DELETE", "/losses", &[], "").await.status, 200);
    assert_lines("accepted", &client, ALL, batch_lines("blue", [0, 2])).await;
}
