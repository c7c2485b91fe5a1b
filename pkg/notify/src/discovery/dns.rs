//! Queries for SRV records (RFC 1035, RFC 2782), which the C library's `getaddrinfo` cannot make.
//!
//! An answer counts only if it comes from the server that was asked, with the random ID and the
//! question of the query. A truncated one is asked for again over TCP.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(2);
/// The number of servers that the C library uses.
const MAX_SERVERS: usize = 3;
const MAX_TARGETS: usize = 100;
const MAX_UDP_BYTES: usize = 4096;
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;
/// Ends names whose pointers form a loop.
const MAX_NAME_STEPS: usize = 255;
const HEADER_BYTES: usize = 12;

const TYPE_SRV: u16 = 33;
const CLASS_INTERNET: u16 = 1;
const IS_RESPONSE: u16 = 0x8000;
const IS_TRUNCATED: u16 = 0x0200;
const WANTS_RECURSION: u16 = 0x0100;
const CODE: u16 = 0x000f;
const NO_SUCH_NAME: u16 = 3;
const POINTER: u8 = 0xc0;

/// The settings of `resolv.conf`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resolver {
    pub(crate) servers: Vec<SocketAddr>,
    pub(crate) search: Vec<String>,
    /// A name with fewer dots is tried with the domains of `search` first.
    pub(crate) ndots: usize,
}

impl Resolver {
    pub(super) async fn of_machine() -> Result<Self, String> {
        let bytes =
            tokio::fs::read(RESOLV_CONF).await.map_err(|error| format!("cannot read {RESOLV_CONF}: {error}"))?;
        Ok(Self::parse(&String::from_utf8_lossy(&bytes)))
    }

    fn parse(text: &str) -> Self {
        let mut resolver = Self { servers: Vec::new(), search: Vec::new(), ndots: 1 };
        for line in text.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse().ok());
                    resolver.servers.extend(address.map(|address| SocketAddr::new(address, PORT)));
                }
                Some("search" | "domain") => resolver.search = words.map(str::to_owned).collect(),
                Some("options") => {
                    let ndots = words.find_map(|word| word.strip_prefix("ndots:")?.parse().ok());
                    resolver.ndots = ndots.unwrap_or(resolver.ndots);
                }
                _ => {}
            }
        }

        resolver.servers.truncate(MAX_SERVERS);
        if resolver.servers.is_empty() {
            resolver.servers.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), PORT));
        }
        resolver
    }

    /// The whole names that a name may stand for, in the order of trying.
    fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(whole) = name.strip_suffix('.') {
            return vec![whole.to_owned()];
        }

        let domains = self.search.iter().map(|domain| domain.trim_matches('.')).filter(|domain| !domain.is_empty());
        let mut names: Vec<String> = domains.map(|domain| format!("{name}.{domain}")).collect();
        let place = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(place, name.to_owned());
        names
    }

    /// The targets of a name as `host:port`, sorted. There is at least one.
    pub(super) async fn targets(&self, name: &str) -> Result<Vec<String>, String> {
        let mut problem = "the name has no SRV record".to_owned();
        for candidate in self.candidates(name) {
            let Some(query) = query(&candidate, fastrand::u16(..)) else { continue };

            for server in &self.servers {
                match timeout(TIMEOUT, ask(*server, &query)).await {
                    Ok(Ok(targets)) if targets.is_empty() => break,
                    Ok(Ok(targets)) => return Ok(targets),
                    Ok(Err(error)) => problem = format!("the name server {server}: {error}"),
                    Err(_) => problem = format!("the name server {server} does not respond"),
                }
            }
        }
        Err(problem)
    }
}

/// Encodes a query, unless the name is too long or has an empty part.
fn query(name: &str, id: u16) -> Option<Vec<u8>> {
    let is_valid = |label: &str| (1..=MAX_LABEL_BYTES).contains(&label.len());
    if name.len() > MAX_NAME_BYTES || !name.split('.').all(is_valid) {
        return None;
    }

    let mut query = [id, WANTS_RECURSION, 1, 0, 0, 0].map(u16::to_be_bytes).concat();
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.push(0);
    query.extend([TYPE_SRV, CLASS_INTERNET].map(u16::to_be_bytes).concat());
    Some(query)
}

async fn ask(server: SocketAddr, query: &[u8]) -> io::Result<Vec<String>> {
    let mut answer = ask_over_udp(server, query).await?;
    if flags(&answer) & IS_TRUNCATED != 0 {
        answer = ask_over_tcp(server, query).await?;
    }

    let invalid = || io::Error::other("its response is invalid");
    match flags(&answer) & CODE {
        _ if !is_answer_to(query, &answer) => Err(invalid()),
        0 => read_targets(&answer, query.len()).ok_or_else(invalid),
        NO_SUCH_NAME => Ok(Vec::new()),
        code => Err(io::Error::other(format!("it responds with the error {code}"))),
    }
}

async fn ask_over_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;

    let mut answer = vec![0; MAX_UDP_BYTES];
    loop {
        let length = socket.recv(&mut answer).await?;
        if is_answer_to(query, &answer[..length]) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn ask_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat()).await?;

    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn number(message: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?))
}

fn flags(message: &[u8]) -> u16 {
    number(message, 2).unwrap_or(0)
}

fn is_answer_to(query: &[u8], answer: &[u8]) -> bool {
    let question = answer.get(HEADER_BYTES..query.len());
    number(answer, 0) == number(query, 0)
        && flags(answer) & IS_RESPONSE != 0
        && question.is_some_and(|question| question.eq_ignore_ascii_case(&query[HEADER_BYTES..]))
}

/// Reads the records that begin at `at`, after the question.
fn read_targets(answer: &[u8], mut at: usize) -> Option<Vec<String>> {
    let mut targets = Vec::new();
    for _ in 0..number(answer, 6)? {
        // The name is followed by type, class, time to live and length.
        let fields = read_name(answer, at)?.end;
        let data = fields + 10;
        at = data + usize::from(number(answer, fields + 8)?);
        if number(answer, fields)? != TYPE_SRV {
            continue;
        }

        // Priority and weight do not matter, because every target gets every alert.
        let port = number(answer, data + 4)?;
        let host = read_name(answer, data + 6)?.text;
        if !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
            targets.push(format!("{host}:{port}"));
        }
    }

    targets.sort();
    targets.dedup();
    targets.truncate(MAX_TARGETS);
    Some(targets)
}

struct ReadName {
    /// In lower case, and without a dot at its end.
    text: String,
    /// The place after the name, or after its first pointer.
    end: usize,
}

fn read_name(message: &[u8], mut at: usize) -> Option<ReadName> {
    let mut labels = Vec::new();
    let mut end = None;
    for _ in 0..MAX_NAME_STEPS {
        match *message.get(at)? {
            0 => return Some(ReadName { text: labels.join(".").to_ascii_lowercase(), end: end.unwrap_or(at + 1) }),
            POINTER.. => {
                end.get_or_insert(at + 2);
                at = usize::from(number(message, at)? & 0x3fff);
            }
            length => {
                let label = message.get(at + 1..)?.get(..usize::from(length))?;
                labels.push(String::from_utf8_lossy(label));
                at += 1 + label.len();
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_list_follows_ndots() {
        let text =
            "# made\r\nnameserver 127.0.0.2\r\nnameserver ::1\nsearch shop.svc. svc ; old\noptions edns0 ndots:3\n";
        let resolver = Resolver::parse(text);

        assert_eq!(resolver.servers, ["127.0.0.2:53".parse().unwrap(), "[::1]:53".parse().unwrap()]);
        assert_eq!(resolver.candidates("_a._tcp.am"), ["_a._tcp.am.shop.svc", "_a._tcp.am.svc", "_a._tcp.am"]);
        assert_eq!(resolver.candidates("_a._tcp.am.x")[0], "_a._tcp.am.x");
        assert_eq!(resolver.candidates("_a._tcp.am."), ["_a._tcp.am"]);
    }

    #[test]
    fn answers_follow_pointers_and_refuse_damage() {
        let query = query("_a._tcp.Shop", 7).unwrap();
        let mut answer = query.clone();
        answer[7] = 1;
        // The target is `am`, and a pointer to the last label of the question.
        answer.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 11, 0, 0, 0, 0, 0x23, 0x85, 2, b'a', b'm', 0xc0, 20]);
        assert_eq!(read_targets(&answer, query.len()).unwrap(), ["am.shop:9093"]);

        for length in 0..answer.len() {
            assert_eq!(read_targets(&answer[..length], query.len()), None);
        }

        let last = answer.len() - 1;
        answer[last] = last as u8 - 1;
        assert_eq!(read_targets(&answer, query.len()), None, "a loop of pointers");
    }
}
