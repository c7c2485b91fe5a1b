//! Divides a push among the ingesters of its tenant, and unites their answers.
//!
//! Invariant: the parts do not depend on which ingesters run. A retry has the same parts, so those
//! that were stored usually meet their first attempt, and tails do not see them again.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use tailwater_cluster::subsets::Subset;
use tailwater_wire::Error;
use tailwater_wire::push::{self, Push, StreamSpan};

use crate::api_error::ApiError;

/// Length of an error's text above which further parts are only counted.
const MAX_TEXT_BYTES: usize = 16 << 10;

/// Returns the streams of a push, by the index of the ingester that they prefer.
pub(super) fn streams_by_ingester(push: &Push, subset: &Subset) -> BTreeMap<usize, Vec<StreamSpan>> {
    let mut parts = BTreeMap::<usize, Vec<StreamSpan>>::new();
    for stream in push.streams.iter().filter(|stream| stream.entries_len > 0) {
        parts.entry(subset.preferred(push.labels(stream))).or_default().push(*stream);
    }
    parts
}

/// Copies some streams into a push of their own.
pub(super) fn part_of(push: &Push, streams: &[StreamSpan]) -> Result<Push, Error> {
    push::extract(push, streams.iter().map(|stream| (push.labels(stream), push.entries(stream))))
}

/// Returns the answer to a push from those to its parts. A retry is asked for if any part needs it.
pub(super) fn unite(results: Vec<Result<(), ApiError>>) -> Result<(), ApiError> {
    let parts = results.len();
    let mut errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    errors.sort_by_key(Urgency::of);

    let mut errors = errors.into_iter();
    let Some(mut united) = errors.next() else { return Ok(()) };
    if Urgency::of(&united) == Urgency::Failed {
        if parts > 1 {
            united.text.push_str("; other streams of the push may have been stored");
        }
        return Err(united);
    }

    // Senders tell by the texts whether a retry helps, and count the refused lines as their loss.
    // One text about a rate is enough for that.
    for error in errors {
        united.refused = push::RefusedEntries::join(&united.refused, &error.refused);
        let are_counted = united.refused_lines > 0 && error.refused_lines > 0;
        united.refused_lines = if are_counted { united.refused_lines + error.refused_lines } else { 0 };
        if Urgency::of(&error) != Urgency::RateLimit && united.text.len() < MAX_TEXT_BYTES {
            united.text = format!("{}; {}", united.text, error.text);
        }
    }
    Err(united)
}

/// The order in which the errors of parts decide the answer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Failed,
    RateLimit,
    StreamLimit,
    Invalid,
}

impl Urgency {
    fn of(error: &ApiError) -> Self {
        match error.status {
            status if status.is_server_error() => Self::Failed,
            StatusCode::TOO_MANY_REQUESTS if error.refused_lines == 0 => Self::RateLimit,
            StatusCode::TOO_MANY_REQUESTS => Self::StreamLimit,
            _ => Self::Invalid,
        }
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::Timestamp;
    use tailwater_wire::compress::BodyLimits;
    use tailwater_wire::push::{PushEntry, decode_snappy, encode_request};

    use super::*;

    fn push_of(labels: &[String]) -> Push {
        let metadata = &[("trace", "7")];
        let entry = |line| [PushEntry { timestamp: Timestamp(1), line, metadata }];
        let body = encode_request(labels.iter().map(|labels| (labels.as_str(), entry(labels.as_bytes())))).unwrap();
        decode_snappy(&body, &BodyLimits::default()).unwrap()
    }

    #[test]
    fn stream_goes_to_one_ingester_whatever_its_company() {
        let subset = Subset::new(&["a", "b", "c"], &[]);
        let labels: Vec<_> = (0..60).map(|pod| format!("{{pod=\"{pod}\"}}")).collect();
        let push = push_of(&labels);

        let mut found = 0;
        for (ingester, streams) in streams_by_ingester(&push, &subset) {
            let part = part_of(&push, &streams).unwrap();
            assert!((10..=30).contains(&part.streams.len()), "{}", part.streams.len());
            for stream in &part.streams {
                let alone = push_of(&[String::from_utf8(part.labels(stream).to_vec()).unwrap()]);
                assert!(streams_by_ingester(&alone, &subset).contains_key(&ingester));
                assert_eq!(part.line(&part.entries(stream)[0]), part.labels(stream));
                assert_eq!(part.metadata(&part.entries(stream)[0]).len(), 1);
                found += 1;
            }
        }
        assert_eq!(found, labels.len());
    }

    #[test]
    fn answer_asks_for_a_retry_if_any_part_does() {
        let error = |status: u16, text: &str, refused_lines| {
            let mut error = ApiError::new(StatusCode::from_u16(status).unwrap(), text);
            error.refused_lines = refused_lines;
            Err(error)
        };

        let failed = "a; other streams of the push may have been stored";
        for (parts, united) in [
            (vec![Ok(()), Ok(())], Ok(())),
            (vec![error(400, "a", 1), Ok(()), error(400, "b", 2)], error(400, "a; b", 3)),
            (vec![error(400, "a", 0), error(400, "b", 2)], error(400, "a; b", 0)),
            (
                vec![error(400, "a", 1), error(429, "streams", 2), error(429, "too", 4)],
                error(429, "streams; too; a", 7),
            ),
            (vec![error(429, "streams", 2), error(429, "rate", 0)], error(429, "rate; streams", 0)),
            (vec![error(429, "b", 0), error(503, "a", 0), Ok(())], error(503, failed, 0)),
            (vec![error(429, "rate", 0), error(429, "again", 0)], error(429, "rate", 0)),
            (vec![error(503, "a", 0)], error(503, "a", 0)),
        ] {
            assert_eq!(unite(parts), united);
        }
    }
}
