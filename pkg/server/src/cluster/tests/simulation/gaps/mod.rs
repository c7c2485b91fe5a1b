//! The table of gaps: what each reader of a log gets, by the cause for which the log lacks lines.
//!
//! A row is a test. It runs one of the [`causes`] on whole servers while all readers are behind,
//! and the [`judge`] compares what each client has seen with its cell.
//!
//! | cell | demands |
//! |---|---|
//! | `All` | every line once, and no report |
//! | `Gap` | a report that covers the lost lines, and every other line once |
//! | `Doubt` | as `Gap`, or all lines. The records cannot tell, so one needless report is right |
//! | `Late` | as `All`, with new lines and a notice within a minute of an outage of the store |
//! | `Hidden` | the counts of a query, which omits deleted lines. A warning is optional |
//! | `Ends` | nothing: this reader ends with its server, and cannot resume |
//!
//! Tails with `| new` need the store to judge lines, so they may wait during an outage. So may
//! those with `in`, which read by marks.
//!
//! No cell allows a report twice, not even after the client has resumed from its last token.

mod answers;
mod causes;
mod judge;
mod order;
mod stage;
mod tails;

use self::stage::Setup;

/// The columns of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// An open tail. In a cluster, its querier cannot reach the ingester for a while.
    LiveTail,
    /// An open tail whose client pauses until its frames are evicted.
    SlowTail,
    /// A tail whose client is disconnected, and returns with its token.
    ResumedTail,
    Mark,
    /// Like the two kinds of rules, it runs beside the live tail.
    MetricTail,
    /// A resumed tail with `| new`, and in a cluster also a live one.
    NewTail,
    LineAlert,
    MetricRule,
    /// A resumed tail with `in`, of which each line is its own partner.
    RelatedTail,
}

const READERS: [Reader; 9] = [
    Reader::LiveTail,
    Reader::SlowTail,
    Reader::ResumedTail,
    Reader::Mark,
    Reader::MetricTail,
    Reader::NewTail,
    Reader::LineAlert,
    Reader::MetricRule,
    Reader::RelatedTail,
];

/// See the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    All,
    Gap,
    Doubt,
    Late,
    Hidden,
    Ends,
}

macro_rules! table {
    ($module:ident, $setup:expr; $($cause:ident: $($cell:ident)+;)+) => {
        mod $module {
            use super::*;

            $(
                #[test]
                fn $cause() {
                    let row = concat!(stringify!($module), "::", stringify!($cause));
                    check_row(row, $setup, causes::$cause, [$(Cell::$cell),+]);
                }
            )+
        }
    };
}

table! {
    in_cluster, Setup::Cluster;
    //                              live   slow   resumed mark   metric new    line   metric related
    //                              tail   tail   tail           tail   tail   alert  rule   tail
    trimmed_but_stored:             All    All    All     All    All    All    All    All    All;
    size_limit:                     Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    retention:                      Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    expiry_of_other_tenant:         All    All    All     All    All    All    All    All    All;
    expiry_of_passed_lines:         All    All    All     All    All    All    All    All    All;
    pending_delete:                 Gap    Gap    Gap     Gap    Hidden Gap    Gap    Hidden Gap;
    processed_delete:               Gap    Gap    Gap     Gap    Hidden Gap    Gap    Hidden Gap;
    pending_delete_of_others:       All    All    All     All    All    All    All    All    All;
    processed_delete_of_others:     All    All    All     All    All    All    All    All    All;
    corrupt_batch:                  Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    corrupt_batch_then_flush:       Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    power_failure:                  Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    power_failure_then_flush:       Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    missing_block:                  Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    corrupt_block:                  Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    accepted_loss:                  Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    accepted_loss_in_new_log:       Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    accepted_loss_of_blocks:        Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    loss_accepted_earlier:          All    All    All     All    All    All    All    All    All;
    earlier_loss_and_wrong_clock:   All    All    All     All    All    All    All    All    All;
    wrong_clock_in_ended_log:       All    All    All     All    All    All    All    All    All;
    unconfirmed_store:              All    All    All     All    All    All    All    All    All;
    unconfirmed_older_store:        Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
    store_outage:                   Late   Late   Late    All    All    All    Late   All    All;
    store_refuses:                  Late   Late   Late    All    All    All    Late   All    All;
    member_down:                    All    All    All     All    All    All    All    All    All;
    member_down_for_long:           All    Doubt  Doubt   All    All    Doubt  All    All    All;
    member_given_up:                Gap    Gap    Gap     Gap    Gap    Gap    Gap    Gap    Gap;
}

// No link can fail here, so live tails, metric tails and rules see each line before it is lost.
// After a restart, the live tail resumes.
table! {
    on_single_server, Setup::Single;
    //                              live   slow   resumed mark   metric new    line   metric related
    //                              tail   tail   tail           tail   tail   alert  rule   tail
    trimmed_but_stored:             All    All    All     All    All    All    All    All    All;
    size_limit:                     All    Gap    Gap     Gap    All    Gap    All    All    Gap;
    retention:                      All    Gap    Gap     Gap    All    Gap    All    All    Gap;
    expiry_of_other_tenant:         All    All    All     All    All    All    All    All    All;
    expiry_of_passed_lines:         All    All    All     All    All    All    All    All    All;
    pending_delete:                 All    Gap    Gap     Gap    All    Gap    All    Hidden Gap;
    processed_delete:               All    Gap    Gap     Gap    All    Gap    All    Hidden Gap;
    pending_delete_of_others:       All    All    All     All    All    All    All    All    All;
    processed_delete_of_others:     All    All    All     All    All    All    All    All    All;
    corrupt_batch:                  All    Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    corrupt_batch_then_flush:       All    Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    power_failure:                  Doubt  Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    power_failure_then_flush:       Doubt  Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    missing_block:                  All    Gap    Gap     Gap    Doubt  Gap    All    Doubt  Gap;
    corrupt_block:                  All    Gap    Gap     Gap    Doubt  Gap    All    Doubt  Gap;
    accepted_loss:                  All    Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    accepted_loss_in_new_log:       All    Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    accepted_loss_of_blocks:        Doubt  Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    loss_accepted_earlier:          All    Ends   All     All    Ends   All    All    All    All;
    unconfirmed_store:              All    Ends   All     All    Ends   All    All    All    All;
    unconfirmed_older_store:        Doubt  Ends   Gap     Gap    Ends   Gap    Doubt  Doubt  Gap;
    store_outage:                   All    Late   Late    All    All    All    All    All    All;
    store_outage_after_restart:     All    Ends   Late    All    Ends   All    All    All    All;
}

fn check_row(row: &str, setup: Setup, cause: fn(Setup) -> stage::Stage, cells: [Cell; READERS.len()]) {
    crate::raise_open_file_limit();
    let _log = super::show_log();
    fastrand::seed(1);

    let mut stage = cause(setup);
    stage.finish();

    let mut failures = Vec::new();
    for (reader, cell) in READERS.into_iter().zip(cells) {
        for fault in judge::find_faults(&stage, reader, cell) {
            failures.push(format!("cell {row} / {reader:?} ({cell:?}): {fault}"));
        }
    }
    assert!(failures.is_empty(), "\n{}\nlines: {}", failures.join("\n"), stage.describe_lines());
}
