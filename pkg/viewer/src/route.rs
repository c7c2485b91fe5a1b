//! Filter, range and position of a view, as in links (docs/web-page.md#links).

use jiff::tz::TimeZone;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tailwater_model::Timestamp;
use tailwater_model::parse::{parse_duration, parse_instant};

use super::filter::{self, Term};
use super::line::{MINUTE, Place};

pub(super) const DEFAULT_SINCE: i64 = 60 * MINUTE;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b',');

/// Where a view begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Focus {
    /// The end of the range.
    #[default]
    Newest,
    /// The start of the range.
    Oldest,
    /// The first line at or after a time.
    Time(i64),
    /// Its time, the hash of links, and its number among equal ones.
    Line(i64, u32, usize),
}

impl Focus {
    pub(super) fn place(self) -> Option<Place> {
        if let Self::Time(time) | Self::Line(time, ..) = self { Some((time, i64::MIN)) } else { None }
    }
}

/// Filter, time range and position of a view. Times are Unix nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// `None` for the first screen.
    pub terms: Option<Vec<Term>>,
    /// Nanoseconds before the opening, unless `from` is set.
    pub since: Option<i64>,
    /// Inclusive.
    pub from: Option<i64>,
    /// Exclusive. Without it the view is live.
    pub to: Option<i64>,
    /// The line at which the view opens.
    pub focus: Focus,
}

/// A link of the web page.
pub struct Link {
    /// URL of the server.
    pub server: String,
    /// The tenant, if the link names one.
    pub tenant: Option<String>,
    /// The view that the link opens.
    pub route: Route,
}

/// Converts a duration to nanoseconds, saturating.
pub fn nanos(length: std::time::Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}

fn parse_focus(text: &str) -> Option<Focus> {
    match Vec::from_iter(text.split('.'))[..] {
        [time] => Some(Focus::Time(time.parse().ok()?)),
        [time, hash, number] => {
            Some(Focus::Line(time.parse().ok()?, u32::from_str_radix(hash, 16).ok()?, number.parse().ok()?))
        }
        _ => None,
    }
}

impl Link {
    /// Unknown parameters are labels.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (address, parameters) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
        let server = address.trim_end_matches('/').trim_end_matches("/ui").to_owned();
        let (mut route, mut tenant) = (Route::default(), None);
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        for part in parameters.split('#').next().unwrap_or_default().split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part
                .split_once('=')
                .map_or((decode(part), String::new()), |(name, value)| (decode(name), decode(value)));
            let time = || parse_instant(&value, Timestamp::now(), &TimeZone::system()).map(|time| Some(time.nanos()));
            match name.as_str() {
                "q" => route.terms.get_or_insert_default().extend(filter::parse(&value)),
                "since" | "from" | "to" | "line" | "tenant" if value.is_empty() => {}
                "since" => route.since = Some(nanos(parse_duration(&value)?)),
                "from" => route.from = time()?,
                "to" => route.to = time()?.filter(|_| value != "now"),
                "line" => route.focus = parse_focus(&value).ok_or("its reference to a line is cut off or damaged")?,
                "tenant" => tenant = Some(value),
                "session" | "sessions" => {
                    return Err("it is that of a session; `tailwater sessions` shows those".to_owned());
                }
                _ if name == "by" || name.starts_with("utm_") => {}
                _ => route
                    .terms
                    .get_or_insert_default()
                    .push(Term::field(&name, value.split(',').map(str::to_owned).collect())),
            }
        }
        Ok(Self { server, tenant, route })
    }

    pub(super) fn write(&self) -> String {
        let Route { terms, from, to, focus, .. } = &self.route;
        let time = |nanos: i64| tailwater_capture::Time::utc(nanos).to_string();
        let line = if let Focus::Line(time, hash, number) = focus {
            Some(format!("{time}.{hash:08x}.{number}"))
        } else {
            None
        };
        let parameters = [
            ("q", terms.as_deref().map(filter::write)),
            ("from", from.map(time)),
            ("to", to.map(time)),
            ("line", line),
            ("tenant", self.tenant.clone()),
        ];
        let written = parameters
            .iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", utf8_percent_encode(value.as_ref()?, ESCAPED))));
        format!("{}/ui/?{}", self.server, Vec::from_iter(written).join("&"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_the_page_are_read_and_written() {
        let text = "https://logs.example/a/ui/?pod=web-1,web-2&q=level%3E=warn+%22a%26b%22&from=2026-03-01T10:00:00.000Z&line=1772359200000000001.00c0ffee.2&tenant=shop&utm_x=1";
        let link = Link::parse(text).unwrap();
        assert_eq!(filter::write(link.route.terms.as_ref().unwrap()), r#"pod=web-1,web-2 level>=warn "a&b""#);
        assert_eq!(
            (&*link.server, link.route.focus),
            ("https://logs.example/a", Focus::Line(1_772_359_200_000_000_001, 0x00c0_ffee, 2))
        );
        let again = Link::parse(&link.write()).unwrap();
        assert_eq!((again.route, again.tenant), (link.route, Some("shop".to_owned())));
        assert!(Link::parse("http://a/ui/?line=12.3").is_err());
    }
}
