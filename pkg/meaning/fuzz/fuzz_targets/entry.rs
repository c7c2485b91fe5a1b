//! Every question about any bytes has an answer.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tailwater_meaning::{Preview, Reading, Section, TimeReader, duration, id, level};
use tailwater_model::Timestamp;

fuzz_target!(|text: &[u8]| {
    let reading = Reading::of(text, &[]);
    let _answers = (reading.shape(), reading.signature(), level::of_line(text), id::of_entry(text, &[]));
    let _duration = duration::find_in(text);

    let last_write = Timestamp(1_800_000_000_000_000_000);
    let mut reader = TimeReader::new(jiff::tz::TimeZone::UTC);
    let mut preview = Preview::new(&reader, last_write);
    for line in text.split(|byte| *byte == b'\n') {
        preview.add(line);
    }
    preview.apply_to(&mut reader);
    for line in text.split(|byte| *byte == b'\n').chain([text]) {
        reader.read(line, last_write);
    }

    let mut section = Section::COMPLETE;
    for line in text.split(|byte| *byte == b'\n') {
        section = section.follow(text, line).unwrap_or_else(|| Section::begin(line));
    }
});
