//! The least that a server must do for a push: read the request, append its body to a file, and
//! answer. `integration/bench cost` measures it as the floor of the cost of small pushes.
//!
//! Usage: `bare-server ADDRESS FILE`. It uses only the standard library, so `rustc -O` builds it.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [address, path] = &args[..] else { return Err(io::Error::other("usage: bare-server ADDRESS FILE")) };
    let file = File::options().create(true).append(true).open(path)?;
    for stream in TcpListener::bind(address)?.incoming() {
        let (stream, file) = (stream?, file.try_clone()?);
        std::thread::spawn(move || serve(&stream, file));
    }
    Ok(())
}

fn serve(mut stream: &TcpStream, mut file: File) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut reader, mut line, mut body) = (BufReader::new(stream), String::new(), Vec::new());
    while reader.read_line(&mut line)? > 0 {
        if let Some(length) = line.strip_prefix("content-length:") {
            body.resize(length.trim().parse().map_err(io::Error::other)?, 0);
        } else if line == "\r\n" {
            reader.read_exact(&mut body)?;
            file.write_all(&body)?;
            body.clear();
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
        }
        line.clear();
    }
    Ok(())
}
