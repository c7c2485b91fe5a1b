//! The keys that verify cookies and tickets of this process, of earlier ones and of other members
//! (docs/adr/0033-cookie-keys.md).
//!
//! Invariants:
//! * The private key exists only in the memory of its process. Neither the file nor a message lets
//!   its reader sign a cookie.
//! * Keys come only from the file, and from calls whose sender has proved to be a member.
//! * A key is kept for longer than the last cookie that it may have signed, and then dropped.
//! * Merging is commutative and idempotent, so every member passes on the keys of all.

mod document;
pub(super) mod exchange;
#[cfg(test)]
pub(super) mod tests;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tailwater_config::Config;
use tailwater_model::{Clock, Digest, LogLimiter, Timestamp};
use tokio::sync::watch;

use self::document::{Document, Entry, FILE_NAME};
use crate::cluster::peers::Peer;

/// Most keys that are kept. Those that were in use longest ago are dropped first.
const MAX_KEYS: usize = 1024;

/// Time after which a process confirms that it still uses its key.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);

/// Shortest time for which an unused key is kept, for the sake of resume tokens.
const MIN_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Added to the retention for [`REFRESH_INTERVAL`] and for clocks that differ.
const RETENTION_MARGIN: Duration = Duration::from_secs(3600);

static SAVE_FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(3600));

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    /// The members that have answered, and ignore keys.
    legacy_members: HashSet<Peer>,
}

pub(crate) struct Keyring {
    /// The key of this process.
    pub(super) pair: Ed25519KeyPair,
    /// Signs resume tokens and passes in place of a short secret. It outlasts restarts.
    resume_key: Digest,
    /// `None` if the file must not be replaced.
    path: Option<PathBuf>,
    retention: Duration,
    state: watch::Sender<State>,
    clock: Arc<dyn Clock>,
    count: Gauge,
}

fn random_bytes() -> [u8; 32] {
    ring::rand::generate(&SystemRandom::new()).expect("supported systems provide random bytes").expose()
}

pub(super) fn key_pair(seed: &[u8]) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(seed).expect("every seed of 32 bytes is a key")
}

pub(super) fn public_key(pair: &Ed25519KeyPair) -> Digest {
    Digest(pair.public_key().as_ref().try_into().expect("a public key of Ed25519 has 32 bytes"))
}

impl Keyring {
    /// Creates the key of this process, and reads those of earlier ones. Blocks.
    pub(super) fn open(config: &Config, clock: &Arc<dyn Clock>, count: Gauge) -> Self {
        let path = config.data_dir.join(FILE_NAME);
        let saved = Document::load(&path);
        let path = saved.is_some().then_some(path);
        let saved = saved.unwrap_or_default();

        let keyring = Self {
            pair: key_pair(&random_bytes()),
            resume_key: saved.own_resume_key().unwrap_or_else(|| Digest(random_bytes())),
            path,
            retention: config.auth.cookie_lifetime.max(MIN_RETENTION).saturating_add(RETENTION_MARGIN),
            state: watch::Sender::default(),
            clock: Arc::clone(clock),
            count,
        };
        keyring.add(saved.keys);
        keyring
    }

    /// Records that this process signs with its key at present.
    pub(super) fn refresh(&self) {
        let seen_at = self.clock.now().nanos();
        self.add(vec![Entry { public_key: public_key(&self.pair), resume_key: self.resume_key, seen_at }]);
    }

    fn add(&self, others: Vec<Entry>) {
        let now = self.clock.now();
        let is_current = |entry: &Entry| now.since(Timestamp(entry.seen_at)) < self.retention;

        self.state.send_if_modified(|State { entries, .. }| {
            let before = entries.clone();
            entries.extend(others.into_iter().take(MAX_KEYS));
            entries.retain(is_current);

            entries.sort_by_key(|entry| std::cmp::Reverse((entry.seen_at, entry.public_key.0)));
            let mut seen = HashSet::new();
            entries.retain(|entry| seen.insert(entry.public_key));
            entries.truncate(MAX_KEYS);

            self.count.set(entries.len() as i64);
            *entries != before
        });
    }

    /// Takes the keys that another member has sent.
    pub(crate) fn merge(&self, message: &[u8]) {
        match Document::parse(message) {
            Ok(document) => self.add(document.keys),
            Err(error) => tracing::debug!(%error, "the signing keys of another member cannot be read"),
        }
    }

    /// The message for other members.
    fn encode(&self) -> Vec<u8> {
        Document::new(self.state.borrow().entries.clone(), None).encode()
    }

    /// The public key that begins with these bytes.
    pub(super) fn find(&self, id: &[u8]) -> Option<Digest> {
        self.state.borrow().entries.iter().map(|entry| entry.public_key).find(|key| key.0.starts_with(id))
    }

    /// The resume keys of all known processes, the own one first.
    pub(super) fn resume_keys(&self) -> Vec<Vec<u8>> {
        let mut keys = vec![self.resume_key];
        for entry in &self.state.borrow().entries {
            if !keys.contains(&entry.resume_key) {
                keys.push(entry.resume_key);
            }
        }
        keys.iter().map(|key| key.0.to_vec()).collect()
    }

    /// Returns true while a member knows only the signatures of release 0.2.0.
    pub(super) fn has_legacy_member(&self) -> bool {
        !self.state.borrow().legacy_members.is_empty()
    }

    pub(super) fn change_legacy_members(&self, change: impl FnOnce(&mut HashSet<Peer>)) {
        self.state.send_if_modified(|State { legacy_members, .. }| {
            let had_some = !legacy_members.is_empty();
            change(legacy_members);

            let has_some = !legacy_members.is_empty();
            if has_some && !had_some {
                tracing::info!("a member is of release 0.2.0 or has no access control, so cookies keep the old key");
            } else if had_some && !has_some {
                tracing::info!("no member needs the old key of cookies any longer");
            }
            has_some != had_some
        });
    }

    /// Writes the file. Blocks.
    pub(super) fn save(&self) {
        let Some(path) = &self.path else { return };
        let document = Document::new(self.state.borrow().entries.clone(), Some(self.resume_key));

        if let Err(error) = document.save(path)
            && SAVE_FAILURES.allow().is_some()
        {
            tracing::warn!(%error, "{FILE_NAME} in data_dir cannot be written, so a restart may end all sign-ins");
        }
    }

    /// Keeps the own key and the file current. Calls `apply` after each change. Never returns.
    pub(super) async fn maintain(self: &Arc<Self>, apply: impl Fn()) {
        let mut changes = self.state.subscribe();
        let mut refreshes = tokio::time::interval(REFRESH_INTERVAL);
        refreshes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        // A slow disk must not delay `apply`, so saving has a receiver of its own.
        let mut unsaved = self.state.subscribe();
        let saving = async {
            while unsaved.changed().await.is_ok() {
                let keyring = Arc::clone(self);
                let _logged = tokio::task::spawn_blocking(move || keyring.save()).await;
            }
        };
        let applying = async {
            loop {
                apply();
                tokio::select! {
                    _ = refreshes.tick() => self.refresh(),
                    _ = changes.changed() => {}
                }
            }
        };
        tokio::join!(saving, applying);
    }
}
