//! `upload` and `download`: a capture in a bucket of S3 or Google Cloud Storage.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::buffered::BufWriter;
use object_store::client::{HttpClient, HttpError, HttpErrorKind};
use object_store::path::Path as Key;
use object_store::signer::Signer;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _, RetryConfig};
use serde::Serialize;
use tailwater_bucket::{BucketOptions, CredentialError, Network, Provider, causes};
use tailwater_model::format::capture::{count, size};
use tailwater_private::url::{hide_secrets, hide_secrets_in};
use tokio::io::AsyncWriteExt as _;

use super::sharing::SharedFolder;
use crate::format::names::{self, METADATA};
use crate::format::time::Time;
use crate::read::is_part;
use crate::text::printable;
use crate::write::staged::Staging;
use crate::{Capture, Error, ErrorKind, Progress};

const ADVICE: &str = "credentials and endpoints come from the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, \
    AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL, GOOGLE_APPLICATION_CREDENTIALS";
const PART_BYTES: usize = 8 << 20;
const MAX_RETRIES: usize = 4;
/// The longest time for which the providers sign a link.
pub const MAX_EXPIRY: Duration = Duration::from_secs(168 * 3600);

/// A folder in a bucket. Credentials and endpoints come from the environment.
pub struct Bucket {
    url: String,
    store: Arc<dyn ObjectStore>,
    signer: Arc<dyn Signer>,
    /// Source of the credentials, for messages.
    credentials: String,
    warnings: Vec<String>,
    prefix: Key,
    /// Files that are transferred at once.
    concurrency: usize,
}

/// The result of `upload`.
#[derive(Debug, Serialize)]
pub struct Uploaded {
    source: String,
    destination: String,
    files: usize,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<Time>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    share_urls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
}

/// The result of `download`.
#[derive(Debug, Serialize)]
pub struct Downloaded {
    source: String,
    output: String,
    files: usize,
    bytes: u64,
}

/// The progress of files that are transferred at once.
struct Transfer<'a> {
    whole: Progress<'a>,
    done: AtomicU64,
}

impl<'a> Transfer<'a> {
    fn new(action: &'static str, subject: &'a str, total: u64) -> Self {
        Self { whole: Progress { action, subject, done: 0, total }, done: AtomicU64::new(0) }
    }

    fn advance(&self, bytes: u64) {
        let done = self.done.fetch_add(bytes, Ordering::Relaxed) + bytes;
        Progress { done, ..self.whole }.report();
    }
}

fn kind_of(cause: &(dyn std::error::Error + 'static)) -> Option<ErrorKind> {
    if let Some(error) = cause.downcast_ref::<HttpError>() {
        return (error.kind() != HttpErrorKind::Decode).then_some(ErrorKind::Network);
    }

    match cause.downcast_ref()? {
        object_store::Error::NotFound { .. } => Some(ErrorKind::NotFound),
        object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => {
            Some(ErrorKind::Permission)
        }
        _ => None,
    }
}

impl Bucket {
    /// Parses `s3://bucket/prefix` or `gs://bucket/prefix`.
    ///
    /// # Errors
    /// The URL or the environment is invalid.
    pub fn open(url: &str, concurrency: usize) -> Result<Self, Error> {
        let shown = hide_secrets(url);
        let invalid =
            || Error::usage(format!("{shown:?} is no bucket; write s3://BUCKET/PREFIX or gs://BUCKET/PREFIX"));
        let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name =
            !bucket.is_empty() && bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name {
            return Err(invalid());
        }
        let prefix = Key::parse(prefix).map_err(|_| invalid())?;

        let provider = match scheme {
            "s3" => Provider::S3,
            "gs" => Provider::Google,
            _ => return Err(invalid()),
        };

        let options = BucketOptions { takes_endpoint_as_given: true, ..BucketOptions::default() };
        let network = Network {
            retry: RetryConfig { max_retries: MAX_RETRIES, ..RetryConfig::default() },
            connect_timeout: None,
            connect: |clients| Ok(HttpClient::new(clients.pooled()?)),
        };
        let opened = tailwater_bucket::Bucket::open(provider, &format!("{scheme}://{bucket}"), &options, network)
            .map_err(|error| match error {
                tailwater_bucket::Error::Value(_) => Error::usage(format!("{url}: {error}")),
                tailwater_bucket::Error::Client(_) => Error::failed(format!("{url}: {error}")),
            })?;

        Ok(Self {
            url: url.to_owned(),
            store: opened.store,
            signer: opened.signer.ok_or_else(invalid)?,
            credentials: opened.credentials,
            warnings: opened.warnings,
            prefix,
            concurrency: concurrency.max(1),
        })
    }

    /// Sentences about settings of the bucket that are not used.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn error(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let url = &self.url;

        if let Some(error) = causes(error).find_map(|cause| cause.downcast_ref::<CredentialError>()) {
            let kind = match error.status() {
                Some(404) => ErrorKind::NotFound,
                Some(401 | 403) => ErrorKind::Permission,
                None if error.is_transient() => ErrorKind::Network,
                _ => ErrorKind::Failed,
            };
            return Error::new(kind, format!("{url}: {}", printable(&error.to_string())));
        }

        // Listings report a status only in their text.
        let text = error.to_string();
        let statuses = [
            ("status code: 404", ErrorKind::NotFound),
            ("status code: 403", ErrorKind::Permission),
            ("status code: 401", ErrorKind::Permission),
        ];
        let by_status = statuses.into_iter().find(|(status, _)| text.contains(status)).map(|(_, kind)| kind);
        let kind = causes(error).find_map(kind_of).or(by_status).unwrap_or(ErrorKind::Failed);

        let root = causes(error).last().map(tailwater_bucket::describe).filter(|root| !text.contains(root));
        let root = root.map(|root| format!(": {root}")).unwrap_or_default();
        let text = format!(
            "{url}: {}{root}; the source of the credentials is {}; {ADVICE}",
            printable(&text),
            self.credentials
        );
        Error::new(kind, hide_secrets_in(&text))
    }

    fn key(&self, name: &str) -> Result<Key, Error> {
        Key::parse(format!("{}/{name}", self.prefix)).map_err(|error| self.error(&error))
    }

    /// The objects directly in the folder.
    async fn list(&self) -> Result<Vec<ObjectMeta>, Error> {
        let listing = self.store.list_with_delimiter(Some(&self.prefix)).await;
        Ok(listing.map_err(|error| self.error(&error))?.objects)
    }

    /// Copies the files of a capture, and signs links that are valid for `expiry`.
    ///
    /// # Errors
    /// A capture without redaction would be shared, the folder holds another capture (both unless
    /// `is_forced`), or a transfer fails.
    pub fn upload<'f>(
        &'f self,
        capture: &'f Capture,
        expiry: Option<Duration>,
        is_forced: bool,
    ) -> LocalBoxFuture<'f, Result<Uploaded, Error>> {
        Box::pin(async move {
            if expiry.is_some() && capture.metadata.redaction.is_none() && !is_forced {
                let text = format!(
                    "{} was not redacted, and whoever has a link could read it; --force shares it anyway",
                    capture.shown
                );
                return Err(Error::failed(text));
            }

            let folder = SharedFolder::list(capture)?;
            let files = &folder.files;
            if !is_forced {
                self.check_free_of_others(files).await?;
            }

            let transfer = Transfer::new("uploading", &capture.shown, capture.stored_bytes());
            let others = stream::iter(files.iter().filter(|name| *name != METADATA));
            let uploads =
                others.map(|name| self.put(capture, &folder, name, &transfer)).buffer_unordered(self.concurrency);
            let mut bytes: u64 = uploads.try_collect::<Vec<_>>().await?.iter().sum();
            // The metadata comes last, so that it marks a complete copy.
            if files.contains(METADATA) {
                bytes += self.put(capture, &folder, METADATA, &transfer).await?;
            }

            let mut expires = None;
            let mut share_urls = BTreeMap::new();
            if let Some(expiry) = expiry {
                let now = Time::now();
                expires = Some(now.at(now.nanos + expiry.as_nanos() as i64).whole_second());

                for name in files {
                    let key = self.key(name)?;
                    let link = self.signer.signed_url(http::Method::GET, &key, expiry).await;
                    let link = link.map_err(|error| self.error(&error))?;
                    share_urls.insert(key.to_string(), link.into());
                }
            }

            Ok(Uploaded {
                source: capture.shown.clone(),
                destination: self.url.clone(),
                files: files.len(),
                bytes,
                expires,
                share_urls,
                skipped: folder.skipped,
            })
        })
    }

    /// Refuses a folder with data files that are not among `files`.
    async fn check_free_of_others(&self, files: &BTreeSet<String>) -> Result<(), Error> {
        let present = match self.list().await {
            // Some credentials may write but not list.
            Err(error) if error.kind == ErrorKind::Permission => return Ok(()),
            listed => listed?,
        };

        let stems: Vec<_> = files.iter().filter_map(|name| names::stem(name)).collect();
        let is_foreign = |name: &&str| names::stem(name).is_some_and(|stem| !stems.contains(&stem));
        let Some(other) = present.iter().filter_map(|object| object.location.filename()).find(is_foreign) else {
            return Ok(());
        };

        Err(Error::failed(format!(
            "{} holds another capture ({}); name another prefix, or mix them with --force",
            self.url,
            printable(other)
        )))
    }

    async fn put(
        &self,
        capture: &Capture,
        folder: &SharedFolder,
        name: &str,
        transfer: &Transfer<'_>,
    ) -> Result<u64, Error> {
        let path = capture.folder.join(name);
        let mut file = folder.open(name).map_err(Error::at(&path))?;
        let mut writer =
            BufWriter::with_capacity(Arc::clone(&self.store), self.key(name)?, PART_BYTES).with_max_concurrency(1);

        let mut bytes = 0;
        loop {
            let mut part = Vec::new();
            if (&mut file).take(PART_BYTES as u64).read_to_end(&mut part).map_err(Error::at(&path))? == 0 {
                break;
            }
            let part_bytes = part.len() as u64;
            bytes += part_bytes;
            writer.put(part.into()).await.map_err(|error| self.error(&error))?;
            transfer.advance(part_bytes);
        }

        writer
            .shutdown()
            .await
            .map_err(|error| error.get_ref().map_or_else(|| self.error(&error), |inner| self.error(inner)))?;
        Ok(bytes)
    }

    /// Copies a capture into a folder that holds none.
    ///
    /// # Errors
    /// There is no capture, or a transfer fails. The folder is then unchanged.
    pub fn download<'f>(&'f self, target: &'f Path) -> LocalBoxFuture<'f, Result<Downloaded, Error>> {
        Box::pin(async move {
            let staging = Staging::new(target)?;
            let objects = self.list().await?;
            let named: Vec<_> = objects
                .iter()
                .filter_map(|object| Some((object.location.filename().filter(|name| names::is_flat(name))?, object)))
                .collect();
            if !named.iter().any(|(name, _)| is_part(name)) {
                return Err(Error::new(
                    ErrorKind::NotFound,
                    format!("{}: no capture found: it has neither {METADATA} nor data files", self.url),
                ));
            }

            let bytes = named.iter().map(|(_, object)| object.size).sum();
            let shown = hide_secrets(&self.url);
            let transfer = Transfer::new("downloading", &shown, bytes);

            let get = async |name: &str, object: &ObjectMeta| {
                let failed = |error| self.error(&error);
                let mut file = staging.create(name)?;
                let mut parts = self.store.get(&object.location).await.map_err(failed)?.into_stream();
                while let Some(part) = parts.try_next().await.map_err(failed)? {
                    file.write_all(&part).map_err(Error::at(target))?;
                    transfer.advance(part.len() as u64);
                }
                Ok::<_, Error>(())
            };
            let downloads = stream::iter(&named).map(|(name, object)| get(name, object));
            downloads.buffer_unordered(self.concurrency).try_collect::<()>().await?;
            staging.publish()?;

            Ok(Downloaded { source: self.url.clone(), output: target.display().to_string(), files: named.len(), bytes })
        })
    }
}

impl fmt::Display for Uploaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Uploaded {} ({}) to {}", count(self.files as u64, "file"), size(self.bytes), self.destination)?;
        if let Some(expires) = self.expires {
            writeln!(f, "Links, valid until {expires}:")?;
        }
        for link in self.share_urls.values() {
            writeln!(f, "  {link}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Downloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Downloaded {} ({}) to {}", count(self.files as u64, "file"), size(self.bytes), self.output)
    }
}
