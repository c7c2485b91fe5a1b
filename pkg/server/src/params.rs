//! Parameters of the read endpoints and tails. Invalid values are answered with status 400 and
//! Loki's text.

use std::time::Duration;

use tailwater_golang::time::Time;
use tailwater_golang::{duration, instant, number, quote};
use tailwater_model::Timestamp;
use tailwater_wire::log::Direction;

use crate::http::form::Form;

/// Default length of the time range.
const DEFAULT_SINCE: Duration = Duration::from_secs(3600);

/// Default `limit`.
const DEFAULT_LIMIT: u32 = 100;

/// Largest number of points in a series.
const MAX_POINTS: i64 = 11_000;

/// Default `step` of a metric tail, in nanoseconds.
const DEFAULT_STEP: i64 = 15 * NANOS;

/// Smallest `step` of a metric tail, in nanoseconds.
const MIN_STEP: i64 = NANOS;

/// Loki's text for a range of more than [`MAX_POINTS`] steps.
const TOO_MANY_POINTS: &str =
    "exceeded maximum resolution of 11,000 points per time series. Try increasing the value of the step parameter";

/// Default `limit` of fields, and of the values of a field.
const DEFAULT_FIELD_LIMIT: u32 = 1000;

/// Longest `delay_for` of a tail, in seconds.
const MAX_DELAY_FOR: i64 = 5;

/// Numbers with at most this many characters are in seconds.
const MAX_SECONDS_CHARS: usize = 10;

/// Second sentence of the error for an invalid time.
pub(crate) const TIME_FORMS: &str = ". Write Unix seconds, milliseconds, microseconds or nanoseconds (10, 13, 16 or 19 digits), \
    RFC 3339 (2026-01-02T15:04:05Z), 2026-01-02T15:04:05 or 2026-01-02 (both UTC), now or now-1h";

/// Second sentence of the error for an invalid duration.
const DURATION_FORMS: &str = ". Write whole numbers with the units ms, s, m, h, d, w or y, such as 1h30m";

/// Longest word that is refused with Loki's text alone, in letters.
const MAX_PLACEHOLDER_CHARS: usize = 3;

const NANOS: i64 = 1_000_000_000;

/// Parameters of `query_range`, except the query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RangeParams {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    pub(crate) limit: u32,
    pub(crate) direction: Direction,
    /// Nanoseconds, positive.
    pub(crate) step: i64,
    pub(crate) interval: Duration,
}

impl RangeParams {
    pub(crate) fn parse(form: &Form, now: Timestamp) -> Result<Self, String> {
        let (start, end) = time_range(form, now)?;
        let limit = parse_limit(form)?;
        let direction = parse_direction(form)?;
        let step = parse_step(form, start, end)?;
        let interval = match form.get("interval") {
            "" => 0,
            text => parse_duration(text)?,
        };

        let interval = u64::try_from(interval).map_err(|_| "interval must be >= 0".to_owned())?;
        Ok(Self { start, end, limit, direction, step, interval: Duration::from_nanos(interval) })
    }
}

/// Parameters of `query`, except the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstantParams {
    pub(crate) time: Timestamp,
    pub(crate) limit: u32,
    pub(crate) direction: Direction,
}

impl InstantParams {
    pub(crate) fn parse(form: &Form, now: Timestamp) -> Result<Self, String> {
        let limit = parse_limit(form)?;
        let time = parse_timestamp(form.get("time"), now)?;
        Ok(Self { time, limit, direction: parse_direction(form)? })
    }
}

/// Parameters of a tail, except the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TailParams {
    pub(crate) limit: u32,
    pub(crate) delay_for: Duration,
    pub(crate) start: Timestamp,
}

impl TailParams {
    pub(crate) fn parse(form: &Form, now: Timestamp) -> Result<Self, String> {
        let limit = parse_limit(form)?;
        let delay_for = match form.get("delay_for") {
            "" => 0,
            text => number::atoi(text)?,
        };
        if !(0..=i64::from(u32::MAX)).contains(&delay_for) {
            return Err(format!("delay_for value {delay_for} is out of range [0, {}]", u32::MAX));
        }
        if delay_for > MAX_DELAY_FOR {
            return Err(format!("delay_for can't be greater than {MAX_DELAY_FOR}"));
        }

        // Without an end, a tail may start in the future.
        let parse = if form.get("end").is_empty() { unordered_time_range } else { time_range };
        let (start, _end) = parse(form, now)?;
        Ok(Self { limit, delay_for: Duration::from_secs(delay_for.unsigned_abs()), start })
    }
}

/// Additional parameters of a metric tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StepParams {
    pub(crate) step: Duration,
    /// The current time, unless the client requests history.
    pub(crate) start: Timestamp,
}

impl StepParams {
    pub(crate) fn parse(form: &Form, tail: &TailParams, now: Timestamp) -> Result<Self, String> {
        let step = match form.get("step") {
            "" => DEFAULT_STEP,
            text => parse_duration(text)?,
        };
        if step < MIN_STEP {
            return Err(format!("step must be at least 1s, not {}", quote::quote(form.get("step"))));
        }

        let history = !form.get("start").is_empty() || !form.get("since").is_empty();
        let start = if history { tail.start } else { now };
        if now.nanos().saturating_sub(start.nanos()) / step > MAX_POINTS {
            return Err(TOO_MANY_POINTS.to_owned());
        }
        Ok(Self { step: Duration::from_nanos(step.unsigned_abs()), start })
    }
}

/// Parameters of `detected_fields` and `detected_field/{name}/values`, except the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldsParams {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    /// Number of lines to examine.
    pub(crate) line_limit: u32,
    /// Largest number of fields or values in the response.
    pub(crate) limit: u32,
}

impl FieldsParams {
    pub(crate) fn parse(form: &Form, now: Timestamp) -> Result<Self, String> {
        let (start, end) = time_range(form, now)?;
        let line_limit = parse_positive(form.get("line_limit"), DEFAULT_LIMIT)?;
        let limit = match form.get("limit") {
            "" => form.get("field_limit"),
            text => text,
        };
        let limit = parse_positive(limit, DEFAULT_FIELD_LIMIT)?;

        // `step` has no effect here, but Loki validates it.
        parse_step(form, start, end)?;
        Ok(Self { start, end, line_limit, limit })
    }
}

/// Parameters of `index/volume` and `index/volume_range`, except the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeParams {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    /// Nanoseconds, positive. `None` for `index/volume`.
    pub(crate) step: Option<i64>,
    pub(crate) limit: u32,
    pub(crate) target_labels: Vec<String>,
    /// Aggregate by label instead of by series.
    pub(crate) by_labels: bool,
}

impl VolumeParams {
    pub(crate) fn parse(form: &Form, now: Timestamp, in_steps: bool) -> Result<Self, String> {
        let limit = match number::atoi(form.get("limit")) {
            Ok(0) => DEFAULT_LIMIT,
            _ => parse_limit(form)?,
        };
        let (start, end) = time_range(form, now)?;
        let step = if in_steps { Some(parse_step(form, start, end)?) } else { None };

        let by_labels = match form.get("aggregateBy") {
            "" | "series" => false,
            "labels" => true,
            _ => return Err("invalid aggregation option".to_owned()),
        };
        let targets = form.get("targetLabels").split(',').filter(|name| !name.is_empty());
        Ok(Self { start, end, step, limit, target_labels: targets.map(str::to_owned).collect(), by_labels })
    }
}

/// `start` and `end`, in any order.
fn unordered_time_range(form: &Form, now: Timestamp) -> Result<(Timestamp, Timestamp), String> {
    let bad = |name: &'static str| move |why: String| format!("could not parse '{name}' parameter: {why}");
    let since = match form.get("since") {
        "" => DEFAULT_SINCE,
        text => duration::parse_prometheus(text).map_err(|why| bad("since")(with_forms(why, text, DURATION_FORMS)))?,
    };
    let end = parse_timestamp(form.get("end"), now).map_err(bad("end"))?;
    let start = match form.get("start") {
        "" => end.min(now).saturating_sub(since),
        text => parse_timestamp(text, now).map_err(bad("start"))?,
    };
    Ok((start, end))
}

/// `start` and `end`.
///
/// # Errors
/// The end is before the start.
pub(crate) fn time_range(form: &Form, now: Timestamp) -> Result<(Timestamp, Timestamp), String> {
    let (start, end) = unordered_time_range(form, now)?;
    if end < start {
        return Err("end timestamp must not be before or equal to start time".to_owned());
    }
    Ok((start, end))
}

/// The `step` of a range in nanoseconds, always positive. The default is a 250th of the range, but
/// at least a second.
///
/// # Errors
/// The value is invalid, or the range has more than [`MAX_POINTS`] steps.
pub(crate) fn parse_step(form: &Form, start: Timestamp, end: Timestamp) -> Result<i64, String> {
    let length = end.nanos().saturating_sub(start.nanos());
    let step = match form.get("step") {
        "" => (length / NANOS / 250).max(1).saturating_mul(NANOS),
        text => parse_duration(text)?,
    };
    if step <= 0 {
        return Err("zero or negative query resolution step widths are not accepted. Try a positive integer".to_owned());
    }
    if length / step > MAX_POINTS {
        return Err(TOO_MANY_POINTS.to_owned());
    }
    Ok(step)
}

pub(crate) fn parse_limit(form: &Form) -> Result<u32, String> {
    parse_positive(form.get("limit"), DEFAULT_LIMIT)
}

/// Parses a number of at least 1.
pub(crate) fn parse_positive(text: &str, default: u32) -> Result<u32, String> {
    let limit = match text {
        "" => return Ok(default),
        text => number::atoi(text)?,
    };
    if limit <= 0 {
        return Err("limit must be a positive value".to_owned());
    }
    u32::try_from(limit).map_err(|_| format!("limit value {limit} is out of range [0, {}]", u32::MAX))
}

fn parse_direction(form: &Form) -> Result<Direction, String> {
    match form.get("direction") {
        "" => Ok(Direction::Backward),
        text if text.eq_ignore_ascii_case("backward") => Ok(Direction::Backward),
        text if text.eq_ignore_ascii_case("forward") => Ok(Direction::Forward),
        text => Err(format!("invalid direction '{text}'")),
    }
}

/// Parses a decimal number of seconds or a Prometheus duration. Returns nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Result<i64, String> {
    let bad = || format!("cannot parse {} to a valid duration", quote::quote(text));
    if let Ok(seconds) = number::parse_float(text) {
        let nanos = seconds * NANOS as f64;
        if nanos.is_nan() || nanos >= i64::MAX as f64 || nanos < i64::MIN as f64 {
            return Err(format!("{}. It overflows int64", bad()));
        }
        return Ok(nanos as i64);
    }
    let parsed = duration::parse_prometheus(text).map_err(|_| with_forms(bad(), text, DURATION_FORMS))?;
    i64::try_from(parsed.as_nanos()).map_err(|_| bad())
}

/// Adds the allowed forms to an error, unless the text is a mere placeholder such as `x`.
fn with_forms(why: String, text: &str, forms: &str) -> String {
    if is_word(text) && text.len() <= MAX_PLACEHOLDER_CHARS { why } else { why + forms }
}

pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphabetic())
}

/// Parses a time like [`parse_time`]; the empty text is `now`. As in Loki, other numbers are
/// seconds if they are short or have a fraction, and nanoseconds otherwise.
fn parse_timestamp(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    if text.is_empty() {
        return Ok(now);
    }

    // Loki rounds a fraction of seconds to milliseconds.
    let is_rounded = text.find('.') == Some(MAX_SECONDS_CHARS);
    if !is_rounded && let Some(time) = instant::parse_unix(text) {
        return Ok(saturate(&time));
    }

    if text.contains('.')
        && let Ok(seconds) = number::parse_float(text)
    {
        let whole = seconds.trunc();
        let millis = ((seconds - whole) * 1000.0).round();
        let nanos = whole * NANOS as f64;
        // Seconds and fraction are added as integers, because a float has too few digits for both.
        let base = if nanos.is_nan() { 0 } else { (whole as i64).saturating_mul(NANOS) };
        return Ok(Timestamp(base.saturating_add(millis as i64 * (NANOS / 1000))));
    }

    match number::parse_int(text) {
        Ok(n) if text.len() <= MAX_SECONDS_CHARS => Ok(Timestamp(n.saturating_mul(NANOS))),
        Ok(n) => Ok(Timestamp(n)),
        Err(why) => parse_time(text.trim(), now).ok_or_else(|| with_forms(why, text, TIME_FORMS)),
    }
}

/// Parses one of the [`TIME_FORMS`].
pub(crate) fn parse_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let Some(shift) = text.strip_prefix("now") else {
        return instant::parse_unix(text).or_else(|| instant::parse_iso(text)).as_ref().map(saturate);
    };
    if shift.is_empty() {
        return Some(now);
    }
    let (sign, length) = shift.split_at_checked(1)?;
    let length = duration::parse_prometheus(length).ok()?;
    match sign {
        "-" => Some(now.saturating_sub(length)),
        // A `+` that was not encoded arrives as a blank.
        "+" | " " => Some(now.saturating_add(length)),
        _ => None,
    }
}

/// Converts a time. One that is out of range becomes the first or last timestamp.
fn saturate(time: &Time) -> Timestamp {
    Timestamp(time.since(&Time::from_nanos(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000 * NANOS);

    fn form(query: &str) -> Form {
        Form::parse(b"", query).unwrap()
    }

    #[test]
    fn timestamps_are_numbers_dates_or_relative() {
        for (text, nanos) in [
            ("", NOW.0),
            ("0", 0),
            ("1700000000", 1_700_000_000 * NANOS),
            ("-100000000", -100_000_000 * NANOS),
            ("17000000000", 17_000_000_000),
            ("1700000000000000001", 1_700_000_000_000_000_001),
            ("1700000000.25", 1_700_000_000_250_000_000),
            ("1700000000.0004", 1_700_000_000_000_000_000),
            ("1700000000.0006", 1_700_000_000_001_000_000),
            ("1.7e9", 1_700_000_000 * NANOS),
            ("-1.5", -1_500_000_000),
            ("2023-11-14T22:13:20Z", 1_700_000_000 * NANOS),
            ("2023-11-14T22:13:20.000000001Z", 1_700_000_000_000_000_001),
            ("2023-11-14T22:13:20.0000000019999Z", 1_700_000_000_000_000_001),
            ("2023-11-14T23:13:20+01:00", 1_700_000_000 * NANOS),
            ("9999999999", i64::MAX),
            ("1700000000123", 1_700_000_000_123_000_000),
            ("1700000000123.5", 1_700_000_000_123_500_000),
            ("1700000000123456", 1_700_000_000_123_456_000),
            ("2023-11-14 22:13:20", 1_700_000_000 * NANOS),
            ("2023-11-14T23:13:20 01:00", 1_700_000_000 * NANOS),
            ("2023-11-14", 1_699_920_000 * NANOS),
            ("9999-12-31", i64::MAX),
            ("now", NOW.0),
            ("now-1h30m", NOW.0 - 5400 * NANOS),
            ("now 1d", NOW.0 + 86_400 * NANOS),
        ] {
            assert_eq!(parse_timestamp(text, NOW), Ok(Timestamp(nanos)), "{text}");
        }
        for bad in ["noon", "now-", "now/d", "14.11.2023", "2023-11-14T22:13:20.Z", "2023-13-14T22:13:20Z", "1e9", "１"]
        {
            let wanted = format!("strconv.ParseInt: parsing \"{bad}\": invalid syntax{TIME_FORMS}");
            assert_eq!(parse_timestamp(bad, NOW), Err(wanted), "{bad}");
        }
        assert_eq!(
            parse_timestamp("99999999999999999999", NOW),
            Err("strconv.ParseInt: parsing \"99999999999999999999\": value out of range".to_owned() + TIME_FORMS)
        );
    }

    #[test]
    fn time_range_defaults_to_the_last_hour() {
        let hour = 3600 * NANOS;
        assert_eq!(time_range(&form(""), NOW), Ok((Timestamp(NOW.0 - hour), NOW)));
        assert_eq!(time_range(&form("since=2h"), NOW), Ok((Timestamp(NOW.0 - 2 * hour), NOW)));
        assert_eq!(time_range(&form("end=1000"), NOW), Ok((Timestamp(1000 * NANOS - hour), Timestamp(1000 * NANOS))));
        assert_eq!(time_range(&form("end=1900000000"), NOW).unwrap().0, Timestamp(NOW.0 - hour));
        for (query, wanted) in [
            ("start=foo", "could not parse 'start' parameter: strconv.ParseInt: parsing \"foo\": invalid syntax"),
            ("end=foo", "could not parse 'end' parameter: strconv.ParseInt: parsing \"foo\": invalid syntax"),
            ("since=xx", "could not parse 'since' parameter: not a valid duration string: \"xx\""),
            (
                "since=-5m",
                &format!("could not parse 'since' parameter: not a valid duration string: \"-5m\"{DURATION_FORMS}"),
            ),
        ] {
            assert_eq!(time_range(&form(query), NOW), Err(wanted.to_owned()));
        }
    }

    #[test]
    fn range_parameter_errors_have_lokis_texts() {
        let ok = RangeParams::parse(&form("start=1000&end=2000&limit=5&direction=FORWARD&step=90s&interval=0.5"), NOW);
        let wanted = RangeParams {
            start: Timestamp(1000 * NANOS),
            end: Timestamp(2000 * NANOS),
            limit: 5,
            direction: Direction::Forward,
            step: 90 * NANOS,
            interval: Duration::from_millis(500),
        };
        assert_eq!(ok, Ok(wanted));
        let step = |query| RangeParams::parse(&form(query), NOW).unwrap().step;
        assert_eq!(step("start=1000&end=1100"), NANOS);
        assert_eq!(step("start=1000&end=2000"), 4 * NANOS);
        assert_eq!(step("start=1000&end=1000"), NANOS);
        assert!(RangeParams::parse(&form("start=0&end=11000&step=1"), NOW).is_ok());
        for (query, wanted) in [
            ("start=2&end=1", "end timestamp must not be before or equal to start time"),
            ("limit=0", "limit must be a positive value"),
            ("limit=-5", "limit must be a positive value"),
            ("limit=ten", "strconv.Atoi: parsing \"ten\": invalid syntax"),
            ("limit=99999999999", "limit value 99999999999 is out of range [0, 4294967295]"),
            ("direction=up", "invalid direction 'up'"),
            ("direction=+forward", "invalid direction ' forward'"),
            ("step=0", "zero or negative query resolution step widths are not accepted. Try a positive integer"),
            ("step=-1", "zero or negative query resolution step widths are not accepted. Try a positive integer"),
            ("step=abc", "cannot parse \"abc\" to a valid duration"),
            ("step=1e300", "cannot parse \"1e300\" to a valid duration. It overflows int64"),
            (
                "start=0&end=11001&step=1",
                "exceeded maximum resolution of 11,000 points per time series. Try increasing the value of the step parameter",
            ),
            ("interval=-1", "interval must be >= 0"),
            ("interval=x", "cannot parse \"x\" to a valid duration"),
        ] {
            assert_eq!(RangeParams::parse(&form(query), NOW), Err(wanted.to_owned()), "{query}");
        }
    }

    #[test]
    fn instant_parameters_are_parsed() {
        let params = InstantParams::parse(&form("time=4000000000"), NOW).unwrap();
        assert_eq!((params.time, params.limit), (Timestamp(4_000_000_000 * NANOS), 100));
        let error = InstantParams::parse(&form("time=x"), NOW).unwrap_err();
        assert_eq!(error, "strconv.ParseInt: parsing \"x\": invalid syntax");
    }

    #[test]
    fn tail_parameters_are_checked_in_lokis_order() {
        let params = TailParams::parse(&form("limit=7&delay_for=5&start=1000"), NOW).unwrap();
        assert_eq!(params, TailParams { limit: 7, delay_for: Duration::from_secs(5), start: Timestamp(1000 * NANOS) });
        assert_eq!(TailParams::parse(&form("since=10m"), NOW).unwrap().start, Timestamp(NOW.0 - 600 * NANOS));
        for (query, wanted) in [
            ("limit=0&delay_for=9", "limit must be a positive value"),
            ("delay_for=6&start=x", "delay_for can't be greater than 5"),
            ("delay_for=-1", "delay_for value -1 is out of range [0, 4294967295]"),
            ("delay_for=1s", "strconv.Atoi: parsing \"1s\": invalid syntax"),
            (
                "start=yesterday",
                &format!(
                    "could not parse 'start' parameter: strconv.ParseInt: parsing \"yesterday\": invalid syntax{TIME_FORMS}"
                ),
            ),
            ("start=2&end=1", "end timestamp must not be before or equal to start time"),
            ("end=x", "could not parse 'end' parameter: strconv.ParseInt: parsing \"x\": invalid syntax"),
        ] {
            assert_eq!(TailParams::parse(&form(query), NOW), Err(wanted.to_owned()), "{query}");
        }
    }

    #[test]
    fn metric_tails_start_now_with_steps_of_seconds() {
        let params = |query: &str| {
            let form = form(query);
            StepParams::parse(&form, &TailParams::parse(&form, NOW).unwrap(), NOW)
        };
        let steps = |seconds, ago: i64| {
            Ok(StepParams { step: Duration::from_secs(seconds), start: Timestamp(NOW.0 - ago * NANOS) })
        };
        assert_eq!(params(""), steps(15, 0));
        assert_eq!(params("step=1s&since=10m"), steps(1, 600));
        assert_eq!(params("step=90&start=1799999990"), steps(90, 10));
        assert_eq!(params("step=1&since=11000s"), steps(1, 11_000));
        assert_eq!(params("step=1&since=11001s"), Err(TOO_MANY_POINTS.to_owned()));
        assert_eq!(params("step=0.5"), Err("step must be at least 1s, not \"0.5\"".to_owned()));
        assert_eq!(params("step=-15s"), Err("cannot parse \"-15s\" to a valid duration".to_owned() + DURATION_FORMS));
        assert_eq!(params("step=x"), Err("cannot parse \"x\" to a valid duration".to_owned()));
    }

    proptest::proptest! {
        /// Any text is a valid value or leads to an error that quotes it, never to a panic.
        #[test]
        fn parameters_of_any_text_never_panic(text in "[-+0-9.eE:TZhmsdwyµ \\PC]{0,40}") {
            let _time = parse_timestamp(&text, NOW);
            let _step = parse_duration(&text);
            for name in ["start", "end", "since", "step", "interval", "limit", "delay_for", "time"] {
                let form = Form::default().with(name, &text);
                let _range = RangeParams::parse(&form, NOW);
                let _instant = InstantParams::parse(&form, NOW);
                let tail = TailParams::parse(&form, NOW);
                let _steps = tail.map(|tail| StepParams::parse(&form, &tail, NOW));
            }
        }
    }
}
