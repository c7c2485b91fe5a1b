//! Reads a data file as chunks of whole lines, in bounded memory and past damage.
//!
//! Invariants:
//! * A zstd frame of at most [`MAX_CHUNK_BYTES`] is returned only after its checksum has matched.
//! * After damage, reading continues at the next frame.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use zstd::stream::raw::{DParameter, Decoder, InBuffer, Operation as _, OutBuffer};

use crate::format::names::{COMPRESSED, PLAIN};
use crate::format::open_regular;

const CHUNK_BYTES: usize = 256 << 10;
const MAX_CHUNK_BYTES: usize = 2 << 20;
/// The longest line that a receiver accepts, with six bytes for each of its bytes.
const MAX_LINE_BYTES: usize = 128 << 20;
/// From this size on, a line gets all its memory at once. Growing in steps would double it.
const LONG_LINE_BYTES: usize = 16 << 20;
/// A frame may need up to 128 MiB of memory, as at the highest level of `zstd`.
const MAX_WINDOW_LOG: u32 = 27;
const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Bounds the work on a file that consists of damage.
const MAX_DAMAGED_FRAMES: usize = 1000;

pub(crate) struct Chunks {
    input: BufReader<File>,
    frames: Option<Frames>,
    /// Bytes after the last line end.
    partial: Vec<u8>,
    /// Bytes to leave out.
    skip: u64,
    /// True while the rest of a line beyond [`MAX_LINE_BYTES`] is left out.
    is_discarding: bool,
    is_done: bool,
    /// The uncompressed size up to the end of the last chunk.
    pub(crate) position: u64,
    /// The first damage.
    pub(crate) damage: Option<String>,
}

struct Frames {
    decoder: Decoder<'static>,
    /// Positions in the file.
    read: u64,
    start: u64,
    damaged: usize,
}

impl Chunks {
    /// Opens a file at an uncompressed position. A plain file may have been compressed meanwhile.
    pub(crate) fn open(folder: &Path, name: &str, position: u64) -> io::Result<Self> {
        let file = match (open_regular(&folder.join(name)), name.strip_suffix(PLAIN)) {
            (Err(error), Some(stem)) if error.kind() == io::ErrorKind::NotFound => {
                open_regular(&folder.join(format!("{stem}{COMPRESSED}")))
            }
            (file, _) => file,
        };

        let mut input = BufReader::with_capacity(128 << 10, file?);
        let mut frames = None;
        let mut damage = None;

        // People unpack and pack files without renaming them.
        match input.fill_buf()? {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => damage = Some("it is saved as UTF-16; save it as UTF-8".to_owned()),
            [0x1f, 0x8b, ..] => damage = Some("it is compressed with gzip; unpack it".to_owned()),
            [b'{' | 0xef, ..] => {}
            head if head.starts_with(&FRAME_MAGIC) || !name.ends_with(PLAIN) => {
                let mut decoder = Decoder::new()?;
                decoder.set_parameter(DParameter::WindowLogMax(MAX_WINDOW_LOG))?;
                frames = Some(Frames { decoder, read: 0, start: 0, damaged: 0 });
            }
            _ => {}
        }

        if frames.is_none() && position > 0 {
            input.seek(SeekFrom::Start(position))?;
        }
        let skip = if frames.is_some() { position } else { 0 };
        let is_done = damage.is_some();
        Ok(Self { input, frames, partial: Vec::new(), skip, is_discarding: false, is_done, position, damage })
    }

    /// The next lines, with their line ends.
    pub(crate) fn next(&mut self) -> Option<Vec<u8>> {
        let mut chunk = std::mem::take(&mut self.partial);
        while !self.is_done {
            let old = chunk.len();
            let is_continuous = match self.extend(&mut chunk) {
                Ok(is_continuous) => is_continuous,
                Err(error) => {
                    self.damage.get_or_insert(error.to_string());
                    self.is_done = true;
                    false
                }
            };

            let skipped = self.skip.min(chunk.len() as u64);
            self.skip -= skipped;
            chunk.drain(..skipped as usize);

            if self.is_discarding {
                let line_end = memchr::memchr(b'\n', &chunk);
                let discarded = line_end.map_or(chunk.len(), |at| at + 1);
                self.is_discarding = line_end.is_none() && is_continuous;
                self.position += discarded as u64;
                chunk.drain(..discarded);
            }

            let old = old.min(chunk.len());
            let end = memchr::memrchr(b'\n', &chunk[old..]).map_or(0, |at| old + at + 1);
            if chunk.len() - end > MAX_LINE_BYTES {
                self.damage.get_or_insert(format!("a line is longer than {} MiB", MAX_LINE_BYTES >> 20));
                self.position += (chunk.len() - end) as u64;
                self.is_discarding = is_continuous;
                chunk = chunk[..end].to_vec();
            } else if !is_continuous {
                chunk.truncate(end);
                chunk.shrink_to_fit();
            }

            if end > 0 {
                self.partial = chunk.split_off(end);
                self.position += end as u64;
                return Some(chunk);
            }
        }

        self.partial = chunk;
        None
    }

    /// The bytes of the file that have been read.
    pub(crate) fn stored_position(&self) -> u64 {
        self.frames.as_ref().map_or(self.position, |frames| frames.read)
    }

    /// Takes the bytes after the last line end, once all chunks are read.
    pub(crate) fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.partial)
    }

    /// Appends a few megabytes at most. Returns false if damage follows them.
    fn extend(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        if chunk.len() <= MAX_CHUNK_BYTES {
            return self.fill(chunk);
        }
        if chunk.len() > LONG_LINE_BYTES {
            chunk.reserve_exact((MAX_LINE_BYTES + MAX_CHUNK_BYTES).saturating_sub(chunk.len()));
        }

        // The decoder would use all the capacity that the long line has left.
        let mut piece = Vec::new();
        let filled = self.fill(&mut piece);
        chunk.extend_from_slice(&piece);
        filled
    }

    /// Like [`Self::extend`], up to the capacity of the chunk.
    fn fill(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(frames) = &mut self.frames else {
            chunk.reserve(CHUNK_BYTES);
            self.is_done = (&mut self.input).take(CHUNK_BYTES as u64).read_to_end(chunk)? < CHUNK_BYTES;
            return Ok(true);
        };

        chunk.reserve(MAX_CHUNK_BYTES);
        let start = chunk.len();
        let mut verified = start;
        let cause = loop {
            let mut input = InBuffer::around(self.input.fill_buf()?);
            let len = chunk.len();
            if input.src.is_empty() && frames.read == frames.start {
                self.is_done = true;
                return Ok(true);
            }

            let result = frames.decoder.run(&mut input, &mut OutBuffer::around_pos(chunk, len));
            let used = input.pos();
            self.input.consume(used);
            frames.read += used as u64;

            match result {
                Ok(0) => {
                    frames.start = frames.read;
                    verified = chunk.len();
                }
                Ok(_) if used == 0 && chunk.len() == len => break "the file is cut off".to_owned(),
                Ok(_) => {}
                Err(error) if error.to_string().contains("checksum") => {
                    chunk.truncate(verified);
                    break "its checksum is wrong, so the lines of that part are left out".to_owned();
                }
                Err(error) if error.to_string().contains("too much memory") => {
                    break "it needs more than 128 MiB to decompress; unpack it with `zstd -d --long=31`".to_owned();
                }
                Err(error) => break format!("the file is damaged ({error})"),
            }

            if chunk.len() == chunk.capacity() || verified - start >= CHUNK_BYTES {
                return Ok(true);
            }
        };

        self.damage.get_or_insert(cause);
        frames.damaged += 1;
        frames.decoder.reinit()?;
        match find_frame(&mut self.input, frames.start + 1)? {
            Some(next) if frames.damaged < MAX_DAMAGED_FRAMES => {
                frames.start = next;
                frames.read = next;
            }
            _ => self.is_done = true,
        }
        Ok(false)
    }
}

/// Moves to the first frame at or after a position.
fn find_frame(input: &mut BufReader<File>, from: u64) -> io::Result<Option<u64>> {
    input.seek(SeekFrom::Start(from))?;
    let mut window = 0u32;
    for (end, byte) in (from + 1..).zip(input.by_ref().bytes()) {
        window = window << 8 | u32::from(byte?);
        if window == u32::from_be_bytes(FRAME_MAGIC) {
            return input.seek(SeekFrom::Start(end - 4)).map(Some);
        }
    }
    Ok(None)
}

/// Returns true if the headers of the frames and blocks of a zstd file lead exactly to its end.
pub(crate) fn has_whole_frames(file: &File) -> io::Result<bool> {
    let size = file.metadata()?.len();
    let mut at = 0;
    let mut head = [0; 8];
    while at < size {
        file.read_exact_at(&mut head, at)?;
        let is_skippable = head[0] & 0xf0 == 0x50 && head[1..4] == [0x2a, 0x4d, 0x18];
        if is_skippable {
            at += 8 + (u64::from_le_bytes(head) >> 32);
            continue;
        }
        if head[..4] != FRAME_MAGIC {
            return Ok(false);
        }

        // RFC 8878 has the layout of both headers.
        let flags = usize::from(head[4]);
        let is_single_segment = u64::from(head[4] >> 5 & 1);
        let dictionary_id_bytes = [0, 1, 2, 4][flags & 3];
        let content_size_bytes = [is_single_segment, 2, 4, 8][flags >> 6];
        at += 6 - is_single_segment + dictionary_id_bytes + content_size_bytes;

        loop {
            let mut block = [0; 8];
            file.read_exact_at(&mut block[..3], at)?;
            let block = u64::from_le_bytes(block);

            let is_run = block >> 1 & 3 == 1;
            at += 3 + if is_run { 1 } else { block >> 3 };

            let is_last = block & 1 == 1;
            if is_last {
                break;
            }
        }

        let has_checksum = flags & 4 != 0;
        if has_checksum {
            at += 4;
        }
    }
    Ok(at == size)
}
