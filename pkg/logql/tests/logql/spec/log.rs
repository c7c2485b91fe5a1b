//! Lines in the pipeline of a log query.

use std::sync::Arc;

use tailwater_logql::{LogQuery, Runner, ast::MatchOp};
use tailwater_model::{Labels, Timestamp};

use super::Differences;
use super::cases::labels;

/// Pipeline of a case and its last result.
pub(crate) struct Feed {
    runner: Runner,
    metadata: Vec<(String, String)>,
    /// Result of the last line, until the case states the expected one.
    pending: Option<Option<(String, String)>>,
    labels: Option<String>,
    clock: i64,
}

impl Feed {
    pub(crate) fn new(query: &str) -> Self {
        let query = Arc::new(LogQuery::parse(query).unwrap_or_else(|e| panic!("{query}: {e}")));
        let mut runner = query.runner(false);
        runner.set_stream(&own_labels(&query));
        Self { runner, metadata: Vec::new(), pending: None, labels: None, clock: 0 }
    }

    pub(crate) fn step(&mut self, marker: &str, text: &str, differences: &mut Differences) {
        match marker {
            "::" => {
                let pairs = labels(text).into_iter().map(|(name, value)| (name.into(), value.into())).collect();
                self.runner.set_stream(&Labels::from_pairs(pairs));
            }
            "@@" => self.metadata = labels(text),
            "<<" => {
                self.settle(differences);
                self.clock += 1;
                let metadata: Vec<_> = self.metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
                let matched = self.runner.run(Timestamp(self.clock), text.as_bytes(), &metadata);
                self.pending =
                    Some(matched.map(|m| (String::from_utf8_lossy(m.line).into_owned(), m.labels.to_string())));
            }
            ">>" => {
                let (line, labels) =
                    self.pending.take().flatten().unwrap_or_else(|| ("(dropped)".into(), String::new()));
                differences.compare("comes out as", text, &line);
                self.labels = Some(labels);
            }
            "--" => {
                let got = self.pending.take().flatten().map_or_else(|| "(dropped)".to_owned(), |(line, _)| line);
                differences.compare("is dropped", "(dropped)", &got);
            }
            _ => {
                let got = self.labels.take().unwrap_or_else(|| "(no line before these labels)".into());
                differences.compare("has the labels", text, &got);
            }
        }
    }

    /// Every input line needs an expected result.
    fn settle(&mut self, differences: &mut Differences) {
        if let Some(got) = self.pending.take() {
            let got = got.map_or_else(|| "(dropped)".to_owned(), |(line, _)| line);
            differences.compare("goes in", "(a `>>` or `--`)", &got);
        }
    }

    pub(crate) fn finish(mut self, differences: &mut Differences) {
        self.settle(differences);
    }
}

/// Returns the labels that a query names.
fn own_labels(query: &LogQuery) -> Labels {
    let wanted = query.matchers().iter().filter(|matcher| matcher.op == MatchOp::Eq);
    Labels::from_pairs(wanted.map(|m| (m.name.as_str().into(), m.value.to_str_lossy().into_owned().into())).collect())
}
