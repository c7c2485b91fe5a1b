//! The length of the manual, in words as `wc -w` counts them, and the anchors of links.

use std::path::Path;

use tailwater_integration::binary;

use crate::{files, packages};

const MAX_OPERATOR_WORDS: usize = 6_000;

const OPERATOR_PAGES: [&str; 6] = [
    "README.md",
    "docs/install.md",
    "docs/send-logs.md",
    "docs/operations.md",
    "docs/cluster.md",
    "docs/monitoring.md",
];

const MAX_WORDS: usize = 25_000;

/// Generated references and pictures.
const NOT_COUNTED: [&str; 3] = ["docs/configuration.md", "docs/metrics.md", "docs/web-page.png"];

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn words(path: &Path) -> usize {
    read(path).split_whitespace().count()
}

#[test]
fn operator_pages_have_a_maximum_length() {
    let pages = OPERATOR_PAGES.map(|page| (page, words(&binary::workspace().join(page))));
    let total: usize = pages.iter().map(|(_, words)| words).sum();
    assert!(total <= MAX_OPERATOR_WORDS, "{total} words instead of at most {MAX_OPERATOR_WORDS}: {pages:#?}");
}

#[test]
fn manual_has_a_maximum_length() {
    let folder = binary::workspace().join("docs");
    let is_counted = |path: &Path| path.starts_with(&folder) && !NOT_COUNTED.iter().any(|page| path.ends_with(page));
    let total: usize = files().iter().filter(|path| is_counted(path)).map(|path| words(path)).sum();
    assert!(total <= MAX_WORDS, "docs/ has {total} words instead of at most {MAX_WORDS}");
}

/// The anchor of a heading, as GitHub derives it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
}

#[test]
fn anchors_of_links_exist() {
    let mut dead = Vec::new();
    for path in files().into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")) {
        for link in read(&path).split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let Some((file, wanted)) = link.split_once('#').filter(|_| !link.contains("://")) else { continue };
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !read(&target).lines().any(|line| line.starts_with('#') && anchor(line) == wanted) {
                dead.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

/// The workspace has many programs, so `cargo run` of the README needs exactly one default.
#[test]
fn cargo_run_starts_tailwater() {
    let packages = packages();
    let defaults: Vec<_> = packages.iter().filter_map(|package| package["default_run"].as_str()).collect();
    assert_eq!(defaults, ["tailwater"]);
}
