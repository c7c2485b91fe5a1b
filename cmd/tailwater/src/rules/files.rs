//! Finds and reads files of rules.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tailwater_rules::lint::{Finding, check_empty};
use tailwater_rules::unit_test::is_test_file;
use tailwater_rules::{MAX_FILE_BYTES, Problem, RuleFile, parse_file};
use tailwater_terminal::{escape, print_status};
use tailwater_yaml::Position;

use crate::error::Error;

const MAX_FILES: usize = 10_000;

/// A file with its rules, or with the reasons why it has none.
pub(super) struct Loaded {
    pub(super) path: PathBuf,
    pub(super) content: Result<RuleFile, Vec<Problem>>,
    /// The warning of an empty file.
    pub(super) emptiness: Option<Finding>,
}

/// A file without mistakes.
pub(super) struct Valid {
    pub(super) path: PathBuf,
    pub(super) rules: RuleFile,
    /// True if it has no content at all, as after a failed command that should have written it.
    pub(super) is_blank: bool,
}

/// Returns `FILE:LINE:COLUMN`, or the file alone if there is no position.
pub(super) fn place(path: &Path, position: Position) -> String {
    if position.is_known() { format!("{}:{position}", path.display()) } else { path.display().to_string() }
}

/// Reads a file as a server does.
pub(super) fn read(path: &Path) -> Result<String, Problem> {
    tailwater_config::read_text(path, MAX_FILE_BYTES as u64)
        .map_err(|reason| Problem { position: Position::default(), message: format!("the file {reason}") })
}

/// Reads the files that paths, folders and patterns select, each once.
///
/// # Errors
/// An argument selects no file, or a folder cannot be listed.
pub(super) fn load(arguments: &[PathBuf]) -> Result<Vec<Loaded>, Error> {
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();

    for argument in arguments {
        let is_named = argument.exists() && !argument.is_dir();
        let paths = if is_named { vec![argument.clone()] } else { list(argument)? };

        let mut has_rules = false;
        for path in paths {
            let text = read(&path);
            if !is_named && !holds_rules(&path, text.as_deref().ok()) {
                print_status(&escape::one_line(&format!("Skipped {}, which is not a rule file", path.display())));
                continue;
            }

            has_rules = true;
            if seen.insert(std::path::absolute(&path).unwrap_or_else(|_| path.clone())) {
                let emptiness = text.as_deref().ok().and_then(check_empty);
                let content = text.map_err(|problem| vec![problem]).and_then(|text| parse(&text));
                all.push(Loaded { path, content, emptiness });
            }
        }

        if !has_rules {
            let reason =
                if argument.is_dir() { "the directory contains no rule files" } else { "there is no such file" };
            return Err(Error::Failed(format!("{}: {reason}", argument.display())));
        }
    }
    Ok(all)
}

/// Like [`load`], for commands that need all files.
///
/// # Errors
/// Also lists the mistakes of invalid files.
pub(super) fn load_valid(arguments: &[PathBuf]) -> Result<Vec<Valid>, Error> {
    let mut valid = Vec::new();
    let mut mistakes = String::new();

    for Loaded { path, content, emptiness } in load(arguments)? {
        let describe =
            |problem: &Problem| escape::one_line(&format!("{}: {}", place(&path, problem.position), problem.message));
        match content {
            Ok(rules) => {
                for note in &rules.notes {
                    print_status(&format!("warning: {}", describe(note)));
                }
                valid.push(Valid { path, rules, is_blank: emptiness.is_some() });
            }
            Err(problems) => mistakes.extend(problems.iter().map(|problem| format!("\n  {}", describe(problem)))),
        }
    }

    if !mistakes.is_empty() {
        return Err(Error::Failed(format!("the rules are invalid:{mistakes}")));
    }
    Ok(valid)
}

fn parse(text: &str) -> Result<RuleFile, Vec<Problem>> {
    parse_file(text).map_err(|problems| {
        if !is_test_file(text) {
            return problems;
        }

        let message = "this is a test file; run it with `tailwater rules test`".to_owned();
        vec![Problem { position: Position::default(), message }]
    })
}

/// Returns false for the tests and documents that a repository keeps beside its rules. A server
/// takes a file with any ending, so the content counts too.
fn holds_rules(path: &Path, text: Option<&str>) -> bool {
    let has_ending =
        path.extension().is_some_and(|ending| ["yaml", "yml", "json"].iter().any(|known| ending == *known));
    let is_document = path.extension().is_some_and(|ending| ending == "md");

    match text {
        Some(text) => !is_document && (has_ending || text.contains("groups")) && !is_test_file(text),
        None => !is_document,
    }
}

/// Lists a folder or a pattern. Links are followed and names that begin with a dot are skipped, so
/// that each file of a mounted ConfigMap appears once.
fn list(argument: &Path) -> Result<Vec<PathBuf>, Error> {
    let listing = tailwater_source::list_files(&argument.to_string_lossy(), &[])?;
    if let Some((path, error)) = listing.errors.first() {
        return Err(Error::Failed(format!("{}: {error}", path.display())));
    }
    if let Some(path) = listing.broken_links.first() {
        return Err(Error::Failed(format!("{}: the link leads to no file; repair or remove it", path.display())));
    }
    if listing.files.len() > MAX_FILES {
        return Err(Error::Failed(format!("{}: it has more than {MAX_FILES} files; name fewer", argument.display())));
    }

    let base = if argument.is_relative() { std::env::current_dir().unwrap_or_default() } else { PathBuf::new() };
    let as_given = |path: &Path| path.strip_prefix(&base).unwrap_or(path).to_owned();
    Ok(listing.files.iter().map(|(path, _)| as_given(path)).collect())
}
