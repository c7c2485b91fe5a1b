//! Links into the manual, its table of contents, its terms, and the `cargo run` of the README.

use std::path::Path;

use tailwater_integration::binary;

use crate::{files, packages};

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The anchor of a heading, as GitHub derives it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
}

fn has_anchor(page: &Path, wanted: &str) -> bool {
    // A comment in a block of code is no heading.
    let text = read(page);
    let mut prose = text.split("\n```").step_by(2).flat_map(str::lines);
    prose.any(|line| line.starts_with('#') && anchor(line) == wanted)
}

#[test]
fn anchors_of_links_exist() {
    let mut dead = Vec::new();
    for path in files().into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")) {
        for link in read(&path).split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let Some((file, wanted)) = link.split_once('#').filter(|_| !link.contains("://")) else { continue };
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !has_anchor(&target, wanted) {
                dead.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

/// Messages, comments, alerts, the chart's notes and the web page name pages by their paths.
#[test]
fn mentioned_pages_and_anchors_exist() {
    let mut mentions = 0;
    let mut dead = Vec::new();
    for path in files() {
        let Ok(text) = std::fs::read_to_string(&path) else { continue };

        for rest in text.split("docs/").skip(1) {
            let link = rest.split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c)).next().unwrap();
            let link = link.trim_end_matches('.');
            let (page, wanted) = link.split_once('#').unwrap_or((link, ""));
            if !page.ends_with(".md") {
                continue;
            }

            mentions += 1;
            let target = binary::workspace().join("docs").join(page);
            if !target.exists() || !(wanted.is_empty() || has_anchor(&target, wanted)) {
                dead.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(mentions > 100 && dead.is_empty(), "of {mentions} mentions: {dead:#?}");
}

/// Returns the pages of the manual by their paths below its folder, without formats and decisions.
fn pages() -> Vec<String> {
    let folder = binary::workspace().join("docs");
    let mut pages: Vec<_> =
        files().iter().filter_map(|path| Some(path.strip_prefix(&folder).ok()?.display().to_string())).collect();
    pages.retain(|page| page.ends_with(".md") && !page.starts_with("adr/") && !page.starts_with("formats/"));
    pages
}

#[test]
fn table_of_contents_lists_every_page() {
    let contents = read(&binary::workspace().join("docs/README.md"));
    for page in pages() {
        assert!(page == "README.md" || contents.contains(&format!("]({page})")), "docs/README.md lacks {page}");
    }
}

/// Words of the code, each with the term that users search for. CONTRIBUTING.md has further pairs,
/// whose old words have other meanings too.
const INTERNAL_WORDS: &[(&[&str], &str)] = &[
    (&["folder", "folders", "subfolder", "subfolders"], "directory"),
    (&["refuse", "refuses", "refused", "refusing", "refusal", "refusals"], "reject"),
    (&["processor time"], "CPU time"),
    (&["web page"], "web UI"),
    (&["sick", "sickness"], "unhealthy"),
    (&["damaged", "undamaged"], "corrupt"),
    (&["put back"], "restore"),
    (&["roster"], "WAL registry"),
    (&["housekeeping"], "compaction"),
    (&["limits of tenants"], "tenant limits"),
];

/// Returns the words of a page outside code and link targets, in lower case and between spaces.
fn extract_prose(page: &str) -> String {
    let mut prose = String::from(" ");
    for outside_code in page.split("```").step_by(2).flat_map(|text| text.split('`').step_by(2)) {
        let mut parts = outside_code.split("](");
        let before_links = parts.next();
        let after_links = parts.filter_map(|part| Some(part.split_once(')')?.1));
        for text in before_links.into_iter().chain(after_links) {
            for word in text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty()) {
                prose.push_str(&word.to_lowercase());
                prose.push(' ');
            }
        }
    }
    prose
}

#[test]
fn prose_excludes_code_and_link_targets() {
    let page = "The Web\npage has `a folder`.\n```sh\nrefuse\n```\nSee [this](web-page.md#sick), too.";
    assert_eq!(extract_prose(page), " the web page has see this too ");
}

#[test]
fn manual_avoids_internal_words() {
    let mut found = Vec::new();
    for page in pages().iter().map(String::as_str).chain(["../README.md", "../SECURITY.md"]) {
        let prose = extract_prose(&read(&binary::workspace().join("docs").join(page)));
        for (words, term) in INTERNAL_WORDS {
            for word in words.iter().filter(|word| prose.contains(&format!(" {word} "))) {
                found.push(format!("docs/{page}: write '{term}' for '{word}'"));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// The workspace has many programs, so `cargo run` of the README needs exactly one default.
#[test]
fn cargo_run_starts_tailwater() {
    let packages = packages();
    let defaults: Vec<_> = packages.iter().filter_map(|package| package["default_run"].as_str()).collect();
    assert_eq!(defaults, ["tailwater"]);
}
