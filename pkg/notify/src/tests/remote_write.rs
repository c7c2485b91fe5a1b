//! Tests of remote write.

use prost::Message as _;

use super::*;
use crate::STALE;
use crate::remote_write::{WriteRequest, decompress};
use crate::settings::Credentials;

/// The times of the samples of a request, in seconds.
pub(super) fn times(post: &Post) -> Vec<i64> {
    let request = WriteRequest::decode(&*decompress(&post.body).unwrap()).unwrap();
    request.series.iter().flat_map(|series| &series.points).map(|point| point.millis / 1000).collect()
}

#[tokio::test]
async fn request_has_the_form_of_version_1() {
    let mock = Mock::start(200).await;
    let settings = RemoteWrite {
        headers: [("X-Team".to_owned(), secret("pay")), ("X-Scope-OrgID".to_owned(), secret("other"))].into(),
        credentials: Credentials::Basic { user: "bob".to_owned(), password: SecretSource::Text(secret("made-up")) },
        relabel: relabel("[{action: keep, source_labels: [__name__], regex: m}, {target_label: A, replacement: b}]"),
        ..client(&mock.url("/push?db=logs"))
    };
    let rig = Rig::start(to_client("main", settings));

    rig.write([sample("m", 1, STALE), sample("other", 1, 1.0)]);

    let post = mock.take(1).await.remove(0);
    let expected = b"\x0a\x25\x0a\x06\x0a\x01A\x12\x01b\x0a\x0d\x0a\x08__name__\x12\x01m\
                     \x12\x0c\x09\x02\0\0\0\0\0\xf0\x7f\x10\xe8\x07";
    assert_eq!(decompress(&post.body).unwrap(), expected);
    assert_eq!(post.target, "/push?db=logs");
    for (name, value) in [
        ("authorization", "Basic Ym9iOm1hZGUtdXA="),
        ("content-encoding", "snappy"),
        ("content-type", "application/x-protobuf"),
        ("x-prometheus-remote-write-version", "0.1.0"),
        ("x-scope-orgid", "shop"),
        ("x-team", "pay"),
    ] {
        assert_eq!(post.header(name), Some(value), "{name}");
    }
}

#[tokio::test]
async fn retries_keep_their_samples_and_the_order() {
    let mock = Mock::start(500).await;
    let rig = Rig::start(to_client("main", RemoteWrite { max_samples_per_send: 3, ..client(&mock.url("/")) }));

    rig.write([sample("m", 1, 1.0)]);
    rig.problem().await;
    rig.write((2..=6).map(|time| sample("m", time, 1.0)));
    assert_eq!(rig.metric(&["waiting", "remote_write"]), 6);
    mock.answer_with(200);

    assert_eq!(Vec::from_iter(mock.take(3).await.iter().map(times)), [vec![1], vec![2, 3, 4], vec![5, 6]]);
}

#[tokio::test]
async fn refusals_drop_the_request() {
    for (status, retries_429, first_taken) in [(400, true, 2), (404, true, 2), (429, false, 2), (429, true, 1)] {
        let mock = Mock::start(200).await;
        mock.answer_once(answer(status, ""));
        let settings =
            RemoteWrite { retries_429, max_samples_per_send: 1, adds_org_id: false, ..client(&mock.url("/")) };
        let rig = Rig::start(to_client("main", settings));

        rig.write([sample("m", 1, 1.0), sample("m", 2, 1.0)]);

        let post = mock.take(1).await.remove(0);
        assert_eq!(times(&post), [first_taken], "{status}");
        assert_eq!(post.header("x-scope-orgid"), None);
        assert_eq!(rig.metric(&["dropped", "refused"]), first_taken - 1);
    }
}

#[tokio::test]
async fn repeated_sample_does_not_cost_new_ones() {
    let mock = Mock::start(200).await;
    mock.answer_once(answer(400, "out of order sample"));
    mock.answer_once(answer(400, "out of order sample"));
    let rig = Rig::start(to_client("main", client(&mock.url("/"))));

    rig.write((1..=3).map(|time| sample("m", time, 1.0)));

    assert_eq!(Vec::from_iter(mock.take(2).await.iter().map(times)), [[2], [3]]);
    assert_eq!(rig.metric(&["dropped"]), 1);
}

#[tokio::test]
async fn changed_clients_keep_what_waits() {
    let old = Mock::start(500).await;
    let new = Mock::start(200).await;
    let filtered = RemoteWrite { relabel: relabel("[{action: drop}]"), ..client(&new.url("/")) };

    for (next, is_kept) in [
        (to_client("main", client(&new.url("/"))), true),
        (to_client("renamed", client(&new.url("/"))), true),
        (to_client("filtered", filtered), false),
    ] {
        let before = new.taken().len();
        let rig = Rig::start(to_client("main", client(&old.url("/"))));
        rig.write([sample("m", 1, 1.0)]);
        rig.problem().await;

        rig.change(next);
        until(|| rig.metric(&["waiting"]) == 0).await;

        assert_eq!(new.taken().len() - before, usize::from(is_kept));
        assert_eq!(rig.metric(&["dropped", "removed"]), i64::from(!is_kept));
    }
}

#[tokio::test]
async fn proxy_gets_the_whole_address() {
    let proxy = Mock::start(200).await;
    let behind = Mock::start(500).await;
    let proxy_url = secret(&proxy.url("").replace("//", "//ann:p%40ss@"));
    let rig = Rig::start(to_client("main", RemoteWrite { proxy_url, ..client(&behind.url("/write")) }));

    rig.write([sample("m", 1, 1.0)]);

    let post = proxy.take(1).await.remove(0);
    assert_eq!(post.target, behind.url("/write"));
    assert_eq!(post.header("proxy-authorization"), Some("Basic YW5uOnBAc3M="));
}

#[tokio::test(start_paused = true)]
async fn idle_dispatcher_ends_and_starts_again() {
    let dropping = RemoteWrite { relabel: relabel("[{action: drop}]"), ..client("unused") };
    let rig = Rig::start(to_client("main", dropping));
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    assert_eq!(tasks(), 0);

    for _ in 0..2 {
        rig.write([sample("m", 1, 1.0)]);
        assert_eq!(tasks(), 1);
        sleep(Duration::from_secs(200)).await;
        assert_eq!(tasks(), 0);
    }
}
