//! Each line is sent once, through rotations, restarts and deletions, or a gap is reported.

use super::*;

const LOG: &str = "app/0.log";
const HOUR: i64 = 3_600_000_000_000;

#[tokio::test(start_paused = true)]
async fn records_keep_time_and_output_and_are_joined() {
    let node = Node::new();
    let start = node.clock.get();
    node.records(
        LOG,
        &["stdout P one ", "stderr F java.lang.Error: a", "stdout F line", "stderr F \tat A.b(A.java:1)"],
    );
    node.log(LOG, &["\0\0\u{1} binary"]);
    let mut agent = node.start();

    agent.settle().await;

    agent.assert_complete(&["one line", "java.lang.Error: a\n\tat A.b(A.java:1)", "\0\0\u{1} binary"]);
    let found: Vec<_> = agent.sent.iter().map(|sent| (sent.time.0 - start, sent.label("stream"))).collect();
    assert_eq!(found, [(1000, "stdout"), (2000, "stderr"), (5000, "stdout")]);
}

#[tokio::test(start_paused = true)]
async fn runs_of_a_container_are_read_in_order() {
    let node = Node::new();
    node.log_and_rotate("app/9.log", &["a", "b"]);
    node.log("app/10.log", &["c"]);
    let mut agent = node.start();
    agent.settle().await;

    node.log("app/11.log", &["d"]);
    agent.settle().await;

    agent.assert_complete(&["a", "b", "c", "d"]);
    let restart = |sent: &Sent| sent.stream.metadata.iter().find(|(name, _)| name == "restart").unwrap().1.clone();
    assert_eq!(agent.sent.iter().map(restart).collect::<Vec<_>>(), ["9", "9", "10", "11"]);
}

#[tokio::test(start_paused = true)]
async fn rotation_divides_neither_line_nor_trace() {
    let node = Node::new();
    node.log(LOG, &["before"]);
    let mut agent = node.start();
    agent.settle().await;

    node.records(LOG, &["stdout F java.lang.Error: a", "stdout P \tat A."]);
    agent.run_for(STEP).await;
    node.rotate(LOG);
    // The entry is due, and no scan has seen the rotation.
    agent.logs.look();
    agent.run_for(4 * STEP).await;
    node.log(LOG, &["b(A.java:1)", "after"]);
    agent.settle().await;

    // The trace has waited for longer than its lines may pause, and the line has not.
    agent.assert_complete(&["before", "java.lang.Error: a", "\tat A.b(A.java:1)", "after"]);

    node.records(LOG, &["stdout F java.lang.Error: b", "stdout P \tat B."]);
    agent.run_for(STEP).await;
    node.rotate(LOG);
    node.log(LOG, &["c(B.java:1)"]);
    agent.logs.look();
    agent.settle().await;

    assert_eq!(agent.lines()[4..], ["java.lang.Error: b\n\tat B.c(B.java:1)"]);
}

#[tokio::test(start_paused = true)]
async fn kill_inside_a_divided_line_keeps_it_whole() {
    let node = Node::new();
    node.records(LOG, &["stdout F {}", "stdout P a"]);
    node.rotate(LOG);
    node.records(LOG, &["stdout P b"]);
    let mut agent = node.start();
    agent.run_for(8 * STEP).await;
    agent.assert_complete(&["{}"]);

    node.log(LOG, &["c"]);
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&["abc"]);
}

#[tokio::test(start_paused = true)]
async fn divided_line_waits_until_its_run_ends() {
    let node = Node::new();
    node.records(LOG, &["stdout P a"]);
    node.rotate(LOG);
    let mut agent = node.start();
    agent.settle().await;

    node.records(LOG, &["stdout F b", "stdout P last"]);
    node.rotate(LOG);
    agent.settle().await;
    agent.assert_complete(&["ab"]);

    node.delete_pod();
    agent.settle().await;
    agent.assert_complete(&["ab", "last"]);
}

#[tokio::test(start_paused = true)]
async fn restart_finds_a_file_that_was_empty() {
    let node = Node::new();
    node.log_and_rotate(LOG, &["a"]);
    node.start().settle().await;

    node.log_and_rotate(LOG, &["b", "c", "d"]);
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&["b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn reused_inode_of_an_empty_file_skips_no_rotation() {
    for rotated in [&[][..], &["a", "b"]] {
        let node = Node::new();
        node.log_and_rotate(LOG, rotated);
        node.log(LOG, &["c"]);

        // The position is from a file system without birth times, and older than all lines.
        let path = node.path(LOG);
        let inode = crate::file::identity::inode(&Metadata::at(&path).unwrap());
        let empty = FilePosition::at_start(crate::checkpoint::Inode { created: 0, ..inode }, &[]);
        let position = FilePosition { path: path.to_str().unwrap().to_owned(), ..empty };
        node.checkpoints.insert("pods#1", Position::File(position));
        let mut agent = node.start();
        agent.settle().await;

        assert_eq!(agent.lines(), [rotated, &["c"]].concat());
        assert_eq!(agent.notices(NoticeKind::Gap).len(), usize::from(!rotated.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn end_of_summer_time_keeps_the_order_of_rotations() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    node.start().settle().await;

    node.log_and_rotate(LOG, &["b"]);
    node.zone.set(-HOUR);
    node.log_and_rotate(LOG, &["c", "d", "e"]);
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&["b", "c", "d", "e"]);
}

#[tokio::test(start_paused = true)]
async fn rotation_deleted_between_two_others_is_a_gap() {
    for restarts in [true, false] {
        let node = Node::new();
        node.log(LOG, &["a"]);
        let mut agent = node.start();
        agent.settle().await;
        agent.sent.clear();

        node.rotate(LOG);
        node.zone.set(-HOUR);
        node.log_and_rotate(LOG, &["lost", "b", "c", "d"]);
        if restarts {
            agent = node.start();
        }
        agent.settle().await;

        agent.assert_gap("between two others");
        assert_eq!(agent.lines(), ["b", "c", "d"]);
    }
}

#[tokio::test(start_paused = true)]
async fn rotated_run_that_is_found_late_is_a_gap() {
    for max_files in 2..=5 {
        let node = Node { max_files, ..Node::new() };
        let lines = &["lost", "a", "b", "c", "d"][..max_files];
        node.log(LOG, &[]);
        let mut agent = node.start();
        agent.settle().await;

        node.log_and_rotate("prompt/0.log", &["prompt"]);
        agent.settle().await;
        agent.assert_complete(&["prompt"]);

        tokio::time::advance(SETTLED).await;
        node.log_and_rotate("paused/0.log", lines);
        agent.settle().await;
        agent.assert_gap("its first files");

        node.log_and_rotate("away/0.log", lines);
        node.log("whole/0.log", &[]);
        let mut agent = node.start();
        agent.settle().await;
        agent.assert_gap("its first files");
        assert_eq!(agent.lines(), lines[1..]);
    }
}

#[tokio::test(start_paused = true)]
async fn line_cut_by_a_rotation_keeps_its_place() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let rotated = node.rotate(LOG);
    node.log(LOG, &["half", "c"]);
    node.write_records(&rotated, &["stdout P first "]);

    let mut agent = node.start();
    agent.settle().await;

    agent.sent.sort_by_key(|sent| sent.time);
    agent.assert_complete(&["a", "first half", "c"]);
}

#[tokio::test(start_paused = true)]
async fn late_write_to_a_rotated_file_is_sent() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let rotated = node.rotate(LOG);
    node.log(LOG, &["b"]);
    let mut agent = node.start();
    agent.settle().await;

    node.write_records(&rotated, &["stdout F late"]);
    agent.settle().await;

    agent.assert_complete(&["a", "b", "late"]);
}

#[tokio::test(start_paused = true)]
async fn restart_continues_in_compressed_rotations() {
    let node = Node::new();
    node.log_and_rotate(LOG, &["a", "b"]);
    node.log(LOG, &["c"]);
    let mut agent = node.start();
    agent.settle().await;
    agent.assert_complete(&["a", "b", "c"]);

    node.log_and_rotate(LOG, &["d", "e", "f"]);
    node.log(LOG, &["g"]);
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&["d", "e", "f", "g"]);
    assert_eq!(node.positions(), 1);
    assert_eq!(fs::read_dir(node.folder.path()).unwrap().count(), 3, "the logs, the state and its lock");
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_lines_are_sent_again_unchanged() {
    let node = Node::new();
    node.log(LOG, &["stored"]);
    let mut killed = node.start();
    killed.settle().await;
    node.log_and_rotate(LOG, &["a", "b"]);
    node.log(LOG, &["c", "d"]);
    for _ in 0..20 {
        killed.logs.scan();
        killed.logs.look();
        killed.deliver(false);
        tokio::time::advance(STEP).await;
    }

    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&["a", "b", "c", "d"]);
    let times = |sent: &[Sent]| sent.iter().map(|sent| sent.time).collect::<Vec<_>>();
    assert_eq!(times(&agent.sent), times(&killed.sent[1..]));
}

#[tokio::test(start_paused = true)]
async fn rotations_between_two_scans_lose_nothing() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let mut agent = node.start();
    agent.settle().await;

    node.log_and_rotate(LOG, &["b", "c", "d"]);
    agent.settle().await;

    agent.assert_complete(&["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn deleting_the_newest_file_repeats_no_rotation() {
    let node = Node::new();
    node.log_and_rotate(LOG, &["a", "b"]);
    node.log(LOG, &["c"]);
    let mut agent = node.start();
    agent.settle().await;

    fs::remove_file(node.path(LOG)).unwrap();
    node.log(LOG, &["d"]);
    agent.settle().await;
    agent.assert_complete(&["a", "b", "c", "d"]);

    node.log("app/1.log", &["e"]);
    agent.run_for(Duration::from_secs(70)).await;
    fs::remove_file(node.path(LOG)).unwrap();
    agent.settle().await;
    agent.assert_complete(&["a", "b", "c", "d", "e"]);
}

#[tokio::test(start_paused = true)]
async fn unread_log_of_a_deleted_pod_is_a_gap_at_the_stop() {
    let node = Node::new();
    node.log(LOG, &["unread"]);
    let mut agent = node.start();
    agent.logs.scan();
    node.delete_pod();
    agent.logs.scan();

    agent.logs.close();
    agent.deliver(true);

    agent.assert_gap("unread when the agent stopped");
}

#[tokio::test(start_paused = true)]
async fn deleted_pod_is_read_to_its_end_and_forgotten() {
    let node = Node::new();
    let lines = ["a", "b", "c", "d", "e", "f"];
    node.log(LOG, &[]);
    let mut agent = node.start();

    // Nothing is read, as while the server is away.
    for line in lines {
        node.log(LOG, &[line]);
        agent.logs.scan();
        node.rotate(LOG);
    }
    node.records(LOG, &["stdout P unfinished"]);
    agent.logs.scan();
    node.delete_pod();
    agent.settle().await;

    agent.assert_complete(&[&lines[..], &["unfinished"]].concat());
    assert_eq!(node.positions(), 0);
    assert!(agent.logs.pods.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deleted_files_are_held_up_to_a_bound() {
    let node = Node::new();
    node.log(LOG, &["too large"]);
    File::options().write(true).open(node.path(LOG)).unwrap().set_len(MAX_HELD_BYTES + 1).unwrap();
    let mut agent = node.start();
    agent.logs.scan();

    fs::remove_file(node.rotate(LOG)).unwrap();
    node.log(LOG, &["next"]);
    agent.settle().await;

    agent.assert_gap("abandoned unread");
    assert_eq!(agent.lines(), ["next"]);
}

#[tokio::test(start_paused = true)]
async fn logs_deleted_while_no_agent_ran_are_gaps() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    node.start().settle().await;

    node.log_and_rotate(LOG, &["lost", "b", "c", "d", "e"]);
    let mut agent = node.start();
    agent.settle().await;
    agent.assert_gap("has deleted its log");
    assert_eq!(agent.lines(), ["b", "c", "d", "e"]);

    node.log("app/3.log", &["f"]);
    let mut agent = node.start();
    agent.settle().await;
    agent.assert_gap("2 earlier runs");

    // Only the last run may have had more lines.
    node.delete_pod();
    let mut agent = node.start();
    agent.settle().await;
    agent.assert_gap("has deleted its log");
    assert_eq!(agent.logs.context.sink.ledger().sum(|counts| counts.gaps), 1);
    assert_eq!(node.positions(), 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_pod_of_the_last_agent_is_no_gap() {
    let node = Node::new();
    node.log(LOG, &["sending"]);
    let mut agent = node.start();
    agent.logs.own_uid = Some("1".to_owned());
    agent.settle().await;
    agent.logs.close();
    agent.deliver(true);

    node.delete_pod();
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&[]);
    assert_eq!(node.positions(), 0);
}

#[tokio::test(start_paused = true)]
async fn damaged_rotation_is_a_gap_and_reading_goes_on() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let packed = node.rotate(LOG).with_added_extension("gz");
    node.log_and_rotate(LOG, &["b"]);
    File::options().write(true).open(packed).unwrap().set_len(12).unwrap();
    let mut agent = node.start();

    agent.settle().await;

    agent.assert_gap("truncated");
    assert_eq!(agent.lines(), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn truncated_log_is_read_from_its_start() {
    let node = Node::new();
    node.log(LOG, &["a", "b"]);
    let mut agent = node.start();
    agent.settle().await;

    File::create(node.path(LOG)).unwrap();
    node.log(LOG, &["c"]);
    agent.settle().await;

    agent.assert_complete(&["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn closed_run_that_grows_is_read_on() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    node.log("app/1.log", &["b"]);
    let mut agent = node.start();
    agent.run_for(Duration::from_secs(70)).await;

    node.log(LOG, &["c"]);
    agent.settle().await;

    agent.assert_complete(&["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn tail_and_since_limit_only_the_first_start() {
    for is_tail in [true, false] {
        let node = Node::new();
        node.log_and_rotate(LOG, &["a", "b"]);
        node.log(LOG, &["c"]);
        let since = Timestamp(node.tick());
        node.log(LOG, &["d"]);
        let start =
            if is_tail { Start { tail: Some(1), since: None } } else { Start { tail: None, since: Some(since) } };
        let mut agent = node.start_with(|options| options.start = start).described(POD, "web");
        agent.settle().await;
        agent.assert_complete(&["d"]);

        node.log("app/1.log", &["e", "f"]);
        let mut agent = node.start_with(|options| options.start = start).described(POD, "web");
        agent.settle().await;

        agent.assert_complete(&["e", "f"]);
    }
}
