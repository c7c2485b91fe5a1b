//! `inspect`, `grep` and `watch`, on whole, damaged and live captures.

use serde_json::json;
use tailwater_integration::collector::Project;

use crate::{
    capture_of, data_files, entries, entry, json_lines, push_raw, read, receiver, result, run, shop, spawn, texts,
};

#[tokio::test]
async fn filters_mean_the_same_in_all_commands() {
    let project = Project::new();
    capture_of(&project, "--max-file 8KB", shop()).await;
    run(&project, "slice capture -o dated", 0).await;
    for (number, (flags, lines)) in [
        ("--from 10:05 --to 10:06", 61),
        ("--from -1m --label app=oven", 31),
        ("--from 2026-03-01T15:39:58+05:30", 2),
        ("--label '{app=~\"t.*\"}' --to 10:00:09", 5),
        ("--query '{app=\"oven\"} | logfmt | loaf < 10'", 5),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(entries(&project, &format!("dated {flags}")).await.len(), lines, "{flags}");
        assert_eq!(result(&project, &format!("slice dated -o s{number} {flags}")).await["entries"], lines, "{flags}");
        assert_eq!(
            result(&project, &format!("export dated --format csv --out x {flags}")).await["lines"],
            lines,
            "{flags}"
        );
    }
    let counted = run(&project, "grep oven|refused capture --count", 0).await;
    assert_eq!(
        counted.lines().iter().map(|line| line.split_once('\t').unwrap().1.parse::<u32>().unwrap()).sum::<u32>(),
        330
    );
    assert!(counted.stderr().starts_with("330 matches across "));
    let context = run(&project, "grep 'receipt 2 ' capture -C 1", 0).await.lines();
    assert!(
        context.len() == 3
            && context[0].ends_with(r#""context":"before"}"#)
            && context[2].ends_with(r#""context":"after"}"#)
    );
    assert!(run(&project, "grep capture refused", 2).await.stderr().contains("grep refused capture"));
}

#[tokio::test]
async fn damaged_captures_are_read_as_far_as_they_go() {
    let project = Project::new();
    capture_of(&project, "--max-file 8KB", shop()).await;
    let (files, index) = (data_files(&project, "capture"), json_lines(&project, "capture/index.jsonl"));
    let path = |file: usize| project.path(&format!("capture/{}", files[file]));
    std::fs::remove_file(path(0)).unwrap();
    std::fs::write(path(1), &std::fs::read(path(1)).unwrap()[..100]).unwrap();
    let missing = index[0]["lines"].as_u64().unwrap() + index[1]["lines"].as_u64().unwrap();
    project.write("capture/index.jsonl", read(&project, "capture/index.jsonl").replace(&files[2], "torn\""));
    project.write("capture/metadata.json", "{");
    project.write(
        "capture/export-000.jsonl",
        entry(0, "a", "good") + "no json\n\n{\"ts\":\"never\",\"msg\":\"undated\"}\n{\"ts\":\"20",
    );

    let inspected = result(&project, "inspect capture").await;
    let counts = json!([inspected["total_lines"], inspected["missing_lines"], inspected["unreadable_lines"]]);
    assert_eq!(counts, json!([601 - missing, missing, 3]));
    assert_eq!(entries(&project, "capture").await.len() as u64, 601 - missing);
    assert!(texts(&project, "capture --salvage").await.contains(&"undated".to_owned()));
    let warnings = run(&project, "slice capture -o copy", 0).await.stderr();
    assert!(
        [&*files[0], &files[1], "metadata.json", "index.jsonl", "no json"].iter().all(|name| warnings.contains(name)),
        "{warnings}"
    );
    assert_eq!(result(&project, "inspect copy").await["missing_lines"], missing);
}

#[tokio::test]
async fn watch_follows_across_rotations_and_ends_with_the_writer() {
    for signal in ["TERM", "KILL"] {
        let project = Project::new();
        let (mut writer, client) = receiver(&project, "--max-file 2KB").await;
        push_raw(&client, shop().take(100).collect()).await;
        let mut watch = spawn(&project, "watch capture -n 2 --label app=till");
        watch.wait_for_stdout("receipt 98").await;
        for lines in shop().skip(100).collect::<Vec<_>>().chunks(10) {
            push_raw(&client, lines.concat()).await;
        }
        writer.stop(signal).await;
        assert_eq!(watch.exit_code().await, 0);
        assert_eq!(watch.lines()[0], "2026-03-01T10:01:36Z [till] receipt 96 printed");
        let numbers: Vec<usize> =
            watch.lines().iter().map(|line| line.split(' ').find_map(|word| word.parse().ok()).unwrap()).collect();
        assert_eq!(numbers, Vec::from_iter((96..600).step_by(2)));
    }
}

#[tokio::test]
async fn what_logtap_lost_is_found_in_its_audit_file() {
    let project = Project::new();
    let (name, time) = ("2026-03-01T100000-000.jsonl", "2026-03-01T10:00:00Z");
    project.write(&format!("c/{name}"), entry(0, "a", "kept"));
    project.write("c/metadata.json", json!({"started": time, "stopped": time}).to_string());
    project.write(
        "c/index.jsonl",
        json!({"file": name, "from": time, "to": time, "lines": 1, "bytes": entry(0, "a", "kept").len()}).to_string(),
    );
    project.write("c/audit.jsonl", json!({"timestamp": time, "event": "loki_push_received", "lines": 5}).to_string());
    let inspected = result(&project, "inspect c").await;
    assert_eq!([&inspected["total_lines"], &inspected["missing_lines"]], [1, 4]);
}
