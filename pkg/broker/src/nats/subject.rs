//! Subjects, their wildcards, and the names of consumers.

/// Longer names exceed the limits of file systems on the server.
const MAX_NAME_BYTES: usize = 200;

pub(super) fn is_valid(subject: &str) -> bool {
    let is_token = |token: &str| !token.is_empty() && !token.contains(|c: char| c.is_whitespace() || c.is_control());
    subject.split('.').all(is_token) && subject.split('.').rev().skip(1).all(|token| token != ">")
}

/// Returns true if a text may name a stream or a consumer.
pub(super) fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES && is_valid(text) && !text.contains(['.', '*', '>', '/', '\\'])
}

/// Returns true if `wide` matches all subjects that `narrow` matches.
pub(super) fn covers(wide: &str, narrow: &str) -> bool {
    let mut narrow = narrow.split('.');
    for token in wide.split('.') {
        match (token, narrow.next()) {
            (_, None) => return false,
            (">", _) => return true,
            ("*", Some(other)) if other != ">" => {}
            (_, Some(other)) if other == token => {}
            _ => return false,
        }
    }
    narrow.next().is_none()
}

/// The name of the durable consumer of agents that name none. Each subject needs its own.
pub(super) fn default_consumer(subject: &str) -> String {
    let plain = subject.replace('*', "any").replace('>', "all").replace(['.', '/', '\\'], "_");
    format!("{}-{plain}", crate::DEFAULT_GROUP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_cover_narrower_subjects() {
        for (wide, narrow) in [(">", "a.>"), ("a.>", "a.*.b"), ("a.*", "a.*"), ("*.b", "a.b"), ("a", "a")] {
            assert!(covers(wide, narrow), "{wide} {narrow}");
        }
        for (wide, narrow) in [("a.>", "a"), ("a.*", "a.>"), ("a.b", "a.*"), ("a.*", "a.b.c"), ("a.>", "b.c")] {
            assert!(!covers(wide, narrow), "{wide} {narrow}");
        }
    }

    #[test]
    fn subjects_give_valid_names() {
        assert_eq!(["a.*.>", "a..b", "a.>.b", "a b", "a."].map(is_valid), [true, false, false, false, false]);
        assert_eq!(default_consumer("logs.*.>"), "tailwater-logs_any_all");
    }
}
