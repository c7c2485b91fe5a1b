//! Lists of requests as tables.

use std::ops::Range;

use jiff::tz::TimeZone;
use tailwater_explore::request_list::RequestSummary;
use tailwater_model::Timestamp;
use tailwater_model::format::{format_duration, format_number};

use crate::table::{Align, TextTable};

const COLUMNS: [(&str, Align); 7] = [
    ("start", Align::Whole),
    ("duration", Align::Right),
    ("lines", Align::Right),
    ("services", Align::Left),
    ("outcome", Align::Whole),
    ("operation", Align::Left),
    ("ID", Align::Whole),
];

/// The width below which times lack their milliseconds.
const MILLISECONDS_WIDTH: usize = 100;

/// The form of the times in a column.
pub struct TimeColumn {
    zone: TimeZone,
    format: String,
}

impl TimeColumn {
    /// Chooses the form for rows of `width` cells. It has the date unless all of `range` is today.
    pub fn new(range: &Range<Timestamp>, zone: TimeZone, width: usize) -> Self {
        let mut column = Self { zone, format: "%F".to_owned() };
        let today = column.text(Timestamp::now());
        let is_today = column.text(range.start) == today && column.text(range.end) == today;

        let date = if is_today { "" } else { "%F " };
        let fraction = if width < MILLISECONDS_WIDTH { "" } else { "%.3f" };
        column.format = format!("{date}%T{fraction}");
        column
    }

    /// Formats a time.
    pub fn text(&self, time: Timestamp) -> String {
        let instant = jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default();
        instant.to_zoned_datetime(self.zone.clone()).strftime(&self.format).to_string()
    }
}

/// Returns one row for each request, with its tenant if there are several.
pub fn table(requests: &[RequestSummary], times: &TimeColumn) -> TextTable {
    let has_tenants = requests.iter().any(|request| request.tenant.is_some());
    let mut columns = COLUMNS.to_vec();
    columns.extend(has_tenants.then_some(("tenant", Align::Whole)));

    let mut table = TextTable::new(&columns);
    for request in requests {
        let mut cells = vec![
            times.text(request.start),
            format_duration(request.duration()),
            format_number(request.lines),
            request.services.join(","),
            request.outcome(),
            request.operation.clone().unwrap_or_else(|| "-".to_owned()),
            request.id.clone(),
        ];
        cells.extend(has_tenants.then(|| request.tenant.clone().unwrap_or_default()));
        table.push_row(cells);
    }
    table
}
