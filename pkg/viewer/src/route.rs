//! Filter, range and position of a view, as in links (docs/reference/reading.md#url-parameters).

use std::time::Duration;

use jiff::tz::TimeZone;
use percent_encoding::percent_decode_str;
use tailwater_explore::link::page_link;
use tailwater_explore::steps::TimeRange;
use tailwater_filter::language::{self, Kind, Term};
use tailwater_model::Timestamp;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::time::{parse_end, parse_time};

use crate::time::now;

pub(crate) const DEFAULT_SINCE: Duration = Duration::from_hours(1);
/// The starts of parameters that track a link, or that choose displays which only the page has.
const IGNORED_PREFIXES: [&str; 4] = ["utm_", "chart.", "compare.", "lines."];

/// The position at which a view begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Focus {
    /// The end of the range.
    #[default]
    Newest,
    /// The start of the range.
    Oldest,
    /// The first line at or after a time.
    Time(Timestamp),
    /// A particular line.
    Line {
        /// The time of the line.
        time: Timestamp,
        /// The hash of its labels and text.
        hash: u32,
        /// The number of equal lines before it.
        number: usize,
    },
}

impl Focus {
    pub(crate) fn time(self) -> Option<Timestamp> {
        match self {
            Self::Time(time) | Self::Line { time, .. } => Some(time),
            Self::Newest | Self::Oldest => None,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let time = Timestamp(parts.first()?.parse().ok()?);

        match parts[1..] {
            [] => Some(Self::Time(time)),
            [hash, number] => {
                Some(Self::Line { time, hash: u32::from_str_radix(hash, 16).ok()?, number: number.parse().ok()? })
            }
            _ => None,
        }
    }
}

/// Filter, time range and position of a view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The filter, or `None` for the first screen.
    pub terms: Option<Vec<Term>>,
    /// The length of the range, unless `from` is set.
    pub since: Option<Duration>,
    /// The inclusive start.
    pub from: Option<Timestamp>,
    /// The exclusive end. Without it the view is live.
    pub to: Option<Timestamp>,
    /// The line at which the view opens.
    pub focus: Focus,
}

impl Route {
    /// Returns the reason why this view cannot be shown, if there is one.
    pub fn refusal(&self) -> Option<String> {
        let terms = self.terms.as_deref()?;
        let query = language::metric_query(terms)?;

        let others: Vec<_> = terms.iter().filter(|term| term.value_of(Kind::Logql) != Some(query)).cloned().collect();
        let written = language::write(&others);
        (!others.is_empty()).then(|| format!("a metric query takes no filter here; write {written} into its LogQL"))
    }

    /// Returns the range as of now.
    pub(crate) fn range(&self, default_since: Duration) -> TimeRange {
        let end = self.to.unwrap_or_else(now);
        let start = self.from.unwrap_or(end.saturating_sub(self.since.unwrap_or(default_since)));
        TimeRange::new(start, end)
    }
}

/// A link of the web page.
pub struct Link {
    /// The URL of the server.
    pub server: String,
    /// The tenant, if the link names one.
    pub tenant: Option<String>,
    /// The view that the link opens.
    pub route: Route,
}

impl Link {
    /// Reads a link. Unknown parameters are labels.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (address, rest) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
        let server = address.trim_end_matches('/').trim_end_matches("/ui").to_owned();
        let parameters = rest.split('#').next().unwrap_or_default();

        let mut link = Self { server, tenant: None, route: Route::default() };
        let pairs = parameters.split('&').filter(|parameter| !parameter.is_empty());
        let mut pairs: Vec<_> = pairs.map(|parameter| parameter.split_once('=').unwrap_or((parameter, ""))).collect();

        // The end depends on the start.
        pairs.sort_by_key(|(name, _)| *name == "to");
        for (name, value) in pairs {
            link.set(&decode(name), decode(value))?;
        }
        Ok(link)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        let route = &mut self.route;
        let zone = TimeZone::system();

        match name {
            "q" if language::has_stray_or(&value) => return Err(language::STRAY_OR.to_owned()),
            "q" => route.terms.get_or_insert_default().extend(language::parse(&value)),
            "since" | "from" | "to" | "line" | "tenant" if value.is_empty() => {}
            "since" => route.since = Some(parse_duration(&value)?),
            "from" => route.from = Some(parse_time(&value, Timestamp::now(), &zone)?),
            "to" if value == "now" => route.to = None,
            "to" => route.to = Some(parse_end(&value, route.from, Timestamp::now(), &zone)?),
            "line" => route.focus = Focus::parse(&value).ok_or("its line reference is truncated or invalid")?,
            "tenant" => self.tenant = Some(value),
            "session" | "sessions" => {
                return Err("it links to a session; use `tailwater sessions` instead".to_owned());
            }
            "view" if ["chart", "patterns"].contains(&value.as_str()) => {}
            "embed" if value == "1" => {}
            _ if name == "by" || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => {}
            _ => {
                let values = value.split(',').map(str::to_owned).collect();
                route.terms.get_or_insert_default().push(Term::field(name, values));
            }
        }
        Ok(())
    }

    pub(crate) fn write(&self) -> String {
        let mut parameters = Vec::new();
        let rfc3339 = |time: Timestamp| tailwater_capture::Time::utc(time.nanos()).to_string();

        if let Some(terms) = &self.route.terms {
            parameters.push(("q", language::write(terms)));
        }
        if let Some(from) = self.route.from {
            parameters.push(("from", rfc3339(from)));
        }
        if let Some(to) = self.route.to {
            parameters.push(("to", rfc3339(to)));
        }
        if let Focus::Line { time, hash, number } = self.route.focus {
            parameters.push(("line", format!("{}.{hash:08x}.{number}", time.nanos())));
        }
        if let Some(tenant) = &self.tenant {
            parameters.push(("tenant", tenant.clone()));
        }

        page_link(&self.server, &parameters)
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_the_page_are_read_and_written() {
        let text = "https://logs.example/a/ui/?pod=web-1,web-2&q=level%3E=warn+%22a%26b%22&from=2026-03-01T10:00:00.000Z&line=1772359200000000001.00c0ffee.2&tenant=shop&utm_x=1&view=chart&chart.by=pod&lines.order=newest&embed=1";
        let focus = Focus::Line { time: Timestamp(1_772_359_200_000_000_001), hash: 0x00c0_ffee, number: 2 };

        let link = Link::parse(text).unwrap();
        assert_eq!(link.server, "https://logs.example/a");
        assert_eq!(language::write(link.route.terms.as_ref().unwrap()), r#"pod=web-1,web-2 level>=warn "a&b""#);
        assert_eq!(link.route.focus, focus);

        let again = Link::parse(&link.write()).unwrap();
        assert_eq!(again.route, link.route);
        assert_eq!(again.tenant.as_deref(), Some("shop"));

        assert!(Link::parse("http://a/ui/?line=12.3").is_err());
    }

    #[test]
    fn clock_ends_a_link_after_its_start() {
        let route = Link::parse("http://a/ui/?to=15:00Z&from=2020-03-01T14:00:00Z").unwrap().route;
        assert_eq!(route.to.unwrap().since(route.from.unwrap()), Duration::from_hours(1));
    }
}
