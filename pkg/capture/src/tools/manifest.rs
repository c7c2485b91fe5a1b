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
use crate::read::list_files;
use crate::text::printable;
use crate::{Capture, Error, ErrorKind};

const MAX_MANIFEST_BYTES: u64 = 256 << 20;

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
    /// Nothing differs.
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

fn hash_file(path: &Path) -> io::Result<(Digest, u64)> {
    let (mut file, mut context, mut buffer, mut bytes) =
        (open_regular(path)?, Context::new(&SHA256), vec![0; 256 << 10], 0);
    while let read @ 1.. = file.read(&mut buffer)? {
        context.update(&buffer[..read]);
        bytes += read as u64;
    }
    Ok((context.finish(), bytes))
}

fn hash_files(folder: &Path) -> Result<Vec<FileHash>, Error> {
    let names = list_files(folder)?.into_keys().filter(|name| name != MANIFEST);
    let hash = |file: String| {
        let path = folder.join(&file);
        hash_file(&path)
            .map(|(digest, bytes)| FileHash { file, sha256: hex(digest.as_ref()), bytes })
            .map_err(Error::at(&path))
    };
    names.map(hash).collect()
}

fn manifest_text<'a>(files: impl Iterator<Item = (&'a String, &'a String)>) -> (String, String) {
    let text: String = files.map(|(name, hash)| format!("{hash}  {name}\n")).collect();
    (hex(digest(&SHA256, text.as_bytes()).as_ref()), text)
}

impl Capture {
    /// Writes the manifest.
    ///
    /// # Errors
    /// The capture is a snapshot or is being written, or a file cannot be read or written.
    pub fn sign(&self) -> Result<Signed, Error> {
        if (self.is_live && self.metadata.writer.is_some()) || !Path::new(&self.shown).is_dir() {
            return Err(Error::failed(format!(
                "{} is a snapshot or is being written; sign a finished folder",
                self.shown
            )));
        }
        let (files, path) = (hash_files(&self.folder)?, self.folder.join(MANIFEST));
        if let Some(odd) = files.iter().find(|hash| !is_flat(&hash.file)) {
            return Err(Error::failed(format!("a manifest cannot hold the name {:?}; rename that file", odd.file)));
        }
        let (root_hash, text) = manifest_text(files.iter().map(|hash| (&hash.file, &hash.sha256)));
        replace_file(&path, text.as_bytes(), 0o600).map_err(|error| Error::at(&path)(error.kind().into()))?;
        Ok(Signed { dir: self.shown.clone(), root_hash, files, signed_at: Time::now() })
    }

    /// Compares the files with the manifest.
    ///
    /// # Errors
    /// There is no valid manifest, or a file cannot be read.
    pub fn verify(&self) -> Result<Verified, Error> {
        let path = self.folder.join(MANIFEST);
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
        let (root_hash, mut mismatches, mut extra) = (manifest_text(expected.iter()).0, Vec::new(), Vec::new());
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
        self.files.iter().try_for_each(|hash| {
            writeln!(f, "  {}  {} ({} bytes)", &hash.sha256[..12], printable(&hash.file), hash.bytes)
        })
    }
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.valid {
            return writeln!(f, "OK: {} integrity verified\nRoot hash: {}", self.dir, self.root_hash);
        }
        writeln!(f, "FAIL: {} integrity check failed", self.dir)?;
        let mismatches = self.mismatches.iter().map(|mismatch| ("MISMATCH", &mismatch.file));
        let others =
            self.missing.iter().map(|name| ("MISSING", name)).chain(self.extra.iter().map(|name| ("EXTRA", name)));
        mismatches.chain(others).try_for_each(|(finding, name)| writeln!(f, "  {finding:9} {}", printable(name)))
    }
}
