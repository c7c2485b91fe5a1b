//! The flags and value parsers that several commands of captures share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::tz::TimeZone;
use tailwater_capture::Selection;
use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_model::parse::SizeSyntax;
use tailwater_terminal::time::parse_time;

/// [`super::normalize`] reads these flags.
#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub(crate) struct JsonArgs {
    /// Print the result, and errors, as JSON
    #[arg(long)]
    json: bool,
    #[arg(long, hide = true, value_parser = ["json", "text"])]
    format: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct FilterArgs {
    /// Only lines whose text or label values match this regular expression
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, help_heading = "Filters")]
    grep: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
}

/// The filters that `grep` has too.
#[derive(Args, Debug)]
#[command(next_help_heading = "Filters", about = None, long_about = None)]
pub(super) struct ScopeArgs {
    /// Earliest time: RFC 3339, a date, 10:32 or 10:32:05 (the capture's clock), -30m (before its
    /// end)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Latest time, inclusive
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: Option<String>,
    /// Only lines with this label: NAME=VALUE, or a LogQL selector (repeatable)
    #[arg(long, value_name = "LABEL")]
    label: Vec<String>,
    /// Only lines that a log query selects, such as '{app="api"} | json | status >= 500'
    #[arg(long, value_name = "LOGQL")]
    query: Option<String>,
    /// Keep the text of corrupt lines, with the label _unreadable
    #[arg(long)]
    salvage: bool,
}

impl FilterArgs {
    pub(super) fn selection(self) -> Selection {
        self.scope.selection(self.grep)
    }
}

impl ScopeArgs {
    pub(super) fn selection(self, grep: Option<String>) -> Selection {
        // Scripts pass empty variables for flags that are not set.
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let labels = self.label.into_iter().filter(|label| !label.is_empty()).collect();
        Selection {
            from: given(self.from).map(resolve_words),
            to: given(self.to).map(resolve_words),
            labels,
            grep,
            query: given(self.query),
            salvage: self.salvage,
        }
    }
}

#[derive(Args, Debug, Default)]
#[command(about = None, long_about = None)]
pub(crate) struct ClusterArgs {
    /// Namespace [default: the context's namespace]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Kubeconfig context
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Kubeconfig file [default: same as kubectl]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub(crate) struct ReceiverResourceArgs {
    /// Receiver memory request; the limit is twice that [default: 128Mi, up to 512Mi]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) receiver_memory: Option<String>,
    /// Receiver CPU request; the limit is twice that [default: 50m, up to 1]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) receiver_cpu: Option<String>,
}

/// Resolves `yesterday` or `2h ago` by this machine's clock. Other forms refer to the capture's.
fn resolve_words(text: String) -> String {
    let has_words = (text.starts_with(char::is_alphabetic) && !text.starts_with("now")) || text.ends_with(" ago");
    match parse_time(&text, Timestamp::now(), &TimeZone::system()) {
        Ok(time) if has_words => format_time(time),
        _ => text,
    }
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    tailwater_capture::parse_duration(text).ok_or_else(|| "write a duration, such as 30s, 1h30m or 7d".to_owned())
}

pub(super) fn parse_size(text: &str) -> Result<u64, String> {
    SizeSyntax::CAPTURE.parse(text).ok_or_else(|| "write a number with B, KB, MB, GB or TB, such as 256MB".to_owned())
}

/// The spellings of Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err("write true or false".to_owned()),
    }
}
