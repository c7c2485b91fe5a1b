//! Lines one after the other, for pipes and screen readers.

use std::io::{self, BufWriter};
use std::sync::Arc;

use tailwater_client::query::batches::Direction;
use tailwater_client::tail::reconnect::{ReconnectingTail, TailOptions};
use tailwater_client::tail::writer::EntryWriter as _;
use tailwater_client::{Endpoint, Error};
use tailwater_model::Timestamp;
use tailwater_terminal::render::{EntryRenderer, RenderOptions, TimeFormat};
use tailwater_terminal::report::event_text;
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, print_status};
use tokio::sync::mpsc;

use super::backend::{Source, end_of, now};
use super::route::{DEFAULT_SINCE, Route};

const PLAIN_HISTORY_LINES: u32 = 10;

/// A past range is printed, and a live one is tailed.
pub async fn print_plain(endpoint: Arc<Endpoint>, route: Route, no_color: bool) -> Result<(), Error> {
    let source = Source { endpoint: Arc::clone(&endpoint), news: mpsc::channel(1).0 };
    let screen = Screen::detect(no_color);
    let start = route.from.unwrap_or(route.to.unwrap_or_else(now).saturating_sub(route.since.unwrap_or(DEFAULT_SINCE)));
    let (_, query) = source.translate(&route.terms.unwrap_or_default(), start, end_of(route.to)).await?;
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    if let Some(end) = route.to {
        let mut renderer = EntryRenderer::new(RenderOptions::default(), screen, TimeFormat::DateAndTime);
        let mut pages = source.pages(&query, start, end, 0, Direction::Forward);
        while let Some(entries) = pages.next().await? {
            renderer.widen_source_column(&entries);
            entries.iter().try_for_each(|entry| renderer.write(&mut out, entry))?;
        }
        return Ok(io::Write::flush(&mut out)?);
    }
    let options = TailOptions {
        query,
        start: Timestamp(start),
        limit: PLAIN_HISTORY_LINES,
        delay_for: 0,
        reconnect: true,
        resume_file: None,
    };
    let renderer = EntryRenderer::new(RenderOptions::default(), screen, TimeFormat::TimeOnly);
    let stop = stop_on_signal().map_err(|error| Error::Failed(error.to_string()))?;
    ReconnectingTail::new(endpoint, options, stop, renderer)
        .run(&mut out, &mut |event| print_status(&event_text(&event, screen.err)))
        .await?;
    Ok(())
}
