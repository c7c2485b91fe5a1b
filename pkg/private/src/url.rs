//! URLs for logs, errors and pages. Their user, password, query values and fragment may be secrets.
//!
//! Invalid URLs are the ones that errors quote, so any text is accepted, and nothing is parsed
//! strictly.

/// Replacement for a secret in the output.
pub const HIDDEN: &str = "********";

struct Parts<'a> {
    /// The scheme with `://`, or nothing.
    scheme: &'a str,
    /// The text before the `@`.
    user: Option<&'a str>,
    /// The host, and all that follows it.
    rest: &'a str,
}

impl<'a> Parts<'a> {
    /// `may_be_password` tells whether the text after a colon in the authority is no port.
    fn of(url: &'a str, may_be_password: fn(&str) -> bool) -> Self {
        let scheme = url.split_once("://").map(|(scheme, _)| scheme).filter(|scheme| !scheme.contains(['@', '?']));
        let (scheme, rest) = url.split_at(scheme.map_or(0, |scheme| scheme.len() + "://".len()));

        let authority = rest.split('/').next().unwrap_or_default();
        let end_of_user = match authority.rfind('@') {
            // Passwords often contain a slash that nobody has escaped.
            None if !authority.starts_with('[')
                && authority.split_once(':').is_some_and(|(_, port)| may_be_password(port)) =>
            {
                rest.rfind('@')
            }
            found => found,
        };

        match end_of_user {
            Some(at) => Self { scheme, user: Some(&rest[..at]), rest: &rest[at + 1..] },
            None => Self { scheme, user: None, rest },
        }
    }
}

fn is_invalid_port(port: &str) -> bool {
    port.parse::<u16>().is_err()
}

/// Returns a URL with [`HIDDEN`] in place of its user and password, query values and fragment.
#[must_use]
pub fn hide_secrets(url: &str) -> String {
    // A password may begin with digits. An `@` that only the query has is no sign of that.
    let is_at_in_path = url.split('?').next().is_some_and(|path| path.contains('@'));
    let Parts { scheme, user, rest } = Parts::of(url, if is_at_in_path { |_| true } else { is_invalid_port });
    let mut shown = scheme.to_owned();

    if let Some(user) = user {
        // Azure's URLs have the container there.
        let is_container = scheme == "az://" && !user.contains(':');
        shown.extend([if is_container { user } else { HIDDEN }, "@"]);
    }

    let before_fragment = rest.split('#').next().unwrap_or_default();
    match before_fragment.split_once('?') {
        Some((path, query)) => {
            let parameters: Vec<_> = query.split('&').map(hide_value).collect();
            shown.extend([path, "?", &parameters.join("&")]);
        }
        None => shown.push_str(before_fragment),
    }

    if rest.contains('#') {
        shown.extend(["#", HIDDEN]);
    }
    shown
}

fn hide_value(parameter: &str) -> String {
    match parameter.split_once('=') {
        Some((name, value)) if !value.trim_matches('=').is_empty() => format!("{name}={HIDDEN}"),
        _ if parameter.is_empty() => String::new(),
        // A bare token, which may end with the padding of base64.
        _ => HIDDEN.to_owned(),
    }
}

/// Applies [`hide_secrets`] to each URL in a text, such as the error of a library.
#[must_use]
pub fn hide_secrets_in(text: &str) -> String {
    let hide = |word: &str| if word.contains("://") { hide_secrets(word) } else { word.to_owned() };
    text.split(' ').map(hide).collect::<Vec<_>>().join(" ")
}

/// Returns a URL without its user and password. Its query stays, so it is not for output.
#[must_use]
pub fn without_user(url: &str) -> String {
    let Parts { scheme, rest, .. } = Parts::of(url, is_invalid_port);
    format!("{scheme}{rest}")
}

/// Returns true if the host of a URL is this machine. An IPv6 address may have its brackets.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    let is_name = host == "localhost" || host.ends_with(".localhost");

    is_name || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_of_urls_are_hidden() {
        for (url, shown) in [
            ("http://u:secret@h:1/p", "http://*@h:1/p"),
            ("https://secret@h", "https://*@h"),
            ("https://u:1234/secret@h/p", "https://*@h/p"),
            ("https://h:1/p?a=b@c", "https://h:1/p?a=*"),
            ("u:secret@h:1", "*@h:1"),
            ("http://u:se@cr?et@h/a@b", "http://*@h/a@b"),
            ("s3://key:se/cr/et@bucket/x", "s3://*@bucket/x"),
            ("http://h/p?api_key=secret&b=se=cret#secret", "http://h/p?api_key=*&b=*#*"),
            ("http://h?secret", "http://h?*"),
            ("http://h/?c2VjcmV0==", "http://h/?*"),
            ("h:1/?next=http://secret", "h:1/?next=*"),
            ("az://u:secret@account/p", "az://*@account/p"),
        ] {
            assert_eq!(hide_secrets(url).replace(HIDDEN, "*"), shown);
        }
    }

    #[test]
    fn urls_without_secrets_stay() {
        for url in ["", "http://[::1]:3100/a@b", "http://[::1]/a@b", "az://logs@account/p", "ü://é", "/a/b@c"] {
            assert_eq!(hide_secrets(url), url);
        }
    }

    #[test]
    fn urls_are_found_in_texts() {
        let text = hide_secrets_in("why? GET (http://u:secret@h/p) by a@b failed");
        assert_eq!(text, "why? GET (http://********@h/p) by a@b failed");
        assert_eq!(without_user("http://u:p@h/@?a=b"), "http://h/@?a=b");
    }
}
