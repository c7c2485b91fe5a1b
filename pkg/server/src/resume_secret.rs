//! The secret that signs resume tokens. It must be the same on all members and after a restart.
//!
//! Sources, in this order: the configuration; a value derived from the secret of the cluster; an
//! object in the store, created by the first process that needs it. If there is no store, or it
//! does not respond in time, the secret is random and tokens are valid only for the lifetime of
//! this process. The object signs no cookies, so its reader gains no rights
//! (docs/adr/0033-cookie-keys.md).
//!
//! The whole object is the secret, including its first line with the version. Objects of earlier
//! releases lack that line. An object is never replaced.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use tailwater_config::Config;
use tailwater_store::catalog::names::RESUME_SECRET_PATH;
use tailwater_store::objects::Objects;
use tailwater_store::wal;

/// First line of the object.
const TITLE: &str = "tailwater resume secret 1";

/// Length of a generated secret in bytes.
const SECRET_BYTES: usize = 32;

/// Time limit for access to the store, because it delays the start of the process.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Fewest bytes, and fewest different ones, of a secret that is taken to withstand guessing.
const MIN_LONG_BYTES: usize = 32;
const MIN_DIFFERENT_BYTES: usize = 8;

/// The kind of source from which [`load`] takes the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    LongSecret,
    /// A configured secret that the holder of one signature might guess.
    ShortSecret,
    /// The store, or this process.
    Generated,
}

impl Origin {
    /// `secret` is that of the cluster.
    pub(crate) fn of(config: &Config, secret: Option<&str>) -> Self {
        match configured(config).or(secret) {
            Some(secret) if is_short(secret) => Self::ShortSecret,
            Some(_) => Self::LongSecret,
            None => Self::Generated,
        }
    }
}

fn configured(config: &Config) -> Option<&str> {
    Some(config.querier.resume_secret.reveal()).filter(|secret| !secret.is_empty())
}

fn is_short(secret: &str) -> bool {
    secret.len() < MIN_LONG_BYTES || secret.bytes().collect::<HashSet<_>>().len() < MIN_DIFFERENT_BYTES
}

/// Warns of secrets that are too weak for access control. `secret` is that of the cluster.
pub(crate) fn warn_if_short(config: &Config, secret: Option<&str>) {
    let advice = format!("use at least {MIN_LONG_BYTES} random characters, such as those of `openssl rand -hex 32`");
    if configured(config).is_some_and(is_short) {
        tracing::warn!("querier.resume_secret is short or repetitive, so random keys sign in its place; {advice}");
    }
    if secret.is_some_and(is_short) {
        tracing::warn!("cluster.secret is short or repetitive, and whoever guesses it can act as a member; {advice}");
    }
}

/// Takes the secret from the first source that has one. `None` means that this process must
/// generate one for itself. `secret` is that of the cluster.
pub(crate) async fn load(config: &Config, secret: Option<&str>, objects: Option<&Objects>) -> Option<Vec<u8>> {
    if let Some(configured) = configured(config) {
        return Some(configured.as_bytes().to_vec());
    }
    if let Some(secret) = secret {
        return Some([b"tailwater resume tokens\n", secret.as_bytes()].concat());
    }

    let found = tokio::time::timeout(STORE_TIMEOUT, load_or_create(objects?)).await;
    match found {
        Ok(Ok(secret)) => Some(secret),
        Ok(Err(error)) => {
            tracing::warn!(
                error,
                "resume tokens are valid only for this process; set querier.resume_secret to avoid this"
            );
            None
        }
        Err(_elapsed) => {
            tracing::warn!(
                "the store does not respond, so resume tokens are valid only for this process; set \
                 querier.resume_secret to avoid this"
            );
            None
        }
    }
}

async fn load_or_create(objects: &Objects) -> Result<Vec<u8>, String> {
    let reason = |error: tailwater_store::Error| error.to_string();
    if let Some((secret, _)) = objects.get(RESUME_SECRET_PATH).await.map_err(reason)? {
        return check(&secret);
    }

    let mut fresh = [0; SECRET_BYTES];
    SystemRandom::new().fill(&mut fresh).map_err(|error| error.to_string())?;
    // Another process may create the object first. The stored value is the one that counts.
    objects
        .put_if(RESUME_SECRET_PATH, Bytes::from([TITLE.as_bytes(), b"\n", &fresh].concat()), None)
        .await
        .map_err(reason)?;

    match objects.get(RESUME_SECRET_PATH).await.map_err(reason)? {
        Some((secret, _)) => check(&secret),
        None => Err(format!("{RESUME_SECRET_PATH} has gone from the store")),
    }
}

fn check(secret: &[u8]) -> Result<Vec<u8>, String> {
    if let Some(version) = wal::newer_version(secret, TITLE, |_| false) {
        return Err(tailwater_store::Error::newer(RESUME_SECRET_PATH, format!("version {version}")).to_string());
    }
    if secret.len() >= SECRET_BYTES {
        Ok(secret.to_vec())
    } else {
        Err(format!("{RESUME_SECRET_PATH} in the store is corrupt"))
    }
}

#[cfg(test)]
mod tests {
    use tailwater_store::objects::Options;

    use super::*;

    #[test]
    fn origin_is_that_of_the_secret_in_use() {
        let long = "0123456789abcdef".repeat(2);
        let repetitive = "password".repeat(4);
        for (resume_secret, secret, origin) in [
            ("", None, Origin::Generated),
            ("", Some(&long[..]), Origin::LongSecret),
            ("", Some(&long[1..]), Origin::ShortSecret),
            ("", Some(&repetitive[..]), Origin::ShortSecret),
            ("x", Some(&long[..]), Origin::ShortSecret),
            (&long[..], Some("password"), Origin::LongSecret),
        ] {
            let mut config = Config::default();
            config.querier.resume_secret = tailwater_config::Secret::new(resume_secret.to_owned());
            assert_eq!(Origin::of(&config, secret), origin, "{resume_secret} {secret:?}");
        }
    }

    #[tokio::test]
    async fn resume_secret_is_shared_and_persistent() {
        let folder = tempfile::tempdir().unwrap();
        let objects = Objects::open(&format!("file://{}", folder.path().display()), &Options::default()).unwrap();
        let config = Config::default();
        let first = load(&config, None, Some(&objects)).await.unwrap();
        assert_eq!(load(&config, None, Some(&objects)).await.unwrap(), first);
        assert_ne!(load(&config, Some("sesame"), Some(&objects)).await.unwrap(), first);
        assert_eq!(load(&config, None, None).await, None);
        let config = Config::parse("querier: {resume_secret: hush}", "test").unwrap().config;
        assert_eq!(load(&config, Some("sesame"), Some(&objects)).await.unwrap(), b"hush");
    }
}
