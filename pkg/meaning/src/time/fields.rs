//! The time among the fields of a record.

use std::time::Duration;

use super::written::Written;
use crate::record::{Best, Field, Record};

/// Names of fields with the time of their record, in order of preference.
#[rustfmt::skip]
const TIME_FIELDS: [&str; 32] = [
    "timestamp", "time", "ts", "t", "asctime", "datetime", "timemillis", "timeunixnano", "eventtime", "logtime",
    "timeiso8601", "timelocal", "realtimetimestamp", "timestampms", "timestampns", "timereported", "timegenerated",
    "loggedat", "starttime", "startutc", "requesttime", "date", "epochsecond", "created", "startedat",
    "edgestarttimestamp", "requestreceivedtimestamp", "eventtimestamp", "occurredat", "timecreated", "utctime", "dt",
];
/// The names from this one on are common in other data too.
const FIRST_VAGUE_NAME: usize = 18;
/// Objects whose members describe the record's time, as in `"t":{"$date":…}`.
const TIME_OBJECTS: [&str; 5] = ["t", "time", "timestamp", "datetime", "instant"];

#[derive(Clone, Copy)]
pub(super) struct FieldTime<'a> {
    pub(super) written: Written,
    pub(super) key: &'a [u8],
    pub(super) has_vague_name: bool,
}

pub(super) fn in_record(record: Record<'_>) -> Option<FieldTime<'_>> {
    let mut dated = Best::default();
    let mut clock = Best::default();
    let mut date = None;
    let mut nanos = 0;
    record.visit(|field| {
        if field.depth > 1 && !field.is_within(&TIME_OBJECTS) {
            return;
        }

        let rank = field.rank(&TIME_FIELDS);
        dated.offer(rank, || {
            let time = in_field(field)?;
            clock.offer(rank, || Some(time));
            time.written.has_date().then_some(time)
        });
        if field.is(&["date", "day", "logdate"]) {
            date = Some(*field);
        } else if field.is(&["nanoofsecond"]) {
            nanos = str::from_utf8(field.raw).ok().and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
        }
    });

    let time = dated.value.or(clock.value)?;
    let written = match (time.written, date) {
        (Written::Epoch(time), _) => Written::Epoch(time.saturating_add(Duration::from_nanos(nanos.into()))),
        (written, Some(date)) if !written.has_date() => written.with_date(&date.text())?,
        (written, _) => written,
    };
    Some(FieldTime { written, ..time })
}

/// Reads a field that is named for the time.
pub(super) fn in_field<'a>(field: &Field<'a>) -> Option<FieldTime<'a>> {
    let has_vague_name = field.rank(&TIME_FIELDS)? >= FIRST_VAGUE_NAME && field.depth == 1;
    Some(FieldTime { written: Written::of_value(&field.text())?, key: field.key, has_vague_name })
}
