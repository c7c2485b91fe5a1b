//! The output of `-dry-run` and `-inspect`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};

use tailwater_agent::Route;
use tailwater_agent::pipeline::{Record, Shared, Stage, TENANT_LABEL, Verdict};
use tailwater_model::{Labels, Timestamp};
use tailwater_text::escape;
use tokio::time::Instant;

use super::{BoxedStage, decide};

fn time_text(time: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default().to_string()
}

/// The last stage of a dry run.
pub(super) fn printer(job: &str, labels: Option<Labels>) -> BoxedStage {
    let route = Route { labels: labels.unwrap_or_else(|| Labels::from_pairs(Vec::new())), batch_bytes: 0 };
    let job = job.to_owned();
    let is_terminal = io::stdout().is_terminal();
    decide(None, move |record, shared| {
        let labels = shared.labels(record);
        let line = String::from_utf8_lossy(record.line());
        let extras = labels.get(TENANT_LABEL).map(|tenant| ("tenant", tenant)).into_iter().chain(record.metadata());
        let extras: String = extras.map(|(name, value)| format!(" {name}={value:?}")).collect();

        let time = time_text(record.time);
        let labels = route.sent_labels(&labels, &job);
        let row = format!("{time}\t{labels}{extras}\t{line}");

        let _closed = writeln!(io::stdout(), "{}", if is_terminal { escape::message(&row) } else { row });
        Verdict::Next
    })
}

struct Inspected {
    name: String,
    stage: BoxedStage,
}

pub(super) fn wrap(name: &str, stage: BoxedStage) -> BoxedStage {
    Box::new(Inspected { name: name.to_owned(), stage })
}

/// All parts of an entry by their kind and name.
fn parts(record: &Record, shared: &mut Shared) -> BTreeMap<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut all =
        BTreeMap::from([("line".to_owned(), text(record.line())), ("time".to_owned(), time_text(record.time))]);
    all.extend(shared.labels(record).iter().map(|(name, value)| (format!("label {name}"), value.to_owned())));
    all.extend(record.metadata().iter().map(|(name, value)| (format!("metadata {name}"), (*value).to_owned())));
    all.extend(record.values().map(|(name, value)| (format!("value {}", text(name)), text(value))));
    all
}

impl Stage for Inspected {
    fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Verdict {
        let before = parts(record, shared);
        let verdict = self.stage.run(record, shared);
        let changes = match verdict {
            Verdict::Drop(_) => " the entry is dropped".to_owned(),
            Verdict::Hold => " the entry waits for further lines".to_owned(),
            Verdict::Skip(_) => " no match".to_owned(),
            Verdict::Next => {
                let after = parts(record, shared);
                let only = |a: &BTreeMap<String, String>, b: &BTreeMap<String, String>, sign: char| -> String {
                    let changed = a.iter().filter(|(name, value)| b.get(*name) != Some(value));
                    changed.map(|(name, value)| format!("\n  {sign} {}: {value:?}", name.escape_debug())).collect()
                };

                let text = only(&before, &after, '-') + &only(&after, &before, '+');
                if text.is_empty() { " none".to_owned() } else { text }
            }
        };

        let _closed = writeln!(io::stdout(), "[inspect: {} stage]:{changes}", self.name);
        verdict
    }

    fn drop_reason(&self) -> Option<&str> {
        self.stage.drop_reason()
    }

    fn held(&self) -> Option<(u64, Instant)> {
        self.stage.held()
    }

    fn release(&mut self, now: Option<Instant>, released: &mut Vec<Record>) {
        self.stage.release(now, released);
    }
}
