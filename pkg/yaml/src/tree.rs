//! The tree of a document.

use std::fmt;

/// A place in a text. The default stands for a value that is in no file, such as that of a flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Counted from 1.
    pub line: usize,
    /// Counted from 1, in characters.
    pub column: usize,
}

impl Position {
    /// Returns false for the default.
    pub fn is_known(self) -> bool {
        self.line > 0
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A value with its place in the document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The value, with aliases resolved.
    pub value: Yaml,
    /// The place that messages name. For an alias, that is the alias itself in
    /// [`Checked`](crate::Dialect::Checked), and its anchor in the other dialect.
    pub position: Position,
    /// The place at which the value is written out.
    pub definition: Position,
}

impl Node {
    pub(crate) fn new(value: Yaml, position: Position) -> Self {
        Self { value, position, definition: position }
    }
}

impl From<Yaml> for Node {
    fn from(value: Yaml) -> Self {
        Self::new(value, Position::default())
    }
}

/// A key of a map with its value.
pub type Pair = (Node, Node);

/// A value of a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Yaml {
    /// An empty value, `~` or `null`.
    #[default]
    Null,
    /// A plain or quoted value.
    Scalar(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in the order of the document.
    Map(Vec<Pair>),
}

impl Yaml {
    /// The type of the value, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Scalar(_) => "a single value",
            Self::List(_) => "a list",
            Self::Map(_) => "a map of keys",
        }
    }

    /// The text of a scalar.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Scalar(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list. Other values have none.
    pub fn items(&self) -> &[Node] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// The pairs of a map. Other values have none.
    pub fn pairs(&self) -> &[Pair] {
        match self {
            Self::Map(pairs) => pairs,
            _ => &[],
        }
    }

    /// The first value of a key of a map.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let (_, node) = self.pairs().iter().find(|(name, _)| name.value.text() == Some(key))?;
        Some(&node.value)
    }

    /// Sets the scalar at a path of keys with dots between them, and creates the maps on the way.
    /// Changes nothing if a list or a scalar is in the way.
    pub fn set(&mut self, path: &str, text: &str) {
        if *self == Self::Null {
            *self = Self::Map(Vec::new());
        }
        let Self::Map(pairs) = self else { return };

        let (key, rest) = match path.split_once('.') {
            Some((key, rest)) => (key, Some(rest)),
            None => (path, None),
        };
        let (_, node) = match pairs.iter().position(|(name, _)| name.value.text() == Some(key)) {
            Some(index) => &mut pairs[index],
            None => pairs.push_mut((Self::Scalar(key.to_owned()).into(), Node::default())),
        };

        match rest {
            Some(rest) => node.value.set(rest, text),
            None => *node = Self::Scalar(text.to_owned()).into(),
        }
    }
}
