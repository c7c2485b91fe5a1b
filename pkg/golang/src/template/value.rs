//! Template values, and the names of their types in Go, which appear in error texts and `%T`.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::time::Time;

/// Value as Go's `reflect.Value` holds it.
#[derive(Clone, Debug)]
pub(super) struct ReflectValue<'a> {
    pub(super) value: Value<'a>,
    /// The value is inside an `interface {}`, like the elements of decoded JSON. `Nil` outside an
    /// interface is Go's invalid value.
    pub(super) interface: bool,
}

impl<'a> ReflectValue<'a> {
    /// Go's zero `reflect.Value`.
    pub(super) const INVALID: Self = Self { value: Value::Nil, interface: false };
    /// A nil `interface {}`.
    pub(super) const NIL: Self = Self { value: Value::Nil, interface: true };

    pub(super) fn plain(value: Value<'a>) -> Self {
        Self { value, interface: false }
    }

    pub(super) fn in_interface(value: Value<'a>) -> Self {
        Self { value, interface: true }
    }

    /// Removes the interface around the value.
    pub(super) fn unwrapped(self) -> Self {
        Self { value: self.value, interface: false }
    }

    pub(super) fn is_invalid(&self) -> bool {
        matches!(self.value, Value::Nil) && !self.interface
    }

    /// Go's name of the static type.
    pub(super) fn type_name(&self) -> &'static str {
        if self.interface { "interface {}" } else { self.value.type_name() }
    }
}

/// Integer types that occur in templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntKind {
    Int,
    Int64,
    /// Byte of a string.
    Uint8,
    Month,
    Weekday,
    /// Duration in nanoseconds.
    Duration,
}

/// Bytes, shared or borrowed from the template or its data.
#[derive(Clone, Debug)]
pub(super) enum ByteString<'a> {
    Borrowed(&'a [u8]),
    Shared(Rc<[u8]>),
}

impl std::ops::Deref for ByteString<'_> {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(b) => b,
            Self::Shared(b) => b,
        }
    }
}

/// Map with string keys, sorted as Go prints and iterates it.
pub(super) type StringMap<'a> = BTreeMap<Box<[u8]>, Value<'a>>;

/// Value of a Go struct.
#[derive(Debug)]
pub(super) struct Struct<'a> {
    pub(super) type_name: &'static str,
    pub(super) fields: Vec<(&'static str, Value<'a>)>,
}

impl<'a> Struct<'a> {
    pub(super) fn field(&self, name: &str) -> Option<&Value<'a>> {
        self.fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value)
    }
}

/// Returns a member of a [`Value::TextMap`].
pub(super) fn text_member<'a>(map: &StringMap<'a>, key: &[u8]) -> Value<'a> {
    map.get(key).cloned().unwrap_or(Value::borrowed(b""))
}

/// Dynamic value.
#[derive(Clone, Debug)]
pub(super) enum Value<'a> {
    Nil,
    Bool(bool),
    Int(IntKind, i64),
    Float(f64),
    Text(ByteString<'a>),
    Time(Time),
    List(Rc<[Value<'a>]>),
    StringMap(Rc<StringMap<'a>>),
    /// Map of strings, in which a missing key is the empty text.
    TextMap(Rc<StringMap<'a>>),
    Struct(Rc<Struct<'a>>),
    /// Labels, as a map of strings.
    Labels,
}

impl<'a> Value<'a> {
    pub(super) fn int(n: i64) -> Self {
        Self::Int(IntKind::Int, n)
    }

    pub(super) fn int64(n: i64) -> Self {
        Self::Int(IntKind::Int64, n)
    }

    pub(super) fn text(bytes: impl Into<Rc<[u8]>>) -> Self {
        Self::Text(ByteString::Shared(bytes.into()))
    }

    pub(super) fn borrowed(bytes: &'a [u8]) -> Self {
        Self::Text(ByteString::Borrowed(bytes))
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(kind, _) => match kind {
                IntKind::Int => "int",
                IntKind::Int64 => "int64",
                IntKind::Uint8 => "uint8",
                IntKind::Month => "time.Month",
                IntKind::Weekday => "time.Weekday",
                IntKind::Duration => "time.Duration",
            },
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Time(_) => "time.Time",
            Self::List(_) => "[]interface {}",
            Self::StringMap(_) => "map[string]interface {}",
            Self::Struct(of) => of.type_name,
            Self::TextMap(_) | Self::Labels => "map[string]string",
        }
    }
}

/// Parameter types of functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParamType {
    Text,
    Int,
    Float,
    Time,
    Duration,
    /// `interface {}`
    Any,
    /// `reflect.Value`, the parameter type of Go's own template functions.
    Reflect,
}

impl ParamType {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::Int => "int",
            Self::Float => "float64",
            Self::Time => "time.Time",
            Self::Duration => "time.Duration",
            Self::Any => "interface {}",
            Self::Reflect => "reflect.Value",
        }
    }

    /// Returns true if a value can be passed for this type without conversion.
    pub(super) fn takes(self, value: &Value<'_>) -> bool {
        match self {
            Self::Any | Self::Reflect => true,
            Self::Text => matches!(value, Value::Text(_)),
            Self::Int => matches!(value, Value::Int(IntKind::Int, _)),
            Self::Float => matches!(value, Value::Float(_)),
            Self::Time => matches!(value, Value::Time(_)),
            Self::Duration => matches!(value, Value::Int(IntKind::Duration, _)),
        }
    }
}
