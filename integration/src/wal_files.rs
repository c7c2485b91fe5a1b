//! Changes to the files of a stopped write-ahead log (pkg/store/src/wal/FORMAT.md).

use std::ops::Range;
use std::path::Path;

use crate::fixtures::crc32c;
use crate::s3::files;

const SEGMENT_HEADER_BYTES: usize = 64;

const RECORD_HEADER_BYTES: usize = 28;

/// Gives each record in a folder a segment of its own, as a much longer log has them. Returns the
/// number of segments.
///
/// # Panics
/// If a file cannot be read or written, or is damaged.
pub fn split_segments(folder: &Path) -> usize {
    for path in files(folder, ".wal") {
        let segment = std::fs::read(&path).expect("the segment can be read");
        let mut header = segment[..SEGMENT_HEADER_BYTES].to_vec();
        for (number, range) in records(&segment).into_iter().enumerate() {
            let seq: [u8; 8] = segment[range.start + 16..][..8].try_into().expect("eight bytes");
            if number > 0 {
                header[10] = 0;
                header[32..48].copy_from_slice(&[seq, seq].concat());
                seal_segment_header(&mut header);
            }
            let path = path.with_file_name(format!("{:020}.wal", u64::from_le_bytes(seq)));
            std::fs::write(path, [&header, &segment[range]].concat()).expect("the folder is writable");
        }
    }
    let synced = std::process::Command::new("sync").arg("-f").arg(folder).status();
    assert!(synced.expect("sync can be run").success());
    files(folder, ".wal").len()
}

/// Gives the header of a segment its checksum.
pub fn seal_segment_header(segment: &mut [u8]) {
    let crc = crc32c(&segment[..60]);
    segment[60..SEGMENT_HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
}

/// Byte ranges of the records of an intact segment.
#[must_use]
pub fn records(segment: &[u8]) -> Vec<Range<usize>> {
    let (mut ranges, mut at) = (Vec::new(), SEGMENT_HEADER_BYTES);
    while at < segment.len() {
        let record = &segment[at..];
        let payload_len = u32::from_le_bytes([record[8], record[9], record[10], record[11]]) as usize;
        let end = at + header_len(record) + payload_len;
        ranges.push(at..end);
        at = end;
    }
    ranges
}

/// Changes header and payload of a record, and gives both their checksums.
pub fn edit_record(segment: &mut [u8], range: Range<usize>, edit: impl FnOnce(&mut [u8], &mut [u8])) {
    let log = segment[16..32].to_vec();
    let record = &mut segment[range];
    let (header, payload) = record.split_at_mut(header_len(record));
    edit(header, payload);
    header[12..16].copy_from_slice(&crc32c(payload).to_le_bytes());
    let crc = crc32c(&[&log, &header[8..]].concat());
    header[4..8].copy_from_slice(&crc.to_le_bytes());
}

fn header_len(record: &[u8]) -> usize {
    RECORD_HEADER_BYTES + usize::from(u16::from_le_bytes([record[24], record[25]]))
}

/// Replaces a folder by a copy of another one, as the restore of a snapshot does.
///
/// # Panics
/// If a file cannot be copied.
pub fn copy_folder(from: &Path, to: &Path) {
    drop(std::fs::remove_dir_all(to));
    for file in crate::s3::files(from, "") {
        let copy = to.join(file.strip_prefix(from).expect("the file is in the folder"));
        std::fs::create_dir_all(copy.with_file_name("")).expect("the folder can be created");
        // A running server renames its temporary files.
        assert!(std::fs::copy(&file, copy).is_ok() || !file.exists(), "{} cannot be copied", file.display());
    }
}
