//! Functions of Go's template package: comparisons, indexing, slicing, lengths and truth.

use std::cmp::Ordering;

use super::exec::TemplateData;
use super::funcs::{FunctionCall, FunctionResult};
use super::value::{ByteString, IntKind, ReflectValue, Value, text_member};

/// Go's rule for `{{if}}`: zero, empty and nil are false, everything else is true.
pub(super) fn truth(value: &Value<'_>, data: &TemplateData<'_>) -> bool {
    !is_empty(value, data)
}

/// sprig's `empty`, the inverse of [`truth`].
pub(super) fn is_empty(value: &Value<'_>, data: &TemplateData<'_>) -> bool {
    match value {
        Value::Nil => true,
        Value::Bool(b) => !b,
        Value::Int(_, n) => *n == 0,
        Value::Float(f) => *f == 0.0,
        Value::Text(text) => text.is_empty(),
        Value::Time(_) | Value::Struct(_) => false,
        Value::List(items) => items.is_empty(),
        Value::StringMap(map) | Value::TextMap(map) => map.is_empty(),
        Value::Labels => data.labels_len() == 0,
    }
}

/// `fmt.Sprint` of all arguments; nil prints as `<no value>`.
pub(super) fn joined(call: &FunctionCall<'_, '_>) -> Vec<u8> {
    let none = Value::borrowed(b"<no value>");
    let values = call.args.iter().map(|a| if matches!(a.value, Value::Nil) { &none } else { &a.value });
    let mut out = Vec::new();
    call.printer.print(values, &mut out);
    out
}

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    match call.value(0) {
        Value::Nil => Err("call of nil".to_owned()),
        value => Err(format!("non-function {} of type {}", call.callee, value.type_name())),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BasicKind {
    Bool,
    Int,
    Uint,
    Float,
    Text,
}

fn basic_kind(value: &Value<'_>) -> Option<BasicKind> {
    Some(match value {
        Value::Bool(_) => BasicKind::Bool,
        Value::Int(IntKind::Uint8, _) => BasicKind::Uint,
        Value::Int(..) => BasicKind::Int,
        Value::Float(_) => BasicKind::Float,
        Value::Text(_) => BasicKind::Text,
        _ => return None,
    })
}

fn incompatible<T>(a: &Value<'_>, b: &Value<'_>) -> Result<T, String> {
    Err(format!("incompatible types for comparison: {} and {}", a.type_name(), b.type_name()))
}

fn equal(a: &Value<'_>, b: &Value<'_>, call: &FunctionCall<'_, '_>) -> Result<bool, String> {
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        (Value::Float(a), Value::Float(b)) => Ok(a == b),
        (Value::Text(a), Value::Text(b)) => Ok(**a == **b),
        (Value::Int(_, a), Value::Int(_, b)) => Ok(a == b),
        (Value::Nil, _) | (_, Value::Nil) => Ok(matches!((a, b), (Value::Nil, Value::Nil))),
        (Value::Time(a), Value::Time(b)) => Ok(a.instant() == b.instant()),
        _ if basic_kind(a) != basic_kind(b) => incompatible(a, b),
        _ => {
            let shown = |value: &Value<'_>| {
                let mut out = Vec::new();
                call.printer.value(value, &mut out);
                String::from_utf8_lossy(&out).into_owned()
            };
            Err(format!("non-comparable types {}: {}, {}: {}", shown(a), a.type_name(), b.type_name(), shown(b)))
        }
    }
}

pub(super) fn eq<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    if call.args.len() < 2 {
        return Err("missing argument for comparison".to_owned());
    }
    for arg in &call.args[1..] {
        if equal(call.value(0), &arg.value, call)? {
            return Ok(ReflectValue::plain(Value::Bool(true)));
        }
    }
    Ok(ReflectValue::plain(Value::Bool(false)))
}

pub(super) fn ne<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::Bool(!equal(call.value(0), call.value(1), call)?)))
}

/// Compares the two arguments; `None` if one is NaN.
fn order(call: &FunctionCall<'_, '_>) -> Result<Option<Ordering>, String> {
    let (a, b) = (call.value(0), call.value(1));
    let invalid = || "invalid type for comparison".to_owned();
    let kinds = (basic_kind(a).ok_or_else(invalid)?, basic_kind(b).ok_or_else(invalid)?);
    match (a, b) {
        (Value::Int(_, a), Value::Int(_, b)) => Ok(Some(a.cmp(b))),
        (Value::Float(a), Value::Float(b)) => Ok(a.partial_cmp(b)),
        (Value::Text(a), Value::Text(b)) => Ok(Some((**a).cmp(&**b))),
        _ if kinds.0 == kinds.1 => Err(invalid()),
        _ => incompatible(a, b),
    }
}

fn bool<'a>(b: bool) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::Bool(b)))
}

pub(super) fn lt<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    bool(order(call)? == Some(Ordering::Less))
}

pub(super) fn le<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    bool(matches!(order(call)?, Some(Ordering::Less | Ordering::Equal)))
}

// Computed as negations like in Go, which matters for NaN.
pub(super) fn gt<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    bool(!matches!(order(call)?, Some(Ordering::Less | Ordering::Equal)))
}

pub(super) fn ge<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    bool(order(call)? != Some(Ordering::Less))
}

pub(super) fn len<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    let len = match (call.args.first(), call.value(0)) {
        (_, Value::Text(text)) => text.len(),
        (_, Value::List(items)) => items.len(),
        (_, Value::StringMap(map) | Value::TextMap(map)) => map.len(),
        (_, Value::Labels) => call.data.labels_len(),
        (Some(ReflectValue { interface: true, .. }), Value::Nil) => return Err("len of nil pointer".to_owned()),
        (_, Value::Nil) => return Err("reflect: call of reflect.Value.Type on zero Value".to_owned()),
        (_, value) => return Err(format!("len of type {}", value.type_name())),
    };
    Ok(ReflectValue::plain(Value::int(len as i64)))
}

/// Checks an index into a value of length `len`; `len` itself is valid.
fn index_arg(index: &Value<'_>, len: usize) -> Result<usize, String> {
    match index {
        Value::Int(_, n) => match usize::try_from(*n) {
            Ok(i) if i <= len => Ok(i),
            _ => Err(format!("index out of range: {n}")),
        },
        Value::Nil => Err("cannot index slice/array with nil".to_owned()),
        _ => Err(format!("cannot index slice/array with type {}", index.type_name())),
    }
}

pub(super) fn index<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    let mut item = match call.args.first() {
        Some(item) if !matches!(item.value, Value::Nil) => item.clone(),
        _ => return Err("index of untyped nil".to_owned()),
    };
    for index in &call.args[1..] {
        let index = &index.value;
        item = match &item.value {
            Value::Nil => return Err("index of nil pointer".to_owned()),
            Value::List(items) => match items.get(index_arg(index, items.len())?) {
                Some(element) => ReflectValue::in_interface(element.clone()),
                None => return Err("reflect: slice index out of range".to_owned()),
            },
            Value::Text(text) => match text.get(index_arg(index, text.len())?) {
                Some(byte) => ReflectValue::plain(Value::Int(IntKind::Uint8, i64::from(*byte))),
                None => return Err("reflect: string index out of range".to_owned()),
            },
            Value::StringMap(map) => match map.get(key(index)?) {
                Some(element) => ReflectValue::in_interface(element.clone()),
                None => ReflectValue::NIL,
            },
            Value::TextMap(map) => ReflectValue::plain(text_member(map, key(index)?)),
            Value::Labels => ReflectValue::plain(call.data.field(key(index)?)),
            other => return Err(format!("can't index item of type {}", other.type_name())),
        };
    }
    Ok(item)
}

fn key<'v>(index: &'v Value<'_>) -> Result<&'v [u8], String> {
    match index {
        Value::Text(text) => Ok(text),
        Value::Nil => Err("value is nil; should be of type string".to_owned()),
        _ => Err(format!("value has type {}; should be string", index.type_name())),
    }
}

pub(super) fn slice<'a>(call: &FunctionCall<'_, 'a>) -> FunctionResult<'a> {
    let (item, indexes) = match call.args {
        [item, indexes @ ..] if !matches!(item.value, Value::Nil) => (&item.value, indexes),
        _ => return Err("slice of untyped nil".to_owned()),
    };
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let len = match item {
        Value::Text(_) if indexes.len() == 3 => return Err("cannot 3-index slice a string".to_owned()),
        Value::Text(text) => text.len(),
        Value::List(items) => items.len(),
        _ => return Err(format!("can't slice item of type {}", item.type_name())),
    };
    let mut bounds = [0, len, len];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = index_arg(&index.value, len)?;
    }
    let [from, to, cap] = bounds;
    if from > to {
        return Err(format!("invalid slice index: {from} > {to}"));
    }
    if indexes.len() == 3 && to > cap {
        return Err(format!("invalid slice index: {to} > {cap}"));
    }
    Ok(ReflectValue::plain(match item {
        Value::Text(ByteString::Borrowed(text)) => Value::borrowed(&text[from..to]),
        Value::Text(text) => Value::text(&text[from..to]),
        Value::List(items) => Value::List(items[from..to].into()),
        _ => Value::Nil,
    }))
}
