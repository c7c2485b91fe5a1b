//! Parser for media types with the rules and error texts of Go's `mime.ParseMediaType`. Clients of
//! the push endpoints see these texts.

use std::borrow::Cow;

use crate::Error;

/// The media type of a `Content-Type` in lower case. Parameters are validated and dropped.
pub(crate) fn parse(text: &str) -> Result<Cow<'_, str>, Error> {
    if matches!(text, "application/x-protobuf" | "application/json") {
        return Ok(text.into());
    }
    let (media_type, parameters) = text.split_once(';').map_or((text, None), |(head, rest)| (head, Some(rest)));
    let media_type = media_type.trim().to_ascii_lowercase();
    let invalid = |reason: &str| Err(Error::malformed(format!("mime: {reason}")));
    let end = media_type.find(|c| !is_token(c)).unwrap_or(media_type.len());
    match (&media_type[..end], &media_type[end..]) {
        ("", _) => return invalid("no media type"),
        (_, "") => {}
        (_, rest) => {
            let Some(subtype) = rest.strip_prefix('/') else { return invalid("expected slash after first token") };
            match subtype.find(|c| !is_token(c)) {
                _ if subtype.is_empty() => return invalid("expected token after slash"),
                Some(0) => return invalid("expected token after slash"),
                Some(_) => return invalid("unexpected content after media subtype"),
                None => {}
            }
        }
    }
    if parameters.is_some_and(|rest| !are_parameters(rest)) {
        return invalid("invalid media parameter");
    }
    Ok(media_type.into())
}

fn are_parameters(mut rest: &str) -> bool {
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return true;
        }
        let name = rest.find(|c| !is_token(c)).unwrap_or(rest.len());
        let Some(value) = rest[name..].trim_start().strip_prefix('=').filter(|_| name > 0) else { return false };
        let value = value.trim_start();
        rest = match value.strip_prefix('"') {
            Some(quoted) => match quoted_end(quoted) {
                Some(end) => &quoted[end..],
                None => return false,
            },
            None => match value.find(|c| !is_token(c)).unwrap_or(value.len()) {
                0 => return false,
                end => &value[end..],
            },
        };
        rest = rest.trim_start();
        match rest.strip_prefix(';') {
            Some(next) => rest = next,
            None => return rest.is_empty(),
        }
    }
}

/// End of a quoted string, including the closing quote. `text` begins after the opening quote.
fn quoted_end(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.char_indices().find_map(|(i, c)| {
        let end = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        end.then_some(i + 1)
    })
}

fn is_token(c: char) -> bool {
    c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn media_type_is_lower_case_without_parameters() {
        for (text, media_type) in [
            ("application/json", "application/json"),
            (" Application/JSON ; charset=utf-8", "application/json"),
            ("text/plain;", "text/plain"),
            ("a/b; x=\"q\\\"; y\" ; z=1", "a/b"),
            ("json", "json"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(media_type), "{text}");
        }
    }

    #[test]
    fn invalid_media_types_have_gos_error_texts() {
        for (text, error) in [
            ("", "mime: no media type"),
            ("; a=b", "mime: no media type"),
            ("a b", "mime: expected slash after first token"),
            ("a/", "mime: expected token after slash"),
            ("a/b c", "mime: unexpected content after media subtype"),
            ("a/b; charset", "mime: invalid media parameter"),
            ("a/b; x=\"open", "mime: invalid media parameter"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), error, "{text}");
        }
    }
}
