//! `sign`: the SHA-256 of each file of a capture, in the form of `sha256sum`.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _};
use std::path::Path;

use ring::digest::{Context, Digest, SHA256, digest};
use serde::Serialize;
use tailwater_model::format::capture::count;

use crate::format::names::{MANIFEST, is_flat};
use crate::format::time::Time;
use crate::format::{open_regular, read_text, replace_file};
use crate::progress::{Observed, Progress};
use crate::read::list_files;
use crate::text::printable;
use crate::{Capture, Error, ErrorKind};

const MAX_MANIFEST_BYTES: u64 = 32 << 20;

/// The result of `sign`.
#[derive(Debug, Serialize)]
pub struct Signed {
    dir: String,
    root_hash: String,
    files: Vec<FileHash>,
    signed_at: Time,
}

#[derive(Debug, Serialize)]
struct FileHash {
    file: String,
    sha256: String,
    bytes: u64,
}

/// The result of `sign --verify`.
#[derive(Debug, Serialize)]
pub struct Verified {
    dir: String,
    root_hash: String,
    /// True if nothing differs.
    pub valid: bool,
    mismatches: Vec<Mismatch>,
    missing: Vec<String>,
    extra: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Mismatch {
    file: String,
    expected: String,
    actual: String,
}

/// Lower-case hexadecimal digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn hash_file(path: &Path, progress: &mut Progress<'_>) -> io::Result<(Digest, u64)> {
    let mut file = Observed { input: open_regular(path)?, progress };
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; 256 << 10];
    let mut bytes = 0;

    while let read @ 1.. = file.read(&mut buffer)? {
        context.update(&buffer[..read]);
        bytes += read as u64;
    }
    Ok((context.finish(), bytes))
}

fn hash_files(folder: &Path) -> Result<Vec<FileHash>, Error> {
    let files = list_files(folder)?;
    let subject = folder.display().to_string();
    let mut progress = Progress { action: "hashing", subject: &subject, done: 0, total: files.values().sum() };

    let mut hashes = Vec::new();
    for file in files.into_keys().filter(|name| name != MANIFEST) {
        let path = folder.join(&file);
        let (digest, bytes) = hash_file(&path, &mut progress).map_err(Error::at(&path))?;
        hashes.push(FileHash { file, sha256: hex(digest.as_ref()), bytes });
    }
    Ok(hashes)
}

/// Formats pairs of name and hash.
fn manifest_text<'a>(files: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    files.map(|(name, hash)| format!("{hash}  {name}\n")).collect()
}

fn root_hash(manifest: &str) -> String {
    hex(digest(&SHA256, manifest.as_bytes()).as_ref())
}

impl Capture {
    /// Writes the manifest.
    ///
    /// # Errors
    /// The capture is a snapshot or is being written, or a file cannot be read or written.
    pub fn sign(&self) -> Result<Signed, Error> {
        if (self.is_live && self.metadata.writer.is_some()) || !Path::new(&self.shown).is_dir() {
            return Err(Error::failed(format!(
                "{} is a snapshot or is being written; sign a finished directory",
                self.shown
            )));
        }

        let files = hash_files(&self.folder)?;
        if let Some(odd) = files.iter().find(|hash| !is_flat(&hash.file)) {
            return Err(Error::failed(format!("a manifest cannot hold the name {:?}; rename that file", odd.file)));
        }

        let path = self.folder.join(MANIFEST);
        let text = manifest_text(files.iter().map(|hash| (&hash.file, &hash.sha256)));
        replace_file(&path, text.as_bytes(), 0o600).map_err(|error| Error::at(&path)(error.kind().into()))?;

        Ok(Signed { dir: self.shown.clone(), root_hash: root_hash(&text), files, signed_at: Time::now() })
    }

    /// Compares the files with the manifest.
    ///
    /// # Errors
    /// There is no valid manifest, or a file cannot be read.
    pub fn verify(&self) -> Result<Verified, Error> {
        let path = self.folder.join(MANIFEST);
        if path.metadata().is_ok_and(|about| about.len() > MAX_MANIFEST_BYTES) {
            let limit = MAX_MANIFEST_BYTES >> 20;
            return Err(Error::failed(format!(
                "{}: {MANIFEST} is larger than {limit} MiB; check it with `sha256sum --check`",
                self.shown
            )));
        }

        let text = read_text(&path, MAX_MANIFEST_BYTES).map_err(|error| match Error::at(&path)(error) {
            error if error.kind == ErrorKind::NotFound => {
                Error::new(error.kind, format!("{} has no {MANIFEST}; `sign` writes it", self.shown))
            }
            error => error,
        })?;

        let mut expected = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let parts = line.split_once(' ').and_then(|(hash, name)| Some((hash, name.strip_prefix([' ', '*'])?)));
            let Some((hash, name)) = parts.filter(|(hash, _)| hash.len() == 64) else {
                return Err(Error::failed(format!("{}:{number}: not a hash, two blanks and a name", path.display())));
            };
            expected.insert(name.to_owned(), hash.to_ascii_lowercase());
        }
        let root_hash = root_hash(&manifest_text(expected.iter()));

        let mut mismatches = Vec::new();
        let mut extra = Vec::new();
        for FileHash { file, sha256: actual, .. } in hash_files(&self.folder)? {
            match expected.remove(&file) {
                None => extra.push(file),
                Some(expected) if expected != actual => mismatches.push(Mismatch { file, expected, actual }),
                Some(_) => {}
            }
        }

        let valid = mismatches.is_empty() && extra.is_empty() && expected.is_empty();
        Ok(Verified {
            dir: self.shown.clone(),
            root_hash,
            valid,
            mismatches,
            missing: expected.into_keys().collect(),
            extra,
        })
    }
}

impl fmt::Display for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Signed {} ({})", self.dir, count(self.files.len() as u64, "file"))?;
        writeln!(f, "Root hash: {}\nManifest:  {MANIFEST}", self.root_hash)?;
        for hash in &self.files {
            writeln!(f, "  {}  {} ({} bytes)", &hash.sha256[..12], printable(&hash.file), hash.bytes)?;
        }
        Ok(())
    }
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.valid {
            return writeln!(f, "OK: {} integrity verified\nRoot hash: {}", self.dir, self.root_hash);
        }

        writeln!(f, "FAIL: {} integrity check failed", self.dir)?;
        for mismatch in &self.mismatches {
            writeln!(f, "  MISMATCH  {}", printable(&mismatch.file))?;
        }
        for name in &self.missing {
            writeln!(f, "  MISSING   {}", printable(name))?;
        }
        for name in &self.extra {
            writeln!(f, "  EXTRA     {}", printable(name))?;
        }
        Ok(())
    }
}
