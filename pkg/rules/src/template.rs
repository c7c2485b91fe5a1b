//! The labels and annotations of an alerting rule, and their expansion for a series.
//!
//! Invariants:
//! * Lines and the labels of series are data. They are never parsed as templates.
//! * An expansion cannot fail: the reason becomes its text.

use std::cell::OnceCell;

use serde::{Deserialize, Serialize};
use tailwater_golang::template::{AlertData, AlertTemplate, LabelLookup, QueryFunction};
use tailwater_model::Timestamp;

use crate::{Error, Pairs};

/// Number of lines in `$labels.__lines__`.
pub const MAX_LINES: usize = 5;
/// Length to which a line in an annotation is cut.
pub const MAX_LINE_BYTES: usize = 1 << 10;
/// Length to which an expansion is cut, because every alert is kept, stored and sent with it.
const MAX_EXPANSION_BYTES: usize = 64 << 10;

const LINE: &str = "__line__";
const LINES: &str = "__lines__";
const LINK: &str = "__link__";

/// The input of templates that is the same for all series of a turn.
#[derive(Clone, Copy)]
pub struct TemplateContext<'a> {
    /// Time of the evaluation.
    pub time: Timestamp,
    /// `$externalURL`.
    pub external_url: &'a str,
    /// `$externalLabels`.
    pub external_labels: &'a Pairs,
    /// The function `query`: returns the labels and the value of each series of a LogQL query.
    pub query: &'a QueryFunction<'a>,
    /// Returns `$labels.__link__`, the address of a series' lines in the web page.
    pub link: &'a dyn Fn(&Pairs) -> String,
}

/// The parts of an alert's lines that its templates can read (docs/formats/rule-state.md).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Quotes {
    /// The newest lines, oldest first. Only annotations see them.
    pub lines: Vec<String>,
    /// Parsed labels and metadata of the newest line of a log query, for annotations.
    #[serde(default, skip_serializing_if = "Pairs::is_empty")]
    pub fields: Pairs,
    /// Those of the line that has started the alert, for labels, which are its identity.
    #[serde(default, skip_serializing_if = "Pairs::is_empty")]
    pub first_fields: Pairs,
}

impl Quotes {
    /// No lines.
    pub const NONE: &'static Self = &Self::of(Vec::new());

    /// Returns lines without fields.
    #[must_use]
    pub const fn of(lines: Vec<String>) -> Self {
        Self { lines, fields: Pairs::new(), first_fields: Pairs::new() }
    }

    /// Adds later lines.
    pub fn append(&mut self, later: Self) {
        self.fields = later.fields;
        self.lines.extend(later.lines);
        self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
    }
}

/// Returns the fields of a line that some of these texts may use. The others need not be stored.
pub(crate) fn mentioned_fields<'a>(texts: &Pairs, fields: impl Iterator<Item = (&'a str, &'a str)>) -> Pairs {
    let mentioned = fields.filter(|(name, _)| texts.values().any(|text| is_template(text) && has_word(text, name)));
    mentioned.map(|(name, value)| (name.to_owned(), cut(value, MAX_LINE_BYTES).to_owned())).collect()
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|sign: char| !sign.is_alphanumeric() && sign != '_').any(|found| found == word)
}

/// The value of a label or an annotation.
#[derive(Debug)]
pub(crate) enum Text {
    Plain(String),
    Template(AlertTemplate),
}

impl Text {
    /// Parses the value of `name` below the key `section`.
    pub(crate) fn parse(section: &str, name: &str, text: &str) -> Result<Self, Error> {
        if !is_template(text) {
            return Ok(Self::Plain(text.to_owned()));
        }
        let template = AlertTemplate::parse(&format!("{section}.{name}"), text);
        template.map(Self::Template).map_err(Error::Template)
    }

    fn expand(&self, data: &AlertData<'_>) -> String {
        let template = match self {
            Self::Plain(text) => return text.clone(),
            Self::Template(template) => template,
        };

        let expansion = template.execute(data).unwrap_or_else(|error| {
            format!("<error expanding template: {}>", error.strip_prefix("template: ").unwrap_or(&error))
        });
        if expansion.len() > MAX_EXPANSION_BYTES {
            return format!("{}…", cut(&expansion, MAX_EXPANSION_BYTES - '…'.len_utf8()));
        }
        expansion
    }
}

/// The labels or the annotations of a rule.
#[derive(Debug, Default)]
pub(crate) struct Templates(Vec<(String, Text)>);

impl Templates {
    pub(crate) fn parse(section: &str, pairs: &Pairs) -> Result<Self, Error> {
        let parsed = pairs.iter().map(|(name, text)| Ok((name.clone(), Text::parse(section, name, text)?)));
        parsed.collect::<Result<_, _>>().map(Self)
    }

    /// Expands all of them. `lines` are the oldest first.
    pub(crate) fn expand(
        &self,
        series: &Pairs,
        value: f64,
        lines: &[String],
        fields: &Pairs,
        context: &TemplateContext<'_>,
    ) -> Pairs {
        let newest = &lines[lines.len().saturating_sub(MAX_LINES)..];
        let shown: Vec<_> =
            newest.iter().map(|line| cut(line.trim_end_matches(['\r', '\n']), MAX_LINE_BYTES)).collect();
        let line = shown.last().unwrap_or(&"");
        let labels = SeriesLabels { series, fields, line, lines: &shown.join("\n"), link: OnceCell::new(), context };

        let data = AlertData {
            labels: &labels,
            value,
            external_labels: context.external_labels,
            external_url: context.external_url,
            now: context.time.0,
            query: context.query,
        };
        self.0.iter().map(|(name, text)| (name.clone(), text.expand(&data))).collect()
    }
}

fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Returns true if a text may use the lines behind a series.
pub(crate) fn mentions_lines(text: &str) -> bool {
    is_template(text) && (text.contains(LINE) || text.contains(LINES))
}

/// Returns true if a text may use the value of a series.
pub(crate) fn mentions_value(text: &str) -> bool {
    is_template(text) && (text.contains("$value") || text.contains(".Value"))
}

fn cut(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

/// `$labels`. The lines, their fields and their link can be asked for by name, but are no members.
struct SeriesLabels<'a> {
    series: &'a Pairs,
    fields: &'a Pairs,
    line: &'a str,
    lines: &'a str,
    link: OnceCell<String>,
    context: &'a TemplateContext<'a>,
}

impl LabelLookup for SeriesLabels<'_> {
    fn get(&self, name: &str) -> Option<&[u8]> {
        match (self.series.get(name), name) {
            (Some(value), _) => Some(value.as_bytes()),
            (None, LINE) => Some(self.line.as_bytes()),
            (None, LINES) => Some(self.lines.as_bytes()),
            (None, LINK) => Some(self.link.get_or_init(|| (self.context.link)(self.series)).as_bytes()),
            (None, _) => self.fields.get(name).map(String::as_bytes),
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for (name, value) in self.series {
            visit(name.as_bytes(), value.as_bytes());
        }
    }
}
