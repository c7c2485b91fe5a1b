//! The real `journalctl` over journal files of the test, and over a journald in its own namespace.

use tailwater_integration::collector::{ALL, Process, Project, entries, texts, wait_for_entries};
use tailwater_integration::docker::{requires, sh, system_project};
use tailwater_integration::{Server, eventually, now_ns};

use crate::docker::{assert_numbers, finish, read_once, stream, stream_in_shell};

const IMPORT: &str = "/lib/systemd/systemd-journal-remote";
const BOOT: &str = "5c9a6c1d4a8e4f0b9c1d2e3f4a5b6c7d";

/// Journal files in the folder `logs` of a project.
struct Journal {
    project: Project,
    /// Time of the last entry, in microseconds since 1970.
    time: i64,
    /// Entries in the export format that are not in a file yet.
    pending: Vec<u8>,
}

impl Journal {
    async fn new() -> Option<Self> {
        let journal = Self { project: system_project(), time: now_ns() / 1_000 - 60_000_000, pending: Vec::new() };
        let check = format!("journalctl --version && {IMPORT} --version");
        requires(&journal.project, "journalctl and systemd-journal-remote", &check).await.then_some(journal)
    }

    /// Adds an entry. `fields` are separated by spaces, and an empty message is left out.
    fn add(&mut self, fields: &str, message: impl AsRef<[u8]>) {
        self.time += 1;
        let (time, message) = (self.time, message.as_ref());
        let head = format!("__REALTIME_TIMESTAMP={time} __MONOTONIC_TIMESTAMP={time} _BOOT_ID={BOOT} {fields} ");
        self.pending.extend(head.replace(' ', "\n").bytes());
        if !message.is_empty() {
            self.pending.extend([b"MESSAGE\n", &(message.len() as u64).to_le_bytes()[..], message, b"\n"].concat());
        }
        self.pending.push(b'\n');
    }

    /// Adds numbered entries of the unit `api`, each followed by one of `db`, and saves them.
    async fn add_numbers(&mut self, file: &str, numbers: std::ops::RangeInclusive<usize>) {
        for number in numbers {
            self.add("_SYSTEMD_UNIT=api.service", number.to_string());
            self.add("_SYSTEMD_UNIT=db.service", "db");
        }
        self.save(file).await;
    }

    async fn save(&mut self, file: &str) {
        self.project.write("export", std::mem::take(&mut self.pending));
        sh(&self.project, &format!(r#"mkdir -p logs; {IMPORT} -o "$PWD/logs/{file}.journal" export"#)).await;
    }
}

#[tokio::test]
async fn cursor_with_unit_filter_resumes_and_reports_gaps() {
    let Some(mut journal) = Journal::new().await else { return };
    let args = "journal:api --journal-directory logs --state state";
    journal.add_numbers("old", 1..=30).await;
    assert_numbers(&finish(&mut stream(&journal.project, args), 10).await, 21..=30);

    journal.add_numbers("old", 31..=60).await;
    let mut second = stream(&journal.project, args);
    assert_numbers(&finish(&mut second, 30).await, 31..=60);
    assert!(!second.stderr().contains("may be missing"));

    // `--after-cursor` of systemd 252 would drop line 71, because the cursor's entry is gone.
    std::fs::remove_file(journal.project.path("logs/old.journal")).unwrap();
    journal.add_numbers("new", 71..=100).await;
    let mut third = stream(&journal.project, args);
    third.wait_for_stdout("100\n").await;
    third.wait_for_stderr("may be missing").await;
    assert_numbers(&third.lines(), 71..=100);
    third.stop("INT").await;
}

#[tokio::test]
async fn long_and_binary_messages_arrive() {
    let Some(mut journal) = Journal::new().await else { return };
    let long = "x".repeat(9_000);
    for message in [long.as_bytes(), b"\x1b[31mred\x1b[0m", b"bad \xff byte", b"two\nlines", b"", b"end"] {
        journal.add("SYSLOG_IDENTIFIER=app SYSLOG_IDENTIFIER=twice", message);
    }
    journal.save("all").await;
    let stream = stream(&journal.project, "journal --journal-directory logs --no-multiline");
    let found = wait_for_entries(&stream.server().await, r#"{service_name=~"app|twice"} |~ ".""#, 5).await;
    assert_eq!(texts(&found), [&long, "\x1b[31mred\x1b[0m", "bad \u{fffd} byte", "two\nlines", "end"]);
}

#[tokio::test]
async fn fields_become_labels_levels_and_filters() {
    let Some(mut journal) = Journal::new().await else { return };
    for priority in 0..=7 {
        let fields = "_SYSTEMD_UNIT=api.service SYSLOG_IDENTIFIER=node _PID=42 _TRANSPORT=stdout";
        journal.add(&format!("{fields} PRIORITY={priority}"), priority.to_string());
    }
    journal.add("SYSLOG_IDENTIFIER=sudo PRIORITY=6", "8");
    journal.save("all").await;
    let stream = stream(&journal.project, "journal --journal-directory logs");
    let found = wait_for_entries(&stream.server().await, ALL, 9).await;
    let levels: Vec<_> = found.iter().map(|entry| entry.meta("level")).collect();
    assert_eq!(levels, ["fatal", "fatal", "fatal", "error", "warn", "info", "info", "debug", "info"]);
    let labels = ["job", "service_name", "unit", "syslog_identifier"].map(|name| found[0].label(name));
    assert_eq!(labels, ["systemd-journal", "api", "api.service", "node"]);
    assert_eq!(["pid", "transport", "boot_id"].map(|name| found[0].meta(name)), ["42", "stdout", BOOT]);
    assert_eq!((found[8].label("service_name"), found[8].timestamp), ("sudo", journal.time * 1_000));

    for (args, numbers) in [
        ("journal:identifier=sudo", 8..=8),
        ("journal:priority=3", 0..=3),
        ("journal -l warn", 0..=4),
        ("journal:api --tail 2", 6..=7),
        ("journal --since 1h", 0..=8),
    ] {
        assert_numbers(&read_once(&journal.project, &format!("{args} --journal-directory logs")).await, numbers);
    }
    assert!(read_once(&journal.project, "journal --since 10s --journal-directory logs").await.is_empty());
}

const STDOUT: &str = "_TRANSPORT=stdout PRIORITY=6";
const DOCKER: &str = "_SYSTEMD_UNIT=docker.service _TRANSPORT=journal _PID=9 CONTAINER_ID=5c9a6c1d4a8e \
                      SYSLOG_IDENTIFIER=5c9a6c1d4a8e CONTAINER_NAME=web";

#[tokio::test]
async fn default_priority_yields_to_the_level_of_the_line() {
    let Some(mut journal) = Journal::new().await else { return };
    let cases = [
        (STDOUT.to_owned(), "level=error msg=failed", "error"),
        (STDOUT.to_owned(), "DEBUG cache hit", "debug"),
        (STDOUT.to_owned(), "plain", "info"),
        ("_TRANSPORT=stdout PRIORITY=5".to_owned(), "level=error msg=chosen", "info"),
        ("_TRANSPORT=syslog PRIORITY=6".to_owned(), "level=error msg=sent", "info"),
        (format!("{DOCKER} PRIORITY=6"), "WARN slow", "warn"),
        (format!("{DOCKER} PRIORITY=3"), "level=info msg=stderr", "info"),
    ];
    for (fields, message, _) in &cases {
        journal.add(fields, message);
    }
    journal.save("all").await;

    let stream = stream(&journal.project, "journal --journal-directory logs");
    let found = wait_for_entries(&stream.server().await, ALL, cases.len()).await;
    for (entry, (_, message, level)) in found.iter().zip(&cases) {
        assert_eq!([&entry.line, entry.meta("level")], [*message, *level]);
    }
    let warnings = read_once(&journal.project, "journal --journal-directory logs -l warn").await;
    assert_eq!(warnings, ["level=error msg=failed", "WARN slow"]);
}

#[tokio::test]
async fn traces_and_long_lines_hold_together_between_other_units() {
    let Some(mut journal) = Journal::new().await else { return };
    let trace = ["java.lang.IllegalStateException: no card", "\tat shop.Pay.run(Pay.java:10)", "\tat shop.Main.main"];
    let pieces = [r#"{"level":"warn","#, r#""msg":"#, r#""long"}"#];
    journal.add(&format!("{DOCKER} PRIORITY=6 CONTAINER_PARTIAL_ORDINAL=3"), "end");
    for (index, (frame, piece)) in trace.iter().zip(pieces).enumerate() {
        journal.add(&format!("{STDOUT} _SYSTEMD_UNIT=api.service _PID=1000"), frame);
        journal.add(&format!("{DOCKER} PRIORITY=6 CONTAINER_PARTIAL_MESSAGE={}", index < 2), piece);
        journal.add(&format!("{DOCKER} PRIORITY=3"), index.to_string());
    }
    journal.save("all").await;

    let stream = stream(&journal.project, "journal --journal-directory logs");
    let found = wait_for_entries(&stream.server().await, ALL, 6).await;
    assert_eq!(texts(&found), ["[cut] … end", &trace.join("\n"), &pieces.concat(), "0", "1", "2"]);
    assert_eq!([found[1].meta("level"), found[2].meta("level")], ["error", "warn"]);
}

#[tokio::test]
async fn instances_become_metadata_unless_the_state_is_older() {
    let Some(mut journal) = Journal::new().await else { return };
    let server = Server::start().await;
    let url = server.url();
    let args = ["agent", "journal", "--journal-directory=logs", "--no-follow", "--state=state", "--addr", &url];
    let send = async |journal: &mut Journal, file: &str| {
        journal.add("_SYSTEMD_UNIT=check@19-10.0.0.1:9200-10.0.0.2:5.service", file);
        journal.add("_SYSTEMD_UNIT=session-42.scope", file);
        journal.add(DOCKER, file);
        journal.save(file).await;
        journal.project.run(&args, 0).await;
        entries(&server.client(), &format!("{ALL} |= {file:?}")).await
    };

    let found = send(&mut journal, "new").await;
    let names = found.iter().map(|entry| [entry.label("service_name"), entry.label("unit"), entry.meta("instance")]);
    let expected = [
        ["check", "check@.service", "19-10.0.0.1:9200-10.0.0.2:5"],
        ["session", "session.scope", "42"],
        ["web", "docker.service", ""],
    ];
    assert_eq!(Vec::from_iter(names), expected);
    assert_eq!([found[2].label("syslog_identifier"), found[2].meta("container_id")], ["", "5c9a6c1d4a8e"]);

    sh(&journal.project, r#"sed -i 's/,"naming":"grouped"//' state"#).await;
    let found = send(&mut journal, "old").await;
    let services = Vec::from_iter(found.iter().map(|entry| entry.label("service_name")));
    assert_eq!(services, ["check@19-10.0.0.1:9200-10.0.0.2:5", "session-42.scope", "docker"]);
}

#[tokio::test]
async fn kernel_and_containers_are_selected_and_unknown_units_reported() {
    let Some(mut journal) = Journal::new().await else { return };
    journal.add("_TRANSPORT=kernel SYSLOG_IDENTIFIER=kernel", "boot");
    journal.add(DOCKER, "ready");
    journal.save("all").await;

    assert_eq!(read_once(&journal.project, "journal:kernel --journal-directory logs").await, ["boot"]);
    assert_eq!(read_once(&journal.project, "journal:container=web --journal-directory logs").await, ["ready"]);
    let run =
        journal.project.run(&["stream", "journal:web,docker", "--journal-directory=logs", "--no-follow"], 0).await;
    assert!(run.stderr().contains("the unit web has no entries"), "{}", run.stderr());
    assert!(!run.stderr().contains("the unit docker"), "{}", run.stderr());
}

/// Runs a journald that sees neither the machine's journal nor the kernel's messages. Its sockets
/// are in the folder `sockets`.
const JOURNALD: &str = r"
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
mkdir -p sockets /run/systemd/journal /run/systemd/journald.conf.d
mount --bind sockets /run/systemd/journal
printf '[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=\n' > /run/systemd/journald.conf.d/test.conf
exec setpriv --pdeathsig KILL /lib/systemd/systemd-journald
";

#[tokio::test]
async fn live_journal_survives_rotation_and_killed_journalctl() {
    let project = system_project();
    let check = "unshare --mount --net test -x /lib/systemd/systemd-journald -a -s /etc/machine-id && command -v pgrep";
    if !requires(&project, "root, journald with a machine ID, and pgrep", check).await {
        return;
    }
    let journald = Process::spawn(project.program("unshare").args(["--mount", "--net", "sh", "-ec", JOURNALD]));
    eventually("journald to listen", async || project.folder().join("sockets/io.systemd.journal").exists()).await;
    let enter = format!("nsenter --target {} --mount --wd", journald.pid());
    let log = "logger --socket-errors=on -u sockets/dev-log -t shop";
    sh(&project, &format!("{log} 0; {enter} journalctl --sync")).await;

    let mut stream = stream_in_shell(&project, &enter, "journal:identifier=shop");
    stream.wait_for_stdout("0\n").await;
    sh(&project, &format!("seq 100 | {log}; {enter} journalctl --rotate; seq 101 200 | {log}")).await;
    stream.wait_for_stdout("200\n").await;
    sh(&project, &format!("kill -KILL $(pgrep --parent {}); seq 201 300 | {log}", stream.pid())).await;
    assert_numbers(&finish(&mut stream, 301).await, 0..=300);
    assert!(!stream.stderr().contains("may be missing"));

    // journald cuts the lines of a unit's output at 48 KiB.
    let long = format!("level=error msg={}", "x".repeat(120_000));
    project.write("output", format!("{long}\nlevel=info msg=hidden\nlevel=warn msg=last\n"));
    let mut stream = stream_in_shell(&project, &enter, "journal:identifier=unit -l warn");
    sh(&project, &format!("{enter} systemd-cat -t unit <output")).await;
    assert_eq!(finish(&mut stream, 2).await, [&long, "level=warn msg=last"]);
}

#[tokio::test]
async fn missing_journalctl_is_explained() {
    let project = Project::new();
    let project = project.clone().env("PATH", project.folder());
    let stream = project.run(&["stream", "journal", "--journal-directory", ".", "--no-follow"], 1).await;
    assert!(stream.stderr().contains("journalctl"));
}
