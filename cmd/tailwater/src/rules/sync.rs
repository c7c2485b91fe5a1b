//! `tailwater rules sync`: makes the groups of a server equal to those of files.
//!
//! Invariants:
//! * Nothing is sent unless all files are valid.
//! * Groups are deleted only after all others are stored, so a failure leaves no rule missing.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tailwater_rules::group_yaml;
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, print_status};

use super::api::{Api, GroupName, GroupTexts};
use super::files::{self, Valid};
use super::{ReportFormat, conclude, print_json};
use crate::difference;
use crate::error::Error;
use crate::flags::ServerArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater rules sync shop.yaml                   the namespace shop gets exactly these groups
  tailwater rules sync rules/ --dry-run            only show the difference
  tailwater rules sync rules/ --prune              also delete all other namespaces
  tailwater rules sync rules/team-a --org-id team-a

A file's namespace is its `namespace` key, or else its name without the extension. All files are
synced to one tenant. Nothing changes if any file is invalid.";

/// Sync a server's rules with rule files
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct SyncArgs {
    /// Rule files, or directories to search recursively
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Show the diff without applying it
    #[arg(long)]
    dry_run: bool,
    /// Also delete namespaces that are not in any of the files
    #[arg(long)]
    prune: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: ReportFormat,
    #[command(flatten)]
    server: ServerArgs,
}

/// A group that differs. It has at least one of the two texts.
struct Change<'a> {
    name: &'a GroupName,
    stored: Option<&'a str>,
    wanted: Option<&'a str>,
}

impl Change<'_> {
    fn action(&self) -> &'static str {
        match (self.stored, self.wanted) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        }
    }

    fn difference(&self) -> String {
        difference::between(self.stored, self.wanted)
    }
}

/// Refuses a file whose missing groups would be deleted by accident.
fn check_is_whole(file: &Valid) -> Result<(), Error> {
    let reason = if file.is_blank {
        "the file is empty; write `groups: []` to delete all groups of its namespace"
    } else if !file.rules.notes.is_empty() {
        "only its first YAML document is read; put all groups into one, or split the file"
    } else {
        return Ok(());
    };
    Err(Error::Failed(format!("{}: {reason}", file.path.display())))
}

pub(super) async fn run(args: &SyncArgs) -> Result<(), Error> {
    let valid = files::load_valid(&args.paths)?;
    for file in &valid {
        check_is_whole(file)?;
    }

    let by_namespace = by_namespace(&valid)?;
    let mut wanted = GroupTexts::new();
    for (namespace, file) in &by_namespace {
        for group in &file.rules.groups {
            wanted.insert(GroupName { namespace: namespace.clone(), group: group.name.clone() }, group_yaml(group));
        }
    }

    let mut api = Api::new(&args.server)?;
    let mut stored = api.groups().await?;
    stored.retain(|name, _| args.prune || by_namespace.contains_key(&name.namespace));

    let changes = changes(&stored, &wanted);
    let unchanged = wanted.len() - changes.iter().filter(|change| change.wanted.is_some()).count();

    let mut done = changes.as_slice();
    let mut failure = None;
    if !args.dry_run {
        for (index, change) in changes.iter().enumerate() {
            if let Err(error) = apply(&mut api, change).await {
                done = &changes[..index];
                failure = Some(stopped_at(change, changes.len() - index, &error));
                break;
            }
        }
    }

    let printed = match args.output {
        ReportFormat::Json => {
            let changes: Value = done.iter().map(as_json).collect();
            print_json(&json!({ "dry_run": args.dry_run, "unchanged": unchanged, "changes": changes }))
        }
        ReportFormat::Text => print_changes(done, Screen::detect(false).out),
    };

    if let Some(error) = failure {
        return Err(error);
    }
    if args.output == ReportFormat::Text {
        print_status(&summary(done, unchanged, args.dry_run));
    }
    conclude(true, printed)
}

fn by_namespace(files: &[Valid]) -> Result<BTreeMap<String, &Valid>, Error> {
    let stem = |path: &Path| path.file_stem().unwrap_or_default().to_string_lossy().into_owned();

    let mut by_namespace = BTreeMap::new();
    for file in files {
        let named = file.rules.namespace.clone().filter(|name| !name.is_empty());
        let namespace = named.unwrap_or_else(|| stem(&file.path));

        if let Some(other) = by_namespace.insert(namespace.clone(), file) {
            return Err(Error::Failed(format!(
                "{} and {} both have the namespace {namespace}\n  give one of them the key `namespace`, or, if they \
                 are of different tenants, sync each directory with its --org-id",
                other.path.display(),
                file.path.display()
            )));
        }
    }
    Ok(by_namespace)
}

/// Returns the groups that differ, with the deletions last.
fn changes<'a>(stored: &'a GroupTexts, wanted: &'a GroupTexts) -> Vec<Change<'a>> {
    let removed = stored.keys().filter(|name| !wanted.contains_key(*name));
    let change = |name: &'a GroupName| Change {
        name,
        stored: stored.get(name).map(String::as_str),
        wanted: wanted.get(name).map(String::as_str),
    };

    wanted.keys().chain(removed).map(change).filter(|change| change.stored != change.wanted).collect()
}

async fn apply(api: &mut Api, change: &Change<'_>) -> Result<(), Error> {
    let GroupName { namespace, group } = change.name;

    match change.wanted {
        Some(text) => api.post(namespace, text).await,
        None => api.delete(namespace, Some(group)).await,
    }
}

fn stopped_at(change: &Change<'_>, remaining: usize, error: &Error) -> Error {
    let GroupName { namespace, group } = change.name;

    Error::Failed(format!(
        "cannot {} group {group} of namespace {namespace}: {error}\n  changes that were not made: {remaining}",
        change.action()
    ))
}

fn as_json(change: &Change<'_>) -> Value {
    let GroupName { namespace, group } = change.name;
    json!({ "action": change.action(), "namespace": namespace, "group": group, "diff": change.difference() })
}

fn print_changes(changes: &[Change<'_>], palette: Palette) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());

    for change in changes {
        let GroupName { namespace, group } = change.name;
        let title = format!("{} group {group} of namespace {namespace}", change.action());
        difference::write(&mut out, &title, &change.difference(), palette)?;
    }
    out.flush()
}

fn summary(changes: &[Change<'_>], unchanged: usize, is_dry_run: bool) -> String {
    let count = |action| changes.iter().filter(|change| change.action() == action).count();
    let counts = format!(
        "{} created, {} updated, {} deleted, {unchanged} unchanged",
        count("create"),
        count("update"),
        count("delete")
    );

    if is_dry_run { format!("Without --dry-run, groups would be: {counts}") } else { format!("Groups: {counts}") }
}
