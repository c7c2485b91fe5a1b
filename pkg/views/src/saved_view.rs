//! The content of a saved view, which is the same in files, in the API and in the store.
//!
//! Unknown keys are refused, so that neither a typing error nor a later release's key gets lost.

use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use tailwater_filter::label_name;
use tailwater_filter::language::{self, Schema};
use tailwater_logql::LogQuery;

use crate::Error;

/// Largest view as JSON. Its content must also fit into the address of the page.
pub const MAX_VIEW_BYTES: usize = 16 << 10;

const MAX_NAME_CHARS: usize = 100;
const MAX_COLUMNS: usize = 20;
const MAX_FIELDS: usize = 10;
/// Each chart of an open view holds a tail.
const MAX_CHARTS: usize = 4;
const MAX_TOP: u32 = 20;

const MEASURES_OF_LINES: [&str; 2] = ["count", "rate"];
const MEASURES_OF_FIELDS: [&str; 6] = ["distinct", "median", "max", "min", "avg", "sum"];

/// A named way to look at lines. Empty parts are left out when it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SavedView {
    /// Unique within a tenant.
    pub name: String,
    /// The stored state that this content is, or was edited from. Empty for a new view.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// A filter of the page, or LogQL.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filter: String,
    /// The service whose lines open with this view.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub default_for: String,
    /// The length of the range, such as `6h`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// The fixed start of the range, in RFC 3339.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "time_in_utc")]
    pub from: String,
    /// The fixed end of the range, in RFC 3339.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "time_in_utc")]
    pub to: String,
    /// The screen that opens first, by default the lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tab: Option<Tab>,
    /// Names of fields.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// True if rows keep their other fields beside the columns.
    #[serde(skip_serializing_if = "Not::not")]
    pub whole_lines: bool,
    /// True if the newest line is at the top.
    #[serde(skip_serializing_if = "Not::not")]
    pub newest_first: bool,
    /// The attributes that text filters search too. Without a list, a sample decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search_in: Option<Vec<String>>,
    /// The stages that make fields from text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<TextField>,
    /// The charts above the lines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub charts: Vec<Chart>,
}

/// A screen of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tab {
    /// The lines, below the charts.
    Lines,
    /// The first chart alone.
    Chart,
    /// The patterns of the lines.
    Patterns,
}

/// A stage of LogQL that makes a field from the text of a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TextField {
    /// The expression of `| regexp`. Its named groups are the fields.
    pub regexp: String,
}

/// The sentence of a chart, such as "p95 of duration by route".
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Chart {
    /// A heading in place of the sentence.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// The measure, by default `count`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub show: String,
    /// The measured field.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub of: String,
    /// The field whose values are the series. Without the key, lines are counted by level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The number of series.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub top: Option<u32>,
    /// Filters in addition to that of the view, or LogQL in its place.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filter: String,
}

impl SavedView {
    /// Returns the view without its revision.
    #[must_use]
    pub fn content(&self) -> Self {
        Self { revision: String::new(), ..self.clone() }
    }

    /// Checks that the page can show the view.
    ///
    /// # Errors
    /// [`Error::Invalid`], whose text begins with the key.
    pub fn check(&self) -> Result<(), Error> {
        let bytes = serde_json::to_vec(&self.content()).expect("plain data is always JSON").len();
        if bytes > MAX_VIEW_BYTES {
            return Err(Error::Invalid(format!("the view has {bytes} bytes, and the limit is {MAX_VIEW_BYTES}")));
        }

        check_name(&self.name)?;
        check_filter("filter", &self.filter)?;
        self.check_range()?;

        check_count("columns", self.columns.len(), MAX_COLUMNS)?;
        for name in &self.columns {
            check_field_name("columns", name)?;
        }
        for name in self.search_in.iter().flatten() {
            check_field_name("search_in", name)?;
        }

        check_count("fields", self.fields.len(), MAX_FIELDS)?;
        for TextField { regexp } in &self.fields {
            let query = format!("{{a=\"a\"}} | regexp {}", serde_json::Value::from(regexp.as_str()));
            LogQuery::parse(&query).map_err(|error| invalid("fields", &format!("'{regexp}': {error}")))?;
        }

        check_count("charts", self.charts.len(), MAX_CHARTS)?;
        self.charts.iter().try_for_each(Chart::check)
    }

    fn check_range(&self) -> Result<(), Error> {
        if !self.since.is_empty() && !is_duration(&self.since) {
            return Err(invalid("since", &format!("{:?} is no duration such as 30m, 6h or 7d", self.since)));
        }

        let from = parse_time("from", &self.from)?;
        let to = parse_time("to", &self.to)?;
        if from.is_some() && !self.since.is_empty() {
            return Err(invalid("since", "the range already begins at `from`; remove one of the two"));
        }
        if from.zip(to).is_some_and(|(from, to)| from >= to) {
            return Err(invalid("to", "the range ends before it begins"));
        }
        Ok(())
    }
}

impl Chart {
    fn check(&self) -> Result<(), Error> {
        let show = self.show.as_str();
        let counts_lines = show.is_empty() || MEASURES_OF_LINES.contains(&show);
        if !counts_lines && !MEASURES_OF_FIELDS.contains(&show) && !is_percentile(show) {
            let known = [&MEASURES_OF_LINES[..], &MEASURES_OF_FIELDS].concat().join(", ");
            return Err(invalid("charts.show", &format!("{show:?} is none of {known}, or a percentile such as p95")));
        }

        match (counts_lines, self.of.as_str()) {
            (true, "") => {}
            (true, _) => return Err(invalid("charts.of", "a field needs a measure, such as `show: p95`")),
            (false, "") => return Err(invalid("charts.of", &format!("{show} needs a field"))),
            (false, name) => check_field_name("charts.of", name)?,
        }
        if let Some(name) = self.by.as_deref().filter(|name| !name.is_empty()) {
            check_field_name("charts.by", name)?;
        }
        if self.top.is_some_and(|top| !(1..=MAX_TOP).contains(&top)) {
            return Err(invalid("charts.top", &format!("write a number from 1 to {MAX_TOP}")));
        }
        check_filter("charts.filter", &self.filter)
    }
}

fn invalid(key: &str, problem: &str) -> Error {
    Error::Invalid(format!("{key}: {problem}"))
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name.chars().count() > MAX_NAME_CHARS {
        return Err(invalid("name", &format!("it needs 1 to {MAX_NAME_CHARS} characters")));
    }
    if name.trim() != name || name.contains(char::is_control) {
        return Err(invalid("name", "it must be one line, without spaces at its ends"));
    }
    // Browsers and proxies resolve these segments of a path.
    if name.split('/').any(|segment| [".", ".."].contains(&segment)) {
        return Err(invalid("name", "it must not be . or .., nor have these between slashes"));
    }
    Ok(())
}

fn check_count(key: &str, count: usize, limit: usize) -> Result<(), Error> {
    if count > limit {
        return Err(invalid(key, &format!("there are {count}, and the limit is {limit}")));
    }
    Ok(())
}

fn check_field_name(key: &str, name: &str) -> Result<(), Error> {
    if name.is_empty() {
        return Err(invalid(key, "the name of a field is empty"));
    }
    if label_name(name) != name {
        return Err(invalid(key, &format!("{name:?} is no name of a field; LogQL writes it {}", label_name(name))));
    }
    Ok(())
}

/// Every text is a filter, but its LogQL and its regular expressions can be invalid.
fn check_filter(key: &str, filter: &str) -> Result<(), Error> {
    let terms = language::parse(filter);
    let query = match language::metric_query(&terms) {
        Some(query) => query.to_owned(),
        None => language::to_logql(&terms, &Schema::new(Vec::new())),
    };
    tailwater_logql::parse(&query).map(drop).map_err(|error| invalid(key, &error.to_string()))
}

/// Gives a valid time the spelling that every browser reads. The check reports an invalid one.
fn time_in_utc<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(text.parse::<jiff::Timestamp>().map_or(text, |time| time.to_string()))
}

fn parse_time(key: &str, text: &str) -> Result<Option<jiff::Timestamp>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| invalid(key, &format!("{text:?} is no time such as 2026-03-01T12:00:00Z")))
}

fn is_number(text: &str, max_digits: usize) -> bool {
    (1..=max_digits).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Accepts the durations of the page's addresses, which have neither fractions nor milliseconds.
fn is_duration(text: &str) -> bool {
    const UNITS: [char; 5] = ['w', 'd', 'h', 'm', 's'];

    let is_positive = text.contains(|digit| ('1'..='9').contains(&digit));
    is_positive && text.ends_with(UNITS) && text.split_terminator(UNITS).all(|count| is_number(count, 6))
}

fn is_percentile(show: &str) -> bool {
    let Some(percent) = show.strip_prefix('p') else { return false };
    let (whole, fraction) = percent.split_once('.').unwrap_or((percent, "0"));
    is_number(whole, 2) && is_number(fraction, 3)
}
