//! Compares the speed at which this crate and the `regex` crate find the groups of a pattern.
//!
//! Usage: `cargo run --release -p tailwater-golang --example group_speed -- FILE PATTERN`

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use tailwater_golang::regex::{compile_captures, translate};

const ROUNDS: usize = 50;

struct Measurement {
    matched: usize,
    fastest: Duration,
}

fn measure(lines: &[&[u8]], mut find_groups: impl FnMut(&[u8]) -> bool) -> Measurement {
    let mut matched = 0;
    let mut fastest = Duration::MAX;
    for _ in 0..ROUNDS {
        let began = Instant::now();
        matched = lines.iter().filter(|line| find_groups(black_box(line))).count();
        fastest = fastest.min(began.elapsed());
    }

    Measurement { matched, fastest }
}

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [path, pattern] = &args[..] else {
        return Err("usage: group_speed FILE PATTERN".into());
    };
    let text = std::fs::read_to_string(path)?;
    let lines: Vec<&[u8]> = text.lines().map(str::as_bytes).collect();

    let own_regex = compile_captures(pattern)?;
    let mut groups = own_regex.groups();
    let own = measure(&lines, |line| own_regex.find(line, &mut groups));

    let library_regex = regex::bytes::Regex::new(&translate(pattern)?)?;
    let mut locations = library_regex.capture_locations();
    let library = measure(&lines, |line| library_regex.captures_read(&mut locations, line).is_some());

    for (name, measurement) in [("tailwater", own), ("regex", library)] {
        let nanos = measurement.fastest.as_nanos() / lines.len().max(1) as u128;
        println!("{name:9} {nanos:6} ns per line, {} of {} lines match", measurement.matched, lines.len());
    }
    Ok(())
}
