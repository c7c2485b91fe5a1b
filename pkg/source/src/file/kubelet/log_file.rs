//! The files of one run of a container: `0.log`, and its rotations `0.log.20260102-150405` and
//! `0.log.20260102-140405.gz`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use tailwater_model::Timestamp;
use tailwater_os::file::Metadata;
use tokio::time::Instant;

use crate::NoticeKind;
use crate::checkpoint::{FilePosition, Inode};
use crate::context::Context;
use crate::file::identity::{HEAD_BYTES, inode, modified};
use crate::pipe::READ_BYTES;
use crate::timed::split_time;
use crate::unpack::unpack;

/// The rest of a larger text is reported as a gap. The kubelet rotates at 10 MiB by default.
const MAX_UNPACKED_BYTES: u64 = 4 << 30;
/// A deleted file counts at least this much, which also bounds the number of open ones.
const MIN_HELD_BYTES: u64 = 256 << 10;

/// The place of a file in its run, oldest first. The texts are the local times in the names, which
/// repeat when summer time ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Compressed(String),
    Rotated(String),
    Current,
}

impl Place {
    /// Splits a name into the number of restarts and the place. `None` for any other file.
    pub(super) fn parse(name: &str) -> Option<(u64, Self)> {
        let (digits, rest) = name.split_once(".log")?;
        let run = digits.parse::<u64>().ok().filter(|run| run.to_string() == digits)?;
        if rest.is_empty() {
            return Some((run, Self::Current));
        }

        let rest = rest.strip_prefix('.')?;
        let stamp = rest.strip_suffix(".gz").unwrap_or(rest);
        let place = if stamp == rest { Self::Rotated } else { Self::Compressed };
        let is_time = !stamp.is_empty() && stamp.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        is_time.then(|| (run, place(stamp.to_owned())))
    }

    fn name(&self, run: u64) -> String {
        match self {
            Self::Compressed(stamp) => format!("{run}.log.{stamp}.gz"),
            Self::Rotated(stamp) => format!("{run}.log.{stamp}"),
            Self::Current => format!("{run}.log"),
        }
    }
}

/// The files that a run has in the folder of its container.
pub(super) fn places(folder: &Path, run: u64) -> io::Result<BTreeSet<Place>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };

    let mut places = BTreeSet::new();
    for entry in entries {
        if let Some((number, place)) = Place::parse(&entry?.file_name().to_string_lossy())
            && number == run
        {
            places.insert(place);
        }
    }
    Ok(places)
}

/// An open file, which stays readable when the kubelet compresses or deletes it.
pub(super) struct LogFile {
    pub(super) file: File,
    pub(super) inode: Inode,
    /// Its place when it was opened.
    pub(super) place: Place,
    pub(super) opened: Instant,
}

impl LogFile {
    /// Opens all files of a run, oldest first. Returns `None` if their names change meanwhile.
    pub(super) fn open_all(folder: &Path, run: u64) -> io::Result<Option<Vec<Self>>> {
        let listed = places(folder, run)?;
        let mut files = Vec::new();
        for place in &listed {
            // Both forms exist for a moment.
            if matches!(place, Place::Compressed(stamp) if listed.contains(&Place::Rotated(stamp.clone()))) {
                continue;
            }

            let file = match File::open(folder.join(place.name(run))) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            files.push(Self {
                inode: inode(&Metadata::of(&file)?),
                file,
                place: place.clone(),
                opened: Instant::now(),
            });
        }
        if places(folder, run)? != listed {
            return Ok(None);
        }

        // A file without a time stays behind the one whose name precedes its own.
        let mut times = BTreeMap::new();
        let mut time = None;
        for log in &files {
            time = log.first_time().or(time);
            times.insert(log.place.clone(), time);
        }
        files.sort_by_key(|log| (log.place == Place::Current, !log.is_compressed(), times[&log.place]));
        Ok(Some(files))
    }

    pub(super) fn is_compressed(&self) -> bool {
        matches!(self.place, Place::Compressed(_))
    }

    /// The first bytes of its text, as far as they can be read.
    pub(super) fn head(&self) -> Vec<u8> {
        let mut head = Vec::new();
        let mut file = &self.file;
        let text = file.rewind().and_then(|()| unpack(file));
        let _reported_when_it_is_read = text.and_then(|text| text.take(HEAD_BYTES as u64).read_to_end(&mut head));
        head
    }

    /// The time of its first record, if it has one in the format of CRI.
    pub(super) fn first_time(&self) -> Option<Timestamp> {
        split_time(&self.head()).map(|(time, _)| time)
    }

    pub(super) fn modified(&self) -> Option<Timestamp> {
        Some(modified(&self.file.metadata().ok()?))
    }

    /// Returns true if a file between this one and the rotation `later` has been deleted.
    pub(super) fn is_apart_from(&self, later: &Self) -> bool {
        // The kubelet compresses a file when the next one is full, and before it begins a third.
        let is_third = self.modified().is_some_and(|compressed| later.first_time() > Some(compressed));
        self.is_compressed() && later.place != Place::Current && is_third
    }

    /// A position at its first line.
    pub(super) fn start(&self) -> FilePosition {
        FilePosition::at_start(self.inode, &self.head())
    }

    /// Returns true if it is the file of a position, or that file after its compression.
    pub(super) fn is_file_of(&self, position: &FilePosition) -> bool {
        // Records begin with their time, so their text identifies a file. Devices change at a boot.
        let (known_bytes, _) = position.head;
        if known_bytes > 0 {
            return position.has_head(&self.head());
        }

        let Inode { number, created, .. } = position.inode;
        self.inode.number == number && (created == 0 || self.inode.created == created)
    }

    /// The room on the disk that would be free if it were closed.
    pub(super) fn held_bytes(&self) -> u64 {
        let deleted = self.file.metadata().ok().filter(|metadata| metadata.nlink() == 0);
        deleted.map_or(0, |metadata| metadata.len().max(MIN_HELD_BYTES))
    }

    /// A file with its text. That of a compressed file is a copy without a name.
    pub(super) fn text(&self, context: &Context, name: &str) -> io::Result<File> {
        if !self.is_compressed() {
            return self.file.try_clone();
        }

        let folder = context.sink.checkpoints.folder().unwrap_or_else(std::env::temp_dir);
        let unwritable = |error| io::Error::other(format!("a rotation cannot be unpacked in {folder:?}: {error}"));
        let path = folder.join(format!(".unpacked-{:016x}", fastrand::u64(..)));
        let copy = tailwater_private::files::options(&path).read(true).write(true).create_new(true).open(&path);
        let mut copy = copy.map_err(unwritable)?;
        fs::remove_file(&path).map_err(unwritable)?;

        let mut file = &self.file;
        file.rewind()?;
        let mut text = unpack(file)?;
        let mut buffer = vec![0; READ_BYTES];
        let mut size = 0;
        let mut whole_lines = 0;
        let cause = loop {
            match text.read(&mut buffer) {
                Ok(0) => return Ok(copy),
                Ok(_) if size >= MAX_UNPACKED_BYTES => break "it has more than 4 GiB of text".to_owned(),
                Ok(length) => {
                    copy.write_all(&buffer[..length]).map_err(unwritable)?;
                    if let Some(newline) = memchr::memrchr(b'\n', &buffer[..length]) {
                        whole_lines = size + newline as u64 + 1;
                    }
                    size += length as u64;
                }
                Err(error) => break error.to_string(),
            }
        };

        copy.set_len(whole_lines).map_err(unwritable)?;
        context.sink.notify(NoticeKind::Gap, name, format!("lines of a rotated file are missing: {cause}"));
        Ok(copy)
    }
}
