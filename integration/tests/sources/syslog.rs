//! Syslog from `logger`, rsyslog and plain sockets.

use tailwater_integration::collector::{ALL, Process, Project, texts, wait_for_entries};
use tailwater_integration::docker::{requires, sh, system_project};
use tailwater_integration::push::rfc3339;
use tailwater_integration::{eventually, now_ns, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::docker::{assert_numbers, finish, stream};
use crate::support::Setup;

const LISTEN: &str = "syslog:udp://127.0.0.1:0 syslog:tcp://127.0.0.1:0";
const HEAD: &str = "<14>1 - vm shop - - - ";

async fn port(stream: &Process, scheme: &str) -> u16 {
    let prefix = format!("listening on {scheme}://127.0.0.1:");
    let port = || stream.stderr().split_once(&prefix)?.1.split_once(|c: char| !c.is_ascii_digit())?.0.parse().ok();
    stream.wait_until(&prefix, |_| port().is_some()).await;
    port().unwrap()
}

async fn send_tcp(stream: &Process, text: &str) -> TcpStream {
    let mut connection = TcpStream::connect(("127.0.0.1", port(stream, "tcp").await)).await.unwrap();
    connection.write_all(text.as_bytes()).await.unwrap();
    connection
}

async fn send_udp(stream: &Process, text: &str) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(text.as_bytes(), ("127.0.0.1", port(stream, "udp").await)).await.unwrap();
}

fn counted(text: &str) -> String {
    format!("{} {HEAD}{text}", HEAD.len() + text.len())
}

#[tokio::test]
async fn counted_and_plain_frames_share_a_connection() {
    let project = Project::new();
    let stream = stream(&project, LISTEN);
    let frames =
        [counted("one"), format!("{HEAD}two\n"), counted("three\n"), counted("für\nfour"), counted("five")].concat();
    // The first part ends inside the length of the last frame.
    let (first, rest) = frames.split_at(frames.len() - counted("five").len() + 1);
    let mut connection = send_tcp(&stream, first).await;
    stream.wait_for_stdout("four").await;
    connection.write_all(rest.as_bytes()).await.unwrap();
    let found = wait_for_entries(&stream.server().await, ALL, 5).await;
    assert_eq!(texts(&found), ["one", "two", "three", "für\nfour", "five"]);
}

#[tokio::test]
async fn half_a_frame_is_dropped_and_counted() {
    let project = Project::new();
    let mut stream = stream(&project, LISTEN);
    drop(send_tcp(&stream, &format!("{}99 {HEAD}half", counted("whole"))).await);
    stream.wait_for_stderr("dropped").await;
    stream.wait_for_stdout("whole").await;
    assert_eq!(stream.stop("INT").await, 1);
    assert_eq!(stream.lines(), ["whole"]);
}

#[tokio::test]
async fn leading_digits_and_a_missing_newline_lose_nothing() {
    let project = Project::new();
    let mut stream = stream(&project, LISTEN);
    drop(send_tcp(&stream, &format!("{HEAD}failed:\n2026-12-26 detail\n404 not found\n{HEAD}last")).await);
    stream.wait_for_stdout("last").await;
    assert_eq!(stream.stop("INT").await, 0);

    let mut lines = stream.lines();
    lines.sort();
    assert_eq!(lines, ["2026-12-26 detail", "404 not found", "failed:", "last"]);
}

#[tokio::test]
async fn counters_of_a_switch_share_one_stream() {
    let project = Project::new();
    let stream = stream(&project, LISTEN);
    let sent = [30, 31].map(|counter| format!("{counter}: sw1: *Mar  1 1993 00:20:10.123 UTC: %SYS-5-CONFIG_I: saved"));
    for text in &sent {
        send_udp(&stream, &format!("<189>{text}")).await;
    }

    let labels = serde_json::json!({"job": "syslog", "host": "sw1", "service_name": "syslog", "facility": "local7"});
    for (entry, text) in wait_for_entries(&stream.server().await, ALL, 2).await.iter().zip(&sent) {
        assert_eq!(serde_json::json!(entry.labels), labels);
        assert_eq!([entry.line.as_str(), entry.meta("sender_time")], [text, "1993-03-01T00:20:10.123Z"]);
    }
}

#[tokio::test]
async fn other_zones_get_the_time_of_arrival() {
    let project = Project::new().env("TZ", "UTC0");
    let stream = stream(&project, LISTEN);
    let before = now_ns();
    for zone in ["CET-1", "EST5", "IST-5:30"] {
        send_udp(&stream, &sh(&project, &format!("TZ={zone} date '+<30>%b %e %T r1 dnsmasq[1]: %FT%TZ'")).await).await;
    }

    for entry in wait_for_entries(&stream.server().await, ALL, 3).await {
        assert!((before..now_ns()).contains(&entry.timestamp), "{entry:?}");
        assert_eq!(entry.meta("sender_time"), entry.line);
    }
}

#[tokio::test]
async fn backlog_keeps_its_times_unless_the_server_refuses_them() {
    // The proxy hides the number of refused lines, which Loki does not give either.
    let setup = Setup::new().await;
    send_backlog(&setup, &setup.url, 20).await;
    let setup = Setup::new().await;
    send_backlog(&setup, &setup.server.url(), 2).await;
}

/// Sends a backlog from 20 to `last` hours ago, and two messages of a clock that was set back.
async fn send_backlog(setup: &Setup, url: &str, last: i64) {
    const HOUR: i64 = 3_600_000_000_000;
    let args = ["agent", "--addr", url, "syslog:tcp://127.0.0.1:0"];
    let now = now_ns() / 1_000_000_000 * 1_000_000_000;
    let message = |app: &str, hours: i64| format!("<14>1 {} vm {app} - - - {hours}\n", rfc3339(now - hours * HOUR));

    let mut agent = setup.project.spawn(&args);
    send_tcp(&agent, &message("reset", 0)).await;
    setup.wait_for(1).await;
    assert_eq!(agent.stop("TERM").await, 0);

    // This run cannot know that the server has a later entry of `reset`.
    let mut agent = setup.project.spawn(&args);
    let backlog =
        [message("relay", 20), message("reset", 4), message("reset", 3), message("relay", last), message("new", 0)];
    send_tcp(&agent, &backlog.concat()).await;
    setup.wait_for(6).await;
    assert_eq!(agent.stop("TERM").await, 0, "{}", agent.stderr());

    let stored = setup.stored().await;
    assert_eq!(texts(&stored), ["20", &last.to_string(), "0", "0", "4", "3"]);
    assert_eq!([stored[0].timestamp, stored[1].timestamp / 10 * 10], [now - 20 * HOUR, now - last * HOUR]);
    assert!(stored[4].timestamp > now && stored[4].meta("sender_time")[..19] == rfc3339(now - 4 * HOUR)[..19]);
}

#[tokio::test]
async fn traces_are_joined_per_sender_and_program() {
    let setup = Setup::new().await;
    let agent = setup.agent(&["syslog:tcp://127.0.0.1:0", "--multiline"]);
    let messages = [
        "<11>1 - a shop - - - java.io.IOException: a",
        "<11>1 - b shop - - - java.io.IOException: b",
        "<11>1 - a cron - - - done",
        "<11>1 - a shop - - - #011at A.run(A.java:1)",
        "<11>1 - b shop - - - \tat B.run(B.java:1)",
        "\tat B.main(B.java:2)\n",
    ];
    let _connection = send_tcp(&agent, &messages.join("\n")).await;

    let first = "java.io.IOException: a\n\tat A.run(A.java:1)";
    let second = "java.io.IOException: b\n\tat B.run(B.java:1)\n\tat B.main(B.java:2)";
    assert_eq!(texts(&setup.wait_for(3).await), [first, second, "done"]);
}

#[tokio::test]
async fn encodings_apply_to_messages() {
    for (flag, bytes, text) in [("auto", &b"Gr\xf6\xdfe"[..], "Größe"), ("cp1251", b"\xf1\xe1\xee\xe9", "сбой")] {
        let project = Project::new();
        let mut stream = stream(&project, &format!("{LISTEN} --encoding {flag}"));
        let mut connection = send_tcp(&stream, &format!("{HEAD}é\n{HEAD}")).await;
        connection.write_all(&[bytes, b"\n"].concat()).await.unwrap();
        assert_eq!(finish(&mut stream, 2).await, ["é", text]);
    }
}

#[tokio::test]
async fn bad_length_closes_only_its_connection() {
    let project = Project::new();
    let stream = stream(&project, LISTEN);
    let mut good = send_tcp(&stream, &counted("1")).await;
    for length in ["2000000 ", "99999999999999999999999 "] {
        let mut bad = send_tcp(&stream, &format!("{length}{HEAD}bad\n")).await;
        assert_eq!(within("the connection to close", bad.read(&mut [0])).await.unwrap_or(0), 0);
    }
    stream.wait_for_stderr("length").await;
    good.write_all(counted("2").as_bytes()).await.unwrap();
    stream.wait_for_stdout("2\n").await;
    assert_numbers(&stream.lines(), 1..=2);
}

#[tokio::test]
async fn header_becomes_labels_and_metadata() {
    let project = Project::new();
    let stream = stream(&project, LISTEN);
    let (server, before) = (stream.server().await, now_ns());
    send_udp(&stream, "<131>1 2001-01-02T15:04:05Z vm shop 42 ORDER [demo@32473 user=\"a\\\"b\"] \u{feff}a#012b").await;
    let entry = wait_for_entries(&server, ALL, 1).await.remove(0);
    assert_eq!(entry.line, "a#012b");
    let labels =
        serde_json::json!({"job": "syslog", "host": "vm", "service_name": "shop", "app": "shop", "facility": "local0"});
    assert_eq!(serde_json::json!(entry.labels), labels);
    assert_eq!(
        ["level", "pid", "msgid", "demo_32473_user"].map(|name| entry.meta(name)),
        ["error", "42", "ORDER", "a\"b"]
    );
    assert!(entry.timestamp >= before && entry.meta("sender_time").starts_with("2001-01-02T15:04:05"), "{entry:?}");

    let bare = format!("no header: {}", "x".repeat(9_000));
    send_udp(&stream, &bare).await;
    let entry = wait_for_entries(&server, r#"{facility="user"}"#, 1).await.remove(0);
    assert_eq!((&entry.line, entry.meta("level")), (&bare, "info"));
}

#[tokio::test]
async fn rfc_3164_time_is_local_in_nearest_year() {
    let project = Project::new().env("TZ", "JST-9");
    if !requires(&project, "GNU date", "date -d '1 day ago'").await {
        return;
    }
    let stream = stream(&project, LISTEN);
    // One of the distant dates is in another year, like December's message in January.
    for (app, date, text) in
        [("near", "1 minute ago", "%s"), ("far", "12:00 180 days ago", "%F"), ("far", "12:00 180 days", "%F")]
    {
        let message = sh(&project, &format!("date -d '{date}' '+<14>%b %e %T vm {app}[7]: {text}'")).await;
        send_udp(&stream, &message).await;
    }
    for entry in wait_for_entries(&stream.server().await, ALL, 3).await {
        match entry.label("app") {
            "near" => assert_eq!(entry.timestamp.to_string(), format!("{}000000000", entry.line)),
            _ => assert!(entry.meta("sender_time").starts_with(&entry.line), "{entry:?}"),
        }
    }
}

#[tokio::test]
async fn logger_is_understood_in_every_form() {
    let project = system_project();
    if !requires(&project, "logger of util-linux", "logger --version").await {
        return;
    }
    let stream = stream(&project, &format!("{LISTEN} syslog:unix://{}", project.path("log.sock").display()));
    stream.wait_for_stderr("listening on unix://").await;
    let udp = format!("-n 127.0.0.1 --udp -P {}", port(&stream, "udp").await);
    let tcp = format!("-n 127.0.0.1 --tcp -P {}", port(&stream, "tcp").await);
    let mut forms = vec!["-u log.sock".to_owned()];
    for transport in [format!("{tcp} --octet-count"), tcp, udp] {
        forms.extend(["--rfc3164", "--rfc5424"].map(|format| format!("{transport} {format}")));
    }
    for (number, form) in forms.iter().enumerate() {
        // Equal messages with the same time are separate entries.
        sh(&project, &format!(r"printf 'a: b\na: b\n' | logger {form} -t app{number} -i -p mail.warning")).await;
        let query = format!(r#"{{app="app{number}", facility="mail"}} | level="warn" | pid > 0"#);
        assert_eq!(texts(&wait_for_entries(&stream.server().await, &query, 2).await), ["a: b"; 2], "{form}");
    }
}

#[tokio::test]
async fn rsyslog_is_understood_in_every_form() {
    for (scheme, options) in [
        ("udp", ""),
        ("tcp", r#"template="RSYSLOG_ForwardFormat""#),
        ("tcp", r#"template="RSYSLOG_SyslogProtocol23Format" TCP_Framing="octet-counted""#),
    ] {
        let project = system_project();
        // AppArmor may keep rsyslog from reading the folder.
        project.write("rsyslog.conf", "*.* /dev/null\n");
        if !requires(&project, "rsyslogd and logger", "rsyslogd -N1 -f rsyslog.conf && logger --version").await {
            return;
        }
        let mut stream = stream(&project, LISTEN);
        let (socket, port) = (project.path("log.sock"), port(&stream, scheme).await);
        let config = format!(
            r#"global(localHostname="vm" processInternalMessages="on" net.enableDNS="off")
            module(load="imuxsock" SysSock.Name={socket:?})
            user.* action(type="omfwd" target="127.0.0.1" port="{port}" protocol="{scheme}" {options})"#
        );
        project.write("rsyslog.conf", config);
        let _rsyslog = Process::spawn(project.program("rsyslogd").args(["-n", "-iNONE", "-f", "rsyslog.conf"]));
        eventually("rsyslog to listen", async || socket.exists()).await;
        sh(&project, "seq 100 | logger -u log.sock -t shop -p user.err").await;
        wait_for_entries(&stream.server().await, r#"{app="shop", host="vm"} | level="error""#, 100).await;

        sh(&project, r"printf 'a.Error: b\n\tat A.b(A.java:1)\n' | logger -u log.sock -t java -p user.err").await;
        let trace = wait_for_entries(&stream.server().await, r#"{app="java"}"#, 1).await;
        assert_eq!(texts(&trace), ["a.Error: b\n\tat A.b(A.java:1)"]);

        // The first lines are printed by time, and the trace may be of the same second.
        let mut printed = finish(&mut stream, 102).await;
        printed.retain(|line| !trace[0].line.lines().any(|of_trace| of_trace == line));
        assert_numbers(&printed, 1..=100);
    }
}

#[tokio::test]
async fn taken_port_is_reported_and_ends_nothing() {
    let project = Project::new();
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = stream(&project, &format!("syslog:tcp://{} syslog:udp://127.0.0.1:0", taken.local_addr().unwrap()));
    stream.wait_for_stderr("in use").await;
    send_udp(&stream, "still here").await;
    stream.wait_for_stdout("still here").await;
}
