//! Builds the tree from the parser's events, so that scalars keep their spelling.

use std::collections::{HashMap, HashSet};

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use crate::aliases::NO_ANCHOR;
use crate::{Error, Node, Pair, Position, Yaml};

const MAX_DEPTH: usize = 100;
/// Aliases can multiply the size of a document, so each copy counts.
const MAX_NODES: usize = 1 << 20;
const NULLS: [&str; 5] = ["", "~", "null", "Null", "NULL"];

/// A node whose last event has been read, or a list or map that still waits for it.
struct Pending {
    node: Node,
    anchor: usize,
    /// The count of nodes before its first event.
    nodes_before: usize,
    /// The items of a list, or keys and values in turn.
    children: Vec<Node>,
}

struct Anchored {
    node: Node,
    /// The count of nodes that an alias adds.
    size: usize,
}

pub(crate) fn parse(text: &str) -> Result<Node, Error> {
    let mut open: Vec<Pending> = Vec::new();
    let mut anchors: HashMap<usize, Anchored> = HashMap::new();
    let mut nodes = 0;

    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| Error {
            position: Position { line: error.marker().line(), column: error.marker().col() + 1 },
            message: error.info(),
        })?;
        let position = Position { line: span.start.line(), column: span.start.col() + 1 };
        let refuse = |message: &str| Error { position, message: message.to_owned() };

        let nodes_before = nodes;
        nodes += 1;
        if nodes > MAX_NODES || open.len() > MAX_DEPTH {
            return Err(refuse("the document is too large or too deep"));
        }

        let pending = |node, anchor| Pending { node, anchor, nodes_before, children: Vec::new() };
        let complete = match event {
            Event::Scalar(text, ScalarStyle::Plain, anchor, _) if NULLS.contains(&&*text) => {
                pending(Node::new(Yaml::Null, position), anchor)
            }
            Event::Scalar(text, _, anchor, _) => pending(Node::new(Yaml::Scalar(text.into_owned()), position), anchor),
            Event::Alias(anchor) => {
                let anchored = anchors.get(&anchor).ok_or_else(|| refuse("an alias is inside its anchor"))?;
                nodes += anchored.size;
                pending(anchored.node.clone(), NO_ANCHOR)
            }
            Event::SequenceStart(_, anchor, _) => {
                open.push(pending(Node::new(Yaml::List(Vec::new()), position), anchor));
                continue;
            }
            Event::MappingStart(_, anchor, _) => {
                open.push(pending(Node::new(Yaml::Map(Vec::new()), position), anchor));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(mut closed) = open.pop() else { continue };
                let children = std::mem::take(&mut closed.children);
                closed.node.value = match closed.node.value {
                    Yaml::List(_) => Yaml::List(children),
                    _ => Yaml::Map(merged_pairs(children)),
                };
                closed
            }
            _ => continue,
        };

        if complete.anchor != NO_ANCHOR {
            let size = nodes - complete.nodes_before;
            nodes += size;
            anchors.insert(complete.anchor, Anchored { node: complete.node.clone(), size });
        }

        match open.last_mut() {
            Some(parent) => parent.children.push(complete.node),
            None => return Ok(complete.node),
        }
    }
    Ok(Node::default())
}

/// Returns the place of the first content that follows the first document, valid or not. Empty
/// documents do not count.
pub fn second_document(text: &str) -> Option<Position> {
    if !text.contains("---") && !text.contains("...") {
        return None;
    }

    let mut is_after_first = false;
    for event in Parser::new_from_str(text) {
        let start = match event {
            Ok((Event::DocumentEnd, _)) => {
                is_after_first = true;
                continue;
            }
            Ok((Event::Scalar(text, ScalarStyle::Plain, ..), _)) if NULLS.contains(&&*text) => continue,
            Ok((Event::Scalar(..) | Event::SequenceStart(..) | Event::MappingStart(..), span)) => span.start,
            Ok(_) => continue,
            Err(error) if is_after_first => *error.marker(),
            Err(_) => return None,
        };
        if is_after_first {
            return Some(Position { line: start.line(), column: start.col() + 1 });
        }
    }
    None
}

/// Pairs keys with values. The maps of `<<` follow, without the keys that are already there.
fn merged_pairs(children: Vec<Node>) -> Vec<Pair> {
    let mut own = Vec::new();
    let mut inherited = Vec::new();
    let mut children = children.into_iter();
    while let Some(key) = children.next()
        && let Some(node) = children.next()
    {
        let is_merge = key.value.text() == Some("<<");
        match node.value {
            Yaml::Map(pairs) if is_merge => inherited.extend(pairs),
            Yaml::List(maps) if is_merge => inherited.extend(maps.iter().flat_map(|map| map.value.pairs()).cloned()),
            _ => own.push((key, node)),
        }
    }
    if inherited.is_empty() {
        return own;
    }

    let name = |key: &Node| key.value.text().map(str::to_owned);
    let mut known: HashSet<_> = own.iter().map(|(key, _)| name(key)).collect();
    for (key, node) in inherited {
        if known.insert(name(&key)) {
            own.push((key, node));
        }
    }
    own
}
