//! Levels in the headers of klog and syslog lines.

use super::Level;

/// Levels of syslog's severities 0 to 7.
const SEVERITIES: [Level; 8] =
    [Level::Fatal, Level::Critical, Level::Critical, Level::Error, Level::Warn, Level::Info, Level::Info, Level::Debug];

/// Largest syslog priority: facility 23, severity 7.
const MAX_PRIORITY: u8 = 191;

/// Number of bytes in which `facility.severity` is searched. It follows the time and the host.
const MAX_HEADER_BYTES: usize = 64;

/// Returns the level of `W0102 15:04:05.000000 …`, the format of klog and glog.
pub(super) fn klog(line: &[u8]) -> Option<Level> {
    let (letter, rest) = line.split_first()?;
    let level = match letter {
        b'I' => Level::Info,
        b'W' => Level::Warn,
        b'E' => Level::Error,
        b'F' => Level::Fatal,
        _ => return None,
    };
    let fits = |shape: &[u8]| {
        rest.len() >= shape.len()
            && rest.iter().zip(shape).all(|(b, s)| if *s == b'0' { b.is_ascii_digit() } else { b == s })
    };
    (fits(b"0000 00:00:00.0") || fits(b"00000000 00:00:00.0")).then_some(level)
}

/// Returns the level of `<28>…` (RFC 3164, RFC 5424) or `Jan  2 15:04:05 host daemon.warn …`.
pub(super) fn syslog(line: &[u8]) -> Option<Level> {
    match line {
        [b'<', rest @ ..] => {
            let end = rest.iter().take(4).position(|b| *b == b'>')?;
            let priority: u8 = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
            (priority <= MAX_PRIORITY).then(|| SEVERITIES[usize::from(priority % 8)])
        }
        [b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', b' ', ..] => {
            memchr::memchr_iter(b'.', &line[..line.len().min(MAX_HEADER_BYTES)]).find_map(|dot| {
                line[..dot].rsplit(|b| *b == b' ').next().filter(|word| is_facility(word))?;
                Level::from_name(line[dot + 1..].split(|b| *b == b' ').next()?)
            })
        }
        _ => None,
    }
}

fn is_facility(word: &[u8]) -> bool {
    const NAMES: [&str; 12] =
        ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];
    matches!(word.strip_prefix(b"local"), Some([b'0'..=b'7'])) || NAMES.iter().any(|name| name.as_bytes() == word)
}
