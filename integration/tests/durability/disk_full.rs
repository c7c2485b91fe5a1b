//! The disk of the data folder is full: pushes are refused with `Retry-After`, everything else
//! works, and pushes are accepted again once space is free. No acknowledged line is lost.
//!
//! The disk is a small tmpfs in a mount namespace, which ends with the process that holds it. Where
//! that is not permitted, the test is skipped; see [`tailwater_integration::skip`].

use std::path::PathBuf;
use std::process::Stdio;

use tailwater_integration::ledger::Selection;
use tailwater_integration::load::{LoadOptions, ServerLoad};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Batch, ServerConfig, eventually};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::{assert_complete, config, note, read_until_marker, shared, wait_for_acknowledged, wal};

const DISK_MB: u64 = 48;

/// A small file system.
struct Disk {
    // Ends the mount namespace and its file system.
    _holder: Child,
    pid: u32,
    /// Mount point within the namespace.
    inside: PathBuf,
    enter: Vec<String>,
}

impl Disk {
    /// Mounts a file system at `at`. The error is the reason why that is not possible.
    async fn mount(at: PathBuf) -> Result<Self, String> {
        std::fs::create_dir_all(&at).map_err(|e| e.to_string())?;
        let script = format!("mount -t tmpfs -o size={DISK_MB}m tmpfs \"$0\" && echo mounted && exec sleep 3600");
        let mut why = String::new();
        for (flags, enter) in [("-m", "-m"), ("-rm", "-m -U --preserve-credentials")] {
            let mut command = Command::new("unshare");
            command.args([flags, "sh", "-c", &script]).arg(&at).kill_on_drop(true);
            let spawned = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
            let mut holder = spawned.map_err(|e| format!("unshare: {e}"))?;
            let pid = holder.id().ok_or("unshare ended")?;
            let mut lines = BufReader::new(holder.stdout.take().ok_or("no stdout")?).lines();
            if lines.next_line().await.ok().flatten().as_deref() == Some("mounted") {
                let flags = enter.split(' ').map(str::to_owned);
                let enter = ["nsenter".to_owned(), format!("--target={pid}")].into_iter().chain(flags).collect();
                return Ok(Self { _holder: holder, pid, inside: at, enter });
            }
            let output = holder.wait_with_output().await.map_err(|e| e.to_string())?;
            why = String::from_utf8_lossy(&output.stderr).into_owned();
        }
        Err(why)
    }

    /// Path of a file from outside the namespace.
    fn file(&self, name: &str) -> PathBuf {
        let inside = self.inside.strip_prefix("/").unwrap();
        PathBuf::from(format!("/proc/{}/root", self.pid)).join(inside).join(name)
    }

    /// Fills the file system except for `leave` bytes.
    fn fill(&self, leave: u64) {
        use std::io::Write as _;
        let mut ballast = std::fs::File::create(self.file("ballast")).unwrap();
        let mut size = 0;
        while ballast.write_all(&[7; 65_536]).is_ok() {
            size += 65_536;
        }
        ballast.set_len(size - leave).unwrap();
    }

    fn free(&self) {
        std::fs::remove_file(self.file("ballast")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_refuses_only_pushes() {
    let yaml = config(&["target_block_mb: 4", "log_memory_mb: 16", &wal("always", 1, 0)]);
    let server_config = ServerConfig::new(&yaml);
    let disk = match Disk::mount(server_config.folder().join("disk")).await {
        Ok(disk) => disk,
        Err(reason) => return tailwater_integration::skip("full_disk_refuses_only_pushes", &reason),
    };
    let server_config = server_config.data_dir(disk.inside.join("data")).runner_command(disk.enter.clone());
    let ledger = shared(4);
    for round in 0..2 {
        let mut server = server_config.start().await;
        assert_complete(&format!("round {round}"), &server, &ledger).await;
        let client = server.client();
        let shape =
            LoadOptions { tenants: vec!["a".to_owned()], prefix: format!("r{round}"), ..LoadOptions::default() };
        let begin = tailwater_integration::now_ns();
        let load = ServerLoad::start(&client, &ledger, &shape, round);
        wait_for_acknowledged(&ledger, 200).await;
        disk.fill(512 << 10);
        // A push that needs more space is refused with `Retry-After`.
        let mut numbers = tailwater_integration::lines::TestRng::new(round);
        eventually("a push to be refused", async || {
            let now = tailwater_integration::now_ns();
            let (batch, receipt) = ledger.lock().push("a", &[(&format!("probe{round}"), now)], 20, &mut numbers);
            let reply = server.tenant("a").push(&batch).await;
            match reply.status {
                204 => ledger.lock().acknowledge(&receipt),
                503 => assert!(!reply.header("retry-after").is_empty(), "{:?} {}", reply.headers, reply.text()),
                _ => panic!("{} {}", reply.status, reply.text()),
            }
            reply.status == 503
        })
        .await;
        server.assert_healthy();
        assert_complete(&format!("round {round}, full"), &server, &ledger).await;
        // A tail opens on a full disk and continues once space is free.
        let start = begin.to_string();
        let params = [("query", crate::LOAD), ("start", start.as_str()), ("limit", "10000000")];
        let mut tail = server.tenant("a").tail(&params).await;
        let head = tail.lines(1).await;
        disk.free();
        let refused_until = ledger.lock().counts().1;
        wait_for_acknowledged(&ledger, 500).await;
        let statuses = load.stop().await;
        assert!(statuses.keys().all(|status| [204, 503].contains(status)), "{statuses:?}");
        assert!(statuses.contains_key(&503), "the pushers were never refused: {statuses:?}");
        note(&format!("round {round}: {refused_until} lines before, answers {statuses:?}"));
        let mut lines = head;
        lines.extend(read_until_marker(&mut tail, &server, &ledger, "a", &format!("z{round}")).await);
        // Lines with timestamps of the day before count as live lines if they arrived after the
        // tail was opened. The tail has no history of that day.
        lines.retain(|line| line.timestamp >= begin);
        let scope = Selection { time: begin..i64::MAX, ..Selection::ALL };
        ledger.lock().assert_exact(&format!("round {round}, tail"), "a", &lines, &scope);
        assert_complete(&format!("round {round}, free again"), &server, &ledger).await;
        if round == 0 {
            server.kill().await;
        } else {
            server.assert_healthy();
        }
    }
    let server = server_config.start().await;
    assert_complete("started again", &server, &ledger).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_and_the_size_limit_free_a_full_disk() {
    const DAY: i64 = 86_400_000_000_000;
    const RETENTION: &str = "compactor: {retention_enabled: true}\nlimits_config: {retention_period: 2d}\n";

    for (yaml, left) in [(RETENTION, 0..1), ("storage: {max_bytes: 100KB}\n", 1200..1700)] {
        let home = ServerConfig::new("");
        let disk = match Disk::mount(home.folder().join("disk")).await {
            Ok(disk) => disk,
            Err(reason) => {
                return tailwater_integration::skip("retention_and_the_size_limit_free_a_full_disk", &reason);
            }
        };
        let data = disk.inside.join("data");
        let server = home.clone().data_dir(&data).runner_command(disk.enter.clone()).start().await;

        let start = tailwater_integration::now_ns() / DAY * DAY - 5 * DAY;
        let mut rng = fastrand::Rng::with_seed(1);
        let mut batch = Batch::new();
        for number in 0..4000 {
            batch = batch.line(crate::LOAD, start + number, &(0..120).map(|_| rng.digit(16)).collect::<String>());
        }
        server.client().push_ok(&batch).await;
        crate::flush(&server.client()).await;
        disk.fill(0);
        assert!(std::fs::write(disk.file("rest"), [7; 65_536]).is_err());
        server.terminate().await;

        let server = ServerConfig::new(yaml).data_dir(&data).runner_command(disk.enter.clone()).start().await;
        eventually("the old lines to be removed", async || {
            let answer = RangeQuery { start, ..RangeQuery::all(crate::LOAD) }.read(&server.client()).await;
            answer.is_ok_and(|answer| answer.warnings.is_empty() && left.contains(&answer.lines.len()))
        })
        .await;
        let line: String = (0..50_000).map(|_| rng.alphanumeric()).collect();
        eventually("room for a push", async || {
            server.client().push(&Batch::one(crate::LOAD, &line)).await.status == 204
        })
        .await;
    }
}
