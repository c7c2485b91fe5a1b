//! Programs and standard input: outputs, signals, exit codes, and a server that is too slow.

use std::process::Stdio;

use tailwater_integration::collector::{Process, texts, wait_for_entries};
use tailwater_integration::eventually;
use tailwater_integration::skips::lacks;

use crate::support::{Fault, Setup, assert_contains, assert_numbered, bulky, ends};

/// Keeps a shell running, and its traps working, as long as the project exists.
const IDLE: &str = "while [ -d .git ]; do sleep 0.05; done 2>/dev/null";

fn stream_script(setup: &Setup, flags: &[&str], script: &str) -> Process {
    setup.stream(&[flags, &["--", "sh", "-c", script]].concat())
}

#[tokio::test]
async fn program_gets_plain_arguments_and_has_labels() {
    let setup = Setup::new().await;
    let script = r#"printf '%s' "$$ $PYTHONUNBUFFERED $0 $1""#;
    let stream = ends(setup.stream(&["--", "/bin/sh", "-c", script, "$HOME  *", "--help"]), 0).await;
    let [entry] = &setup.stored().await[..] else { panic!("not one line") };
    assert_eq!(entry.line, format!("{} 1 $HOME  * --help", entry.meta("pid")));
    assert_eq!(stream.lines(), [entry.line.as_str()]);
    assert_eq!(["job", "service_name", "stream"].map(|name| entry.label(name)), ["process", "sh", "stdout"]);
}

#[tokio::test]
async fn exit_code_is_that_of_the_program() {
    let setup = Setup::new().await;
    setup.project.write("plain.txt", "");
    ends(stream_script(&setup, &["plain.txt"], "exit 42"), 42).await;
    ends(stream_script(&setup, &[], "kill -9 $$"), 137).await;
    for (program, code) in [("./absent", 127), ("./plain.txt", 126)] {
        assert_contains(&ends(setup.stream(&["--", program]), code).await.stderr(), &[&program[2..]]);
    }
    setup.set_fault(Fault::Status(400));
    ends(stream_script(&setup, &[], "echo refused"), 1).await;
    ends(stream_script(&setup, &[], "echo refused; exit 3"), 3).await;
}

#[tokio::test]
async fn both_outputs_are_read_at_full_speed() {
    let setup = Setup::new().await;
    let stream =
        ends(stream_script(&setup, &[], "seq -f 'line %g' 0 9999 >&2 & seq -f 'line %g' 0 9999; wait"), 0).await;
    assert_eq!(stream.lines().len(), 20_000);
    let (errors, others): (Vec<_>, Vec<_>) =
        setup.stored().await.into_iter().partition(|e| e.label("stream") == "stderr");
    assert_numbered(&texts(&errors), 0..10_000);
    assert_numbered(&texts(&others), 0..10_000);
}

#[tokio::test]
async fn standard_input_is_a_source_or_the_programs() {
    for (source, job) in [(&["-"][..], "stdin"), (&["--", "cat"], "process")] {
        let setup = Setup::new().await;
        let mut command = setup.project.command(&[&["stream", "--addr", &setup.url], source].concat());
        let mut stream = Process::spawn(command.stdin(Stdio::piped()));
        stream.input("first\r\nlast").await;
        assert_eq!(setup.wait_for(1).await[0].label("job"), job);
        stream.close_input();
        assert_eq!(stream.exit_code().await, 0);
        assert_eq!(texts(&setup.stored().await), ["first", "last"]);
    }
}

#[tokio::test]
async fn signals_reach_the_program() {
    for signal in ["TERM", "HUP"] {
        let setup = Setup::new().await;
        let mut stream = stream_script(&setup, &[], &format!("trap 'echo bye; exit 7' {signal}; echo ready; {IDLE}"));
        stream.wait_for_stdout("ready").await;
        assert_eq!(stream.stop(signal).await, 7);
        assert_eq!(setup.stored_of("sh").await, ["ready", "bye"]);
    }
}

#[tokio::test]
async fn ctrl_c_waits_for_the_last_lines() {
    if lacks("script") {
        return;
    }
    let setup = Setup::new().await;
    setup.project.write("run", format!("trap 'echo sure?; read answer; echo $answer; exit 5' INT; echo ready; {IDLE}"));
    let mut terminal = setup.stream_on_terminal("-- sh run");
    terminal.wait_for_stdout("ready").await;
    terminal.input("\x03").await;
    terminal.wait_for_stdout("sure?").await;
    // These letters are keys of `stream` unless a program has the input.
    terminal.input("quite so\n").await;
    assert_eq!(terminal.exit_code().await, 5);
    assert_eq!(setup.stored_of("sh").await, ["ready", "sure?", "quite so"]);
}

#[tokio::test]
async fn second_ctrl_c_terminates_and_then_kills() {
    if lacks("script") {
        return;
    }
    let setup = Setup::new().await;
    setup.project.write("run", format!("trap 'echo got-int' INT; trap 'echo got-term' TERM; echo ready; {IDLE}"));
    let mut terminal = setup.stream_on_terminal("-- sh run");
    for text in ["ready", "got-int"] {
        terminal.wait_for_stdout(text).await;
        terminal.input("\x03").await;
    }
    assert_eq!(terminal.exit_code().await, 137);
    let mut stored = setup.stored_of("sh").await;
    stored.sort();
    assert_eq!(stored, ["got-int", "got-int", "got-term", "ready"]);
}

#[tokio::test]
async fn daemon_left_behind_does_not_hold_the_command() {
    let setup = Setup::new().await;
    let _stream = ends(stream_script(&setup, &[], &format!("({IDLE}) & printf started; exit 4")), 4).await;
    assert_eq!(setup.stored_of("sh").await, ["started"]);
}

#[tokio::test]
async fn pty_is_only_standard_output() {
    let setup = Setup::new().await;
    let script = r"[ -t 1 ] && printf '10 of 99\r99 of 99\n'; [ -t 2 ] || echo pipe >&2";
    let _stream = ends(stream_script(&setup, &["--pty"], script), 0).await;
    let stored = setup.stored().await;
    let mut found: Vec<_> = stored.iter().map(|entry| (entry.label("stream"), entry.line.as_str())).collect();
    found.sort_unstable();
    assert_eq!(found, [("stderr", "pipe"), ("stdout", "99 of 99")]);
}

#[tokio::test]
async fn restart_runs_the_program_again() {
    let setup = Setup::new().await;
    let mut stream = stream_script(&setup, &["--restart"], "printf run; exit 3");
    let stored = setup.wait_for(2).await;
    assert_eq!(texts(&stored[..2]), ["run", "run"]);
    assert_ne!(stored[0].meta("pid"), stored[1].meta("pid"));
    stream.stop("TERM").await;
    assert_contains(&stream.stderr(), &["exit code 3"]);
}

/// Starts a program that writes 6 MB while the server is away, creates `done`, and waits for `end`.
async fn overflowing(flags: &[&str]) -> (Setup, Process) {
    let setup = Setup::new().await;
    setup.project.write("lines", bulky(0..6_000));
    setup.set_fault(Fault::Away);
    let script = "cat lines; touch done; until [ -e end ]; do sleep 0.05; done";
    let stream = stream_script(&setup, &[&["--buffer", "1MiB"], flags].concat(), script);
    (setup, stream)
}

/// Ends the outage and the program of [`overflowing`], and returns the exit code.
async fn recover(setup: &Setup, stream: &mut Process) -> i32 {
    setup.set_fault(Fault::None);
    wait_for_entries(&setup.server.client(), r#"{job="process"} |= "line 5999 ""#, 1).await;
    setup.project.write("end", "");
    stream.exit_code().await
}

#[tokio::test]
async fn full_buffer_drops_and_counts_the_oldest_lines() {
    let (setup, mut stream) = overflowing(&[]).await;
    eventually("the program to write everything", async || setup.project.path("done").exists()).await;
    assert_eq!(recover(&setup, &mut stream).await, 1);
    let stored = setup.stored_of("sh").await;
    assert_numbered(&stored[stored.len() - 50..], 5_950..6_000);
    assert_contains(&stream.stderr().replace(',', ""), &["too slow", &format!("{} dropped", 6_000 - stored.len())]);
}

#[tokio::test]
async fn full_buffer_blocks_the_program_on_request() {
    let (setup, mut stream) = overflowing(&["--when-full", "block"]).await;
    setup.wait_for_pushes(2).await;
    assert!(!setup.project.path("done").exists());
    assert_eq!(recover(&setup, &mut stream).await, 0);
    assert_numbered(&setup.stored_of("sh").await, 0..6_000);
}
