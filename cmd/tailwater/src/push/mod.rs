//! `tailwater push`: sends the lines of files or of standard input to a server.

mod input;
mod read;
mod send;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tailwater_client::HttpClient;
use tailwater_meaning::TimeRules;
use tailwater_model::Labels;
use tailwater_model::parse::parse_duration;
use tailwater_source::lines::EncodingChoice;
use tailwater_terminal::signals::stop_on_signal;

use self::read::Reader;
use self::send::Pusher;
use crate::collect::reading::{LastDateArg, MultilineArgs, TimeArgs};
use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project;

const EXAMPLES: &str = "\
Examples:
  tailwater push --label app=web access.log             the lines of a file
  tailwater push --label app=web --label env=dev *.log  several files, in this order
  tailwater push --label app=web --time auto app.log*   old files, with their own timestamps
  my-program 2>&1 | tailwater push --label app=my-program
  tail -F app.log | tailwater push --label app=web --batch-wait 100ms

All lines go to one stream. They are timestamped when read, or keep their own timestamps with --time
auto. Equal timestamps are made unique, which preserves order and identical lines. Input in gzip,
zstd, bzip2, tar or zip format is unpacked. With --time auto, old lines are stored as backfill,
which live tails do not show and which requires the backfill or admin permission.

Pushes are retried after 429, 5xx and connection errors. If the server rejects lines (400) or a file
is unreadable, the command reports it, sends the rest, and exits with code 1.

Lines are sent as UTF-8. UTF-16 and Windows-1252 are detected and converted, byte-order marks and
the CR of CR LF are removed, and lines too long for the server are truncated and marked. A notice
reports each of these changes. A pipe that stays open needs --encoding for Windows-1252. Use
--encoding raw to send bytes unchanged.

The default server limits are 4 MB/s per tenant, 3 MB/s per stream and 256 KiB per line. To raise
them, set ingestion_rate_mb, per_stream_rate_limit and max_line_size in the server's limits_config.";

/// Bounds the memory of a line.
const MAX_LINE_BYTES: usize = 64 << 20;
/// The longest line that servers accept by default.
const DEFAULT_LINE_LIMIT: usize = 256 << 10;

/// Push lines from files or standard input
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PushArgs {
    /// Files, directories and archives to read; omit or use - for standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Stream label (repeatable)
    #[arg(short, long = "label", value_name = "NAME=VALUE", required = true, value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Encoding of the input: auto, raw (bytes unchanged), or a name such as windows-1252
    #[arg(long, value_name = "NAME", default_value = "auto", value_parser = EncodingChoice::parse)]
    encoding: EncodingChoice,
    #[command(flatten)]
    time: TimeArgs,
    #[command(flatten)]
    end: LastDateArg,
    #[command(flatten)]
    multiline: MultilineArgs,
    /// Send a batch when it reaches this size, in KiB
    #[arg(long, value_name = "KIB", default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batch_kib: u32,
    /// Send a batch this long after its first line, even if it is not full
    #[arg(long, value_name = "DURATION", default_value = "250ms", value_parser = parse_duration)]
    batch_wait: Duration,
    /// Maximum retries per batch
    #[arg(long, value_name = "N", default_value_t = 20)]
    retries: u32,
    /// Print only errors and losses to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    server: ServerArgs,
}

impl PushArgs {
    fn own_times(&self) -> Option<TimeRules> {
        self.time.own_times().map(|rules| TimeRules { last_date: self.end.last_date, ..rules })
    }
}

/// Pushes until the end of the input or until the user stops it.
///
/// # Errors
/// The arguments are invalid, the input cannot be read, or lines were refused or could not be
/// delivered.
pub(crate) async fn run(args: PushArgs) -> Result<(), Error> {
    let labels = stream_labels(&args.labels)?;
    let endpoint = Arc::new(project::endpoint_for_push(&args.server)?);
    let stop = stop_on_signal()?;

    let (inputs, progress) = input::start(&args.files, args.encoding, args.own_times())
        .map_err(|e| Error::Failed(format!("cannot start a thread: {e}")))?;

    let mut pusher = Pusher::new(&args, HttpClient::new(endpoint), labels, progress, stop.clone());
    let is_date_unused = args.end.last_date.is_some() && !args.time.is_auto();
    if let Some(text) =
        args.time.warning().or(is_date_unused.then_some("--last-date has no effect without --time auto"))
    {
        pusher.print_notice("tailwater", text);
    }

    let outcome = Reader::new(&args, &mut pusher, stop).run(inputs).await;
    pusher.conclude(outcome)
}

/// Parses `name=value` and checks that Loki accepts the name.
pub(crate) fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("{text:?} has no '='; write NAME=VALUE"))?;

    let is_legal = |i: usize, c: char| c.is_ascii_alphabetic() || c == '_' || c == ':' || (i > 0 && c.is_ascii_digit());
    if name.is_empty() || !name.chars().enumerate().all(|(i, c)| is_legal(i, c)) {
        return Err(format!("{name:?} is not a label name; use letters, digits and _, and no digit at the start"));
    }
    if value.is_empty() {
        return Err(format!("label {name} has no value; write {name}=VALUE"));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Formats the labels as a selector.
fn stream_labels(labels: &[(String, String)]) -> Result<String, Error> {
    let mut names: Vec<_> = labels.iter().map(|(name, _)| name).collect();
    names.sort();
    if let Some(duplicate) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Error::Usage(format!("--label {} is given twice", duplicate[0])));
    }

    let pairs = labels.iter().map(|(n, v)| (n.as_str().into(), v.as_str().into())).collect();
    Ok(Labels::from_pairs(pairs).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_arguments_are_checked() {
        assert_eq!(parse_label("app=a=b").unwrap(), ("app".to_owned(), "a=b".to_owned()));
        for bad in ["app", "=x", "1a=x", "a-b=x", "a="] {
            assert!(parse_label(bad).is_err(), "{bad}");
        }

        let duplicate = [("a".to_owned(), "1".to_owned()), ("a".to_owned(), "2".to_owned())];
        assert!(stream_labels(&duplicate).unwrap_err().to_string().contains("twice"));

        let labels = [("b".to_owned(), "x\"y".to_owned()), ("a".to_owned(), "1".to_owned())];
        assert_eq!(stream_labels(&labels).unwrap(), r#"{a="1", b="x\"y"}"#);
    }
}
