//! An empty crate whose manifest gives each library the features that any crate or test needs.
//!
//! Cargo compiles a library again for each set of features, and then every crate above it. All
//! crates have this one as a dev-dependency, so `cargo run`, `cargo test` and `cargo test -p NAME`
//! share one build. `cargo build -p tailwater` does not see it, and gets no features of tests.
//!
//! `integration/tests/tidy/features.rs` checks both, and names the lines that the manifest lacks.
