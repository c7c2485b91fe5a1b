//! Links to the web page (docs/reference/reading.md#url-parameters).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b',');

/// Returns the address of a view. `server` is a URL without a slash at its end.
pub fn page_link(server: &str, parameters: &[(&str, String)]) -> String {
    let written = |(name, value): &(&str, String)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
    format!("{server}/ui/?{}", parameters.iter().map(written).collect::<Vec<_>>().join("&"))
}
