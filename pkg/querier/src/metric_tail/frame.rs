//! Encoding of steps: their value or error, and warnings.

use bytes::Bytes;
use tailwater_logql::metric::Evaluated;
use tailwater_model::Timestamp;
use tailwater_wire::log::LateLines;
use tailwater_wire::response::{Sample, step_error, step_scalar, step_vector};

use crate::{Error, ErrorKind};

/// Lines missing in steps, because they were late or trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StepNotices {
    /// Lines that belong to steps evaluated before.
    pub(super) late: LateLines,
    /// Minimum number of lines, matching or not, that a log trimmed before they were read.
    pub(super) trimmed: u64,
    /// A log has trimmed unread batches, even if it could not count their lines.
    pub(super) has_gap: bool,
}

impl std::ops::AddAssign for StepNotices {
    fn add_assign(&mut self, more: Self) {
        self.late += more.late;
        self.trimmed += more.trimmed;
        self.has_gap |= more.has_gap;
    }
}

impl StepNotices {
    /// Returns the notices as text.
    fn warnings(self) -> impl Iterator<Item = String> {
        let Self { late: LateLines { lines, oldest }, trimmed, has_gap } = self;
        let plural = |n: u64, one: &'static str, many: &'static str| if n == 1 { one } else { many };
        let late = (lines > 0).then(|| {
            let lines_came = plural(lines, "line came", "lines came");
            format!(
                "{lines} {lines_came} too late for steps that had already been sent, the oldest of {}",
                seconds(oldest)
            )
        });
        let trimmed = (trimmed > 0).then(|| {
            let lines_were = plural(trimmed, "line was", "lines were");
            format!("at least {trimmed} {lines_were} trimmed from the WAL before being read")
        });
        let uncounted = has_gap.then(|| "lines may have been trimmed from the WAL before being read".to_owned());
        late.into_iter().chain(trimmed.or(uncounted))
    }
}

/// Formats a time in seconds since 1970, with nanoseconds.
fn seconds(time: Timestamp) -> String {
    let (seconds, nanos) = (time.nanos().div_euclid(1_000_000_000), time.nanos().rem_euclid(1_000_000_000));
    if nanos == 0 { seconds.to_string() } else { format!("{seconds}.{nanos:09}").trim_end_matches('0').to_owned() }
}

/// Encodes the frame of a step. `read_warnings` are the reasons for missing lines.
pub(super) fn encode_step(
    time: Timestamp,
    value: &Result<Evaluated, Error>,
    notices: StepNotices,
    read_warnings: &[String],
) -> Bytes {
    let warnings: Vec<String> = read_warnings.iter().cloned().chain(notices.warnings()).collect();
    let sample = |value| Sample { timestamp: time, value };
    let text = match value {
        Ok(Evaluated::Scalar(value)) => step_scalar(sample(*value), &warnings),
        Ok(Evaluated::Series(series)) => {
            let samples: Vec<_> = series.iter().filter_map(|s| Some((s.labels.clone(), sample(s.get(0)?)))).collect();
            step_vector(time, &samples, &warnings)
        }
        Err(error) => step_error(time, error_type(error), &error.to_string(), &warnings),
    };
    text.into()
}

/// Returns the type of an error in Prometheus's API.
fn error_type(error: &Error) -> &'static str {
    match error.kind() {
        ErrorKind::BadRequest => "execution",
        ErrorKind::Unavailable | ErrorKind::Overloaded => "unavailable",
        ErrorKind::Internal => "internal",
        ErrorKind::Timeout => "timeout",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_are_formatted_as_text() {
        let late = |lines, oldest| LateLines { lines, oldest: Timestamp(oldest) };
        let mut notices = StepNotices { late: late(1, 7_250_000_000), trimmed: 1, has_gap: true };
        assert_eq!(
            notices.warnings().collect::<Vec<_>>(),
            [
                "1 line came too late for steps that had already been sent, the oldest of 7.25",
                "at least 1 line was trimmed from the WAL before being read",
            ]
        );
        notices += StepNotices { late: late(2, 3_000_000_000), ..StepNotices::default() };
        let text = "3 lines came too late for steps that had already been sent, the oldest of 3";
        assert_eq!(notices.warnings().next().as_deref(), Some(text));
        assert_eq!(StepNotices::default().warnings().count(), 0);
        assert_eq!(seconds(Timestamp(-1)), "-1.999999999", "before 1970 there are no steps");
    }
}
