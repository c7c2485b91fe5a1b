//! The tokens file and the keys of JWTs, which are read again when they change.
//!
//! Invariant: a file that cannot be used stops the start. Later its last good content stays in
//! force.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tailwater_access::jwt::Keys;
use tailwater_access::{MAX_TOKENS_FILE_BYTES, Roles, TokenList, Tokens};
use tailwater_config::{AuthConfig, ConfigError, decode_text, read_bytes};
use tailwater_model::Digest;

use super::Access;
use super::issuers::Issuers;

/// Time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(2);

const MAX_KEYS_FILE_BYTES: u64 = 1 << 20;

/// The content of all files, and the keys that were fetched.
#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) tokens: Arc<Tokens>,
    /// The first digits of the hash of the tokens file.
    pub(super) tokens_digest: Option<String>,
    pub(super) issuers: Arc<Issuers>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Tokens,
    /// The keys of the issuer with this index.
    Keys(usize),
    Secret(usize),
}

/// The metadata by which a change of a file is noticed without reading it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    /// Seconds and nanoseconds.
    changed_at: (i64, i64),
}

/// The files that a look reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reread {
    Changed,
    All,
}

struct WatchedFile {
    path: PathBuf,
    kind: Kind,
    /// `None` while the last change is so recent that another might leave the same stamp.
    stamp: Option<Stamp>,
    /// The hash of the content that was last read.
    digest: Option<Digest>,
    /// The reason why the file cannot be used at present.
    error: Option<String>,
}

impl WatchedFile {
    fn key(&self) -> &'static str {
        match self.kind {
            Kind::Tokens => "auth.tokens_file",
            Kind::Keys(_) => "auth.jwt.keys_file",
            Kind::Secret(_) => "auth.jwt.secret_file",
        }
    }

    /// Returns the content if it has changed.
    fn read_changed(&mut self, reread: Reread) -> Result<Option<Vec<u8>>, String> {
        let metadata = std::fs::metadata(&self.path).map_err(|error| format!("cannot be read: {error}"))?;
        if metadata.mode() & 0o002 != 0 {
            return Err("is world-writable; run chmod 600 on it".to_owned());
        }

        let changed_at = (metadata.ctime(), metadata.ctime_nsec());
        let stamp = Stamp { inode: metadata.ino(), size: metadata.len(), changed_at };
        if self.stamp == Some(stamp) && reread == Reread::Changed {
            return Ok(None);
        }

        let max = if self.kind == Kind::Tokens { MAX_TOKENS_FILE_BYTES } else { MAX_KEYS_FILE_BYTES };
        let bytes = read_bytes(&self.path, max)?;
        let is_recent = |time: SystemTime| time.elapsed().is_ok_and(|age| age < INTERVAL);
        self.stamp = if metadata.modified().is_ok_and(is_recent) { None } else { Some(stamp) };

        let digest = Digest::of(&bytes);
        if self.digest == Some(digest) {
            return Ok(None);
        }
        self.digest = Some(digest);

        if metadata.mode() & 0o004 != 0 && !matches!(self.kind, Kind::Keys(_)) {
            tracing::warn!("{}: {} is world-readable; run chmod 600 on it", self.key(), self.path.display());
        }
        Ok(Some(bytes))
    }

    /// Applies the file if it has changed, and returns true then. Blocks.
    fn update(&mut self, credentials: &mut Credentials, roles: &Roles, reread: Reread) -> Result<bool, String> {
        let bytes = match self.read_changed(reread) {
            Ok(Some(bytes)) => bytes,
            // Unchanged content is as invalid as it was.
            Ok(None) => return self.error.clone().map_or(Ok(false), Err),
            Err(error) => {
                self.stamp = None;
                self.digest = None;
                return Err(error);
            }
        };

        let invalid = |error: tailwater_access::Error| format!("is invalid: {error}");
        let (index, keys) = match self.kind {
            Kind::Keys(index) => (index, Keys::parse(&decode_text(&bytes)?)),
            Kind::Secret(index) => (index, Keys::from_secret(&bytes)),
            Kind::Tokens => {
                let list = TokenList::parse(&decode_text(&bytes)?).map_err(invalid)?;
                credentials.tokens = Arc::new(Tokens::new(list, roles).map_err(invalid)?);
                credentials.tokens_digest = self.digest.as_ref().map(Digest::short);
                return Ok(true);
            }
        };

        let keys = keys.map_err(invalid)?;
        if matches!(self.kind, Kind::Secret(_)) && Keys::has_invisible_bytes(&bytes) {
            let path = self.path.display();
            let what = "has white space or a byte order mark around the secret, which counts as a part of it";
            tracing::warn!("{}: {path} {what}; remove it if JWTs are rejected", self.key());
        }
        if keys.is_empty() {
            let path = self.path.display();
            tracing::warn!("{}: {path} has no key for signatures, so all JWTs of its issuer are rejected", self.key());
        }

        credentials.issuers = Arc::new(credentials.issuers.with_keys(index, keys));
        Ok(true)
    }
}

/// All files of credentials.
pub(super) struct Files(Vec<WatchedFile>);

impl Files {
    pub(super) fn open(config: &AuthConfig, roles: &Roles) -> Result<(Self, Credentials), ConfigError> {
        let issuers = Arc::new(Issuers::without_keys(config));
        let mut credentials = Credentials { issuers, ..Credentials::default() };

        let mut paths = Vec::new();
        for (index, issuer) in config.issuers().enumerate() {
            paths.push((&issuer.keys_file, Kind::Keys(index)));
            paths.push((&issuer.secret_file, Kind::Secret(index)));
        }
        paths.push((&config.tokens_file, Kind::Tokens));
        paths.retain(|(path, _)| *path != Path::new(""));

        let mut files = Vec::new();
        for (path, kind) in paths {
            let mut file = WatchedFile { path: path.clone(), kind, stamp: None, digest: None, error: None };
            file.update(&mut credentials, roles, Reread::All).map_err(|what| {
                let hint =
                    if kind == Kind::Tokens && !path.exists() { "; `tailwater token create` makes it" } else { "" };
                ConfigError { at: file.key().to_owned(), what: format!("{} {what}{hint}", path.display()) }
            })?;
            files.push(file);
        }
        Ok((Self(files), credentials))
    }
}

impl Access {
    /// Applies the files that have changed. Blocks.
    fn update_files(&self, reread: Reread) {
        for file in &mut self.files.lock().0 {
            let mut credentials = self.credentials.borrow().clone();
            let result = file.update(&mut credentials, &self.roles, reread);
            let earlier_error = std::mem::replace(&mut file.error, result.clone().err());

            let path = file.path.display().to_string();
            match result {
                Ok(false) => {}
                Ok(true) => {
                    let mut fields = vec![("file", path.as_str().into())];
                    if file.kind == Kind::Tokens {
                        fields.push(("tokens", credentials.tokens.count().into()));
                        fields.push(("digest", credentials.tokens_digest.clone().into()));
                    }
                    self.credentials.send_replace(credentials);
                    tracing::info!(path, "{} was read again", file.key());
                    self.audit.note("auth.file_changed", None, &fields);
                }
                Err(what) => {
                    self.metrics.file_failures.inc();
                    if earlier_error.as_ref() != Some(&what) {
                        tracing::error!("{}: {path} {what}; its last good content stays in force", file.key());
                    }
                }
            }
        }
    }

    /// Replaces the keys of the issuer with this index. Blocks.
    pub(super) fn set_keys(&self, index: usize, keys: Keys) {
        // A look at the files replaces all credentials, and must not bring the old keys back.
        let _files = self.files.lock();
        self.credentials.send_modify(|credentials| {
            credentials.issuers = Arc::new(credentials.issuers.with_keys(index, keys));
        });
    }

    async fn look_at_files(self: &Arc<Self>, reread: Reread) {
        let access = Arc::clone(self);
        if let Err(error) = tokio::task::spawn_blocking(move || access.update_files(reread)).await {
            tracing::error!(%error, "cannot check the credential files for changes");
        }
    }

    /// Keeps the credentials current until the future is dropped. `announce` gets each new digest
    /// of the tokens file.
    pub(crate) async fn watch_files(self: Arc<Self>, announce: impl Fn(String)) {
        let mut changes = self.credentials.subscribe();
        let mut announced = None;
        let mut looks = tokio::time::interval(INTERVAL);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let digest = changes.borrow_and_update().tokens_digest.clone();
            if let Some(digest) = digest
                && announced.as_ref() != Some(&digest)
            {
                announce(digest.clone());
                announced = Some(digest);
            }

            tokio::select! {
                _ = looks.tick() => self.look_at_files(Reread::Changed).await,
                _ = changes.changed() => {}
            }
        }
    }
}

/// The files of access control of a server. Cheap to clone.
#[derive(Clone)]
pub struct AccessFiles(pub(crate) Option<Arc<Access>>);

impl AccessFiles {
    /// Reads tokens and keys again, and reopens the audit file. The result is logged.
    pub async fn reload(&self) {
        if let Some(access) = &self.0 {
            access.audit.reopen();
            access.look_at_files(Reread::All).await;
            access.fetch_again();
        }
    }
}
