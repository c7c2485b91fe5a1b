//! Prints the tests that the earlier programs of this `cargo test` have skipped.

#[expect(clippy::print_stdout, reason = "the summary is the output")]
fn main() {
    // A list of tests is read by programs.
    if std::env::args().any(|arg| arg == "--list") {
        return;
    }

    println!("\n{}", tailwater_integration::skips::take_summary());
}
