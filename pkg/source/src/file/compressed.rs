//! Reads the compressed files of a job, each once. Their position is a number of lines.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_model::Timestamp;
use tailwater_os::file::Metadata;
use tokio::runtime::Handle;

use super::folders::Found;
use super::identity::{Version, inode, modified, version};
use super::overlap::{other_streams, selections_of};
use super::rotation::MAX_ABSENCE;
use super::{Pattern, Targets};
use crate::assembler::fit;
use crate::checkpoint::{Inode, Position};
use crate::context::Context;
use crate::pipe::{READ_BYTES, line_reader};
use crate::scrape::{Compression, Decompression};
use crate::{Chunk, NoticeKind, Progress};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// A file that is being read, or was read by this run or an earlier one.
struct Known {
    key: Arc<str>,
    /// The path in its position.
    path: String,
    sent_lines: u64,
    /// Its state at the last attempt. A file that was incomplete is read again when it has changed.
    version: Option<Version>,
    seen: Instant,
}

/// Reads until the sink is stopped, or all files are read once. It blocks.
pub(crate) fn run(mut targets: Targets, decompression: Decompression) {
    let context = Arc::clone(&targets.context);
    let sink = &context.sink;
    let mut known = saved(&context);
    let mut sources = Vec::new();
    loop {
        if let Some(changed) = targets.changed() {
            sources = changed;
        }

        let started = Instant::now();
        let mut has_files = false;
        for (pattern, context) in &sources {
            for (path, metadata) in pattern.list().files {
                has_files = true;
                visit(context, &sources, &decompression, &path, &metadata, &mut known);
            }
        }

        // Without any file, the folder may not be mounted yet.
        let is_gone = |identity: &Inode, file: &mut Known| {
            // Without a time of creation, a new file may soon have the same identity.
            let patience = if identity.created == 0 { SCAN_INTERVAL * 2 } else { MAX_ABSENCE };
            let is_overdue = !context.options.follow || file.seen.elapsed() > patience;
            has_files && file.seen < started && is_overdue && inode_at(&file.path) != Some(*identity)
        };
        for (_, file) in known.extract_if(is_gone) {
            sink.send(Progress::removal(&file.key));
        }

        if !context.options.follow || !Handle::current().block_on(context.pause(SCAN_INTERVAL)) {
            return;
        }
    }
}

pub(super) fn key_prefix(context: &Context) -> String {
    format!("{}#compressed#", context.key)
}

fn inode_at(path: &str) -> Option<Inode> {
    Found::at(Path::new(path)).map(|file| file.inode())
}

/// The files of earlier runs. Release 0.2.0 may have left several positions for one of them.
fn saved(context: &Context) -> HashMap<Inode, Known> {
    let mut known = HashMap::<Inode, Known>::new();
    for (key, position) in context.sink.checkpoints.with_prefix(&key_prefix(context)) {
        let Position::Lines { path, inode, lines, .. } = position else { continue };
        let file = Known { key, path, sent_lines: lines, version: None, seen: Instant::now() };
        let is_behind = known.get(&inode).is_some_and(|other| other.sent_lines >= lines);
        let outdated = if is_behind { Some(file) } else { known.insert(inode, file) };
        if let Some(outdated) = outdated {
            context.sink.send(Progress::removal(&outdated.key));
        }
    }
    known
}

/// Reads a file if it is new or has changed, and saves its new name if it has one.
fn visit(
    context: &Context,
    sources: &[(Pattern, Arc<Context>)],
    decompression: &Decompression,
    path: &Path,
    metadata: &Metadata,
    known: &mut HashMap<Inode, Known>,
) {
    let identity = inode(metadata);
    let name = path.to_string_lossy();
    let file = known.entry(identity).or_insert_with(|| Known {
        key: format!("{}{:016x}", key_prefix(context), fastrand::u64(..)).into(),
        path: name.to_string(),
        sent_lines: context.options.job.as_ref().and_then(|job| job.take_offset(path, identity)).unwrap_or(0),
        version: None,
        seen: Instant::now(),
    });
    file.seen = Instant::now();

    if file.path != name && inode_at(&file.path) != Some(identity) {
        file.path = name.to_string();
        let position = Position::Lines { path: file.path.clone(), inode: identity, lines: file.sent_lines, text: None };
        let mut chunk = Chunk::default();
        chunk.progress = Progress::to(&file.key, position);
        context.sink.send(chunk);
    }

    let is_young = Timestamp::now().since(modified(metadata)) < decompression.initial_delay;
    if file.version == Some(version(metadata)) || is_young || context.sink.is_stopped() {
        return;
    }

    file.version = Some(version(metadata));
    if let Err(error) =
        read_file(context, sources, decompression.format, path, identity, &file.key, &mut file.sent_lines)
    {
        if error.kind() == io::ErrorKind::NotFound {
            // It was renamed after the listing, and the next one has it.
            file.version = None;
            return;
        }

        let text = format!("cannot be unpacked after {} lines: {error}", file.sent_lines);
        context.sink.notify(NoticeKind::Error, &name, text);
    }
}

/// Sends the lines after the first `sent`, and counts them there.
fn read_file(
    context: &Context,
    sources: &[(Pattern, Arc<Context>)],
    format: Compression,
    path: &Path,
    inode: Inode,
    key: &Arc<str>,
    sent: &mut u64,
) -> io::Result<()> {
    let file = File::open(path)?;
    if super::identity::inode(&Metadata::of(&file)?) != inode {
        return Err(io::ErrorKind::NotFound.into());
    }

    let file = io::BufReader::new(file);
    let other_streams = other_streams(context, path, selections_of(sources, path));
    let path = path.to_string_lossy().into_owned();
    let mut unpacked: Box<dyn Read> = match format {
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        Compression::Zlib => Box::new(flate2::bufread::ZlibDecoder::new(file)),
        Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(file)),
    };

    let stream = context.stream(&path, &[("filename", &path)], &[]);
    let mut reader = line_reader(context);
    let gauges = context.options.job.as_ref().map(|job| job.add_file(&path, inode, *sent));
    let mut buffer = vec![0; READ_BYTES];
    let mut lines = 0;
    let mut time = Timestamp::now();

    while !context.sink.is_stopped() {
        let length = unpacked.read(&mut buffer)?;
        let mut chunk = Chunk::default();
        if length == 0 {
            reader.end();
        } else {
            reader.push_bytes(&buffer[..length]);
        }

        while let Some(line) = reader.next_line().map_err(io::Error::other)? {
            lines += 1;
            time = Timestamp(time.0 + 1);
            if lines > *sent {
                chunk.push(&stream, time, &fit(context, &path, &line.text, line.size()));
            }
        }

        if lines > *sent || length == 0 {
            *sent = lines.max(*sent);
            if let Some(gauges) = &gauges {
                gauges.count(chunk.entries().len(), *sent);
            }
            chunk.repeat_for(&other_streams);
            chunk.progress = Progress::to(key, Position::Lines { path: path.clone(), inode, lines: *sent, text: None });
            context.sink.send(chunk);
            Handle::current().block_on(context.sink.room());
        }

        if length == 0 {
            break;
        }
    }
    Ok(())
}
