//! Parses RFC 5424, RFC 3164 and the forms between them. A part that cannot be parsed remains in
//! the text, whose bytes are never changed.

use jiff::ZonedDateTime;

use super::time::SenderTime;
use super::traditional;

/// Facility `user`, severity `notice`.
const DEFAULT_PRIORITY: u8 = 13;
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "ntp",
    "security", "console", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];
pub(super) const MAX_WORD_BYTES: usize = 255;
/// Servers refuse entries with much more metadata. Larger structured data remains in the text.
pub(super) const MAX_PARAMETERS: usize = 100;
pub(super) const MAX_DATA_BYTES: usize = 16 << 10;

/// The fields that determine the stream and its metadata. Absent ones are empty.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Header<'a> {
    pub(super) priority: u8,
    pub(super) host: &'a str,
    pub(super) app: &'a str,
    pub(super) pid: &'a str,
    pub(super) id: &'a str,
    /// A device's counter that a relay has taken for the name of the program.
    pub(super) sequence: &'a str,
    /// Structured data as `ID_NAME` and value.
    pub(super) data: Vec<(String, String)>,
}

impl Header<'_> {
    pub(super) fn facility(&self) -> &'static str {
        FACILITIES[usize::from(self.priority / 8)]
    }
}

#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) header: Header<'a>,
    pub(super) time: Option<SenderTime>,
    pub(super) text: &'a [u8],
}

impl<'a> Message<'a> {
    /// `now` gives the zone and the year of times that have none.
    pub(super) fn parse(bytes: &'a [u8], now: &ZonedDateTime) -> Self {
        let end = bytes.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r' | 0)).map_or(0, |last| last + 1);
        let Some((priority, rest)) = priority(&bytes[..end]) else {
            let header = Header { priority: DEFAULT_PRIORITY, ..Header::default() };
            return Self { header, time: None, text: &bytes[..end] };
        };
        rfc5424(priority, rest, now).unwrap_or_else(|| traditional::parse(priority, rest, now))
    }
}

fn priority(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let rest = bytes.strip_prefix(b"<")?;
    let end = rest.iter().take(4).position(|byte| *byte == b'>')?;
    let priority: u8 = str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
    (usize::from(priority / 8) < FACILITIES.len()).then_some((priority, &rest[end + 1..]))
}

/// Splits at the first space.
pub(super) fn word(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = memchr::memchr(b' ', bytes).unwrap_or(bytes.len());
    let word = str::from_utf8(&bytes[..end]).ok().filter(|word| (1..=MAX_WORD_BYTES).contains(&word.len()))?;
    Some((word, bytes.get(end + 1..).unwrap_or_default()))
}

fn rfc5424<'a>(priority: u8, bytes: &'a [u8], now: &ZonedDateTime) -> Option<Message<'a>> {
    let mut rest = bytes.strip_prefix(b"1 ")?;
    let mut next_field = || {
        let (field, after) = word(rest)?;
        rest = after;
        Some(if field == "-" { "" } else { field })
    };

    let time = next_field()?;
    let host = next_field()?;
    let app = next_field()?;
    let pid = next_field()?;
    let id = next_field()?;

    let time = if time.is_empty() { None } else { Some(SenderTime::parse_iso(time, now)?) };
    let (data, mut text) = structured_data(rest).unwrap_or((Vec::new(), rest));

    // The separator, the space that rsyslog adds, and the byte-order mark.
    for prefix in [" ", " ", "\u{feff}"] {
        text = text.strip_prefix(prefix.as_bytes()).unwrap_or(text);
    }

    let mut header = Header { priority, host, app, pid, id, sequence: "", data };
    if traditional::is_counter(app.trim_end_matches(':')) {
        header.sequence = std::mem::take(&mut header.app);
    }
    Some(Message { header, time, text })
}

type Parameters = Vec<(String, String)>;

fn structured_data(bytes: &[u8]) -> Option<(Parameters, &[u8])> {
    let mut data = Parameters::new();
    let mut size = 0;
    let mut rest = bytes;
    if let [b'-'] | [b'-', b' ', ..] = bytes {
        return Some((data, &bytes[1..]));
    }

    while let Some(element) = rest.strip_prefix(b"[") {
        let (id, parameters) = element.split_at(memchr::memchr2(b' ', b']', element)?);
        rest = parameters;
        while let Some(parameter) = rest.strip_prefix(b" ") {
            let (name, quoted) = parameter.split_at(memchr::memchr(b'=', parameter)?);
            let (value, after) = unescape(quoted.strip_prefix(b"=\"")?)?;
            rest = after;

            let name = format!("{}_{}", str::from_utf8(id).ok()?, str::from_utf8(name).ok()?);
            size += name.len() + value.len();
            match data.iter_mut().find(|(known, _)| is_same_name(known, &name)) {
                Some((_, values)) => values.extend([",", &value]),
                None => data.push((name, value)),
            }

            if data.len() > MAX_PARAMETERS || size > MAX_DATA_BYTES {
                return None;
            }
        }

        rest = rest.strip_prefix(b"]")?;
    }
    Some((data, rest))
}

/// Compares names as they are sent, with `_` for every other sign.
fn is_same_name(left: &str, right: &str) -> bool {
    let as_sent = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    left.chars().map(as_sent).eq(right.chars().map(as_sent))
}

/// Reads a value up to its closing quote.
fn unescape(mut rest: &[u8]) -> Option<(String, &[u8])> {
    let mut value = Vec::new();
    loop {
        match rest {
            [] => return None,
            [b'"', after @ ..] => return Some((String::from_utf8(value).ok()?, after)),
            [b'\\', byte @ (b'"' | b'\\' | b']'), after @ ..] | [byte, after @ ..] => {
                value.push(*byte);
                rest = after;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CASES: [(&str, &str); 8] = [
        (
            "<131>1 2026-01-02T15:04:05.8+01:00 vm shop 42 m -  \u{feff}a\n",
            "local0|vm|shop|42|2026-01-02T14:04:05.8Z|a",
        ),
        ("<14>1 - - - - - [broken a", "user|||||[broken a"),
        ("<131>Jan  2 15:04:05 vm shop[42]: a: b", "local0|vm|shop|42|2026-01-02T14:04:05Z|a: b"),
        ("<30>Dec 31 23:59:59 cron: a", "daemon||cron||2025-12-31T22:59:59Z|a"),
        ("<12>2026-01-02T15:04:05+00:00 vm app: a#012b", "user|vm|app||2026-01-02T15:04:05Z|a#012b"),
        ("<14>1 of 3 jobs has failed today\0", "user|||||1 of 3 jobs has failed today"),
        ("<14>{\"a\": 1}", "user|||||{\"a\": 1}"),
        ("<192>app: a", "user|||||<192>app: a"),
    ];

    fn now() -> ZonedDateTime {
        "2026-01-01T00:00:10[Europe/Berlin]".parse().unwrap()
    }

    #[test]
    fn all_forms_are_parsed() {
        for (input, expected) in CASES {
            let Message { header, time, text } = Message::parse(input.as_bytes(), &now());
            let time = time.map(|time| time.instant.to_string());
            let time = time.unwrap_or_default();
            let text = str::from_utf8(text).unwrap();
            assert_eq!([header.facility(), header.host, header.app, header.pid, &time, text].join("|"), expected);
        }
    }

    #[test]
    fn structured_data_is_unescaped() {
        let message = Message::parse(br#"<14>1 - h a - - [x@1 u="a\"b\]\n" u="c"][y][z v=""] text"#, &now());
        assert_eq!(message.header.data, [("x@1_u".into(), r#"a"b]\n,c"#.into()), ("z_v".into(), String::new())]);
        assert_eq!(message.text, b"text");
    }

    #[test]
    fn names_that_differ_in_signs_share_a_value() {
        let message = Message::parse(br#"<14>1 - h a - - [x a-b="1" a.b="2"] text"#, &now());
        assert_eq!(message.header.data, [("x_a-b".into(), "1,2".into())]);
    }

    #[test]
    fn relayed_counter_is_no_program() {
        let header = Message::parse(b"<189>1 - sw1 30 - - - %SYS-5-X: a", &now()).header;
        assert_eq!([header.host, header.app, header.sequence], ["sw1", "", "30"]);
    }

    #[test]
    fn the_text_of_a_damaged_message_is_its_end() {
        let mut random = fastrand::Rng::with_seed(1);
        let now = now();
        for (input, _) in CASES.iter().cycle().take(5000) {
            let mut bytes = input.as_bytes()[..random.usize(1..input.len())].to_vec();
            bytes.insert(random.usize(..bytes.len()), random.u8(b' '..));
            let message = Message::parse(&bytes, &now);
            assert!(bytes.ends_with(message.text) && !message.header.facility().is_empty());
        }
    }
}
