//! The part of SPDY/3.1 that forwards one connection: a stream for errors and one for data. The
//! peers in Kubernetes use no flow control, and their headers carry nothing that is needed here.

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
    let texts = ["streamtype", kind, "port", &port.to_string(), "requestid", "0"]
        .map(|text| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat());
    let block = [&3_u32.to_be_bytes()[..], &texts.concat()].concat();
    let (start, length): (&[u8], _) = (if id == ERROR_STREAM { b"\x78\x01" } else { b"" }, block.len() as u16);
    let parts = [
        &id.to_be_bytes()[..],
        &[0; 6],
        start,
        &[0],
        &length.to_le_bytes(),
        &(!length).to_le_bytes(),
        &block,
        b"\0\0\0\xff\xff",
    ];
    frame(SYN_STREAM, 0, &parts.concat())
}

/// The first word, the flags and the data of the next frame.
async fn read_frame(input: &mut (impl tokio::io::AsyncRead + Unpin)) -> io::Result<(u32, u8, Vec<u8>)> {
    let (first, second) = (input.read_u32().await?, input.read_u32().await?);
    let mut data = vec![0; (second & 0xff_ffff) as usize];
    input.read_exact(&mut data).await?;
    Ok((first, (second >> 24) as u8, data))
}

pub(super) async fn copy(connection: Connection, port: u16, socket: &mut TcpStream) -> io::Result<()> {
    let ((input, mut output), (mut reader, mut writer)) = (tokio::io::split(connection), socket.split());
    let mut input = tokio::io::BufReader::new(input);
    for (id, kind) in [(ERROR_STREAM, "error"), (DATA_STREAM, "data")] {
        output.write_all(&open_stream(id, kind, port)).await?;
        output.flush().await?;
        // The peer drops data that arrive before its reply.
        loop {
            match read_frame(&mut input).await?.0 {
                SYN_REPLY => break,
                RST_STREAM | GOAWAY => return Err(io::Error::other("the node refuses the stream")),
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
            match read_frame(&mut input).await? {
                (DATA_STREAM, flags, data) if flags & FIN != 0 => return writer.write_all(&data).await,
                (DATA_STREAM, _, data) => writer.write_all(&data).await?,
                (ERROR_STREAM, _, text) if !text.is_empty() => {
                    return Err(io::Error::other(String::from_utf8_lossy(&text)));
                }
                (RST_STREAM | GOAWAY, ..) => return Ok(()),
                _ => {}
            }
        }
    };
    tokio::select! {
        result = sending => result,
        result = receiving => result,
    }
}
