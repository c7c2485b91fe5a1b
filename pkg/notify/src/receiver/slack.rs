//! The body of Slack's incoming webhooks.
//!
//! Slack shows `blocks`, and uses `text` for notifications. Mattermost and others show `text`.
//!
//! Invariants:
//! * In `blocks`, foreign text is only in elements that Slack does not parse.
//! * In `text`, foreign text is only in code, which it cannot leave, and it mentions nobody.
//! * No element is empty or too long, because Slack refuses the whole message for that.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_duration, format_time};
use tailwater_text::escape;

use super::{Entry, Message};

const MAX_SHOWN_ALERTS: usize = 10;
/// No further alert is shown above this size of `text`. Mattermost takes 16,383 characters, and
/// Slack about 13,000 in the blocks of a message.
const MAX_TEXT_BYTES: usize = 10_000;
/// The limits of parts, in bytes of `text`. Together they are below [`MAX_TEXT_BYTES`].
const MAX_NAME_BYTES: usize = 100;
const MAX_ANNOTATION_BYTES: usize = 1400;
const MAX_LABELS_BYTES: usize = 800;
const MAX_LINES_BYTES: usize = 2800;
const MAX_LINK_BYTES: usize = 2500;
const MAX_LINES: usize = 5;
/// The tenant of a server without tenants.
const ONLY_TENANT: &str = "fake";
const LINK_TEXT: &str = "Show the lines";
/// Characters that would end a link of Slack or of Markdown.
const ESCAPED_IN_LINK: &AsciiSet =
    &CONTROLS.add(b' ').add(b'<').add(b'>').add(b'|').add(b'(').add(b')').add(b'`').add(b'"');

pub(super) fn body(message: &Message<'_>) -> Value {
    // A message with news shows only that. Any other is a repetition.
    let news = message.alerts.iter().take_while(|entry| entry.is_news()).count();
    let alerts = if news > 0 { &message.alerts[..news] } else { &message.alerts };
    let firing = alerts.iter().filter(|entry| !entry.shows_resolved()).count();

    let state = match firing {
        0 => "RESOLVED",
        _ if news == 0 => "STILL FIRING",
        _ => "FIRING",
    };
    let name = plain(&escape::one_line(&message.rule.rule), MAX_NAME_BYTES);
    let mut text = format!("{state}: `{}`\n", in_code(&name));
    let mut blocks = vec![json!({"type": "header", "text": plain_text(&format!("{state}: {name}"))})];

    let mut shown = 0;
    for entry in alerts.iter().take(MAX_SHOWN_ALERTS) {
        let card = Card::new(entry);
        let card_text = card.text();
        if shown > 0 && text.len() + card_text.len() > MAX_TEXT_BYTES {
            break;
        }
        text.push_str(&card_text);
        blocks.push(card.block());
        shown += 1;
    }

    let footer = footer(message, &alerts[..shown], alerts.len() - shown - firing.saturating_sub(shown));
    text.push_str(&format!("`{}`", in_code(&footer)));
    blocks.push(json!({"type": "context", "elements": [plain_text(&footer)]}));

    json!({"text": text, "blocks": blocks, "unfurl_links": false, "unfurl_media": false})
}

/// The place of the rule, and the numbers of the alerts that are not shown.
fn footer(message: &Message<'_>, shown: &[&Entry], more_resolved: usize) -> String {
    let mut parts = Vec::new();
    let more_firing = message.firing - shown.iter().filter(|entry| !entry.shows_resolved()).count();
    if more_firing > 0 {
        parts.push(format!("{more_firing} more firing"));
    }
    if more_resolved > 0 {
        parts.push(format!("{more_resolved} more resolved"));
    }

    let name = |text: &str| plain(&escape::one_line(text), MAX_NAME_BYTES);
    parts.push(format!("{} / {}", name(&message.rule.namespace), name(&message.rule.group)));
    if message.route.tenant.as_str() != ONLY_TENANT {
        parts.push(format!("tenant {}", message.route.tenant));
    }
    parts.join(" · ")
}

/// The parts of one alert. All but `state` may be empty.
struct Card {
    state: String,
    summary: String,
    labels: String,
    lines: String,
    link: String,
}

impl Card {
    fn new(entry: &Entry) -> Self {
        let start = Timestamp(entry.starts_at);
        let end = if entry.is_resolved { Some(entry.ends_at) } else { entry.ended_at };
        let state = match end.map(Timestamp) {
            Some(end) if entry.shows_resolved() => {
                format!("Resolved at {} after {}", format_time(end), format_duration(end.since(start)))
            }
            Some(end) => format!("Fired from {} to {}, and is over", format_time(start), format_time(end)),
            None => format!("Firing since {}", format_time(start)),
        };

        let annotation = |name: &str| Some(plain(entry.annotations.get(name)?.trim(), MAX_ANNOTATION_BYTES));
        let mut texts = vec![annotation("summary"), annotation("description").or_else(|| annotation("message"))];
        texts.dedup();
        let texts: Vec<String> = texts.into_iter().flatten().filter(|text| !text.is_empty()).collect();

        let labels = entry.labels.iter().filter(|(name, _)| *name != "alertname");
        let labels: Vec<String> = labels.map(|(name, value)| format!("{name}={value}")).collect();

        let newest =
            if entry.shows_resolved() { &[] } else { &entry.lines[entry.lines.len().saturating_sub(MAX_LINES)..] };
        let lines: Vec<String> =
            newest.iter().map(|line| plain(line.trim_end(), MAX_LINES_BYTES / newest.len())).collect();

        Self {
            state,
            summary: texts.join("\n"),
            labels: plain(&escape::one_line(&labels.join("  ")), MAX_LABELS_BYTES),
            lines: lines.join("\n").trim_end().to_owned(),
            link: link(&entry.page_url).or_else(|| link(&entry.generator_url)).unwrap_or_default(),
        }
    }

    fn block(&self) -> Value {
        let mut head = vec![json!({"type": "text", "text": self.state, "style": {"bold": true}})];
        if !self.summary.is_empty() {
            head.push(json!({"type": "text", "text": format!("\n{}", self.summary)}));
        }
        if !self.labels.is_empty() {
            head.push(json!({"type": "text", "text": format!("\n{}", self.labels), "style": {"italic": true}}));
        }

        let mut elements = vec![json!({"type": "rich_text_section", "elements": head})];
        if !self.lines.is_empty() {
            let lines = json!({"type": "text", "text": self.lines});
            elements.push(json!({"type": "rich_text_preformatted", "elements": [lines]}));
        }
        if !self.link.is_empty() {
            let link = json!({"type": "link", "url": self.link, "text": LINK_TEXT});
            elements.push(json!({"type": "rich_text_section", "elements": [link]}));
        }
        json!({"type": "rich_text", "elements": elements})
    }

    fn text(&self) -> String {
        let mut text = format!("{}\n", self.state);
        for part in [format!("{}\n{}", self.summary, self.labels).trim(), &self.lines] {
            if !part.is_empty() {
                text.push_str(&format!("```\n{}\n```\n", in_code(part)));
            }
        }
        if !self.link.is_empty() {
            text.push_str(&format!("<{}|{LINK_TEXT}>\n", self.link.replace('&', "&amp;")));
        }
        text
    }
}

fn plain_text(text: &str) -> Value {
    json!({"type": "plain_text", "text": text, "emoji": false})
}

fn link(url: &str) -> Option<String> {
    let link = utf8_percent_encode(url, ESCAPED_IN_LINK).to_string();
    let is_absolute = link.starts_with("https://") || link.starts_with("http://");
    (is_absolute && link.len() <= MAX_LINK_BYTES).then_some(link)
}

/// Removes colours and escapes control characters. The result is cut where [`in_code`] would make
/// more than `max_bytes` of it.
fn plain(foreign: &str, max_bytes: usize) -> String {
    let mut text = String::new();
    escape::display(foreign, 0, &mut text);

    let mut bytes = 0;
    let end = text.char_indices().find(|(_, c)| {
        bytes += replacement(*c).map_or(c.len_utf8(), str::len);
        bytes > max_bytes
    });
    if let Some((end, _)) = end {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// Escapes a text that stands between backticks.
fn in_code(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match replacement(c) {
            Some(replacement) => escaped.push_str(replacement),
            None => escaped.push(c),
        }
    }
    escaped
}

/// Backticks have no escape, so a similar accent stands for them. A space without width breaks
/// mentions for the receivers that find them even in code.
fn replacement(c: char) -> Option<&'static str> {
    match c {
        '&' => Some("&amp;"),
        '<' => Some("&lt;"),
        '>' => Some("&gt;"),
        '`' => Some("\u{2cb}"),
        '@' => Some("@\u{200b}"),
        _ => None,
    }
}
