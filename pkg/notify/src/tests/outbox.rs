//! Tests of restarts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::receiver::changes;
use super::remote_write::times;
use super::*;

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// One destination of each kind, each with a secret.
fn to_all(mock: &Mock) -> Destinations {
    Destinations {
        alertmanagers: to_alertmanagers(&[mock.url("").replace("//", "//ann:hunter2@")]).alertmanagers,
        receivers: to_receiver(ReceiverKind::Webhook, &mock.url("/hunter2")).receivers,
        ..to_client("main", client(&mock.url("/write?key=hunter2")))
    }
}

const FILES: [&str; 3] = ["shop.alertmanager.json", "shop.receiver.json", "shop.remote_write.json"];

#[tokio::test]
async fn unsent_content_survives_a_stop_and_a_kill() {
    for is_killed in [false, true] {
        let mock = Mock::start(503).await;
        let folder = tempfile::tempdir().unwrap();
        let outbox = folder.path().join("outbox");
        let rig = Rig::start_with(to_all(&mock), Some(&outbox), None);
        rig.send([firing("a"), resolved("a")]);
        rig.write([sample("m", 1, 1.0), sample("m", 2, 1.0)]);

        if is_killed {
            until(|| names(&outbox) == FILES).await;
        } else {
            rig.close().await;
        }
        assert_eq!(rig.metric(&["dropped"]), 0);
        drop(rig);

        assert_eq!(names(&outbox), FILES);
        for file in FILES.map(|name| outbox.join(name)) {
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
            assert!(!fs::read_to_string(file).unwrap().contains("hunter2"));
        }

        let next = Mock::start(200).await;
        let _rig = Rig::start_with(to_all(&next), Some(&outbox), None);
        let posts = next.take(5).await;
        let to = |path: &'static str| posts.iter().filter(move |post| post.target.starts_with(path));
        assert_eq!(Vec::from_iter(to("/api").map(|post| pods(&post.json()))), [["a"], ["a"]]);
        assert_eq!(Vec::from_iter(to("/hunter2").map(|post| changes(&post.json()))), ["+a", "-a"]);
        assert_eq!(Vec::from_iter(to("/write").flat_map(times)), [1, 2]);
        until(|| names(&outbox).is_empty()).await;
    }
}

#[tokio::test]
async fn stop_sends_what_waits_for_its_group() {
    let mock = Mock::start(200).await;
    let folder = tempfile::tempdir().unwrap();
    let mut all = to_all(&mock);
    all.receivers[0].group_wait = HOUR;
    let rig = Rig::start_with(all, Some(folder.path()), None);
    rig.send([firing("a")]);
    until(|| names(folder.path()) == ["shop.receiver.json"]).await;
    rig.write([sample("m", 1, 1.0)]);

    rig.close().await;

    assert_eq!(mock.taken().len(), 3);
    assert!(names(folder.path()).is_empty());
}

#[tokio::test]
async fn deadline_ends_a_silent_request() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = RemoteWrite { timeout: HOUR, ..client(&format!("http://{}/", silent.local_addr().unwrap())) };
    let rig = Rig::start(to_client("main", settings));
    rig.write([sample("m", 1, 1.0)]);

    rig.notifier.close(Instant::now() + Duration::from_millis(100)).await;
    rig.write([sample("m", 2, 1.0)]);

    assert_eq!(rig.metric(&["dropped", "stopped"]), 2);
}

#[tokio::test]
async fn prompt_deliveries_write_nothing() {
    let mock = Mock::start(200).await;
    let folder = tempfile::tempdir().unwrap();
    let outbox = folder.path().join("outbox");
    let rig = Rig::start_with(to_all(&mock), Some(&outbox), None);

    let start = Instant::now();
    rig.send([firing("a")]);
    rig.write([sample("m", 1, 1.0)]);
    until(|| rig.metric(&["sent"]) == 3).await;
    let was_prompt = start.elapsed() < crate::queue::SAVE_DELAY;
    rig.close().await;

    assert!(names(&outbox).is_empty());
    assert!(!was_prompt || !outbox.exists());
}

#[tokio::test]
async fn damaged_file_is_set_aside_and_newer_one_stays() {
    let mock = Mock::start(503).await;
    let folder = tempfile::tempdir().unwrap();
    let rig = Rig::start_with(to_all(&mock), Some(folder.path()), None);
    rig.send([firing("old")]);
    rig.close().await;

    let damaged = folder.path().join(FILES[0]);
    fs::write(&damaged, fs::read_to_string(&damaged).unwrap().replace("old", "odd")).unwrap();
    let newer = folder.path().join(FILES[1]);
    fs::write(&newer, "{\"tailwater_outbox\":2}\n").unwrap();
    fs::write(folder.path().join(FILES[2]), "").unwrap();

    let rig = Rig::start_with(to_all(&mock), Some(folder.path()), None);
    let problems = rig.problems();
    assert!(problems[0].contains("shop.alertmanager.json of the outbox is corrupt"), "{problems:?}");
    assert!(problems[1].contains("a newer version wrote it"), "{problems:?}");
    assert_eq!(rig.metric(&["outbox_failures"]), 3);

    rig.send([firing("new")]);
    rig.close().await;
    assert_eq!(fs::read_to_string(newer).unwrap(), "{\"tailwater_outbox\":2}\n");
    assert_eq!(rig.metric(&["dropped", "receiver", "stopped"]), 1);
    let expected = [FILES[0], "shop.alertmanager.json.damaged", FILES[1], "shop.remote_write.json.damaged"];
    assert_eq!(names(folder.path()), expected);
}

#[tokio::test]
async fn unwritable_folder_is_reported_and_tried_again() {
    let mock = Mock::start(503).await;
    let folder = tempfile::tempdir().unwrap();
    let outbox = folder.path().join("outbox");
    fs::write(&outbox, "a file is in the way").unwrap();
    let rig = Rig::start_with(to_alertmanagers(&[mock.url("")]), Some(&outbox), None);
    let is_reported = || rig.problems().iter().any(|problem| problem.contains("cannot be written"));

    rig.send([firing("a")]);
    until(is_reported).await;

    fs::remove_file(&outbox).unwrap();
    until(|| names(&outbox) == [FILES[0]] && !is_reported()).await;
}

/// The files are those of release 0.3.0, with times of arrival that never expire.
#[tokio::test]
async fn files_of_version_1_open() {
    let labels =
        r#""labels":{"pod":"a"},"annotations":{},"starts_at":1,"ends_at":2,"generator_url":"","is_resolved":true"#;
    let received = format!(r#""received":{}"#, i64::MAX);
    let rule = r#""rule":{"namespace":"n","group":"g","rule":"r"},"page_url":"","lines":[]"#;
    let request = "FVAKEwoGCgFhEgFiEgkJAAAAAAAA8D8=";
    let bodies = [
        format!(r#"{{"http://old":[{{{labels},"is_first":true,{received}}}]}}"#),
        format!(r#"{{"team":[{{{rule},{labels},"is_told":true,{received}}}]}}"#),
        format!(r#"{{"main":[{{"request":"{request}","samples":1,"relabel_hash":"",{received}}}]}}"#),
    ];
    let folder = tempfile::tempdir().unwrap();
    for (name, body) in FILES.iter().zip(bodies) {
        let checksum = xxhash_rust::xxh3::xxh3_64(body.as_bytes());
        let header = format!(r#"{{"tailwater_outbox":1,"checksum":"{checksum:016x}"}}"#);
        fs::write(folder.path().join(name), format!("{header}\n{body}")).unwrap();
    }
    let mock = Mock::start(200).await;

    let rig = Rig::start_with(to_all(&mock), Some(folder.path()), None);

    assert_eq!(rig.problems(), Vec::<String>::new());
    until(|| rig.metric(&["sent"]) == 3).await;
}
