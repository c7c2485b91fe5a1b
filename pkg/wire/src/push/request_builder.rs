//! Request bodies for senders of many lines. It records no spans and uses its buffers again.

use tailwater_model::Timestamp;

use super::encode::{NANOS_PER_SECOND, bytes_len, integer_len, write_header, write_integer};
use crate::Error;

/// Room for the key and the length of a stream.
const HEADER_ROOM: usize = 11;

/// Builds bodies like [`super::encode_request`], from entries whose streams alternate.
#[derive(Debug, Default)]
pub struct RequestBuilder {
    /// The fields of each stream, after [`HEADER_ROOM`].
    streams: Vec<Vec<u8>>,
    /// The buffer of the largest stream of the last request.
    spare: Vec<u8>,
    body: Vec<u8>,
    compressed: Vec<u8>,
    /// The last second, and its field.
    second: (i64, Vec<u8>),
}

#[inline]
fn write_bytes(out: &mut Vec<u8>, key: u8, bytes: &[u8]) {
    write_header(out, key, bytes.len());
    out.extend_from_slice(bytes);
}

/// Returns the streams as one message. A single stream, as in the backlog of a file, is not copied.
fn join<'a>(streams: &'a mut [Vec<u8>], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    if let [stream] = streams {
        write_header(buffer, 0x0a, stream.len() - HEADER_ROOM);
        let start = HEADER_ROOM - buffer.len();
        stream[start..HEADER_ROOM].copy_from_slice(buffer);
        return &stream[start..];
    }

    for stream in streams {
        write_bytes(buffer, 0x0a, &stream[HEADER_ROOM..]);
    }
    buffer
}

impl RequestBuilder {
    /// Adds a stream with this label text, and returns its number.
    pub fn add_stream(&mut self, labels: &str) -> usize {
        let mut stream = std::mem::take(&mut self.spare);
        stream.resize(HEADER_ROOM, 0);
        write_bytes(&mut stream, 0x0a, labels.as_bytes());
        self.streams.push(stream);
        self.streams.len() - 1
    }

    /// Adds an entry to the stream with this number.
    #[inline]
    pub fn add_entry(&mut self, stream: usize, timestamp: Timestamp, line: &[u8], metadata: &[(&str, &str)]) {
        let (second, nanos) =
            (timestamp.0.div_euclid(NANOS_PER_SECOND), timestamp.0.rem_euclid(NANOS_PER_SECOND) as u64);
        let (out, (last_second, second_field)) = (&mut self.streams[stream], &mut self.second);
        if std::mem::replace(last_second, second) != second {
            second_field.clear();
            write_integer(second_field, 0x08, second as u64);
        }
        let time_len = second_field.len() + integer_len(nanos);
        let pair_len = |(name, value): &(&str, &str)| bytes_len(name.len()) + bytes_len(value.len());
        let metadata_len: usize = metadata.iter().map(pair_len).map(bytes_len).sum();
        write_header(out, 0x12, bytes_len(time_len) + bytes_len(line.len()) + metadata_len);
        write_header(out, 0x0a, time_len);
        out.extend_from_slice(second_field);
        write_integer(out, 0x10, nanos);
        write_bytes(out, 0x12, line);
        for pair @ (name, value) in metadata {
            write_header(out, 0x1a, pair_len(pair));
            write_bytes(out, 0x0a, name.as_bytes());
            write_bytes(out, 0x12, value.as_bytes());
        }
    }

    /// Returns the body, and begins the next request.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for more than a push can hold.
    pub fn finish(&mut self) -> Result<&[u8], Error> {
        let body = join(&mut self.streams, &mut self.body);
        self.compressed.resize(snap::raw::max_compress_len(body.len()).max(self.compressed.len()), 0);
        let length = snap::raw::Encoder::new().compress(body, &mut self.compressed);

        self.spare = self.streams.drain(..).max_by_key(Vec::capacity).unwrap_or_default();
        Ok(&self.compressed[..length.map_err(|error| Error::TooLarge(error.to_string().into()))?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::push::{PushEntry, encode_request};

    #[test]
    fn bodies_equal_those_of_encode_request() {
        let (mut builder, labels) = (RequestBuilder::default(), ["{a=\"1\"}", "{a=\"2\"}"]);
        for (line, metadata) in [(&[b'x'; 300][..], &[("id", "1")][..]), (b"", &[])] {
            let entries = [0, -1, 5, NANOS_PER_SECOND, i64::MAX].map(|time| PushEntry {
                timestamp: Timestamp(time),
                line,
                metadata,
            });
            let streams = labels.map(|labels| builder.add_stream(labels));
            for entry in entries {
                streams.iter().for_each(|stream| builder.add_entry(*stream, entry.timestamp, line, metadata));
            }
            assert_eq!(builder.finish().unwrap(), encode_request(labels.map(|labels| (labels, entries))).unwrap());
        }
    }
}
