//! The rows of the table. Each pushes the line `hit` while the readers are behind, and then does
//! something to it. The lines `before` and `after` surround it.

use std::sync::Arc;
use std::time::Duration;

use tailwater_cluster::Role;
use tailwater_store::catalog::names::BlockName;

use super::stage::{OTHER_TENANT, Outage, Removal, Setup, Stage, TENANT};

/// Length of an outage that outlasts every wait of a tail, in seconds.
const LONG_OUTAGE: u64 = 200;

/// Length of an outage that outlasts the promise for new lines, in seconds.
const SHORT_OUTAGE: u64 = 70;

/// Time in which a server compares its log with a store that answers again, in seconds.
const CONFIRMATION: u64 = 15;

const HIT_SELECTOR: &str = r#"{app="shop",service_name="hit"}"#;
const OTHER_SELECTOR: &str = r#"{app="other"}"#;

/// The values of the label `cause` that fit an accident.
const ACCIDENT: &[&str] = &["data_loss", "unknown"];

pub(super) fn trimmed_but_stored(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.store("hit");
    end_with_stored_line(stage)
}

pub(super) fn size_limit(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::BySize);
    stage.store("hit");
    stage.exceed_size_limit();
    stage.lose(&["before", "hit"], &["size_limit"]);
    end_with_stored_line(stage)
}

pub(super) fn retention(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::ByAge);
    stage.push_at("hit", stage.old_time());
    stage.flush_and_trim();
    stage.wait_for_expiry();
    stage.lose(&["hit"], &["retention"]);
    end_with_stored_line(stage)
}

pub(super) fn expiry_of_other_tenant(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::ByAge);
    stage.push_unread(OTHER_TENANT, "shop", stage.old_time(), "expires");
    stage.store("hit");
    stage.wait_for_expiry();
    end_with_stored_line(stage)
}

/// The tails begin before the expired line arrives, so only their positions rule it out.
pub(super) fn expiry_of_passed_lines(setup: Setup) -> Stage {
    let mut stage = Stage::start(setup, Removal::ByAge);
    stage.open_readers();
    stage.push_at("old", stage.old_time());
    stage.flush_and_trim();
    stage.fall_behind();

    stage.store("hit");
    stage.wait_for_expiry();
    end_with_stored_line(stage)
}

pub(super) fn pending_delete(setup: Setup) -> Stage {
    let mut stage = request_deletion(setup, Removal::ByPendingRequest, HIT_SELECTOR);
    stage.lose(&["hit"], &["deleted"]);
    end_with_stored_line(stage)
}

pub(super) fn processed_delete(setup: Setup) -> Stage {
    let mut stage = request_deletion(setup, Removal::ByRequest, HIT_SELECTOR);
    wait_for_deletion(&mut stage);
    stage.lose(&["hit"], &["deleted"]);
    end_with_stored_line(stage)
}

pub(super) fn pending_delete_of_others(setup: Setup) -> Stage {
    end_with_stored_line(request_deletion(setup, Removal::ByPendingRequest, OTHER_SELECTOR))
}

pub(super) fn processed_delete_of_others(setup: Setup) -> Stage {
    let mut stage = request_deletion(setup, Removal::ByRequest, OTHER_SELECTOR);
    wait_for_deletion(&mut stage);
    end_with_stored_line(stage)
}

pub(super) fn corrupt_batch(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    push_and_corrupt(&mut stage, "hit");
    stage.push("after");
    stage.come_back();
    stage
}

pub(super) fn corrupt_batch_then_flush(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    push_and_corrupt(&mut stage, "hit");
    end_with_stored_line(stage)
}

pub(super) fn power_failure(setup: Setup) -> Stage {
    let mut stage = lose_power(setup);
    stage.push("after");
    stage.come_back();
    stage
}

pub(super) fn power_failure_then_flush(setup: Setup) -> Stage {
    end_with_stored_line(lose_power(setup))
}

pub(super) fn missing_block(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    let path = store_in_own_block(&mut stage);
    stage.edit_store(async |store| store.delete(&path).await.unwrap());
    end_with_stored_line(stage)
}

pub(super) fn corrupt_block(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    let path = store_in_own_block(&mut stage);
    stage.edit_store(async |store| {
        let (content, _) = store.get(&path).await.unwrap().unwrap();
        store.put(&path, vec![vec![0x55; content.len()].into()]).await.unwrap();
    });
    end_with_stored_line(stage)
}

pub(super) fn accepted_loss(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    push_and_corrupt(&mut stage, "hit");
    stage.flush_and_trim();
    accept_losses(&mut stage);
    end_with_stored_line(stage)
}

/// No token names the new log, so readers find their start by time. The loss precedes that start.
pub(super) fn accepted_loss_in_new_log(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    begin_new_log(&mut stage);
    push_and_corrupt(&mut stage, "hit");
    stage.store("after");
    accept_losses(&mut stage);

    // The log forgets when it has accepted its flushed batches.
    stage.kill_ingester();
    stage.start_ingester();
    stage.come_back();
    stage
}

pub(super) fn accepted_loss_of_blocks(setup: Setup) -> Stage {
    let mut stage = put_back_store(setup);
    stage.start_ingester();
    stage.pause(CONFIRMATION);
    accept_losses(&mut stage);
    end_with_stored_line(stage)
}

/// An accepted loss stays listed for ever. It must not alarm later readers, wherever they start.
pub(super) fn loss_accepted_earlier(setup: Setup) -> Stage {
    let mut stage = Stage::start(setup, Removal::None);
    push_and_corrupt(&mut stage, "ancient");
    stage.flush_and_trim();
    accept_losses(&mut stage);
    stage.pause(CONFIRMATION);
    stage.open_readers();
    stage.fall_behind();

    begin_new_log(&mut stage);
    stage.store("hit");
    stage.kill_ingester();
    stage.start_ingester();
    end_with_stored_line(stage)
}

/// By the clock of the new log, the readers have begun before the loss was accepted.
pub(super) fn earlier_loss_and_wrong_clock(setup: Setup) -> Stage {
    let mut stage = Stage::start(setup, Removal::None);
    lose_stored_line(&mut stage, "ancient");
    stage.start_ingester();
    stage.pause(CONFIRMATION);
    accept_losses(&mut stage);
    stage.pause(CONFIRMATION);
    stage.open_readers();
    stage.fall_behind();

    begin_new_log(&mut stage);
    stage.push_unread(OTHER_TENANT, "shop", stage.now(), "begins the log");
    stage.store("hit");
    stage.kill_ingester();
    stage.start_ingester();
    stage.set_ingester_clock_back(Duration::from_mins(2));
    stage.come_back();

    stage.pause(CONFIRMATION);
    stage.set_ingester_clock_back(Duration::ZERO);
    stage.end_trouble_in(CONFIRMATION);
    stage
}

/// No token names the new log, and by the wrong clock its line is older than the readers.
pub(super) fn wrong_clock_in_ended_log(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    begin_new_log(&mut stage);
    stage.pause(CONFIRMATION);

    stage.set_ingester_clock_back(Duration::from_mins(5));
    stage.pause(CONFIRMATION);
    stage.store("hit");
    begin_new_log(&mut stage);
    end_with_stored_line(stage)
}

pub(super) fn unconfirmed_store(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.store("hit");
    stage.kill_ingester();
    come_back_before_confirmation(stage)
}

pub(super) fn unconfirmed_older_store(setup: Setup) -> Stage {
    come_back_before_confirmation(put_back_store(setup))
}

pub(super) fn store_outage(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.store("hit");
    stage.store("after");
    come_back_in_outage(stage, Outage::Unavailable)
}

/// Expired credentials say as little about the lines as an outage does.
pub(super) fn store_refuses(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.store("hit");
    stage.store("after");
    come_back_in_outage(stage, Outage::Refusing)
}

pub(super) fn store_outage_after_restart(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.store("hit");
    stage.store("after");
    stage.kill_ingester();
    stage.start_ingester();
    come_back_in_outage(stage, Outage::Unavailable)
}

pub(super) fn member_down(setup: Setup) -> Stage {
    come_back_while_member_is_down(setup, 30)
}

/// Catch-ups wait only some minutes for a member.
pub(super) fn member_down_for_long(setup: Setup) -> Stage {
    let mut stage = come_back_while_member_is_down(setup, LONG_OUTAGE);
    stage.lose(&["hit"], &["unreachable"]);
    stage
}

pub(super) fn member_given_up(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.push("hit");
    stage.kill_ingester();
    stage.lose(&["hit"], ACCIDENT);

    let name = stage.cluster.hosts[stage.ingester].name.clone();
    stage.ingester = stage.cluster.add_host(Role::Ingester);
    stage.start_ingester();
    stage.pause(10);
    stage.push("after");
    stage.come_back();

    stage.pause(20);
    stage.request("DELETE", &format!("/ring?member={name}"));
    stage
}

fn end_with_stored_line(mut stage: Stage) -> Stage {
    stage.store("after");
    stage.come_back();
    stage
}

fn request_deletion(setup: Setup, removal: Removal, selector: &str) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, removal);
    stage.push_unread(TENANT, "other", stage.now(), "is not read");
    stage.store("hit");
    // Rules count the line before it disappears.
    stage.pause(6);

    let query = percent_encoding::utf8_percent_encode(selector, percent_encoding::NON_ALPHANUMERIC);
    let start = stage.cluster.world.begin.nanos() / 1_000_000_000;
    stage.request("POST", &format!("/loki/api/v1/delete?query={query}&start={start}"));
    // All members learn of a request within this time.
    stage.pause(10);
    stage
}

fn wait_for_deletion(stage: &mut Stage) {
    for _ in 0..10 {
        stage.flush_and_trim();
        stage.pause(3);
        if stage.request("GET", "/loki/api/v1/delete").contains("processed") {
            return;
        }
    }
    panic!("the delete request is not processed");
}

/// Pushes a line, and damages its batch while the ingester is down.
fn push_and_corrupt(stage: &mut Stage, name: &'static str) {
    stage.push(name);
    // Damage at the very end of a log looks like an interrupted write.
    stage.push_unread(OTHER_TENANT, "shop", stage.now(), "follows the damage");
    stage.let_open_readers_read();
    stage.kill_ingester();

    let segment = stage.segment_of(name);
    let mut content = std::fs::read(&segment).unwrap();
    *content.last_mut().unwrap() ^= 0xff;
    std::fs::write(segment, content).unwrap();

    stage.start_ingester();
    stage.lose(&[name], ACCIDENT);
}

/// Takes the last batch without a trace in the data folder or the store.
fn lose_power(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    // The store learns only of the first push after a flush at once.
    stage.push("synced");
    stage.pause(1);
    let written = std::fs::read(stage.wal_folder().join("written")).unwrap();
    stage.push("hit");
    stage.let_open_readers_read();
    stage.kill_ingester();

    std::fs::remove_file(stage.segment_of("hit")).unwrap();
    std::fs::write(stage.wal_folder().join("written"), written).unwrap();
    // Without its boot ID, a log is taken for one that has lost power.
    std::fs::remove_file(stage.wal_folder().join("meta")).unwrap();

    stage.start_ingester();
    stage.lose(&["hit"], ACCIDENT);
    stage
}

/// Returns the path of a block that has only the line `hit`.
fn store_in_own_block(stage: &mut Stage) -> String {
    let time = stage.now();
    stage.store("hit");
    stage.lose(&["hit"], ACCIDENT);

    stage.stored_paths().into_iter().find(|path| is_block_from(path, time.nanos())).unwrap()
}

fn is_block_from(path: &str, nanos: i64) -> bool {
    BlockName::parse(path).is_some_and(|block| block.tenant.as_str() == TENANT && block.min >= nanos)
}

fn accept_losses(stage: &mut Stage) {
    let answer: serde_json::Value = serde_json::from_str(&stage.request("DELETE", "/losses")).unwrap();
    assert!(answer["accepted"][0].is_object(), "no loss is listed: {answer}");
}

fn begin_new_log(stage: &mut Stage) {
    stage.kill_ingester();
    // The server takes the folder for a copy, and retires its log.
    std::fs::remove_file(stage.wal_folder().join("anchor")).unwrap();
    stage.start_ingester();
}

fn put_back_store(setup: Setup) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    lose_stored_line(&mut stage, "hit");
    stage
}

/// Stores a line, kills the ingester, and takes the store back to the time before that line.
fn lose_stored_line(stage: &mut Stage, name: &'static str) {
    let older = stage.cluster.world.bucket.snapshot().connect().unwrap();
    stage.store(name);
    stage.let_open_readers_read();
    stage.kill_ingester();

    let paths = stage.stored_paths();
    stage.edit_store(async |store| {
        for path in &paths {
            match older.get(path).await.unwrap() {
                Some((content, _)) => store.put(path, vec![content]).await.unwrap(),
                None => store.delete(path).await.unwrap(),
            }
        }
    });
    stage.lose(&[name], ACCIDENT);
}

/// Starts the ingester without its store. The queriers of a cluster still reach that.
fn come_back_before_confirmation(mut stage: Stage) -> Stage {
    let own_way = stage.cluster.world.bucket.other_way();
    own_way.set_unavailable(true);
    stage.cluster.hosts[stage.ingester].bucket = Some(Arc::clone(&own_way));
    stage.start_ingester();
    stage.push("after");
    stage.come_back();

    stage.pause(20);
    own_way.set_unavailable(false);
    stage.end_trouble_in(CONFIRMATION);
    stage
}

fn come_back_in_outage(mut stage: Stage, outage: Outage) -> Stage {
    stage.set_outage(Some(outage));
    stage.come_back();
    stage.pause(2);
    stage.push("new");
    // The time of a cluster is costly.
    let is_long = stage.setup == Setup::Single || super::super::variable("LONG").is_some_and(|long| long == "1");
    stage.pause(if is_long { LONG_OUTAGE } else { SHORT_OUTAGE });

    // One client has only a token from the outage when the store is back.
    stage.disconnect_hopping_tails();
    stage.set_outage(None);
    stage.end_trouble_in(CONFIRMATION);
    stage.come_back();
    stage
}

fn come_back_while_member_is_down(setup: Setup, seconds: u64) -> Stage {
    let mut stage = Stage::with_readers_behind(setup, Removal::None);
    stage.push("hit");
    stage.kill_ingester();
    stage.come_back();

    stage.pause(seconds);
    stage.start_ingester();
    stage.end_trouble_in(CONFIRMATION);
    stage
}
