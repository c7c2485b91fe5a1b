//! The place of the bucket in the URLs of S3: the host name or the path.

use std::net::IpAddr;

use reqwest::Url;

/// Place of the bucket in requests.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Addressing {
    /// The bucket is appended to the endpoint.
    Path,
    /// This endpoint names the bucket. `None` stands for the bucket's host at AWS.
    Host(Option<String>),
}

impl Addressing {
    /// Puts the bucket into the host name where the SDKs of AWS do. An endpoint that already names
    /// the bucket stays as it is.
    pub(super) fn prefer_host(endpoint: Option<&str>, bucket: &str) -> Self {
        let Some(endpoint) = endpoint.map(|endpoint| endpoint.trim_end_matches('/')) else {
            return if is_host_name(bucket, true) { Self::Host(None) } else { Self::Path };
        };
        let Ok(mut url) = Url::parse(endpoint) else { return Self::Path };
        let host = url.domain().map(str::to_owned);
        let in_host = format!("{}.", bucket.to_ascii_lowercase());
        if host.as_ref().is_some_and(|host| format!("{host}.").starts_with(&in_host))
            || url.path().rsplit('/').next() == Some(bucket)
        {
            return Self::Host(Some(endpoint.to_owned()));
        }
        let host = host.filter(|_| is_host_name(bucket, url.scheme() == "https"));
        match host.map(|host| url.set_host(Some(&format!("{bucket}.{host}")))) {
            Some(Ok(())) => Self::Host(Some(url.as_str().trim_end_matches('/').to_owned())),
            Some(Err(_)) | None => Self::Path,
        }
    }
}

/// Returns true if a bucket can be part of a host name. Wildcard certificates cover no dots.
fn is_host_name(bucket: &str, with_tls: bool) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    (3..=63).contains(&bucket.len())
        && bucket.split('.').all(is_label)
        && !(with_tls && bucket.contains('.'))
        && bucket.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_in_the_host_where_possible() {
        for (endpoint, bucket, expected) in [
            ("https://s3.example.com", "logs", Some("https://logs.s3.example.com")),
            ("http://minio:9000/", "logs", Some("http://logs.minio:9000")),
            ("https://example.com/s3", "logs", Some("https://logs.example.com/s3")),
            ("https://logs2.example.com", "logs", Some("https://logs.logs2.example.com")),
            ("http://example.com", "a.b.c", Some("http://a.b.c.example.com")),
            ("https://logs.s3.example.com/", "logs", Some("https://logs.s3.example.com")),
            ("https://logs.example.com", "logs.example.com", Some("https://logs.example.com")),
            ("http://127.0.0.1:9000/logs", "logs", Some("http://127.0.0.1:9000/logs")),
            ("http://127.0.0.1:9000", "logs", None),
            ("http://127.0.0.1:9000", "127", None),
            ("http://[::1]:9000", "logs", None),
            ("https://example.com", "a.b.c", None),
            ("http://example.com", "10.0.0.1", None),
            ("https://example.com", "My_Logs", None),
            ("https://example.com", "logs-", None),
            ("https://example.com", "ab", None),
        ] {
            let expected = expected.map_or(Addressing::Path, |url| Addressing::Host(Some(url.to_owned())));
            assert_eq!(Addressing::prefer_host(Some(endpoint), bucket), expected, "{endpoint} {bucket}");
        }
        assert_eq!(Addressing::prefer_host(None, "logs"), Addressing::Host(None));
        assert_eq!(Addressing::prefer_host(None, "a.b.c"), Addressing::Path);
    }
}
