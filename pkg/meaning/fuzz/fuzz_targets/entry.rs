//! Every question about any bytes has an answer.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tailwater_meaning::{Reading, Section, TimeReader, id, level};
use tailwater_model::Timestamp;

fuzz_target!(|text: &[u8]| {
    let reading = Reading::of(text, &[]);
    let _answers = (reading.shape(), reading.signature(), level::of_line(text), id::of_entry(text, &[]));
    TimeReader::new(jiff::tz::TimeZone::UTC).read(text, Timestamp(1_800_000_000_000_000_000));

    let mut section = Section::COMPLETE;
    for line in text.split(|byte| *byte == b'\n') {
        section = section.follow(text, line).unwrap_or_else(|| Section::begin(line));
    }
});
