//! The warning in the response to a push. Its parts are separated by `; `.

/// The response header about values that were changed, and lines that will be deleted.
pub const WARNING_HEADER: &str = "x-tailwater-warning";

/// Clients look for these words. They tell nothing of the request, whose query may be a secret.
const DELETED_LINES: &str = "lines that a waiting delete request deletes: ";
const DROPPED_LINES: &str = "lines that limits_config.drop has dropped: ";

/// Returns the part of a warning about stored lines that a waiting delete request deletes.
#[must_use]
pub fn deleted_lines_warning(lines: u64) -> String {
    format!("{DELETED_LINES}{lines}")
}

/// Returns the number of [`deleted_lines_warning`] in a warning, or 0.
#[must_use]
pub fn deleted_lines_in(warning: &str) -> u64 {
    number_after(DELETED_LINES, warning)
}

/// Returns the part of a warning about lines that are acknowledged and not stored.
#[must_use]
pub fn dropped_lines_warning(lines: u64) -> String {
    format!("{DROPPED_LINES}{lines}")
}

/// Returns the number of [`dropped_lines_warning`] in a warning, or 0.
#[must_use]
pub fn dropped_lines_in(warning: &str) -> u64 {
    number_after(DROPPED_LINES, warning)
}

fn number_after(words: &str, warning: &str) -> u64 {
    warning.split("; ").find_map(|part| part.strip_prefix(words)?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_lines_are_found_among_repairs() {
        assert_eq!(deleted_lines_in(&format!("repairs: 2; {}", deleted_lines_warning(7))), 7);
        assert_eq!(deleted_lines_in("repairs: 2"), 0);
    }
}
