//! The text of a capture neither controls a terminal nor runs in a spreadsheet.

use serde_json::{Value, json};
use tailwater_integration::binary;
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::skips::lacks;

use crate::{capture_of, entry, read, run};

const CONTROLS: [char; 6] = ['\u{1b}', '\u{7f}', '\u{9b}', '\u{61c}', '\u{200f}', '\u{202e}'];
const TEXT: &str = "error \u{1b}[2J \u{7f} \u{9b}2J \u{61c} \u{200f} \u{202e}end";

fn assert_no_controls(process: &Process, command: &str) {
    let output = process.stdout() + &process.stderr();
    assert!(!output.contains(CONTROLS), "{command}: {output:?}");
}

fn has_text(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_text),
        Value::Object(members) => members.values().any(has_text),
        other => other == TEXT,
    }
}

/// Runs a command on a pseudo-terminal, whose screen is `stdout`.
async fn run_on_terminal(project: &Project, line: &str, code: i32) -> Process {
    let mut script = project.program("script");
    script.args(["--quiet", "--return", "--command", &format!(r#"exec "$BINARY" capture {line}"#), "/dev/null"]);
    script.env("BINARY", std::path::absolute(binary::path()).unwrap()).env("NO_COLOR", "1");

    let mut process = Process::spawn(script.stdin(std::process::Stdio::piped()));
    assert_eq!(process.exit_code().await, code, "{line}");
    process
}

#[tokio::test]
async fn output_has_no_control_characters_and_keeps_its_values() {
    let project = Project::new();
    capture_of(&project, "", [entry(0, TEXT, TEXT)]).await;
    capture_of(&project, "--dir other", [entry(0, "a", "fine")]).await;

    for command in [
        "grep error capture",
        "grep error capture --sort -C 1",
        "watch capture --json",
        "export capture --format jsonl --out -",
        "inspect capture --json",
        "triage capture --json",
    ] {
        let process = run(&project, command, 0).await;
        assert_no_controls(&process, command);

        let stdout = process.stdout();
        let first: Value = serde_json::Deserializer::from_str(&stdout).into_iter().next().unwrap().unwrap();
        assert!(has_text(&first), "{command}: {first}");
    }

    for command in ["report capture --json", "diff other capture --json"] {
        let process = run(&project, command, 0).await;
        assert_no_controls(&process, command);
        assert!(
            serde_json::from_str::<Value>(&process.stdout()).unwrap().to_string().contains('\u{202e}'),
            "{command}"
        );
    }

    for command in ["grep error capture --format text", "watch capture", "inspect capture", "diff other capture"] {
        assert_no_controls(&run(&project, command, 0).await, command);
    }

    let missing = run(&project, "inspect no\u{9b}where --json", 3).await;
    assert_no_controls(&missing, "an error");
    let error: Value = serde_json::from_str(&missing.stderr()).unwrap();
    assert!(error["message"].as_str().unwrap().contains("no\u{9b}where"));
}

#[tokio::test]
async fn exports_are_exact_in_pipes_and_escaped_on_terminals() {
    if lacks("script") {
        return;
    }
    let project = Project::new();
    capture_of(&project, "", [entry(0, "a", TEXT)]).await;

    assert!(run(&project, "export capture --format csv --out -", 0).await.stdout().contains(TEXT));

    for out in ["-", "/dev/stdout"] {
        let shown = run_on_terminal(&project, &format!("export capture --format csv --out {out}"), 0).await;
        assert_no_controls(&shown, out);
        assert!(shown.stdout().contains(r"error \x1b[2J \x7f \x9b2J \u{61c} \u{200f} \u{202e}end"));
    }
    for command in ["export capture --format parquet --out -", "snapshot capture --output -"] {
        assert!(run_on_terminal(&project, command, 2).await.stdout().contains("would go to a terminal"));
    }
}

#[tokio::test]
async fn csv_has_the_shared_cells_and_all_metadata() {
    let cases = std::fs::read_to_string(binary::workspace().join("pkg/text/csv-cells.json")).unwrap();
    let cases: Vec<(String, String)> = serde_json::from_str(&cases).unwrap();
    let time = "2026-03-01T10:00:00Z";
    let colliding = json!({"ts": time, "labels": {"a": "1", "a_extracted": "2"}, "msg": "m", "meta": {"a": "3"}});

    let project = Project::new();
    let lines = cases.iter().map(|(text, _)| entry(0, "a", text));
    capture_of(&project, "", lines.chain([colliding.to_string()])).await;
    run(&project, "export capture --format csv --out all.csv", 0).await;

    let rows: String = cases.iter().map(|(_, cell)| format!("{time},app=a,{cell}\n")).collect();
    assert_eq!(
        read(&project, "all.csv"),
        format!("ts,labels,msg\n{rows}{time},\"a=1;a_extracted=2;a_extracted_2=3\",m\n")
    );
}
