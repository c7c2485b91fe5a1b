//! `tailwater labels` and `tailwater series`.
//!
//! Invariant: with a query that has stages, only streams with a matching line are listed. The
//! routes for labels and series take a selector alone, so a metric query finds those streams.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use tailwater_client::query::pages::decode_response;
use tailwater_explore::grid::into_series;
use tailwater_explore::hints::nearest;
use tailwater_explore::lookup::{Lookup, Stream};
use tailwater_explore::sample::most_frequent;
use tailwater_explore::selection::Selection;
use tailwater_filter::query_text::{first_selector, has_stages, with_matchers};
use tailwater_filter::{Filter, MatchOp, label_name, matcher};
use tailwater_model::format::{format_count, format_number};
use tailwater_model::selector_text;
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::{advice, terminal_width};

use super::{Item, ListArgs, examples};
use crate::error::Error;
use crate::project::ProjectServer;

const LABELS_EXAMPLES: &str = "\
Examples:
  tailwater labels                              the labels of the last hour
  tailwater labels app --since 7d               the values of one label
  tailwater labels pod 'app=web level>=error'   only values with matching lines
  tailwater labels '{app=\"web\"}'                the labels of some streams

Piped output has one name or value per line. `tailwater fields` lists the fields inside lines.";

const SERIES_EXAMPLES: &str = "\
Examples:
  tailwater series                          all streams of the last hour
  tailwater series '{app=\"web\"}'            streams that match a selector
  tailwater series 'app=web level>=error'   streams with matching lines

Piped output has one selector per line.";

const ALL_STREAMS: &str = "{}";

/// List label names, or the values of one label
#[derive(Args, Debug)]
#[command(after_help = LABELS_EXAMPLES)]
pub(crate) struct LabelsArgs {
    /// Label whose values to list
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Filter or log query that selects the streams; can be used without NAME
    #[arg(value_name = "QUERY")]
    query: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

/// List streams with their labels
#[derive(Args, Debug)]
#[command(after_help = SERIES_EXAMPLES)]
pub(crate) struct SeriesArgs {
    /// Filter or log query that selects the streams [default: all]
    #[arg(value_name = "QUERY")]
    query: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

/// The number of streams by label and value.
type Counts = BTreeMap<String, BTreeMap<String, u64>>;

/// Runs `tailwater labels`.
///
/// # Errors
/// The arguments are invalid, or the server refuses the query.
pub(crate) async fn list_labels(mut args: LabelsArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let is_name = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c));
    if let Some(text) = args.name.take_if(|text| !is_name(text)) {
        if args.query.as_deref().is_some_and(is_name) {
            return Err(Error::Usage(format!(
                "{text:?} is not a label name; write the name first, and then the query"
            )));
        }
        let words: Vec<_> = std::iter::once(text).chain(args.query.take()).collect();
        args.query = Some(tailwater_explore::selection::join_words(&words));
    }

    args.list.partial.judge(print_labels(&args, server).await)
}

async fn print_labels(args: &LabelsArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let list = &args.list;
    let name = args.name.as_deref().map(label_name);
    let name = name.as_deref();
    let mut lookup = list.lookup(server).await?;
    let selection = select(args.query.as_deref(), &mut lookup, list).await?;
    let query = selection.as_ref().map(|selection| selection.logql.as_str());

    let mut counts = Counts::new();
    let texts = if list.shows_table() {
        counts = count(streams(&mut lookup, query, None).await?);
        keys(&counts, name)
    } else if query.is_some_and(has_stages) {
        keys(&count(streams(&mut lookup, query, name).await?), name)
    } else if let Some(name) = name {
        lookup.label_values(name, query).await?
    } else {
        lookup.label_names(query).await?
    };

    if list.shows_table() {
        list.print_table(name.map_or_else(|| names_table(&counts), |name| values_table(&counts, name)))?;
    } else {
        let item = |text: &String| Item { raw: text.clone(), json: text.as_str().into(), cells: vec![text.clone()] };
        list.print_items(&[name.unwrap_or("label")], texts.iter().map(item).collect())?;
    }
    if !texts.is_empty() || list.quiet {
        return Ok(());
    }

    list.note(&format!("0 {}{}", if name.is_some() { "values" } else { "labels" }, list.range.advice()));
    let known = lookup.label_names(None).await.unwrap_or_default();
    if let Some(name) = name.filter(|name| !known.is_empty() && !known.iter().any(|label| label == name)) {
        let advice = match nearest(name, &known) {
            Some(near) => format!("did you mean {near}?"),
            None => "`tailwater labels` lists them, and `tailwater fields` the fields of lines".to_owned(),
        };
        list.note(&format!("no stream has the label {name}; {advice}"));
    } else if let Some(selection) = &selection {
        advice::print_hints(lookup, selection, false, list.screen()).await;
    }
    Ok(())
}

fn count(streams: Vec<Stream>) -> Counts {
    let mut counts = Counts::new();
    for (name, value) in streams.into_iter().flatten() {
        *counts.entry(name).or_default().entry(value).or_default() += 1;
    }
    counts
}

/// Returns the values of a label, or without one the names of all.
fn keys(counts: &Counts, name: Option<&str>) -> Vec<String> {
    match name {
        Some(name) => counts.get(name).into_iter().flat_map(BTreeMap::keys).cloned().collect(),
        None => counts.keys().cloned().collect(),
    }
}

fn names_table(counts: &Counts) -> TextTable {
    let columns =
        [("label", Align::Whole), ("values", Align::Right), ("streams", Align::Right), ("examples", Align::Left)];

    let mut table = TextTable::new(&columns);
    for (name, values) in counts {
        let streams = format_number(values.values().sum());
        table.push_row(vec![
            name.clone(),
            format_number(values.len() as u64),
            streams,
            examples(&most_frequent(values)),
        ]);
    }
    table
}

fn values_table(counts: &Counts, name: &str) -> TextTable {
    let mut table = TextTable::new(&[("streams", Align::Right), (name, Align::Whole)]);
    for (value, streams) in counts.get(name).into_iter().flatten() {
        table.push_row(vec![format_number(*streams), value.clone()]);
    }
    table
}

/// Runs `tailwater series`.
///
/// # Errors
/// The arguments are invalid, or the server refuses the query.
pub(crate) async fn list_series(args: SeriesArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    args.list.partial.judge(print_series(&args, server).await)
}

async fn print_series(args: &SeriesArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let list = &args.list;
    let mut lookup = list.lookup(server).await?;
    let selection = select(args.query.as_deref(), &mut lookup, list).await?;
    let streams = streams(&mut lookup, selection.as_ref().map(|selection| selection.logql.as_str()), None).await?;

    if list.shows_table() {
        list.print_table(series_table(&streams, list))?;
    } else {
        let names = names_of(&streams);
        let item = |stream: &Stream| Item {
            raw: selector_of(stream, &names),
            json: serde_json::json!(stream),
            cells: names.iter().map(|name| stream.get(*name).cloned().unwrap_or_default()).collect(),
        };
        list.print_items(&names, streams.iter().map(item).collect())?;
    }

    if streams.is_empty() {
        list.note(&format!("0 streams{}", list.range.advice()));
    } else if list.shows_table() {
        list.note(&format_count(streams.len() as u64, "stream"));
    }
    if let Some(selection) = &selection
        && streams.is_empty()
        && !list.quiet
    {
        advice::print_hints(lookup, selection, false, list.screen()).await;
    }
    Ok(())
}

/// Gives a column to each label that differs. Rows that would not fit the terminal are selectors.
fn series_table(streams: &[Stream], list: &ListArgs) -> TextTable {
    let is_common =
        |name: &&str| streams.len() > 1 && streams.iter().all(|own| own.get(*name) == streams[0].get(*name));
    let (common, names): (Vec<_>, Vec<_>) = names_of(streams).into_iter().partition(is_common);
    if !common.is_empty() {
        list.note(&format!("common labels: {}", selector_of(&streams[0], &common)));
    }

    let mut table = TextTable::new(&names.iter().map(|name| (*name, Align::Whole)).collect::<Vec<_>>());
    for stream in streams {
        table.push_row(names.iter().map(|name| stream.get(*name).map_or("-", String::as_str).to_owned()).collect());
    }
    if terminal_width().is_none_or(|width| table.width() <= width) {
        return table;
    }

    let mut table = TextTable::new(&[("stream", Align::Whole)]);
    for stream in streams {
        table.push_row(vec![selector_of(stream, &names)]);
    }
    table
}

fn names_of(streams: &[Stream]) -> Vec<&str> {
    let names: BTreeSet<_> = streams.iter().flat_map(Stream::keys).map(String::as_str).collect();
    names.into_iter().collect()
}

fn selector_of(stream: &Stream, names: &[&str]) -> String {
    selector_text(names.iter().filter_map(|name| Some((*name, stream.get(*name)?.as_str()))))
}

/// Returns `None` for all streams, including those that a filter's selector would not name.
async fn select(text: Option<&str>, lookup: &mut Lookup, list: &ListArgs) -> Result<Option<Selection>, Error> {
    if matches!(text.map(str::trim), None | Some(ALL_STREAMS)) {
        return Ok(None);
    }

    let selection = advice::select_lines(text, lookup).await?;
    advice::print_searched(&selection, list.screen(), list.quiet);
    Ok(Some(selection))
}

/// Returns the streams of a query. With `only`, they may lack all other labels.
async fn streams(lookup: &mut Lookup, query: Option<&str>, only: Option<&str>) -> Result<Vec<Stream>, Error> {
    let Some(query) = query.filter(|query| has_stages(query)) else {
        return Ok(lookup.streams(query.unwrap_or(ALL_STREAMS)).await?);
    };

    if let Some(name) = only {
        return streams_with_lines(lookup, query, &[name], &[]).await;
    }

    // A field or attribute takes the place of a label that its stream lacks. So each request is for
    // streams with the same names of labels.
    let stored = lookup.streams(&Filter::new(first_selector(query)).to_logql()).await?;
    let all_names = names_of(&stored);
    let name_sets: BTreeSet<Vec<_>> = stored.iter().map(|stream| stream.keys().map(String::as_str).collect()).collect();

    let mut streams = Vec::new();
    for names in name_sets {
        let absent: Vec<_> = all_names.iter().copied().filter(|name| !names.contains(name)).collect();
        streams.extend(streams_with_lines(lookup, query, &names, &absent).await?);
    }
    streams.sort_unstable();
    streams.dedup();
    Ok(streams)
}

/// Returns the labels `names` of the streams that have all of them, none of `absent`, and a match.
async fn streams_with_lines(
    lookup: &mut Lookup,
    query: &str,
    names: &[&str],
    absent: &[&str],
) -> Result<Vec<Stream>, Error> {
    let milliseconds = lookup.range.end.since(lookup.range.start).as_millis();
    if names.is_empty() || milliseconds == 0 {
        return Ok(Vec::new());
    }

    let present = names.iter().map(|name| matcher(name, MatchOp::Neq, ""));
    let query = with_matchers(query, present.chain(absent.iter().map(|name| matcher(name, MatchOp::Eq, ""))).collect());

    // A line with a parser's error would fail the count.
    let counting = format!(
        "sum by ({}) (count_over_time({query} | drop __error__, __error_details__ [{milliseconds}ms]))",
        names.join(", ")
    );
    // A window includes its end, and a range does not.
    let time = lookup.range.end.saturating_sub(Duration::from_nanos(1)).nanos().to_string();
    let body = lookup.http.get("/loki/api/v1/query", &[("query", &counting), ("time", &time)]).await?;

    let mut streams = Vec::new();
    for series in into_series(decode_response(&lookup.http, &body, &mut lookup.warnings)?) {
        streams
            .push(series.labels.pairs().iter().map(|pair| (pair.name.to_string(), pair.value.to_string())).collect());
    }
    Ok(streams)
}
