//! The part of SPDY/3.1 that forwards one connection: a stream for errors and one for data. The
//! peers in Kubernetes use no flow control, and their headers carry nothing that is needed here.
//! docs/adr/0024-taps.md says why WebSockets are not enough.

use std::io;

use tailwater_source::kubernetes::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::READ_BYTES;

pub(super) const HEADERS: [(&str, &str); 2] =
    [("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "portforward.k8s.io")];

/// The first word of a control frame, without its type.
const CONTROL: u32 = 0x8003_0000;
const SYN_STREAM: u32 = CONTROL | 1;
const SYN_REPLY: u32 = CONTROL | 2;
const RST_STREAM: u32 = CONTROL | 3;
const GOAWAY: u32 = CONTROL | 7;
const ERROR_STREAM: u32 = 1;
const DATA_STREAM: u32 = 3;
const FIN: u8 = 1;

fn frame(first: u32, flags: u8, data: &[u8]) -> Vec<u8> {
    [&first.to_be_bytes(), &(u32::from(flags) << 24 | data.len() as u32).to_be_bytes(), data].concat()
}

/// All headers of a connection are one zlib stream. Its blocks need not be compressed.
fn open_stream(id: u32, kind: &str, port: u16) -> Vec<u8> {
    let port = port.to_string();
    let headers = [("streamtype", kind), ("port", &port), ("requestid", "0")];
    let mut block = (headers.len() as u32).to_be_bytes().to_vec();
    for text in headers.into_iter().flat_map(<[&str; 2]>::from) {
        block.extend_from_slice(&(text.len() as u32).to_be_bytes());
        block.extend_from_slice(text.as_bytes());
    }

    // No associated stream, and no priority.
    let mut data = id.to_be_bytes().to_vec();
    data.extend_from_slice(&[0; 6]);

    // The header of zlib precedes the block of the first stream.
    if id == ERROR_STREAM {
        data.extend_from_slice(b"\x78\x01");
    }

    // A stored block of deflate, and the empty one that flushes it.
    let length = block.len() as u16;
    data.push(0);
    data.extend_from_slice(&length.to_le_bytes());
    data.extend_from_slice(&(!length).to_le_bytes());
    data.extend_from_slice(&block);
    data.extend_from_slice(b"\0\0\0\xff\xff");

    frame(SYN_STREAM, 0, &data)
}

struct Frame {
    /// The stream of a data frame, or the type of a control frame.
    id: u32,
    flags: u8,
    data: Vec<u8>,
}

async fn read_frame(input: &mut (impl tokio::io::AsyncRead + Unpin)) -> io::Result<Frame> {
    let id = input.read_u32().await?;
    let flags_and_length = input.read_u32().await?;

    let mut data = vec![0; (flags_and_length & 0xff_ffff) as usize];
    input.read_exact(&mut data).await?;
    Ok(Frame { id, flags: (flags_and_length >> 24) as u8, data })
}

pub(super) async fn copy(connection: Connection, port: u16, socket: &mut TcpStream) -> io::Result<()> {
    let (input, mut output) = tokio::io::split(connection);
    let (mut reader, mut writer) = socket.split();
    let mut input = tokio::io::BufReader::new(input);

    for (id, kind) in [(ERROR_STREAM, "error"), (DATA_STREAM, "data")] {
        output.write_all(&open_stream(id, kind, port)).await?;
        output.flush().await?;

        // The peer drops data that arrive before its reply.
        loop {
            match read_frame(&mut input).await?.id {
                SYN_REPLY => break,
                RST_STREAM | GOAWAY => return Err(io::Error::other("the node rejected the stream")),
                _ => {}
            }
        }
    }

    let sending = async {
        let mut buffer = vec![0; READ_BYTES];
        while let length @ 1.. = reader.read(&mut buffer).await? {
            output.write_all(&frame(DATA_STREAM, 0, &buffer[..length])).await?;
            output.flush().await?;
        }
        Ok(())
    };

    let receiving = async {
        loop {
            let Frame { id, flags, data } = read_frame(&mut input).await?;
            match id {
                DATA_STREAM if flags & FIN != 0 => return writer.write_all(&data).await,
                DATA_STREAM => writer.write_all(&data).await?,
                ERROR_STREAM if !data.is_empty() => return Err(io::Error::other(String::from_utf8_lossy(&data))),
                RST_STREAM | GOAWAY => return Ok(()),
                _ => {}
            }
        }
    };

    tokio::select! {
        result = sending => result,
        result = receiving => result,
    }
}
