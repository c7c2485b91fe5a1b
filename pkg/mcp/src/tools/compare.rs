//! The tool `compare`: what is different in the lines after a time, against those before it.

use std::time::Duration;

use tailwater_explore::Server as _;
use tailwater_explore::comparison::{CompareRequest, Comparison, FieldRow, MessageRow};
use tailwater_explore::lookup::Reach;
use tailwater_meaning::Level;
use tailwater_model::format::format_count;
use tailwater_terminal::metric::{format_per_minute, format_share};

use crate::Error;
use crate::answer::{Answer, Section, cut, joined, word};
use crate::arguments::{written, written_range};
use crate::call::{Call, filters_of};
use crate::shapes::{self, ADVICE};

pub(super) const DEFAULT_SPAN: Duration = Duration::from_mins(15);
const MAX_ROWS: u16 = 1000;
/// The new messages just before the first new error that are listed before all others.
const MAX_PRECURSORS: usize = 3;
const MAX_FILTER_BYTES: usize = 700;
/// One example of a new message is fetched for so many bytes of the budget.
const BYTES_PER_EXAMPLE: usize = 800;

pub(super) async fn run(call: &Call<'_>) -> Result<Answer, Error> {
    let arguments = call.arguments;
    arguments.required("at")?;
    let at = arguments.time("at")?.unwrap_or(arguments.now);
    let before = at.saturating_sub(arguments.duration("before")?.unwrap_or(DEFAULT_SPAN))..at;
    let after = at..at.saturating_add(arguments.duration("after")?.unwrap_or(DEFAULT_SPAN)).min(arguments.now);
    if before.is_empty() || after.is_empty() {
        let now = written(arguments.now);
        return Err(Error::Usage(format!("at must be before now, which is {now}, and both spans longer than 0")));
    }

    let both = before.start..after.end;
    let selection = call.select(&both, Reach::Stored).await?;
    let request = CompareRequest {
        query: &selection.logql,
        range: after.clone(),
        baseline: before.clone(),
        limit: MAX_ROWS,
        options: &[],
    };
    let (comparison, _data) = request.send(&mut call.http(), &mut call.warnings()).await?;
    let before = comparison.baseline.within(&before);
    let after = comparison.range.within(&after);

    let mut answer = Answer::default();
    let view = [("view", "chart".to_owned()), ("compare.from", written(at)), ("compare.to", written(after.end))];
    answer.set_link(call.link(&filters_of(&selection), &both, &view));
    answer.say(format!("Before: {} {}.", format_count(comparison.baseline.lines, "line"), written_range(&before)));
    answer.say(format!("After: {} {}.", format_count(comparison.range.lines, "line"), written_range(&after)));
    if let Some(beginning) = comparison.beginning() {
        answer.say(format!("These logs begin at {}, so the time before is left out.", written(beginning)));
    }
    shapes::add_limits(&comparison, &mut answer);

    match (comparison.baseline.lines, comparison.range.lines) {
        (0, 0) => call.explain_nothing(&selection, &both, &mut answer).await,
        (0, _) => {
            answer.say("There is nothing to compare with. Choose a longer before or a later at, or call overview.")
        }
        _ => add_differences(call, &comparison, &mut answer).await?,
    }
    Ok(answer)
}

async fn add_differences(call: &Call<'_>, comparison: &Comparison, answer: &mut Answer) -> Result<(), Error> {
    let Comparison { range, baseline, fields, messages, .. } = comparison;
    let field_row = |row: &FieldRow| {
        let before = format_share(row.baseline_lines, baseline.lines);
        let after = format_share(row.lines, range.lines);
        format!("{before} → {after} ({} → {}): {}", row.baseline_lines, row.lines, cut(&row.filter(), MAX_FILTER_BYTES))
    };
    let message_row = |row: &MessageRow| {
        let rates =
            format!("{} → {}", format_per_minute(row.baseline_lines, baseline), format_per_minute(row.lines, range));
        format!("{} {rates} a minute ({} → {}): {}", row.change, row.baseline_lines, row.lines, shapes::subject(row))
    };

    let best = comparison.best.as_ref().and_then(|best| match best.list.as_str() {
        "fields" => fields.get(best.index).map(field_row),
        _ => messages.get(best.index).map(message_row),
    });
    match best {
        Some(row) => answer.add(Section::rows("Best explanation:", vec![row], "rows", ADVICE).with_weight(3)),
        None if messages.iter().any(|row| row.change == "new") => {
            answer.say("Some messages are new, but they have too few lines to rule out chance.");
        }
        None if !fields.is_empty() || messages.iter().any(|row| row.change != "same") => {
            answer.say("Nothing stands out. The amount and the mix of ordinary traffic may explain the changes below.");
        }
        None => answer.say("Nothing differs by more than chance."),
    }

    let new: Vec<_> = messages.iter().filter(|row| row.change == "new").collect();
    answer.add(new_messages(call, new).await?.with_weight(3));

    let changed = messages.iter().filter(|row| !["new", "same"].contains(&row.change.as_str()));
    let heading = "Messages whose rate has changed, before → after (lines):";
    answer.add(Section::rows(heading, changed.map(message_row).collect(), "messages", ADVICE));
    if comparison.messages_total > messages.len() && messages.last().is_some_and(|row| row.change != "same") {
        let unlisted = comparison.messages_total - messages.len();
        answer.say(format!("{unlisted} further shapes were not listed, and may have changed too; narrow the query."));
    }

    let heading = "Filters whose share of the lines has changed, before → after (lines):";
    answer.add(Section::rows(heading, fields.iter().map(field_row).collect(), "filters", ADVICE));

    let mut others = Vec::new();
    for (what, names) in [("the same", &comparison.same_fields), ("not compared", &comparison.skipped_fields)] {
        if !names.is_empty() {
            others.push(format!("{what}: {}", joined(names.iter().map(|name| word(name)), ", ", call.budget / 40)));
        }
    }
    answer.add(Section::rows("Other fields:", others, "lists", ADVICE));
    answer.say("search shows the lines of a filter, or of a message with detected_shape=\"…\".");
    Ok(())
}

/// Lists the new messages by the time of their first line, because a cause precedes its effects.
async fn new_messages(call: &Call<'_>, mut rows: Vec<&MessageRow>) -> Result<Section, Error> {
    // The line of a deployment or a changed setting is alone and harmless, so the server ranks it
    // last. It is the one that precedes the first new error.
    let is_error = |row: &&&MessageRow| shapes::level_of(row).is_at_least(Level::Error);
    if let Some(onset) = rows.iter().find(is_error).map(|row| row.first()) {
        let earlier = (1..rows.len()).filter(|index| rows[*index].first() < onset);
        let mut earlier: Vec<_> = earlier.collect();
        earlier.sort_by_key(|index| std::cmp::Reverse(rows[*index].first()));
        earlier.truncate(MAX_PRECURSORS);

        let mut ranked: Vec<_> = rows.into_iter().enumerate().collect();
        ranked.sort_by_key(|(index, _)| *index > 0 && !earlier.contains(index));
        rows = ranked.into_iter().map(|(_, row)| row).collect();
    }

    let firsts = shapes::first_lines(call, &rows, call.budget / BYTES_PER_EXAMPLE).await?;
    let mut items = Vec::new();
    for (row, first) in rows.into_iter().zip(firsts) {
        items.push((row.first(), [format!("{}: {}", format_count(row.lines, "line"), shapes::subject(row)), first]));
    }

    Ok(Section::new(items.len(), move |shown, text| {
        if !items.is_empty() {
            text.say("New messages, in the order of their first line:");
        }

        let mut picked: Vec<_> = items[..shown].iter().collect();
        picked.sort_by_key(|(first, _)| *first);
        for row in picked.into_iter().flat_map(|(_, rows)| rows) {
            text.row(row);
        }
        if shown < items.len() {
            text.say(&format!("Left out: {} of {} new messages; {ADVICE}.", items.len() - shown, items.len()));
        }
    }))
}
