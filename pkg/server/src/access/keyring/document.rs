//! The list of signing keys, as a file in `data_dir` and as a message between members
//! (pkg/access/FORMAT.md).
//!
//! Invariant: a file of a newer version is neither read nor replaced.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tailwater_model::Digest;

pub(super) const FILE_NAME: &str = "signing-keys.json";
const VERSION: u64 = 1;

/// The keys of one process.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    #[serde(with = "hex")]
    pub(super) public_key: Digest,
    #[serde(with = "hex")]
    pub(super) resume_key: Digest,
    /// The last time at which the process is known to have used them, in nanoseconds.
    pub(super) seen_at: i64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Document {
    version: u64,
    /// The resume key of the data folder, in hexadecimal digits. Only the file has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resume_key: Option<String>,
    pub(super) keys: Vec<Entry>,
}

/// The reason why a text is no [`Document`].
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("a newer version wrote it")]
    Newer,
    #[error("it is corrupt")]
    Damaged,
}

impl Document {
    pub(super) fn new(keys: Vec<Entry>, resume_key: Option<Digest>) -> Self {
        Self { version: VERSION, resume_key: resume_key.as_ref().map(Digest::hex), keys }
    }

    pub(super) fn own_resume_key(&self) -> Option<Digest> {
        Digest::from_hex(self.resume_key.as_ref()?)
    }

    pub(super) fn parse(text: &[u8]) -> Result<Self, Unreadable> {
        let json: serde_json::Value = serde_json::from_slice(text).map_err(|_| Unreadable::Damaged)?;
        if json["version"].as_u64().is_some_and(|version| version > VERSION) {
            return Err(Unreadable::Newer);
        }
        serde_json::from_value(json).map_err(|_| Unreadable::Damaged)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers can be encoded")
    }

    /// Reads the file. `None` if it must not be replaced. Blocks.
    pub(super) fn load(path: &Path) -> Option<Self> {
        let text = match fs::read(path) {
            Ok(text) => text,
            Err(error) if [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory].contains(&error.kind()) => {
                return Some(Self::default());
            }
            Err(error) => {
                tracing::warn!(%error, "{FILE_NAME} in data_dir cannot be read, so a restart may end all sign-ins");
                return None;
            }
        };

        match Self::parse(&text) {
            Ok(document) => Some(document),
            Err(Unreadable::Newer) => {
                tracing::warn!("a newer version wrote {FILE_NAME} in data_dir; it stays, and no keys are saved");
                None
            }
            Err(Unreadable::Damaged) => {
                tracing::warn!("{FILE_NAME} in data_dir is corrupt; users may have to sign in again");
                Some(Self::default())
            }
        }
    }

    /// Replaces the file in one step. Blocks.
    pub(super) fn save(&self, path: &Path) -> io::Result<()> {
        tailwater_private::files::replace_secret(path, &self.encode())
    }
}

/// A key as 64 hexadecimal digits.
mod hex {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};
    use tailwater_model::Digest;

    pub(super) fn serialize<S: Serializer>(key: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&key.hex())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
        Digest::from_hex(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("it is no key"))
    }
}
