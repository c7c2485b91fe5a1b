//! Parsing of storage URLs, and conversion of paths below them.

use std::path::PathBuf;

use object_store::path::Path;
use tailwater_private::url::hide_secrets;

use crate::Error;

/// Kind of storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Memory,
    Folder,
    S3,
    Google,
    Azure,
}

/// A parsed storage URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StorageUrl {
    pub(super) scheme: Scheme,
    /// Bucket or container with its scheme, such as `s3://logs`; otherwise the folder or `memory:`.
    pub(super) root: String,
    /// Prefix of all objects in the bucket, without leading or trailing slashes.
    pub(super) prefix: String,
}

impl StorageUrl {
    /// Parses a URL. Without a scheme it is a folder.
    ///
    /// # Errors
    /// [`Error::Config`], with the expected form.
    pub(super) fn parse(url: &str) -> Result<Self, Error> {
        let config = |reason: String| Error::Config { reason };
        let shown = hide_secrets(url);
        if url == "memory:" {
            return Ok(Self { scheme: Scheme::Memory, root: url.to_owned(), prefix: String::new() });
        }
        let Some((scheme, rest)) = url.split_once("://") else {
            if url.is_empty() {
                return Err(config("the storage url is empty; expected a directory or s3://bucket/prefix".to_owned()));
            }
            if let Some(scheme) = ["s3:", "gs:", "az:", "file:"].into_iter().find(|scheme| url.starts_with(scheme)) {
                return Err(config(format!("storage url {shown}: expected {scheme}//")));
            }
            return Ok(Self { scheme: Scheme::Folder, root: url.to_owned(), prefix: String::new() });
        };
        let scheme = match scheme {
            "file" => {
                let path = reqwest::Url::parse(url).ok().and_then(|url| url.to_file_path().ok());
                let path = path.and_then(|path| path.into_os_string().into_string().ok());
                let path = path.ok_or_else(|| config(format!("storage url {shown}: expected file:///directory")))?;
                return Ok(Self { scheme: Scheme::Folder, root: path, prefix: String::new() });
            }
            "s3" => Scheme::S3,
            "gs" => Scheme::Google,
            "az" => Scheme::Azure,
            _ => {
                let expected_forms =
                    "a directory, file:///directory, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix";
                return Err(config(format!("storage url {shown}: expected {expected_forms}")));
            }
        };
        // The URL often comes from a secret, which may end with a newline.
        let rest = rest.trim_end_matches(['\r', '\n']);
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_matches('/');
        let at_allowed = scheme == Scheme::Azure;
        if bucket.is_empty() || bucket.contains(['?', '#', ' ', ':']) || (bucket.contains('@') && !at_allowed) {
            return Err(config(format!("storage url {shown}: it has no valid bucket name")));
        }
        if prefix.contains(['?', '#']) || Path::parse(prefix).is_err() {
            return Err(config(format!("storage url {shown}: its path is not a valid object prefix")));
        }
        let word = url.split("://").next().unwrap_or_default();
        Ok(Self { scheme, root: format!("{word}://{bucket}"), prefix: prefix.to_owned() })
    }

    /// Converts a path to that of `object_store`. An empty path stands for all objects.
    ///
    /// # Errors
    /// [`Error::Config`] for invalid paths such as `a/../b`.
    pub(super) fn path(&self, path: &str) -> Result<Path, Error> {
        let full = match (self.prefix.as_str(), path) {
            ("", path) => path.to_owned(),
            (prefix, "") => prefix.to_owned(),
            (prefix, path) => format!("{prefix}/{path}"),
        };
        Path::parse(&full).map_err(|source| Error::Config { reason: format!("{}: {source}", self.url_of(path)) })
    }

    /// Converts a path of `object_store` to one relative to this URL.
    pub(super) fn below<'a>(&self, full: &'a Path) -> &'a str {
        let full = full.as_ref();
        if self.prefix.is_empty() {
            return full;
        }
        full.strip_prefix(&self.prefix).map_or(full, |rest| rest.trim_start_matches('/'))
    }

    /// The URL of an object, for messages.
    pub(super) fn url_of(&self, path: &str) -> String {
        let parts = [self.root.trim_end_matches('/'), &self.prefix, path];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }
}

/// The folder that a storage URL names. `None` for other stores and invalid URLs.
#[must_use]
pub fn folder_of(url: &str) -> Option<PathBuf> {
    StorageUrl::parse(url).ok().filter(|url| url.scheme == Scheme::Folder).map(|url| url.root.into())
}

/// Returns true if requests can be sent to paths below this URL.
#[must_use]
pub fn is_endpoint(url: &str) -> bool {
    url.chars().all(|c| c.is_ascii_alphanumeric() || "-._~:/[]%".contains(c))
        && reqwest::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_urls_are_parsed() {
        let url = |url| StorageUrl::parse(url).unwrap();
        assert_eq!(url("memory:").scheme, Scheme::Memory);
        assert_eq!(url("data/store").scheme, Scheme::Folder);
        assert_eq!(url("file:///var/my%20logs").root, "/var/my logs");
        let s3 = url("s3://logs/team/a/");
        assert_eq!((s3.scheme, s3.root.as_str(), s3.prefix.as_str()), (Scheme::S3, "s3://logs", "team/a"));
        assert_eq!(s3.url_of("t/x.blk"), "s3://logs/team/a/t/x.blk");
        assert_eq!(s3.path("t/x.blk").unwrap().as_ref(), "team/a/t/x.blk");
        assert_eq!(s3.below(&Path::parse("team/a/t/x.blk").unwrap()), "t/x.blk");
        assert_eq!(url("s3://logs/team/a\r\n"), s3);
        assert_eq!(url("gs://logs").prefix, "");
        assert_eq!(url("az://logs@account.blob.core.windows.net/p").prefix, "p");
    }

    #[test]
    fn invalid_storage_urls_are_refused() {
        for url in [
            "",
            "ftp://x/y",
            "s3://",
            "s3:bucket",
            "s3://key:secret@bucket/x",
            "s3://b/a?x=1",
            "s3://b/a/../c",
            "file://here",
        ] {
            let error = StorageUrl::parse(url).unwrap_err();
            assert!(matches!(error, Error::Config { .. }), "{url}: {error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        let url = StorageUrl::parse("memory:").unwrap();
        for path in ["a/../b", "a//b", "."] {
            assert!(url.path(path).is_err(), "{path}");
        }
    }
}
