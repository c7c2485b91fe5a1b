//! `tailwater rules`, as its users run it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tailwater_integration::push::rfc3339;
use tailwater_integration::server::command;
use tailwater_integration::{Batch, Server, eventually, now_ns, skip, within};
use tempfile::TempDir;

const MINUTE: i64 = 60_000_000_000;

const SHOP: &str = r#"groups:
  - name: payments
    rules:
      - alert: PaymentErrors
        expr: sum by (pod) (count_over_time({app="shop"} |= "error" [2m])) > 0
        for: 2m
        annotations:
          summary: '{{ $value }} errors'
      - record: shop:errors
        expr: sum(count_over_time({app="shop"} |= "error" [1m]))
"#;

/// The folder in which commands run, and the server that they ask.
struct Project {
    folder: TempDir,
    server: Option<Server>,
}

#[derive(Debug)]
struct Run {
    code: i32,
    out: String,
    err: String,
}

impl Project {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), server: None }
    }

    async fn with_server() -> Self {
        Self { server: Some(Server::start().await), ..Self::new() }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    async fn run(&self, args: &[&str]) -> Run {
        let mut command = command(["rules"].iter().chain(args));
        command.current_dir(self.folder.path()).env("TZ", "UTC").stdin(Stdio::null());
        if let Some(server) = &self.server {
            command.env("LOKI_ADDR", server.url());
        }

        let output = within("a command", command.output()).await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Run { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
    }

    async fn ok(&self, args: &[&str]) -> Run {
        let run = self.run(args).await;
        assert_eq!(run.code, 0, "{args:?}: {run:?}");
        run
    }

    async fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.ok(&[args, &["-o", "json"]].concat()).await.out).unwrap()
    }

    /// Syncs, and returns each change as `ACTION NAMESPACE GROUP`.
    async fn sync(&self, args: &[&str]) -> Vec<String> {
        let result = self.json(&[&["sync"], args].concat()).await;
        let describe =
            |change: &Value| ["action", "namespace", "group"].map(|key| change[key].as_str().unwrap()).join(" ");
        result["changes"].as_array().unwrap().iter().map(describe).collect()
    }

    /// Pushes an error in each of four minutes of an hour ago, and returns the start of the first.
    async fn push_incident(&self) -> i64 {
        let start = (now_ns() / MINUTE - 50) * MINUTE;
        let mut batch = Batch::new();
        for minute in 0..4 {
            batch = batch.line(r#"{app="shop", pod="a"}"#, start + minute * MINUTE + MINUTE / 2, "error");
        }

        self.server.as_ref().unwrap().client().push_ok(&batch).await;
        start
    }
}

fn groups(names: &[&str]) -> String {
    let group = |name: &&str| json!({"name": name, "rules": [{"alert": "Watchdog", "expr": "vector(1)"}]});
    json!({"groups": names.iter().map(group).collect::<Value>()}).to_string()
}

fn whole_seconds(time: i64) -> String {
    format!("{}Z", &rfc3339(time)[..19])
}

#[tokio::test]
async fn check_names_places_and_sets_the_exit_code() {
    let project = Project::new();
    project.write("good.yaml", &format!("\u{feff}{}", SHOP.replace('\n', "\r\n")));
    project.write("never.yaml", &SHOP.replace("> 0", "== 0"));
    project.write("bad.yaml", &SHOP.replace("for: 2m", "\"fo\\e[2Jr\": 2m"));

    let good = project.ok(&["check", "--strict", "good.yaml"]).await;
    assert_eq!([good.out, good.err], ["", "2 valid rules in 1 file: 0 errors, 0 warnings\n"]);

    let never = project.ok(&["check", "never.yaml"]).await;
    assert!(
        never.out.starts_with("never.yaml:5:15: warning: ") && never.out.ends_with(" [never-fires]\n"),
        "{never:?}"
    );
    assert_eq!(project.run(&["check", "--strict", "never.yaml"]).await.code, 1);
    project.ok(&["check", "--strict", "--ignore", "never-fires", "never.yaml"]).await;

    let bad = project.run(&["check", "bad.yaml", "never.yaml"]).await;
    assert_eq!(bad.code, 1);
    assert!(bad.out.starts_with("bad.yaml:6:9: error: ") && bad.out.contains("\nnever.yaml:5:15: "), "{bad:?}");
    assert!(!bad.out.contains('\x1b'), "{bad:?}");

    let finding = &project.json(&["check", "never.yaml"]).await["findings"][0];
    assert_eq!(json!([finding["file"], finding["line"], finding["check"]]), json!(["never.yaml", 5, "never-fires"]));

    let missing = project.run(&["check", "missing.yaml"]).await;
    assert!(missing.code == 1 && missing.err.contains("missing.yaml: there is no such file"), "{missing:?}");
}

#[tokio::test]
async fn check_reads_tenant_folders_and_config_maps() {
    let project = Project::new();
    project.write("rules/team-a/..2026_01_01/shop", &SHOP.replace("> 0", "== 0"));
    symlink("..2026_01_01", project.folder.path().join("rules/team-a/..data")).unwrap();
    symlink("..data/shop", project.folder.path().join("rules/team-a/shop")).unwrap();
    project.write("rules/team-b/shop.yaml", SHOP);
    project.write("rules/team-b/empty.yaml", "");
    project.write("rules/team-b/shop_test.yaml", "tests: []");
    project.write("rules/README.md", "Our groups of rules");

    let run = project.ok(&["check", "rules"]).await;

    let places: Vec<_> = run.out.lines().filter_map(|line| line.split(": warning: ").next()).collect();
    assert_eq!(places, ["rules/team-a/shop:5:15", "rules/team-b/empty.yaml:1:1"]);
    assert!(run.err.contains("Skipped rules/README.md") && run.err.contains("4 valid rules in 3 files"), "{run:?}");
}

#[tokio::test]
async fn check_warns_of_files_that_a_server_ignores() {
    let project = Project::new();
    for name in ["rules/stray.yaml", "rules/team-a/shop.yaml", "rules/team-a/old/deep.yaml", "flat/shop.yaml"] {
        project.write(name, SHOP);
    }

    for folder in ["rules", "./rules/"] {
        let run = project.run(&["check", "--strict", folder, "flat"]).await;
        let mut places: Vec<_> = run.out.lines().filter_map(|line| line.split(": warning: ").next()).collect();
        places.sort_unstable();
        assert_eq!(places, ["rules/stray.yaml", "rules/team-a/old/deep.yaml"]);
        assert!(run.code == 1 && run.out.lines().all(|line| line.ends_with(" [misplaced]")), "{run:?}");
    }

    project.ok(&["check", "--strict", "--ignore", "misplaced", "rules"]).await;
    project.ok(&["check", "--strict", "rules/stray.yaml", "rules/team-a/shop.yaml"]).await;
}

#[tokio::test]
async fn test_finds_rules_beside_its_file_and_shows_differences() {
    let project = Project::new();
    let test = "rule_files: ['../rules/*.yaml']
tests:
  - name: a burst
    input_lines:
      - labels: {app: shop, pod: a}
        lines: [{line: error, count: 9, every: 30s}]
    alert_rule_test:
      - {eval_time: 1m, alertname: PaymentErrors}
      - eval_time: 3m
        alertname: PaymentErrors
        exp_alerts: [{exp_labels: {pod: a}, exp_annotations: {summary: 4 errors}}]
";
    project.write("rules/shop.yaml", SHOP);
    project.write("tests/good.yaml", test);
    project.write("tests/wrong.yaml", &test.replace("4 errors", "5 errors"));
    project.write("tests/lost.yaml", &test.replace("../rules", "rules"));

    assert_eq!(project.ok(&["test", "tests/good.yaml"]).await.out, "ok     tests/good.yaml: a burst\n");
    assert_eq!(project.json(&["test", "tests/good.yaml"]).await["passed"], 1);

    let run = project.run(&["test", "tests/wrong.yaml", "tests/lost.yaml", "tests/good.yaml"]).await;
    let expected = r#"FAILED tests/wrong.yaml: a burst
  tests/wrong.yaml:9:9: PaymentErrors at 3m: 1 expected (-), 1 firing (+)
    {alertname="PaymentErrors", pod="a"}
  -     summary: "5 errors"
  +     summary: "4 errors"
FAILED tests/lost.yaml
  tests/lost.yaml:1:14: tests/rules/*.yaml: there is no such file
ok     tests/good.yaml: a burst
"#;
    assert_eq!(run.out, expected);
    assert_eq!(run.err, "1 test passed, 2 failed\n");
    assert_eq!(run.code, 1);
}

#[tokio::test]
async fn backtest_prints_when_alerts_would_have_fired() {
    let project = Project::with_server().await;
    let start = project.push_incident().await;
    let at = |seconds: i64| whole_seconds(start + seconds * MINUTE / 60);
    let incident = async |rules: &str, since: &str| {
        project.write("shop.yaml", rules);
        let result = project.json(&["backtest", "shop.yaml", "--since", since]).await;
        let [alert] = result["rules"][0]["alerts"].as_array().unwrap().as_slice() else { panic!("{result}") };
        ["fired_at", "ended_at"].map(|key| alert[key].as_str().unwrap().to_owned())
    };
    let with_group_key = |key: &str| SHOP.replace("    rules:", &format!("    {key}\n    rules:"));

    assert_eq!(incident(&with_group_key("query_offset: 45s"), "1h").await, [at(240), at(420)]);
    assert_eq!(incident(&with_group_key("interval: 1s"), "4h").await, [at(150), at(330)]);
    let on_lines = r#"groups: [{name: g, rules: [{alert: Line, expr: '{app="shop"} |= "error"'}]}]"#;
    assert_eq!(incident(on_lines, "1h").await, [at(30), at(540)]);
    assert_eq!(incident(SHOP, "7d").await, [at(180), at(360)]);

    let run = project.ok(&["backtest", "shop.yaml"]).await;
    let clock = |seconds| at(seconds).replace('T', " ").replace('Z', "");
    assert_eq!(run.out, format!("PaymentErrors\t{}\t{}\t3m\t2\t{{pod=\"a\"}}\n", clock(180), clock(360)));
    assert!(run.err.starts_with("PaymentErrors would have fired 1 time\n"), "{run:?}");
}

#[tokio::test]
async fn backtest_goes_on_after_a_failing_rule() {
    let project = Project::with_server().await;
    project.push_incident().await;
    let failing = r#"groups: [{name: g, rules: [{alert: Json, expr: 'count_over_time({app="shop"} | json [1m])'}]}]"#;
    project.write("failing.yaml", failing);
    project.write("shop.yaml", SHOP);

    let run = project.run(&["backtest", "failing.yaml", "shop.yaml"]).await;

    assert_eq!(run.code, 1);
    assert!(run.err.contains("error: Json: ") && run.err.contains("JSONParserErr"), "{run:?}");
    assert!(run.out.starts_with("PaymentErrors\t"), "{run:?}");
    assert_eq!(project.run(&["backtest", "shop.yaml", "--rule", "Other"]).await.code, 2);
}

#[tokio::test]
async fn backtest_writes_recordings_that_promtool_imports() {
    let project = Project::with_server().await;
    let start = project.push_incident().await / 1_000_000_000;
    project.write("shop.yaml", SHOP);

    let run = project.ok(&["backtest", "shop.yaml", "--output", "openmetrics"]).await;
    let samples: String = (1..=4).map(|minute| format!("shop:errors 1 {}\n", start + minute * 60)).collect();
    assert_eq!(run.out, format!("{samples}# EOF\n"));

    project.write("shop.om", &run.out);
    let import = ["tsdb", "create-blocks-from", "openmetrics", "shop.om", "data"];
    let Ok(imported) = Command::new("promtool").args(import).current_dir(project.folder.path()).output() else {
        return skip("backtest_writes_recordings_that_promtool_imports", "it needs promtool");
    };
    assert!(imported.status.success(), "{imported:?}");
    assert_eq!(samples_in_blocks(&project.folder.path().join("data")), 4);
}

fn samples_in_blocks(folder: &Path) -> u64 {
    let descriptions =
        fs::read_dir(folder).unwrap().filter_map(|block| fs::read(block.unwrap().path().join("meta.json")).ok());
    descriptions
        .map(|text| serde_json::from_slice::<Value>(&text).unwrap()["stats"]["numSamples"].as_u64().unwrap())
        .sum()
}

#[tokio::test]
async fn sync_sends_only_differences_within_its_namespaces() {
    let project = Project::with_server().await;
    let shop = SHOP.replace("    rules:", "    query_offset: 90s\n    labels: {team: '007'}\n    rules:");
    project.write("rules/shop.yaml", &shop);
    project.write("rules/web.yml", &groups(&["a", "b"]));
    let created = ["create shop payments", "create web a", "create web b"];

    assert_eq!(project.sync(&["rules", "--dry-run"]).await, created);
    assert_eq!(project.sync(&["rules"]).await, created);
    assert_eq!(project.sync(&["rules"]).await, [""; 0]);

    project.write("rules/shop.yaml", &shop.replace("for: 2m", "for: 5m"));
    let run = project.ok(&["sync", "rules/shop.yaml"]).await;
    let changed: Vec<_> =
        run.out.lines().filter(|line| line.starts_with(['+', '-'])).map(|line| line.replace(' ', "")).collect();
    assert!(run.out.starts_with("update group payments of namespace shop\n"), "{run:?}");
    assert_eq!(changed, ["-for:2m", "+for:5m"]);

    project.write("rules/web.yml", &groups(&["b", "c"]));
    assert_eq!(project.sync(&["rules/web.yml"]).await, ["create web c", "delete web a"]);
    assert_eq!(project.sync(&["rules/web.yml", "--prune"]).await, ["delete shop payments"]);
    assert_eq!(project.sync(&["rules"]).await, ["create shop payments"]);
}

#[tokio::test]
async fn sync_changes_nothing_unless_all_files_are_valid() {
    let project = Project::with_server().await;
    project.write("rules/a.yaml", SHOP);
    project.write("rules/b.yaml", &SHOP.replace("[2m]", "[2m"));
    project.write("other/a.yml", SHOP);
    project.write("blank.yaml", "");
    project.write("two.yaml", &format!("{SHOP}\n---\n{SHOP}"));
    project.write("linked/a.yaml", SHOP);
    std::os::unix::fs::symlink("gone", project.folder.path().join("linked/b.yaml")).unwrap();
    fs::create_dir(project.folder.path().join("empty")).unwrap();

    for (paths, expected) in [
        (["rules", "rules"], "rules/b.yaml:5:"),
        (["rules/a.yaml", "other"], "both have the namespace a"),
        (["empty", "--prune"], "the directory contains no rule files"),
        (["blank.yaml", "--prune"], "the file is empty"),
        (["two.yaml", "--prune"], "only its first YAML document"),
        (["linked", "--prune"], "b.yaml: the link leads to no file"),
    ] {
        let run = project.run(&["sync", paths[0], paths[1]]).await;
        assert!(run.code == 1 && run.err.contains(expected), "{run:?}");
    }
    assert_eq!(project.sync(&["rules/a.yaml"]).await, ["create a payments"]);
}

#[tokio::test]
async fn delete_takes_names_with_any_characters() {
    let project = Project::with_server().await;
    let namespace = "team/a 100%2F+é";
    let file = groups(&["a/b", "c?d#"]).replacen('{', &format!("{{\"namespace\": \"{namespace}\", "), 1);
    project.write("odd.json", &file);
    project.ok(&["sync", "odd.json"]).await;

    project.ok(&["delete", namespace, "a/b"]).await;
    assert_eq!(project.run(&["delete", namespace, ""]).await.code, 2);
    assert_eq!(project.sync(&["odd.json", "--dry-run"]).await, [format!("create {namespace} a/b")]);

    let again = project.run(&["delete", namespace, "a/b"]).await;
    assert!(again.code == 1 && again.err.contains("the server has no group a/b"), "{again:?}");

    project.ok(&["delete", namespace]).await;
    assert_eq!(project.sync(&["odd.json", "--dry-run"]).await.len(), 2);
}

#[tokio::test]
async fn list_shows_states_problems_and_mutes() {
    let project = Project::with_server().await;
    assert!(project.ok(&["list"]).await.err.contains("The server shows no rules"));

    let rule = "{alert: Watchdog, expr: vector(3), labels: {team: pay}, annotations: {summary: \"on \\e[2J\"}}";
    project.write("base.yaml", &format!("groups: [{{name: wiring, interval: 1s, rules: [{rule}]}}]"));
    project.ok(&["sync", "base.yaml"]).await;
    let row = "base\twiring\tWatchdog\tfiring\t1\t-\t-\n";
    eventually("a firing alert", async || project.ok(&["list"]).await.out == row).await;

    let alerts = project.ok(&["list", "--alerts"]).await;
    assert!(alerts.out.ends_with("\t3\t{team=\"pay\"}\ton \\x1b[2J\n"), "{alerts:?}");
    assert!(alerts.err.contains("warning") && alerts.err.contains("receiver"), "{alerts:?}");
    assert_eq!(project.json(&["list"]).await["groups"][0]["rules"][0]["state"], "firing");

    let muted = project.ok(&["mute", "Watchdog", "--for", "2h"]).await;
    let end = &muted.err.strip_prefix("Watchdog is muted until ").unwrap()[..19];
    assert!(end > &rfc3339(now_ns() + 100 * MINUTE)[..19] && end <= &rfc3339(now_ns() + 121 * MINUTE)[..19], "{end}");
    eventually("the mute", async || project.ok(&["list"]).await.out.contains(end)).await;

    project.ok(&["unmute", "Watchdog"]).await;
    eventually("the end of the mute", async || project.ok(&["list"]).await.out == row).await;
    assert_eq!(project.run(&["mute", "Nobody", "--for", "1h"]).await.code, 1);
}
