//! The levels that filters tell apart. An index into [`LEVELS`] is a rank.

use tailwater_meaning::Level;

/// The levels, worst first, and then that of lines without one.
pub const LEVELS: [Level; 6] = [Level::Fatal, Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Unknown];
/// The rank of errors.
pub const ERROR: usize = 1;
/// The rank of warnings.
pub const WARN: usize = 2;
pub(crate) const INFO: usize = 3;
/// The rank of lines without a level.
pub const UNKNOWN: usize = 5;
/// The levels that each rank but the last stands for.
pub(crate) const DETECTED_LEVELS: [&[Level]; UNKNOWN] =
    [&[Level::Fatal, Level::Critical], &[Level::Error], &[Level::Warn], &[Level::Info], &[Level::Debug, Level::Trace]];

/// Returns the rank of a value of `detected_level`.
pub fn rank_of(name: &str) -> usize {
    let level = Level::of_detected(name);
    DETECTED_LEVELS.iter().position(|levels| levels.contains(&level)).unwrap_or(UNKNOWN)
}
