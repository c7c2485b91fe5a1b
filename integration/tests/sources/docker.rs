//! Containers of a real engine. The server merges repeated lines, so repeats are looked for in the
//! output of `stream`.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;

use tailwater_integration::collector::{ALL, Process, Project, entries, texts, wait_for_entries};
use tailwater_integration::docker::{Engine, is_podman, requires, sh};
use tailwater_integration::skips::lacks;
use tailwater_integration::{Server, binary};

const GAP: &str = "may be missing";

/// Starts `stream` with raw output. `args` are separated by spaces.
pub(crate) fn stream(project: &Project, args: &str) -> Process {
    project.spawn(&["stream", "-o", "raw"].into_iter().chain(args.split_whitespace()).collect::<Vec<_>>())
}

/// Waits for `count` printed lines, ends the command, and returns all that it has printed.
pub(crate) async fn finish(stream: &mut Process, count: usize) -> Vec<String> {
    stream.wait_until(&format!("{count} lines"), |stream| stream.stdout().lines().count() >= count).await;
    assert_eq!(stream.stop("INT").await, 0);
    stream.lines()
}

/// Returns the present lines of sources, as their first run prints them.
pub(crate) async fn read_once(project: &Project, args: &str) -> Vec<String> {
    let state = tempfile::tempdir().unwrap();
    let mut stream = stream(&project.clone().env("XDG_STATE_HOME", state.path()), &format!("--no-follow {args}"));
    assert_eq!(stream.exit_code().await, 0);
    stream.lines()
}

pub(crate) fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

/// Checks that the lines are the numbers of a range, each once and in order.
#[track_caller]
pub(crate) fn assert_numbers(lines: &[impl AsRef<str>], numbers: std::ops::RangeInclusive<usize>) {
    for (line, number) in lines.iter().zip(numbers.clone()) {
        assert_eq!(line.as_ref(), number.to_string());
    }
    assert_eq!(lines.len(), numbers.count());
}

/// Starts `stream docker`, and waits until it has listed the containers. Its first line is `0`.
async fn stream_all(engine: &Engine) -> Process {
    engine.run("--name first", "echo 0; sleep 999").await;
    let stream = stream(&engine.project, "docker");
    stream.wait_for_stdout("0\n").await;
    stream
}

#[tokio::test]
async fn rotation_delivers_40000_lines_exactly_once() {
    let Some(engine) = Engine::start_docker("max-file").await else { return };
    let mut stream = stream_all(&engine).await;
    // The engine keeps at least 7,000 lines. The container is at most 5,000 ahead of the reader.
    let script = "for i in $(seq 0 39); do [ $i -lt 5 ] || await $((i - 4)); seq $((i * 1000 + 1)) $((i + 1))000; done";
    engine.run("--log-opt max-size=300k --log-opt max-file=3", script).await;
    for thousands in 1..=40 {
        stream.wait_for_stdout(&format!("\n{thousands}000\n")).await;
        engine.open(&thousands.to_string());
    }
    assert_numbers(&stream.lines(), 0..=40_000);
    assert_numbers(&texts(&wait_for_entries(&stream.server().await, ALL, 40_001).await), 0..=40_000);
    assert_numbers(&finish(&mut stream, 40_001).await, 0..=40_000);
    assert!(!stream.stderr().contains(GAP));
}

#[tokio::test]
async fn short_lived_containers_deliver_their_line() {
    let Some(engine) = Engine::start().await else { return };
    let mut stream = stream_all(&engine).await;
    for number in 1..=20 {
        engine.run("", &format!("echo {number}")).await;
    }
    assert_eq!(sorted(finish(&mut stream, 21).await), sorted((0..=20).map(|number| number.to_string()).collect()));
    assert!(stream.stderr().contains("container started"));
    assert!(!stream.stderr().contains(GAP));
}

#[tokio::test]
async fn long_lines_are_joined_without_timestamps() {
    let Some(engine) = Engine::start().await else { return };
    let stream = stream_all(&engine).await;
    let half = "head -c 20000 /dev/zero | tr '\\0' x";
    engine.run("--name pipes", &format!("{half}; echo between >&2; await seen; {half}; echo; echo end")).await;
    engine.run("--name terminal -t", &format!("{half}; {half}; echo; echo end >&2")).await;
    // The engine cuts this line inside characters. The driver `json-file` would damage them.
    let driver = if is_podman() { "k8s-file" } else { "local" };
    engine.run(&format!("--name euros --log-driver {driver}"), "printf '€%.0s' $(seq 40000); echo; echo end").await;
    stream.wait_for_stdout("between\n").await;
    engine.open("seen");
    for (name, character) in [("pipes", "x"), ("terminal", "x"), ("euros", "€")] {
        let query = format!(r#"{{container="{name}", stream="stdout"}}"#);
        let found = wait_for_entries(&stream.server().await, &query, 2).await;
        let shapes: Vec<_> =
            texts(&found).iter().map(|line| (line.chars().count(), line.replace(character, ""))).collect();
        assert_eq!(shapes, [(40_000, String::new()), (3, "end".to_owned())], "{name}");
    }
}

#[tokio::test]
async fn cuts_inside_characters_and_tails_keep_lines_whole() {
    let Some(engine) = Engine::start_docker("json-file").await else { return };
    for (name, flags) in [("pipes", ""), ("terminal", "-t")] {
        let script = "echo first; echo second; printf '€%.0s' $(seq 20000); echo; echo end";
        engine.run(&format!("--name {name} {flags}"), script).await;
        engine.sh(&format!("docker wait {name}")).await;

        // The engine has replaced each byte of the characters that its cuts divide.
        let expected = ["first".to_owned(), "second".to_owned(), "€".repeat(20_000), "end".to_owned()];
        for (start, count) in [("--from-start", 4), ("--tail 2", 2), ("--tail 3", 3)] {
            let lines = read_once(&engine.project, &format!("docker:{name} {start}")).await;
            let repaired = Vec::from_iter(lines.iter().map(|line| line.replace(&"\u{fffd}".repeat(3), "€")));
            assert!(
                repaired == expected[4 - count..],
                "{name} {start}: {:?}",
                Vec::from_iter(lines.iter().map(String::len))
            );
        }
    }
}

#[tokio::test]
async fn restarts_keep_unfinished_lines_apart() {
    let Some(engine) = Engine::start().await else { return };
    let mut stream = stream_all(&engine).await;
    let script = "read n < /project/n; echo $((n + 2)) > /project/n; echo $n; await seen; printf $((n + 1)); exit 1";
    engine.project.write("n", "1\n");
    engine.run("--name api --restart on-failure:3", script).await;
    stream.wait_for_stdout("1\n").await;
    engine.open("seen");
    stream.wait_for_stderr("restarted (exit code 1)").await;
    assert_numbers(&finish(&mut stream, 9).await, 0..=8);
    assert!(!stream.stderr().contains(GAP));
    // Here all runs arrive on one connection.
    assert_numbers(&read_once(&engine.project, "docker:api --from-start").await, 1..=8);
}

#[tokio::test]
async fn engine_restart_leaves_no_gap_or_repeat() {
    let Some(mut engine) = Engine::start().await else { return };
    let mut stream = stream_all(&engine).await;
    engine.run("--name api", "if [ -e /project/again ]; then seq 101 200; else seq 100; fi; sleep 999").await;
    stream.wait_for_stdout("\n100\n").await;
    engine.stop();
    stream.wait_for_stderr("Docker engine at").await;
    engine.open("again");
    engine.restart(&[]).await;
    engine.sh("docker start api").await;
    stream.wait_for_stdout("\n200\n").await;
    engine.run("", "seq 201 300").await;
    assert_numbers(&finish(&mut stream, 301).await, 0..=300);
    assert!(!stream.stderr().contains(GAP));
}

#[tokio::test]
async fn killed_agent_leaves_no_gap_or_repeat() {
    let Some(engine) = Engine::start().await else { return };
    let server = Server::start().await;
    let script = "for i in 0 1 2; do await $i; seq $((i * 500 + 1)) $((i * 500 + 500)); echo same >&2; done; sleep 999";
    engine.run("", script).await;
    let args = ["agent", "docker", "--from-start", "--state", "state", "--addr", &server.url()];
    // The second run saves its position, the others are killed at any point.
    for (round, signal) in ["KILL", "TERM", "KILL"].into_iter().enumerate() {
        engine.open(&round.to_string());
        let mut agent = engine.project.spawn(&args);
        wait_for_entries(&server.client(), ALL, (round + 1) * 501).await;
        agent.stop(signal).await;
        assert!(!agent.stderr().contains(GAP));
    }
    engine.project.run(&[&args[..], &["--no-follow"]].concat(), 0).await;
    assert_numbers(&texts(&entries(&server.client(), r#"{stream="stdout"}"#).await), 1..=1_500);
    assert_eq!(texts(&entries(&server.client(), r#"{stream="stderr"}"#).await), ["same"; 3]);
}

#[tokio::test]
async fn next_run_reads_containers_that_ended_meanwhile() {
    let Some(engine) = Engine::start().await else { return };
    engine.run("--name known", "seq 5; await away; seq 101 150").await;
    assert_numbers(&finish(&mut stream(&engine.project, "docker --state state"), 5).await, 1..=5);
    engine.open("away");
    engine.run("--name new", "seq 151 200").await;
    engine.sh("docker wait known new").await;
    let mut next = stream(&engine.project, "docker --state state");
    assert_numbers(&sorted(finish(&mut next, 100).await), 101..=200);
    assert!(!next.stderr().contains(GAP));
}

#[tokio::test]
async fn lines_rotated_away_are_reported_once() {
    let Some(engine) = Engine::start_docker("max-file").await else { return };
    engine.run("--name api --log-opt max-size=20k --log-opt max-file=2", "echo 0; await away; seq 3000").await;
    finish(&mut stream(&engine.project, "docker --state state"), 1).await;
    engine.open("away");
    let kept = engine.sh("docker wait api > /dev/null; docker logs api").await;
    let mut next = stream(&engine.project, "docker --state state");
    next.wait_for_stdout("3000\n").await;
    next.stop("INT").await;
    assert_eq!(next.stdout().trim(), kept);
    assert_eq!(next.stderr().lines().filter(|line| line.contains("lines between") && line.contains(GAP)).count(), 1);
}

#[tokio::test]
async fn selectors_and_start_flags_choose_lines() {
    let Some(engine) = Engine::start().await else { return };
    engine.run("--name api", "seq 30; sleep 999").await;
    engine.run("--name api-2 -l env=dev", "echo dev; sleep 999").await;
    let id = engine.run("--name db -l env=prod", "echo prod; sleep 999").await;
    let project = &engine.project;
    finish(&mut stream(project, "docker --from-start"), 32).await;
    assert_numbers(&finish(&mut stream(project, "docker:api --state state"), 10).await, 21..=30);
    for (flags, first) in [("", 1), ("--tail 3", 28), ("--since 1h", 1)] {
        assert_numbers(&read_once(project, &format!("docker:api {flags}")).await, first..=30);
    }
    assert_eq!(read_once(project, "docker:label=env=dev").await, ["dev"]);
    assert_eq!(sorted(read_once(project, "docker:label=env").await), ["dev", "prod"]);
    assert_eq!(sorted(read_once(project, &format!("docker:api-2,{}", &id[..8])).await), ["dev", "prod"]);
}

#[tokio::test]
async fn labels_describe_the_container() {
    let Some(engine) = Engine::start().await else { return };
    let id = engine.run("--name api -l com.example.team=shop", "echo one >&2; sleep 999").await;
    let stream = stream(&engine.project, "docker --keep-label com.example.team --label host=desk");
    let server = stream.server().await;
    let entry = wait_for_entries(&server, ALL, 1).await.remove(0);
    let labels = serde_json::json!({
        "job": "docker", "host": "desk", "service_name": "api", "container": "api", "container_name": "api",
        "stream": "stderr", "source": "stderr", "com_example_team": "shop",
    });
    assert_eq!(serde_json::json!(entry.labels), labels);
    assert!(entry.meta("container_id").starts_with(&id[..12]) && entry.meta("image").contains("test"), "{entry:?}");
    let time = engine.sh("date +%s%N -d $(docker logs -t api 2>&1 | cut -d ' ' -f 1)").await;
    assert_eq!(entry.timestamp.to_string(), time);

    let swarm = "-l com.docker.stack.namespace=shop -l com.docker.swarm.service.name=shop_web";
    engine.run(swarm, "echo two").await;
    wait_for_entries(&server, r#"{service_name="shop_web", swarm_service="shop_web", swarm_stack="shop"}"#, 1).await;
    engine.run("--name old -l service_name=billing", "while echo tick; do sleep 0.1; done").await;
    wait_for_entries(&server, r#"{service_name="billing", container="old"}"#, 1).await;
    engine.sh("docker rename old new").await;
    wait_for_entries(&server, r#"{service_name="billing", container="new"}"#, 1).await;
}

#[tokio::test]
async fn containers_beyond_max_streams_wait() {
    let Some(engine) = Engine::start().await else { return };
    engine.run("", "echo 0; await end").await;
    let mut stream = stream(&engine.project, "docker --max-streams 1");
    stream.wait_for_stdout("0\n").await;
    engine.run("", "seq 30; sleep 999").await;
    stream.wait_for_stderr("--max-streams").await;
    engine.open("end");
    assert_numbers(&finish(&mut stream, 31).await, 0..=30);
}

#[tokio::test]
async fn driver_none_is_explained_once() {
    let Some(engine) = Engine::start().await else { return };
    engine.run("--name db --log-driver none", "echo unseen; sleep 999").await;
    let mut stream = stream_all(&engine).await;
    let message = r#"cannot be read: its logging driver is "none". Start it with --log-driver local"#;
    stream.wait_for_stderr(message).await;
    engine.run("", "echo 1; exit 3").await;
    stream.wait_for_stderr("container ended with exit code 3").await;
    assert_numbers(&finish(&mut stream, 2).await, 0..=1);
    assert_eq!(stream.stderr().matches(message).count(), 1);
}

#[tokio::test]
async fn refused_api_version_is_explained() {
    let Some(engine) = Engine::start_docker("a check of API versions").await else { return };
    for (version, verdict) in [("1.999", "too new"), ("1.2", "too old")] {
        let project = engine.project.clone().env("DOCKER_API_VERSION", version);
        let stream = project.run(&["stream", "docker", "--no-follow"], 1).await;
        assert!(stream.stderr().contains(&format!("client version {version} is {verdict}")));
    }
}

#[tokio::test]
async fn unreachable_engine_is_explained_and_ends_nothing() {
    let project = Project::new();
    drop(UnixListener::bind(project.path("stale.sock")).unwrap());
    let [absent, stale] = ["absent.sock", "stale.sock"].map(|name| format!("unix://{}", project.path(name).display()));
    for (host, message) in [
        (&absent, format!("no Docker engine at {absent}: is it installed and running? DOCKER_HOST or")),
        (&stale, format!("the Docker engine at {stale} is not running")),
    ] {
        let stream = stream(&project, &format!("docker app.log --docker-host {host}"));
        stream.wait_for_stderr(&message).await;
        project.append("app.log", format!("{host}\n"));
        stream.wait_for_stdout(host).await;
    }
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let args = format!("docker --docker-host ssh://{}", unused.local_addr().unwrap());
    stream(&project, &args).wait_for_stderr("ssh -L").await;
}

#[tokio::test]
async fn missing_permission_names_group_and_rootless_engine() {
    let project = Project::new();
    let (locked, rootless) = (project.path("locked.sock"), project.path("run/docker.sock"));
    let _sockets = [&locked, &rootless].map(|path| UnixListener::bind(path).unwrap());
    std::fs::set_permissions(&locked, std::fs::Permissions::from_mode(0o000)).unwrap();
    // Root ignores file modes unless it gives up this capability.
    let is_root = sh(&project, "id -u").await == "0";
    let runner = if is_root { "setpriv --bounding-set -dac_override --inh-caps -all" } else { "env" };
    if !requires(&project, "setpriv", &format!("{runner} test ! -w locked.sock")).await {
        return;
    }
    let stream = stream_in_shell(
        &project,
        &format!("XDG_RUNTIME_DIR=$PWD/run DOCKER_HOST=unix://$PWD/locked.sock {runner}"),
        "docker",
    );
    stream.wait_for_stderr("no permission for").await;
    stream.wait_for_stderr("locked.sock. Join its group: sudo usermod -aG docker $USER, then log in again.").await;
    stream.wait_for_stderr(&format!("DOCKER_HOST=unix://{}", rootless.display())).await;
}

/// Starts like [`stream`], through `env PREFIX` in a shell.
pub(crate) fn stream_in_shell(project: &Project, prefix: &str, args: &str) -> Process {
    let script = format!(r#"exec env {prefix} "$0" stream --http-listen 127.0.0.1:0 -o raw {args}"#);
    Process::spawn(project.program("sh").args(["-c", &script]).arg(std::path::absolute(binary::path()).unwrap()))
}

/// Creates the folders `good`, with the client's files, and `bad`, which trusts another authority.
const CERTIFICATES: &str = r#"
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
mkdir good bad
for ca in good bad; do openssl req -x509 $key -subj /CN=$ca -keyout $ca/ca.key -out $ca/ca.pem; done
printf 'subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n' > extensions
openssl req -new $key -subj /CN=engine -keyout key.pem |
    openssl x509 -req -CA good/ca.pem -CAkey good/ca.key -set_serial 1 -extfile extensions -out cert.pem
for folder in good bad; do cp cert.pem key.pem $folder; done
"#;

#[tokio::test]
async fn engine_is_found_by_flag_environment_and_context() {
    let Some(mut engine) = Engine::start_docker("TLS").await else { return };
    if !requires(&engine.project, "openssl", "openssl version").await {
        return;
    }
    engine.sh(CERTIFICATES).await;
    let flags = ["--host=fd://", "--tlsverify", "--tlscacert=good/ca.pem", "--tlscert=cert.pem", "--tlskey=key.pem"];
    let (tcp, unix) = (engine.restart(&flags).await, &engine.host);
    engine.run("", "echo found; sleep 999").await;
    let contexts = format!(
        "docker context create plain --docker host={unix}
         docker context create absent --docker host={unix}.absent
         docker context create secure --docker host=tcp://{tcp},ca=good/ca.pem,cert=cert.pem,key=key.pem
         docker context use absent; cp -r ~/.docker other; docker --config other context use plain"
    );
    engine.sh(&contexts).await;
    let start = |env: &str, flags: &str| {
        // An empty `/run` hides the standard sockets from a command that ignores its context.
        let isolate = r#"unshare --mount sh -c 'mount -t tmpfs tmpfs /run && exec "$@"' -"#;
        let prefix = format!("-u DOCKER_HOST XDG_STATE_HOME=$PWD/$$ {env} {isolate}");
        stream_in_shell(&engine.project, &prefix, &format!("docker {flags}"))
    };
    let tls = format!("DOCKER_HOST=tcp://{tcp} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH");
    start(&format!("DOCKER_HOST={unix}.absent"), &format!("--docker-host {unix}")).wait_for_stdout("found").await;
    for env in [
        &format!("DOCKER_HOST={unix} DOCKER_CONTEXT=absent"),
        &format!("{tls}=good"),
        "DOCKER_CONTEXT=plain",
        "DOCKER_CONTEXT=secure",
        "DOCKER_CONFIG=other",
    ] {
        start(env, "").wait_for_stdout("found").await;
    }
    for (env, message) in [("", "sock.absent"), ("DOCKER_CONTEXT=typo", "typo"), (&format!("{tls}=bad"), "certificate")]
    {
        let mut stream = start(env, "--no-follow");
        assert_ne!(stream.exit_code().await, 0);
        assert!(stream.stderr().contains(message) && stream.stdout().is_empty());
    }
}

#[tokio::test]
async fn terminal_prints_ten_lines_of_history_and_stores_more() {
    if lacks("script") {
        return;
    }
    let Some(engine) = Engine::start_docker("times with nanoseconds").await else { return };
    engine.run("--name old", "seq 1001 1050").await;
    engine.sh("docker wait old").await;
    let line = format!("exec '{}' stream docker:old -o raw --http-listen 127.0.0.1:0", binary::path().display());
    let mut script = engine.project.program("script");
    script.args(["--quiet", "--return", "--flush", "--command", &line, "/dev/null"]).env("TERM", "dumb");
    let mut terminal = Process::spawn(script.stdin(std::process::Stdio::piped()));
    terminal.wait_for_stdout("container ended").await;
    terminal.input("\x03").await;
    assert_eq!(terminal.exit_code().await, 0);
    assert_numbers(&Vec::from_iter(terminal.stdout().lines().filter(|line| line.parse::<u32>().is_ok())), 1041..=1050);
    let query = engine.project.run(&["query", "--limit=0", "--forward", "-o", "raw", ALL], 0).await;
    assert_numbers(&query.lines(), 1001..=1050);
}

#[tokio::test]
async fn log_that_is_rotated_before_the_first_read_is_a_gap() {
    let Some(engine) = Engine::start_docker("max-file").await else { return };
    let stream = stream_all(&engine).await;
    stream.signal("STOP").await;
    engine.run("--name fast --log-opt max-size=20k --log-opt max-file=3", "seq 5000").await;
    engine.sh("docker wait fast").await;
    stream.signal("CONT").await;
    stream.wait_for_stderr("first lines may be missing").await;
}
