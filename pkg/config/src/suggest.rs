//! Suggestion of the most similar known key for a misspelt one.

/// The most similar key in `known`, if it is similar enough. Keys with the same last segment take
/// precedence, since a correct name in the wrong section is the most frequent mistake.
pub(super) fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str> + Clone) -> Option<&'k str> {
    let last = |path: &'k str| path.rsplit('.').next().unwrap_or(path);
    let wanted = name.rsplit('.').next().unwrap_or(name);
    if let Some(same) = known.clone().find(|path| last(path) == wanted) {
        return Some(same);
    }

    let (distance, best) = known.map(|path| (distance(name, path), path)).min_by_key(|(distance, _)| *distance)?;
    (distance <= (2 + name.len() / 4).min(name.len() / 2)).then_some(best)
}

/// Levenshtein distance from the start of a name to a key.
fn distance(name: &str, key: &str) -> usize {
    let start: String = name.chars().take(MAX_NAME_CHARS).collect();
    strsim::levenshtein(&start, key)
}

/// Longest compared prefix of a name, in characters.
const MAX_NAME_CHARS: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestions_exist_for_typos_but_not_for_nonsense() {
        let known = ["server.http_listen_port", "limits_config.ingestion_rate_mb", "auth_enabled"];
        let nearest = |name| nearest(name, known.iter().copied());
        assert_eq!(nearest("auth_enable"), Some("auth_enabled"));
        assert_eq!(nearest("server.http_listen_prot"), Some("server.http_listen_port"));
        assert_eq!(nearest("http_listen_port"), Some("server.http_listen_port"));
        assert_eq!(nearest("ingester.ingestion_rate_mb"), Some("limits_config.ingestion_rate_mb"));
        assert_eq!(nearest("zzz"), None);
    }

    #[test]
    fn distance_counts_edits_of_single_characters() {
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("abc", "abc"), 0);
    }
}
