//! A YAML document as a tree of nodes with positions, before its keys are interpreted.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

/// A node of the document. Scalars remain text, because only the setting determines their type.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum YamlNode {
    /// An empty value, `~` or `null`.
    Null,
    /// A plain or quoted value.
    Scalar(String),
    /// A sequence.
    List(Vec<Spanned<YamlNode>>),
    /// A mapping, in the order of the document.
    Map(Vec<(Spanned<YamlNode>, Spanned<YamlNode>)>),
}

impl YamlNode {
    /// The type of the node, for error texts.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Scalar(_) => "a single value",
            Self::List(_) => "a list",
            Self::Map(_) => "a map of keys",
        }
    }

    /// The value of a key of a map.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let Self::Map(pairs) = self else { return None };
        pairs.iter().find(|(name, _)| name.value.text() == Some(key)).map(|(_, value)| &value.value)
    }

    /// The text of a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Scalar(text) => Some(text),
            _ => None,
        }
    }
}

impl<'de> Deserialize<'de> for YamlNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = YamlNode;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<YamlNode, D::Error> {
        YamlNode::deserialize(deserializer)
    }

    fn visit_bool<E: de::Error>(self, v: bool) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_i64<E: de::Error>(self, v: i64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_u64<E: de::Error>(self, v: u64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_i128<E: de::Error>(self, v: i128) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_u128<E: de::Error>(self, v: u128) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_f64<E: de::Error>(self, v: f64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(v.to_string()))
    }

    fn visit_str<E: de::Error>(self, v: &str) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(super::variables::unmask(v)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<YamlNode, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(YamlNode::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlNode, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = map.next_entry()? {
            pairs.push(pair);
        }
        Ok(YamlNode::Map(pairs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_nodes_keep_order_text_and_position() {
        let yaml = "server:\n  port: 3100\n  name: \"x\"\nlist: [a, 2]\nempty:\n12: true\n";
        let node: Spanned<YamlNode> = serde_saphyr::from_str(yaml).unwrap();
        let YamlNode::Map(pairs) = node.value else { panic!("{node:?}") };
        let keys: Vec<_> = pairs.iter().map(|(k, _)| k.value.text().unwrap()).collect();
        assert_eq!(keys, ["server", "list", "empty", "12"]);
        let YamlNode::Map(server) = &pairs[0].1.value else { panic!() };
        assert_eq!(server[0].1.value.text(), Some("3100"));
        assert_eq!((server[1].0.referenced.line(), server[1].0.referenced.column()), (3, 3));
        assert_eq!(pairs[2].1.value, YamlNode::Null);
        assert_eq!(pairs[3].1.value.text(), Some("true"));
        let YamlNode::List(items) = &pairs[1].1.value else { panic!() };
        assert_eq!(items[1].value.text(), Some("2"));
    }
}
