//! Reads the inputs of `push` on a thread, because reads of standard input cannot be cancelled.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use tailwater_source::lines::{EncodingChoice, Windows1252Evidence};
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;
/// Bounds how far the reader may be ahead of the sender.
const MAX_QUEUED_CHUNKS: usize = 16;

/// The result of the search for Windows-1252 in an input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conversion {
    FromWindows1252,
    /// The input has another encoding, or the user has named one.
    None,
    /// The input cannot be read twice, so it is judged while it is read.
    Undecided,
}

/// An opened file or pipe.
pub(super) struct Input {
    pub(super) name: String,
    pub(super) conversion: Conversion,
    /// Closed at the end of the input.
    pub(super) chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
}

/// Starts to read the files in order; standard input if there are none.
pub(super) fn start(mut files: Vec<PathBuf>, encoding: EncodingChoice) -> io::Result<mpsc::Receiver<Input>> {
    if files.is_empty() {
        files.push("-".into());
    }

    let (inputs, receiver) = mpsc::channel(1);
    std::thread::Builder::new().name("input".to_owned()).spawn(move || read_all(files, encoding, &inputs))?;
    Ok(receiver)
}

/// Stops at the first error, which is the last chunk of its input.
fn read_all(files: Vec<PathBuf>, encoding: EncodingChoice, inputs: &mpsc::Sender<Input>) {
    for path in files {
        let name = if path.as_os_str() == "-" { "standard input".to_owned() } else { path.display().to_string() };
        let opened = open(&path, encoding);
        let conversion = opened.as_ref().map_or(Conversion::Undecided, |(_, conversion)| *conversion);

        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        if inputs.blocking_send(Input { name, conversion, chunks }).is_err() {
            return;
        }

        if let Err(error) = opened.and_then(|(file, _)| read(file, &sender)) {
            let _stopped = sender.blocking_send(Err(error));
            return;
        }
    }
}

fn open(path: &Path, encoding: EncodingChoice) -> io::Result<(File, Conversion)> {
    let mut file =
        if path.as_os_str() == "-" { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
    if encoding != EncodingChoice::Auto {
        return Ok((file, Conversion::None));
    }

    // Files of the kernel have the length 0, and some cannot be read twice.
    let metadata = file.metadata()?;
    let start = match file.stream_position() {
        Ok(start) if metadata.is_file() && metadata.len() > 0 => start,
        _ => return Ok((file, Conversion::Undecided)),
    };

    let evidence = Windows1252Evidence::of(&file)?;
    file.seek(io::SeekFrom::Start(start))?;
    Ok((file, if evidence.holds() { Conversion::FromWindows1252 } else { Conversion::None }))
}

fn read(mut file: File, chunks: &mpsc::Sender<io::Result<Vec<u8>>>) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => {
                if chunks.blocking_send(Ok(buffer[..length].to_vec())).is_err() {
                    return Ok(());
                }
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}
