//! Reads the compressed files of a job, each once. Their position is a number of lines.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tokio::runtime::Handle;

use super::Targets;
use super::identity::{Version, inode, modified, version};
use crate::assembler::fit;
use crate::checkpoint::{Inode, Position};
use crate::context::Context;
use crate::pipe::{READ_BYTES, line_reader};
use crate::scrape::{Compression, Decompression};
use crate::{Chunk, NoticeKind, Progress};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The result of the last attempt to read a file.
#[derive(Clone, Copy)]
struct Attempt {
    version: Version,
    sent_lines: u64,
}

/// Reads until the sink is stopped, or all files are read once. It blocks.
pub(crate) fn run(mut targets: Targets, Decompression { format, initial_delay }: Decompression) {
    let context = Arc::clone(&targets.context);
    let sink = &context.sink;
    let prefix = format!("{}#compressed#", context.key);
    for (key, position) in sink.checkpoints.with_prefix(&prefix) {
        if matches!(&position, Position::Lines { path, .. } if !Path::new(path).exists()) {
            sink.send(Progress::removal(&key));
        }
    }
    // A file that was incomplete is read again when it has changed.
    let mut sources = Vec::new();
    let mut read = HashMap::<Inode, Attempt>::new();
    loop {
        if let Some(changed) = targets.changed() {
            sources = changed;
        }
        let mut present = HashMap::new();
        for (pattern, context) in &sources {
            for (path, metadata) in pattern.list().files {
                let identity = inode(&metadata);
                let key = Arc::from(format!("{prefix}{}", path.display()));
                let is_young = Timestamp::now().since(Timestamp(modified(&metadata))) < initial_delay;
                let mut attempt = read.get(&identity).or(present.get(&identity)).copied();
                let has_changed = attempt.is_none_or(|attempt| attempt.version != version(&metadata));

                if has_changed && !is_young && !sink.is_stopped() {
                    let mut lines = match attempt {
                        Some(attempt) => attempt.sent_lines,
                        None => saved_lines(context, &key, &path, identity),
                    };
                    if let Err(error) = read_file(context, format, &path, identity, &key, &mut lines) {
                        let text = format!("cannot be unpacked after {lines} lines: {error}");
                        sink.notify(NoticeKind::Error, &path.to_string_lossy(), text);
                    }
                    attempt = Some(Attempt { version: version(&metadata), sent_lines: lines });
                }
                if let Some(attempt) = attempt {
                    present.insert(identity, attempt);
                }
            }
        }
        read = present;
        if !context.options.follow || !Handle::current().block_on(context.pause(SCAN_INTERVAL)) {
            return;
        }
    }
}

/// The stored lines of a file, also if rotation has given it another name.
fn saved_lines(context: &Context, key: &str, path: &Path, identity: Inode) -> u64 {
    let prefix = key.strip_suffix(&*path.to_string_lossy()).unwrap_or(key);
    let saved = context.sink.checkpoints.with_prefix(prefix).into_iter().find_map(|(_, position)| match position {
        Position::Lines { inode, lines, .. } if inode == identity => Some(lines),
        _ => None,
    });
    saved.or_else(|| context.options.job.as_ref()?.take_offset(path, identity)).unwrap_or(0)
}

/// Sends the lines after the first `sent`, and counts them there.
fn read_file(
    context: &Context,
    format: Compression,
    path: &Path,
    inode: Inode,
    key: &Arc<str>,
    sent: &mut u64,
) -> io::Result<()> {
    let file = io::BufReader::new(File::open(path)?);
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
            chunk.progress = Progress::to(key, Position::Lines { path: path.clone(), inode, lines: *sent });
            context.sink.send(chunk);
            Handle::current().block_on(context.sink.room());
        }

        if length == 0 {
            break;
        }
    }
    Ok(())
}
