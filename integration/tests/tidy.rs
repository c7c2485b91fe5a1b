//! Project rules that compiler and linter cannot check. They concern dependencies, licences,
//! generated code, the length and words of files, and the links and commands of the documents.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

#[path = "tidy/alerts.rs"]
mod alerts;
#[path = "tidy/features.rs"]
mod features;
#[path = "tidy/manual.rs"]
mod manual;
#[path = "tidy/product_code.rs"]
mod product_code;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;
use tailwater_integration::binary;

/// Each crate of the workspace with those that it may depend on, without the prefix `tailwater-`.
/// docs/architecture.md describes them.
///
/// * wire depends on logql because the trait between queriers and ingesters uses compiled queries
///   (docs/adr/0002-log-reader-trait.md).
/// * No client knows the server, and capture knows neither the store nor the querier.
/// * The integration tests depend on no crate, so they use the product like a client.
const ALLOWED_DEPENDENCIES: &[(&str, &str)] = &[
    ("model", ""),
    ("golang", ""),
    ("memory", "os"),
    ("net", ""),
    ("os", ""),
    ("private", ""),
    ("text", ""),
    ("ui", ""),
    ("yaml", ""),
    ("bucket", "net private"),
    ("meaning", "model text"),
    ("logql", "golang meaning model text"),
    ("visibility", "golang logql model"),
    ("filter", "logql meaning"),
    ("sessions", "filter golang logql meaning model"),
    ("views", "filter logql model visibility yaml"),
    ("access", "logql model visibility yaml"),
    ("wire", "golang logql meaning model text visibility"),
    ("cluster", "logql memory model os visibility wire"),
    ("store", "bucket logql meaning model os private visibility wire"),
    ("capture", "bucket filter golang logql meaning model os private text visibility wire"),
    ("ingester", "golang logql model os private store visibility wire"),
    ("querier", "golang logql meaning memory model visibility wire"),
    ("relabel", "golang yaml"),
    ("rules", "golang logql meaning model text yaml"),
    ("notify", "client golang model net private relabel text"),
    ("ruler", "golang logql model notify querier rules store text visibility wire"),
    ("config", "access golang ingester logql memory model notify private relabel store visibility wire yaml"),
    (
        "server",
        "access capture client cluster config explore golang ingester logql mcp meaning memory model net notify oidc \
         os private querier ruler rules sessions store text ui views visibility wire",
    ),
    ("client", "logql model net private sessions wire"),
    ("oidc", "client model private"),
    ("explore", "client filter logql meaning model text"),
    ("terminal", "client explore filter meaning model os text wire"),
    ("mcp", "client explore filter meaning model terminal"),
    ("bench", "client model os terminal wire"),
    ("import", "client logql meaning model private wire"),
    ("source", "meaning model net os private text yaml"),
    ("recorder", "capture client model net"),
    ("kube", "capture client model private recorder source"),
    ("agent", "client logql meaning model net os private sessions source visibility wire"),
    ("broker", "client golang model os source"),
    ("promtail", "agent client golang logql model net os private relabel source text wire yaml"),
    ("viewer", "capture client explore filter meaning model terminal views wire"),
    (
        "tailwater",
        "access agent bench broker capture client config explore filter import kube mcp meaning model net os private \
         promtail recorder rules server sessions source store terminal viewer views visibility wire yaml",
    ),
    ("integration", ""),
    ("integration-brokers", ""),
    ("test-summary", ""),
];

/// External crates, each with the only crates of the workspace that may depend on it.
const CONFINED_DEPENDENCIES: &[(&str, &str)] = &[
    // Traits of chitchat, which cluster implements, return it.
    ("anyhow", "cluster"),
    ("async-nats", "broker integration-brokers"),
    ("axum", "server"),
    ("chitchat", "cluster"),
    ("hyper", "agent bench client cluster integration kube net promtail recorder server source tailwater viewer"),
    ("oauth2", "oidc"),
    ("object_store", "bucket capture store"),
    ("pest", "logql"),
    ("rdkafka", "broker integration-brokers"),
    ("rmcp", "mcp"),
    ("snap", "integration notify wire"),
    ("tantivy", "store"),
    ("tonic", "cluster"),
];

/// Crates that run without an asynchronous runtime.
const WITHOUT_TOKIO: &str =
    "access filter golang logql model os private relabel rules sessions text views visibility wire yaml";

fn short_name(name: &str) -> &str {
    name.strip_prefix("tailwater-").unwrap_or(name)
}

fn lists(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// The crates of the workspace, except the one that only sets the features of libraries.
fn packages() -> Vec<Value> {
    let output = binary::cargo().args(["metadata", "--no-deps", "--format-version", "1"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let all = metadata["packages"].as_array().unwrap();
    all.iter().filter(|package| package["name"] != features::CRATE).cloned().collect()
}

/// Names of a package's dependencies, except those of its tests.
fn dependencies(package: &Value) -> BTreeSet<String> {
    let dependencies = package["dependencies"].as_array().unwrap().iter();
    dependencies.filter(|d| d["kind"] != "dev").map(|d| d["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn crates_depend_only_on_lower_crates() {
    let allowed: BTreeMap<_, _> = ALLOWED_DEPENDENCIES.iter().copied().collect();
    let packages = packages();
    let members: BTreeSet<_> = packages.iter().map(|package| package["name"].as_str().unwrap()).collect();
    let names: BTreeSet<_> = members.iter().copied().map(short_name).collect();
    assert_eq!(names, allowed.keys().copied().collect(), "the crates of the workspace and the table of edges differ");

    let mut wrong = Vec::new();
    for package in &packages {
        let name = short_name(package["name"].as_str().unwrap());
        for used in dependencies(package) {
            let is_allowed = match CONFINED_DEPENDENCIES.iter().find(|(confined, _)| *confined == used) {
                Some((_, users)) => lists(users, name),
                None if members.contains(used.as_str()) => lists(allowed[name], short_name(&used)),
                None => used != "tokio" || !lists(WITHOUT_TOKIO, name),
            };
            if !is_allowed {
                wrong.push(format!("{name} must not use {used}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn manifests_inherit_lints_and_versions() {
    for package in packages() {
        let manifest = std::fs::read_to_string(package["manifest_path"].as_str().unwrap()).unwrap();
        let name = &package["name"];
        assert!(manifest.contains("[lints]\nworkspace = true"), "{name} does not take the lints of the workspace");
        let dependencies = manifest.split("\n[").filter(|part| {
            part.starts_with("dependencies]")
                || part.starts_with("dev-dependencies]")
                || part.starts_with("build-dependencies]")
        });
        for line in dependencies.flat_map(str::lines).filter(|line| line.contains('=')) {
            assert!(line.contains("workspace = true"), "{name} names a version of its own: {line}");
        }
    }
}

/// A tag publishes them too, and its workflow checks only the version of the crates.
#[test]
fn client_libraries_have_the_version_of_the_crates() {
    let version = env!("CARGO_PKG_VERSION");
    for (file, line) in [
        ("clients/js/package.json", format!(r#"  "version": "{version}","#)),
        ("clients/python/pyproject.toml", format!(r#"version = "{version}""#)),
        ("clients/python/logfleet/pyproject.toml", format!(r#"version = "{version}""#)),
        ("clients/python/logfleet/pyproject.toml", format!(r#"dependencies = ["tailwater-client=={version}"]"#)),
    ] {
        let text = std::fs::read_to_string(binary::workspace().join(file)).unwrap();
        assert!(text.lines().any(|found| found == line), "{file} lacks the line {line}");
    }
}

/// Licences of dependencies that are linked into the binary.
const LICENCES: [&str; 12] = [
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
    "bzip2-1.0.6",
];

#[test]
fn dependencies_have_permissive_licences() {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = std::process::Command::new(rustc).arg("-vV").output().unwrap();
    let version = String::from_utf8(version.stdout).unwrap();
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
    let output = binary::cargo()
        .args(["metadata", "--format-version", "1", "--locked", "--filter-platform", host])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut wrong = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        let licence = package["license"].as_str().unwrap_or_default().replace('/', " OR ");
        // In `(A OR B) AND C`, one licence of each group must be permitted.
        let is_permitted = licence.split(" AND ").all(|group| {
            let group = group.trim_matches(['(', ')']);
            group.split(" OR ").any(|one| LICENCES.contains(&one.trim()))
        });
        if !is_permitted {
            wrong.push(format!("{}: {licence:?}", package["name"]));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// `.ci/run scripts` also compares the texts, and covers all targets and features.
#[test]
fn linked_crates_have_notices() {
    let arguments = ["tree", "--locked", "--package=tailwater", "--prefix=none", "--edges=normal,no-proc-macro"];
    let output = binary::cargo().args(arguments).arg("--color=never").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let notices = std::fs::read_to_string(binary::workspace().join("packaging/NOTICE")).unwrap();

    let mut missing = BTreeSet::new();
    for line in String::from_utf8(output.stdout).unwrap().lines().filter(|line| !line.starts_with("tailwater")) {
        let name_and_version = line.trim_end_matches(" (*)").replacen(" v", " ", 1);
        if !notices.contains(&format!("\n{name_and_version} (")) {
            missing.insert(name_and_version);
        }
    }
    assert!(missing.is_empty(), "run packaging/notices/generate; it lacks {missing:#?}");
}

/// All files of the repository, except build output, data and generated code.
fn files() -> Vec<PathBuf> {
    fn walk(folder: &Path, all: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                if !["target", "data", ".git", "node_modules", "corpus", "artifacts", "generated"]
                    .contains(&name.as_str())
                {
                    walk(&path, all);
                }
            } else {
                all.push(path);
            }
        }
    }
    let mut all = Vec::new();
    walk(binary::workspace(), &mut all);
    all.sort();
    all
}

#[test]
fn generated_messages_match_their_definitions() {
    // Equal to the checksum in `proto/generate`: FNV-1a of all definitions without comments and
    // white space.
    let mut checksum = 0xcbf2_9ce4_8422_2325_u64;
    for path in files().iter().filter(|path| path.extension().is_some_and(|e| e == "proto")) {
        for line in std::fs::read_to_string(path).unwrap().lines() {
            for byte in line.split("//").next().unwrap().bytes().filter(|byte| !byte.is_ascii_whitespace()) {
                checksum = (checksum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
    }
    for folder in ["pkg/wire/src/generated", "pkg/cluster/src/generated"] {
        for entry in std::fs::read_dir(binary::workspace().join(folder)).unwrap() {
            let path = entry.unwrap().path();
            let first = std::fs::read_to_string(&path).unwrap().lines().next().unwrap_or_default().to_owned();
            let hint = "run `cargo run --manifest-path proto/generate/Cargo.toml`";
            assert!(first.contains(&format!("{checksum:016x}")), "{} is out of date: {hint}", path.display());
        }
    }
}

fn sources() -> impl Iterator<Item = (PathBuf, String)> {
    files().into_iter().filter(|path| path.extension().is_some_and(|e| e == "rs")).map(|path| {
        let text = std::fs::read_to_string(&path).unwrap();
        (path, text)
    })
}

#[test]
fn banned_words_are_absent() {
    // Each word is split, so that this file passes the check.
    let banned = [
        ("TO", "DO", "finish it or write an issue"),
        ("FIX", "ME", "finish it or write an issue"),
        ("HA", "CK", "do it right or say why it is so"),
        ("todo", "!(", "a stub"),
        ("unimplemented", "!(", "a stub"),
        ("dbg", "!(", "a trace of debugging"),
        ("#[ign", "ore]", "a test that does not run"),
        ("#[all", "ow(", "expect the lint, with a reason"),
        ("#![all", "ow(", "expect the lint, with a reason"),
        ("white", "list", "allow list"),
        ("black", "list", "deny list"),
        ("simp", "ly ", "drop the word"),
        ("blazing", "ly", "give the number"),
        // Synonyms of terms in the glossary.
        ("subscri", "ption", "a tail, a feed or a reader"),
    ];
    let mut found = Vec::new();
    for (path, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            for (head, tail, instead) in banned {
                if line.contains(&format!("{head}{tail}")) {
                    found.push(format!("{}:{}: {head}{tail}: {instead}", path.display(), number + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn text_files_have_no_trailing_white_space() {
    let ours = ["rs", "toml", "md", "yaml", "yml", "proto", "pest", "py", "mjs", "sh"];
    let mut wrong = Vec::new();
    for path in files() {
        let script = path.parent().is_some_and(|folder| folder == binary::workspace().join(".ci"))
            || path.ends_with("Dockerfile");
        if !script && !path.extension().is_some_and(|e| ours.contains(&e.to_string_lossy().as_ref())) {
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        if !text.is_empty() && !text.ends_with('\n') {
            wrong.push(format!("{}: no line feed at the end", path.display()));
        }
        for (number, line) in text.lines().enumerate() {
            // In the LogQL specifications, these lines are log lines, which may end with blanks.
            let is_log = line.starts_with("<< ") || line.starts_with(">> ");
            if line.ends_with([' ', '\t']) && !is_log {
                wrong.push(format!("{}:{}: blanks at the end", path.display(), number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Comments and prose have a maximum width. Tables, code blocks and lines with a URL may exceed it.
#[test]
fn comments_and_prose_fit_into_100_columns() {
    let mut wide = Vec::new();
    for path in files() {
        let extension = path.extension().and_then(|e| e.to_str()).unwrap_or_default();
        let marker = match extension {
            "md" => "",
            "rs" | "proto" | "mjs" => "//",
            "toml" | "yaml" | "py" | "sh" => "#",
            _ => continue,
        };
        let text = std::fs::read_to_string(&path).unwrap();
        let mut in_code = false;
        for (number, line) in text.lines().enumerate() {
            let start = line.trim_start();
            in_code ^= extension == "md" && start.starts_with("```");
            let is_prose = start.starts_with(marker) && !in_code && !start.starts_with('|');
            if is_prose && !start.contains("://") && line.chars().count() > 100 {
                wide.push(format!("{}:{}", path.display(), number + 1));
            }
        }
    }
    assert!(wide.is_empty(), "wider than 100 columns: {wide:#?}");
}

#[test]
fn relative_links_of_documents_exist() {
    let mut dead = Vec::new();
    for path in files().into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")) {
        let text = std::fs::read_to_string(&path).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let file = link.split('#').next().unwrap_or(link);
            if file.is_empty() || file.contains("://") || file.contains(' ') {
                continue;
            }
            if !path.parent().unwrap().join(file).exists() {
                dead.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

/// Commands in the `sh` code blocks of a document.
fn commands(document: &str) -> Vec<String> {
    let mut commands = Vec::new();
    let mut inside = false;
    for line in document.lines() {
        if line.starts_with("```") {
            inside = !inside && line == "```sh";
        } else if inside && !line.trim().is_empty() && !line.starts_with('#') {
            commands.push(line.split(" # ").next().unwrap_or(line).trim().to_owned());
        }
    }
    commands
}

#[tokio::test]
async fn commands_of_documents_exist() {
    let mut documents = vec![binary::workspace().join("README.md"), binary::workspace().join("CONTRIBUTING.md")];
    documents.extend(
        files()
            .into_iter()
            .filter(|p| p.parent().is_some_and(|d| d.ends_with("docs") || d.ends_with("docs/reference"))),
    );
    let readme = commands(&std::fs::read_to_string(&documents[0]).unwrap());
    for needed in ["cargo run -- demo", "cargo test"] {
        assert!(readme.iter().any(|command| command == needed), "the README does not say `{needed}`: {readme:#?}");
    }
    let mut used = BTreeSet::new();
    for document in documents.into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")) {
        for command in commands(&std::fs::read_to_string(&document).unwrap()) {
            for part in command.split('|') {
                let words: Vec<_> = part.split_whitespace().collect();
                let ours = match words.as_slice() {
                    ["cargo", "run", rest @ ..] => rest.split(|word| *word == "--").nth(1).unwrap_or_default(),
                    ["tailwater" | "./target/release/tailwater", rest @ ..] => rest,
                    _ => continue,
                };
                let flags =
                    ours.iter().filter(|word| word.starts_with("--")).map(|word| word.split('=').next().unwrap());
                let flags = flags.map(str::to_owned).collect::<Vec<_>>();
                let name_len = if matches!(
                    ours.first(),
                    Some(&("capture" | "config" | "kube" | "rules" | "sessions" | "storage" | "views"))
                ) {
                    2
                } else {
                    1
                };
                used.insert((ours[..name_len.min(ours.len())].join(" "), flags, document.clone()));
            }
        }
    }
    assert!(!used.is_empty());
    let mut help = BTreeMap::new();
    for (subcommand, flags, document) in used {
        if !help.contains_key(&subcommand) {
            let args = if subcommand.starts_with('-') {
                vec!["--help"]
            } else {
                subcommand.split(' ').chain(["--help"]).collect()
            };
            let output = tailwater_integration::server::command(args).output().await.unwrap();
            assert!(output.status.success(), "{}: no such subcommand: {subcommand}", document.display());
            help.insert(subcommand.clone(), String::from_utf8(output.stdout).unwrap());
        }
        for flag in flags {
            assert!(help[&subcommand].contains(&flag), "{}: {subcommand} has no {flag}", document.display());
        }
    }
}

#[test]
fn decisions_are_numbered_and_complete() {
    let folder = binary::workspace().join("docs/adr");
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        numbers.push(name[..4].parse::<usize>().unwrap_or_else(|_| panic!("{name} has no number")));
        for part in ["# ", "\n## Context\n", "\n## Decision\n", "\n## Consequences\n"] {
            assert!(text.contains(part), "{name} has no {part:?}");
        }
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=numbers.len()).collect::<Vec<_>>());
}
