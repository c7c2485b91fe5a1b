//! A YAML document as a tree with positions. Scalars keep their text, since only their use gives
//! them a type.

use std::collections::HashMap;
use std::fmt::Write as _;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

const MAX_DEPTH: usize = 100;
/// Aliases can multiply the size of a document.
const MAX_NODES: usize = 1 << 20;

/// Line and column, from 1 on. Values of flags have line 0.
pub(crate) type Place = (usize, usize);

#[derive(Clone, Debug, Default)]
pub(crate) enum Kind {
    #[default]
    Null,
    Scalar(String),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    pub(crate) place: Place,
}

impl Node {
    /// Parses the first document of a text.
    pub(crate) fn parse(text: &str) -> Result<Self, (Place, String)> {
        // Each open list or map has its anchor, its items, and the number of nodes before it.
        let mut open: Vec<(Self, usize, Vec<Self>, usize)> = Vec::new();
        let (mut anchors, mut nodes) = (HashMap::<usize, (Self, usize)>::new(), 0);
        for event in Parser::new_from_str(text) {
            let (event, span) =
                event.map_err(|error| ((error.marker().line(), error.marker().col() + 1), error.info()))?;
            let (place, before) = ((span.start.line(), span.start.col() + 1), nodes);
            let new = |kind| Self { kind, place };
            nodes += 1;
            if nodes > MAX_NODES || open.len() > MAX_DEPTH {
                return Err((place, "the document is too large or too deep".to_owned()));
            }
            let (node, anchor, before) = match event {
                Event::Scalar(text, ScalarStyle::Plain, anchor, _)
                    if ["", "~", "null", "Null", "NULL"].contains(&&*text) =>
                {
                    (new(Kind::Null), anchor, before)
                }
                Event::Scalar(text, _, anchor, _) => (new(Kind::Scalar(text.into_owned())), anchor, before),
                Event::Alias(anchor) => {
                    let (node, size) =
                        anchors.get(&anchor).ok_or((place, "an alias is inside its anchor".to_owned()))?;
                    nodes += size;
                    (node.clone(), 0, before)
                }
                Event::SequenceStart(_, anchor, _) => {
                    open.push((new(Kind::List(Vec::new())), anchor, Vec::new(), before));
                    continue;
                }
                Event::MappingStart(_, anchor, _) => {
                    open.push((new(Kind::Map(Vec::new())), anchor, Vec::new(), before));
                    continue;
                }
                Event::SequenceEnd | Event::MappingEnd => {
                    let Some((mut node, anchor, items, before)) = open.pop() else { continue };
                    node.kind =
                        if matches!(node.kind, Kind::List(_)) { Kind::List(items) } else { Kind::Map(pairs(items)) };
                    (node, anchor, before)
                }
                _ => continue,
            };
            if anchor > 0 {
                nodes += nodes - before;
                anchors.insert(anchor, (node.clone(), (nodes - before) / 2));
            }
            match open.last_mut() {
                Some((_, _, items, _)) => items.push(node),
                None => return Ok(node),
            }
        }
        Ok(Self::default())
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Kind::Scalar(text) = &self.kind { Some(text) } else { None }
    }

    pub(crate) fn items(&self) -> &[Self] {
        if let Kind::List(items) = &self.kind { items } else { &[] }
    }

    pub(crate) fn pairs(&self) -> &[(Self, Self)] {
        if let Kind::Map(pairs) = &self.kind { pairs } else { &[] }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.pairs().iter().find(|(name, _)| name.text() == Some(key)).map(|(_, value)| value)
    }

    /// Sets the scalar at a path of keys with dots between them.
    pub(crate) fn set(&mut self, path: &str, value: &str) {
        let mut node = self;
        for key in path.split('.') {
            if matches!(node.kind, Kind::Null) {
                node.kind = Kind::Map(Vec::new());
            }
            let Kind::Map(pairs) = &mut node.kind else { return };
            let at = pairs.iter().position(|(name, _)| name.text() == Some(key)).unwrap_or_else(|| {
                pairs.push((Self { kind: Kind::Scalar(key.to_owned()), place: (0, 0) }, Self::default()));
                pairs.len() - 1
            });
            node = &mut pairs[at].1;
        }
        *node = Self { kind: Kind::Scalar(value.to_owned()), place: (0, 0) };
    }

    /// Writes the document without its secrets. `parent` is the key of this node.
    pub(crate) fn render(&self, parent: &str, indent: usize, out: &mut String) {
        const SECRETS: [&str; 8] = [
            "password",
            "bearer_token",
            "credentials",
            "client_secret",
            "key",
            "headers",
            "endpoint_params",
            "api_token",
        ];
        let _infallible = match &self.kind {
            Kind::Null => writeln!(out),
            _ if SECRETS.contains(&parent) => writeln!(out, " <secret>"),
            Kind::Scalar(text) if parent.ends_with("url") => {
                writeln!(out, " {}", yaml_text(&without_credentials(text)))
            }
            Kind::Scalar(text) => writeln!(out, " {}", yaml_text(text)),
            Kind::List(items) if items.is_empty() => writeln!(out, " []"),
            Kind::Map(pairs) if pairs.is_empty() => writeln!(out, " {{}}"),
            Kind::List(items) => {
                out.push('\n');
                for item in items {
                    out.push_str(&format!("{:indent$}-", ""));
                    item.render("", indent + 2, out);
                }
                Ok(())
            }
            Kind::Map(pairs) => {
                // The first key of an item stands beside its dash.
                let is_item = out.ends_with('-');
                out.push_str(if is_item {
                    " "
                } else if indent > 0 {
                    "\n"
                } else {
                    ""
                });
                for (index, (key, value)) in pairs.iter().enumerate() {
                    let (key, width) = (key.text().unwrap_or_default(), if is_item && index == 0 { 0 } else { indent });
                    out.push_str(&format!("{:width$}{}:", "", yaml_text(key)));
                    value.render(key, indent + 2, out);
                }
                Ok(())
            }
        };
    }
}

/// A text as a scalar, with quotes if it needs them.
pub(crate) fn yaml_text(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric() || "/_".contains(c))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-=;+@".contains(c));
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

pub(crate) fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    match rest.split('/').next().and_then(|authority| authority.rfind('@')) {
        Some(at) => format!("{scheme}://{}", &rest[at + 1..]),
        None => url.to_owned(),
    }
}

/// Keys and values, with the maps of `<<` merged in.
fn pairs(items: Vec<Node>) -> Vec<(Node, Node)> {
    let (mut own, mut merged, mut items) = (Vec::new(), Vec::new(), items.into_iter());
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        match (key.text(), value.kind) {
            (Some("<<"), Kind::Map(pairs)) => merged.extend(pairs),
            (Some("<<"), Kind::List(maps)) => merged.extend(maps.iter().flat_map(Node::pairs).cloned()),
            (_, kind) => own.push((key, Node { kind, place: value.place })),
        }
    }
    if !merged.is_empty() {
        let text = |key: &Node| key.text().map(str::to_owned);
        let mut known: std::collections::HashSet<_> = own.iter().map(|(key, _)| text(key)).collect();
        own.extend(merged.into_iter().filter(|(key, _)| known.insert(text(key))));
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_are_merged_and_secrets_are_hidden() {
        let text = "a: &x {b: 1.0, password: p}\nc:\n- {<<: *x, b: yes, url: 'http://u:p@h/@'}\n- ~\n";
        let mut shown = String::new();
        Node::parse(text).unwrap().render("", 0, &mut shown);
        assert_eq!(
            shown,
            "a:\n  b: 1.0\n  password: <secret>\nc:\n  - b: yes\n    url: \"http://h/@\"\n    password: <secret>\n  -\n"
        );
    }

    #[test]
    fn aliases_cannot_multiply_without_a_limit() {
        let levels = (1..40).map(|level| format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1));
        let text = format!("a0: &a0 x\n{}", levels.collect::<String>());
        assert!(Node::parse(&text).unwrap_err().1.contains("too large"));
    }
}
