//! Settings that should name a file, and have been given its content. That is often a secret, and
//! messages about a file quote its path.

use std::path::Path;

/// Length from which a word in mixed case counts as Base64.
const MIN_ENCODED_CHARS: usize = 32;

/// Returns true if a value names no file, and looks like JSON, INI, PEM, Base64 or a JWT.
pub(crate) fn is_content(value: &str) -> bool {
    let has_syntax = value.trim_start_matches(['"', '\'']).starts_with(['{', '['])
        || value.contains(char::is_control)
        || ["-----BEGIN", "\":", "aws_secret_access_key"].iter().any(|mark| value.contains(mark));
    let is_encoded = value.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| {
        word.len() >= MIN_ENCODED_CHARS && word.contains(char::is_uppercase) && word.contains(char::is_lowercase)
    });

    (has_syntax || is_encoded) && !Path::new(value).exists()
}

/// The sentence about a setting whose value is content.
pub(crate) fn describe_content(setting: &str) -> String {
    format!("{setting} has the content of a file where its path belongs; save it in a file, and name that")
}

/// Refuses a path that is content, without quoting it.
pub(crate) fn check(setting: &str, path: &Path) -> Result<(), String> {
    if is_content(&path.to_string_lossy()) {
        return Err(describe_content(setting));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_no_content() {
        for path in [
            "key.json",
            "/var/run/secrets/eks.amazonaws.com/serviceaccount/token",
            "/home/me/My Keys/My-Project-123456-a1b2c3d4e5f6-service-account.json",
            "/volumes/9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08/ca.pem",
        ] {
            assert!(!is_content(path), "{path}");
        }

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("KeyOfTheServiceAccountForTheLogsOfTheShop");
        assert!(is_content(file.to_str().unwrap()));

        std::fs::write(&file, "").unwrap();
        assert!(!is_content(file.to_str().unwrap()));
    }
}
