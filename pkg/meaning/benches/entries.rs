//! The cost of each question per entry, on the formats of `tests/cases.json`.

use std::hint::black_box;

use divan::Bencher;
use divan::counter::ItemsCount;
use serde_json::Value;
use tailwater_meaning::{Reading, Section, TimeReader, id, level};
use tailwater_model::Timestamp;

fn main() {
    divan::main();
}

fn for_each_entry<T>(bencher: Bencher<'_, '_>, mut ask: impl FnMut(&[u8]) -> T) {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../tests/cases.json")).expect("the file has cases");
    let entries: Vec<_> = cases.iter().filter_map(|case| case["line"].as_str()).collect();

    bencher.counter(ItemsCount::new(entries.len())).bench_local(|| {
        for entry in &entries {
            black_box(ask(black_box(entry.as_bytes())));
        }
    });
}

#[divan::bench]
fn level(bencher: Bencher<'_, '_>) {
    for_each_entry(bencher, level::of_line);
}

#[divan::bench]
fn id(bencher: Bencher<'_, '_>) {
    for_each_entry(bencher, |entry| id::find(entry).map(str::len));
}

#[divan::bench]
fn time(bencher: Bencher<'_, '_>) {
    let mut reader = TimeReader::new(jiff::tz::TimeZone::system());
    let now = Timestamp::now();
    for_each_entry(bencher, |entry| reader.read(entry, now));
}

#[divan::bench]
fn boundary(bencher: Bencher<'_, '_>) {
    for_each_entry(bencher, |entry| {
        Section::default().follow(b"INFO a", entry).unwrap_or_else(|| Section::begin(entry))
    });
}

#[divan::bench]
fn shape(bencher: Bencher<'_, '_>) {
    for_each_entry(bencher, |entry| Reading::of(entry, &[]).shape());
}
