//! Parses the header of RFC 3164, and the forms that devices have made of it. No grammar covers
//! them, so a word becomes a field only if it looks like one. All others remain in the text.

use std::net::IpAddr;

use jiff::ZonedDateTime;

use super::message::{Header, Message, word};
use super::time::SenderTime;

/// Starts of texts that daemons and programs write directly after the time.
#[rustfmt::skip]
const WITHOUT_HOST: [&str; 12] = [
    "last message repeated ", "Message forwarded from ", "syslogd started", "syslogd exiting",
    "TRACE ", "DEBUG ", "INFO ", "NOTICE ", "WARN ", "WARNING ", "ERROR ", "FATAL ",
];
/// A counter, an origin, a second counter, and a time of up to five words.
const MAX_WORDS_BEFORE_CODE: usize = 8;

pub(super) fn parse<'a>(priority: u8, bytes: &'a [u8], now: &ZonedDateTime) -> Message<'a> {
    let mut header = Header { priority, ..Header::default() };

    // A device that omits its counter may still write the colon after it.
    let start = bytes.strip_prefix(b":").unwrap_or(bytes).trim_ascii_start();
    let (time, rest) = SenderTime::split(start, now).unzip();
    if time.is_none()
        && let Some(prefix) = DevicePrefix::parse(start, now)
    {
        header.host = prefix.origin;
        return Message { header, time: prefix.time, text: bytes };
    }

    let mut text = rest.unwrap_or(bytes);
    if time.is_some()
        && let Some((host, rest)) = split_host(text)
    {
        header.host = host;
        text = rest;
    }

    if let Some((first, rest)) = word(text)
        && let Some((app, pid)) = tag(first)
    {
        // Directly before a device's code, such a word may be a zone or a host.
        let is_doubtful = header.host.is_empty() && pid.is_empty() && word(rest).is_some_and(|(next, _)| is_code(next));
        if !is_doubtful {
            header.app = app;
            header.pid = pid;
            text = rest;
        }
    }

    Message { header, time, text }
}

/// The start of `30: sw1: 000029: *Jan  2 15:04:05.123: %SYS-5-RESTART: …`, whose every field is
/// optional. It remains in the text, because its counters show which messages are missing.
struct DevicePrefix<'a> {
    origin: &'a str,
    time: Option<SenderTime>,
}

impl<'a> DevicePrefix<'a> {
    fn parse(bytes: &'a [u8], now: &ZonedDateTime) -> Option<Self> {
        let after_counter = skip_counters(bytes);
        let named = word(after_counter).and_then(|(first, rest)| Some((first.strip_suffix(':')?, rest)));
        let (origin, after_origin) = named.filter(|(name, _)| is_host(name)).unwrap_or(("", after_counter));
        let rest = skip_counters(after_origin);
        let time = SenderTime::split(rest, now).map(|(time, _)| time);

        let has_counter = after_counter.len() < bytes.len() || rest.len() < after_origin.len();
        let mut words =
            bytes.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).take(MAX_WORDS_BEFORE_CODE + 1);
        let has_code = words.any(|word| str::from_utf8(word).is_ok_and(is_code));
        let signs = [has_counter, time.is_some(), has_code].into_iter().filter(|is_present| *is_present).count();
        (signs >= 2).then_some(Self { origin, time })
    }
}

fn skip_counters(mut bytes: &[u8]) -> &[u8] {
    while let Some((first, rest)) = word(bytes)
        && first.strip_suffix(':').is_some_and(is_counter)
    {
        bytes = rest;
    }
    bytes
}

/// True for a number such as `000030`, and for an uptime such as `00:20:10` or `2y10w`.
pub(super) fn is_counter(word: &str) -> bool {
    const MAX_UPTIME_BYTES: usize = 6;
    let is_uptime = word.len() <= MAX_UPTIME_BYTES
        && word.ends_with(['w', 'd', 'h'])
        && word.chars().all(|c| c.is_ascii_digit() || "ywdh".contains(c));
    let is_number = word.chars().all(|c| c.is_ascii_digit() || ".:".contains(c)) && word.parse::<IpAddr>().is_err();
    word.starts_with(|c: char| c.is_ascii_digit()) && (is_number || is_uptime)
}

/// True for the code of a device's message, such as `%SYS-5-RESTART:`.
fn is_code(word: &str) -> bool {
    word.starts_with('%') && word.contains('-')
}

/// Splits off the host, which local senders and many devices leave out.
fn split_host(text: &[u8]) -> Option<(&str, &[u8])> {
    if WITHOUT_HOST.iter().any(|start| text.starts_with(start.as_bytes())) {
        return None;
    }

    let (host, rest) = word(text).filter(|(host, rest)| is_host(host) && !rest.is_empty())?;
    match word(rest) {
        // Firewalls write a colon after the host, and some gateways write the host twice.
        Some((":", after)) => Some((host, after)),
        Some((next, after)) if next == host && word(after).and_then(|(third, _)| tag(third)).is_some() => {
            Some((host, after))
        }
        _ => Some((host, rest)),
    }
}

fn is_host(word: &str) -> bool {
    let is_name = word.starts_with(char::is_alphanumeric)
        && word.contains(char::is_alphabetic)
        && word.chars().all(|c| c.is_alphanumeric() || "-_.@".contains(c));
    (is_name && !is_counter(word)) || word.parse::<IpAddr>().is_ok()
}

/// Splits `app:`, `app[pid]:` or `app[pid]`.
fn tag(word: &str) -> Option<(&str, &str)> {
    let with_pid = word.trim_end_matches(':').strip_suffix(']').and_then(|word| word.split_once('['));
    let is_name = |app: &str| {
        app.contains(char::is_alphabetic) && app.chars().all(|c| c.is_alphanumeric() || "-_./()@".contains(c))
    };
    with_pid.or_else(|| Some((word.strip_suffix(':')?, ""))).filter(|(app, _)| is_name(app) && !is_counter(app))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syslog::checks;

    /// Messages with their host, program, time in UTC and text. `=` is the whole message.
    const CASES: &str = r#"
30: *Jan  2 15:04:05.123: %SYS-5-CONFIG_I: a => ||14:04:05.123|=
30: 000029: .Jan  2 2026 15:04:05 UTC: %SYS-5-X: a => ||15:04:05|=
30: sw1: 000029: Jan  2 15:04:05 Berlin: %SYS-5-X: a => sw1||14:04:05|=
30: 10.0.0.1: Jan  2 15:04:05: %SYS-5-X: a => 10.0.0.1||14:04:05|=
30: sw1: 000029: 2y10w: %SYS-5-X: a => sw1|||=
30: 1d02h: %SYS-5-X: a => |||=
1d02h: %SYS-5-X: a => |||=
30: 00:20:10: %SYS-5-X: a => |||=
30: RP/0/RP0/CPU0:Jan  2 15:04:05.1 UTC: config[65]: %MGBL-SYS-5-X : a => |||=
404: error: a => |||=
sw1: 2026 Jan  2 15:04:05 UTC: %ETHPORT-5-IF_UP: a => sw1||15:04:05|=
: 2026 Jan  2 15:04:05 EST: %ETHPORT-5-IF_UP: a => ||20:04:05|%ETHPORT-5-IF_UP: a
2026 Jan  2 15:04:05 sw1 %ETHPORT-5-IF_UP: a => sw1||14:04:05|%ETHPORT-5-IF_UP: a
Jan  2 15:04:05: %ASA-4-106023: Deny udp => ||14:04:05|%ASA-4-106023: Deny udp
Jan 02 2026 15:04:05 fw1 : %ASA-4-106023: a => fw1||14:04:05|%ASA-4-106023: a
2026-01-02T15:04:05Z: %FTD-4-106023: a => ||15:04:05|%FTD-4-106023: a
Jan  2 15:04:05 UTC: %SYS-5-X: a => ||15:04:05|%SYS-5-X: a
Jan  2 15:04:05 Berlin: %SYS-5-X: a => ||14:04:05|Berlin: %SYS-5-X: a
Jan  2 15:04:05 CST vm app: a => vm|app|14:04:05|a
Jan  2 15:04:05 10.0.0.1 30: %SYS-5-X: a => 10.0.0.1||14:04:05|30: %SYS-5-X: a
Jan  2 15:04:05 mx1 mgd: %INTERACT-6-UI_COMMIT: a => mx1|mgd|14:04:05|%INTERACT-6-UI_COMMIT: a
Jan  2 15:04:05 2026 core %%10SHELL/5/LOGIN: a => core||14:04:05|%%10SHELL/5/LOGIN: a
Jan  2 15:04:05 PA-220 1,2026/01/02 15:04:05,TRAFFIC => PA-220||14:04:05|1,2026/01/02 15:04:05,TRAFFIC
Jan  2 15:04:05 MikroTik user admin logged in => MikroTik||14:04:05|user admin logged in
Jan  2 15:04:05 udm udm dnsmasq[7]: a => udm|dnsmasq|14:04:05|a
Jan  2 15:04:05 ap1 aabbcc,U7-8.6+1: hostapd: a => ap1||14:04:05|aabbcc,U7-8.6+1: hostapd: a
 Jan  2 15:04:05 fe80::1 3proxy: a => fe80::1|3proxy|14:04:05|a
Jan  2 15:04:05 {"username": "admin"} => ||14:04:05|{"username": "admin"}
Jan  2 15:04:05 -- MARK -- => ||14:04:05|-- MARK --
Jan  2 15:04:05 2048 bytes read => ||14:04:05|2048 bytes read
Jan  2 15:04:05 last message repeated 3 times => ||14:04:05|last message repeated 3 times
Jan  2 15:04:05 CRON: a => |CRON|14:04:05|a
2026-01-02T15:04:05 vm app: a => vm|app|14:04:05|a
date=2026-01-02 time=15:04:05 devname="fg1" => |||=
app: Jan  2 15:04:05 a => |app||Jan  2 15:04:05 a"#;

    #[test]
    fn damaged_headers_pass_the_checks() {
        let mut random = fastrand::Rng::with_seed(1);
        for case in CASES.lines().cycle().take(10_000) {
            let start = ["<14>", "<14>1 ", "20 <14>"][random.usize(..3)];
            let mut bytes = format!("{start}{case}").into_bytes();
            for _ in 0..random.usize(..4) {
                let at = random.usize(..bytes.len());
                bytes[at] = *random.choice(b"09 :<>[]%.-T\n\0\xff").unwrap();
            }

            checks::syslog_message(&bytes);
            bytes.insert(0, random.u8(..16));
            checks::syslog_frames(&bytes);
        }
    }

    #[test]
    fn headers_of_devices_give_only_certain_fields() {
        let now = "2026-01-01T00:00:10[Europe/Berlin]".parse().unwrap();
        for case in CASES.lines().skip(1) {
            let (input, expected) = case.split_once(" => ").unwrap();
            let Message { header, time, text } = parse(14, input.as_bytes(), &now);

            let time = time.map(|time| time.instant.to_string()).unwrap_or_default();
            let clock = time.trim_start_matches("2026-01-02T").trim_end_matches('Z');
            let text = if text == input.as_bytes() { "=" } else { str::from_utf8(text).unwrap() };
            assert_eq!([header.host, header.app, clock, text].join("|"), expected, "{input}");
        }
    }
}
