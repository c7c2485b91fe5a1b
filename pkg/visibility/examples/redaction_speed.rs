//! Prints the time that all built-in patterns take per line of some files:
//! `cargo run --release -p tailwater-visibility --example redaction_speed -- FILES`.

#![expect(clippy::print_stdout, reason = "the table is the output")]

use std::hint::black_box;
use std::time::Instant;

use tailwater_visibility::redact::{Redactor, Scratch};

/// Lines per measurement. The best of five is printed.
const LINES: usize = 200_000;

fn nanos_per_line(redactor: &Redactor, lines: &[&[u8]]) -> u128 {
    let mut scratch = Scratch::default();
    let measure = |_| {
        let start = Instant::now();
        for line in lines.iter().cycle().take(LINES) {
            black_box(redactor.redact(line, &mut scratch));
        }
        start.elapsed().as_nanos() / LINES as u128
    };
    (0..5).map(measure).min().unwrap_or(0)
}

fn main() -> std::io::Result<()> {
    let redactor = Redactor::all_built_in();
    let files = std::env::args().skip(1).map(|name| Ok((std::fs::read(&name)?, name)));
    let mut files = files.collect::<std::io::Result<Vec<_>>>()?;
    files.push((files.iter().flat_map(|(text, _)| text).copied().collect(), "all".to_owned()));

    println!("{:>12} {:>6} {:>6} {:>12} {:>6}", "clean lines", "bytes", "ns", "with matches", "ns");
    for (text, name) in &files {
        let is_clean = |line: &&[u8]| redactor.redact(line, &mut Scratch::default()).is_none();
        let (clean, other): (Vec<_>, Vec<_>) = text.split(|byte| *byte == b'\n').partition(is_clean);
        let bytes = clean.iter().map(|line| line.len()).sum::<usize>() / clean.len().max(1);
        let fast = nanos_per_line(&redactor, &clean);
        let slow = nanos_per_line(&redactor, &other);
        println!("{:>12} {bytes:>6} {fast:>6} {:>12} {slow:>6}  {name}", clean.len(), other.len());
    }
    Ok(())
}
