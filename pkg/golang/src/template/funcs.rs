//! Template functions: a table of names and types, and the functions on text, time and choice.

use super::alert::AlertData;
use super::exec::{MAX_VALUE_BYTES, TemplateData};
use super::format::Printer;
use super::math::{Decimal, round, to_float, to_int};
use super::value::{ParamType, ReflectValue, Value};
use super::{builtin, date, encode, json, text};
use crate::regex::CaptureRegex;
use crate::time::{Time, Zone};
use crate::unicode::trim_carriage_return;
use crate::{bytes, duration, layout, number};

/// Arguments and context of a function call.
pub(super) struct FunctionCall<'c, 'a> {
    pub(super) args: &'c [ReflectValue<'a>],
    pub(super) data: &'c TemplateData<'a>,
    pub(super) alert: Option<&'c AlertData<'a>>,
    pub(super) printer: &'c Printer<'c>,
    /// Compiled first argument, if it is a regular expression.
    pub(super) regex: Option<&'c Result<CaptureRegex, String>>,
    /// Source text of the first argument, for `call`.
    pub(super) callee: &'c str,
}

/// Result of a function: a value or the text of its error.
pub(super) type FunctionResult<'a> = Result<ReflectValue<'a>, String>;

pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) params: &'static [ParamType],
    pub(super) variadic: Option<ParamType>,
    pub(super) run: FunctionBody,
}

impl std::fmt::Debug for Function {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Function {
    /// Returns true if the first argument is a regular expression.
    pub(super) fn takes_regex(&self) -> bool {
        self.name.starts_with("regex") || matches!(self.name, "count" | "match" | "reReplaceAll")
    }
}

pub(super) enum FunctionBody {
    /// Evaluates arguments until one is false (`and`, `false`) or true (`or`, `true`).
    ShortCircuit(bool),
    /// Receives all arguments, with their types checked.
    Plain(for<'c, 'a> fn(&FunctionCall<'c, 'a>) -> FunctionResult<'a>),
}

impl<'a> FunctionCall<'_, 'a> {
    /// Returns a text argument, whose type has been checked.
    pub(super) fn text(&self, index: usize) -> &[u8] {
        match self.args.get(index).map(|a| &a.value) {
            Some(Value::Text(text)) => text,
            _ => b"",
        }
    }

    /// Returns a text argument that is to be read as a number or time.
    fn field(&self, index: usize) -> &[u8] {
        trim_carriage_return(self.text(index))
    }

    pub(super) fn int(&self, index: usize) -> i64 {
        match self.value(index) {
            Value::Int(_, n) => *n,
            _ => 0,
        }
    }

    pub(super) fn value(&self, index: usize) -> &Value<'a> {
        self.args.get(index).map_or(&Value::Nil, |a| &a.value)
    }

    fn time(&self, index: usize) -> Time {
        match self.value(index) {
            Value::Time(time) => time.clone(),
            _ => Time::zero(),
        }
    }

    /// Calls `run` with the regular expression of the first argument.
    pub(super) fn with_regex(&self, run: impl FnOnce(&CaptureRegex) -> FunctionResult<'a>) -> FunctionResult<'a> {
        match self.regex {
            Some(Ok(regex)) => run(regex),
            Some(Err(message)) => Err(message.clone()),
            None => Err("regular expression missing".to_owned()),
        }
    }

    fn fold_int(&self, start: i64, from: usize, f: impl Fn(i64, i64) -> i64) -> FunctionResult<'a> {
        let folded = self.args[from.min(self.args.len())..].iter().fold(start, |n, arg| f(n, to_int(&arg.value)));
        Ok(ReflectValue::plain(Value::int64(folded)))
    }

    fn fold_float(&self, f: impl Fn(f64, f64) -> f64) -> FunctionResult<'a> {
        let rest = self.args.iter().skip(1);
        float(rest.fold(to_float(self.value(0)), |n, arg| f(n, to_float(&arg.value))))
    }

    fn fold_decimal(
        &self,
        start: f64,
        from: usize,
        f: impl Fn(&Decimal, &Decimal) -> Result<Decimal, String>,
    ) -> FunctionResult<'a> {
        let mut folded = Decimal::new(start)?;
        for arg in &self.args[from.min(self.args.len())..] {
            folded = f(&folded, &Decimal::new(to_float(&arg.value))?)?;
        }
        float(folded.to_float())
    }

    fn divide(&self, f: impl Fn(i64, i64) -> i64) -> FunctionResult<'a> {
        match to_int(self.value(1)) {
            0 => Err("runtime error: integer divide by zero".to_owned()),
            divisor => Ok(ReflectValue::plain(Value::int64(f(to_int(self.value(0)), divisor)))),
        }
    }
}

pub(super) fn answer<'a>(text: impl Into<std::rc::Rc<[u8]>>) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::text(text)))
}

pub(super) fn bool<'a>(b: bool) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::Bool(b)))
}

pub(super) fn float<'a>(value: f64) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::Float(value)))
}

pub(super) fn time<'a>(time: Time) -> FunctionResult<'a> {
    Ok(ReflectValue::plain(Value::Time(time)))
}

fn decimal_text<'a>(n: i64) -> FunctionResult<'a> {
    answer(n.to_string().into_bytes())
}

/// The search for a function in one dialect.
pub(super) type Lookup = fn(&str) -> Option<&'static Function>;

pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|f| f.name == name).or_else(|| find_builtin(name))
}

pub(super) fn find_builtin(name: &str) -> Option<&'static Function> {
    BUILTINS.iter().find(|f| f.name == name)
}

pub(super) const TEXT: &[ParamType] = &[ParamType::Text];
pub(super) const TEXTS: &[ParamType] = &[ParamType::Text, ParamType::Text];
pub(super) const TEXTS3: &[ParamType] = &[ParamType::Text, ParamType::Text, ParamType::Text];
pub(super) const INT_TEXT: &[ParamType] = &[ParamType::Int, ParamType::Text];
pub(super) const ANY: &[ParamType] = &[ParamType::Any];
pub(super) const ANYS: &[ParamType] = &[ParamType::Any, ParamType::Any];
const REFLECT: &[ParamType] = &[ParamType::Reflect];
const REFLECTS: &[ParamType] = &[ParamType::Reflect, ParamType::Reflect];
const TIME: &[ParamType] = &[ParamType::Time];

pub(super) const fn fixed(
    name: &'static str,
    params: &'static [ParamType],
    run: for<'c, 'a> fn(&FunctionCall<'c, 'a>) -> FunctionResult<'a>,
) -> Function {
    Function { name, params, variadic: None, run: FunctionBody::Plain(run) }
}

pub(super) const fn variadic(
    name: &'static str,
    params: &'static [ParamType],
    rest: ParamType,
    run: for<'c, 'a> fn(&FunctionCall<'c, 'a>) -> FunctionResult<'a>,
) -> Function {
    Function { name, params, variadic: Some(rest), run: FunctionBody::Plain(run) }
}

const fn short_circuit(name: &'static str, on: bool) -> Function {
    Function { name, params: REFLECT, variadic: Some(ParamType::Reflect), run: FunctionBody::ShortCircuit(on) }
}

/// Functions of Go's template package.
static BUILTINS: &[Function] = &[
    short_circuit("and", false),
    short_circuit("or", true),
    variadic("call", REFLECT, ParamType::Reflect, builtin::call),
    variadic("eq", REFLECT, ParamType::Reflect, builtin::eq),
    fixed("ge", REFLECTS, builtin::ge),
    fixed("gt", REFLECTS, builtin::gt),
    variadic("html", &[], ParamType::Any, |c| answer(encode::html(&builtin::joined(c)))),
    variadic("index", REFLECT, ParamType::Reflect, builtin::index),
    variadic("js", &[], ParamType::Any, |c| answer(encode::js(&builtin::joined(c)))),
    fixed("le", REFLECTS, builtin::le),
    fixed("len", REFLECT, builtin::len),
    fixed("lt", REFLECTS, builtin::lt),
    fixed("ne", REFLECTS, builtin::ne),
    fixed("not", REFLECT, |c| bool(!builtin::truth(c.value(0), c.data))),
    variadic("print", &[], ParamType::Any, |c| {
        let mut out = Vec::new();
        c.printer.print(c.args.iter().map(|a| &a.value), &mut out);
        answer(out)
    }),
    variadic("printf", TEXT, ParamType::Any, |c| {
        let args: Vec<_> = c.args.iter().skip(1).map(|a| &a.value).collect();
        let mut out = Vec::new();
        c.printer.printf(c.text(0), &args, MAX_VALUE_BYTES, &mut out);
        answer(out)
    }),
    variadic("println", &[], ParamType::Any, |c| {
        let mut out = Vec::new();
        for (i, arg) in c.args.iter().enumerate() {
            if i > 0 {
                out.push(b' ');
            }
            c.printer.value(&arg.value, &mut out);
        }
        out.push(b'\n');
        answer(out)
    }),
    variadic("slice", REFLECT, ParamType::Reflect, builtin::slice),
    variadic("urlquery", &[], ParamType::Any, |c| answer(encode::query_escape(&builtin::joined(c)))),
];

static FUNCTIONS: &[Function] = &[
    // Current line.
    fixed("__line__", &[], |c| Ok(ReflectValue::plain(Value::borrowed(c.data.line)))),
    fixed("__timestamp__", &[], |c| time(Time::from_nanos(c.data.timestamp))),
    fixed("now", &[], |c| time(Time::from_nanos(c.data.now))),
    // Text.
    fixed("ToLower", TEXT, |c| answer(text::lower(c.text(0)))),
    fixed("ToUpper", TEXT, |c| answer(text::upper(c.text(0)))),
    fixed("lower", TEXT, |c| answer(text::lower(c.text(0)))),
    fixed("upper", TEXT, |c| answer(text::upper(c.text(0)))),
    fixed("title", TEXT, |c| answer(text::title(c.text(0)))),
    fixed("Replace", &[ParamType::Text, ParamType::Text, ParamType::Text, ParamType::Int], |c| {
        let count = usize::try_from(c.int(3)).unwrap_or(usize::MAX);
        text::replace(c.text(0), c.text(1), c.text(2), count).and_then(answer)
    }),
    fixed("replace", TEXTS3, |c| text::replace(c.text(2), c.text(0), c.text(1), usize::MAX).and_then(answer)),
    fixed("Trim", TEXTS, |c| answer(text::trim(c.text(0), c.text(1), true, true))),
    fixed("TrimLeft", TEXTS, |c| answer(text::trim(c.text(0), c.text(1), true, false))),
    fixed("TrimRight", TEXTS, |c| answer(text::trim(c.text(0), c.text(1), false, true))),
    fixed("trimAll", TEXTS, |c| answer(text::trim(c.text(1), c.text(0), true, true))),
    fixed("TrimPrefix", TEXTS, |c| answer(c.text(0).strip_prefix(c.text(1)).unwrap_or(c.text(0)))),
    fixed("trimPrefix", TEXTS, |c| answer(c.text(1).strip_prefix(c.text(0)).unwrap_or(c.text(1)))),
    fixed("TrimSuffix", TEXTS, |c| answer(c.text(0).strip_suffix(c.text(1)).unwrap_or(c.text(0)))),
    fixed("trimSuffix", TEXTS, |c| answer(c.text(1).strip_suffix(c.text(0)).unwrap_or(c.text(1)))),
    fixed("TrimSpace", TEXT, |c| answer(crate::unicode::trim_space(c.text(0)))),
    fixed("trim", TEXT, |c| answer(crate::unicode::trim_space(c.text(0)))),
    fixed("trunc", INT_TEXT, |c| answer(text::trunc(c.int(0), c.text(1)))),
    fixed("substr", &[ParamType::Int, ParamType::Int, ParamType::Text], |c| {
        text::substr(c.int(0), c.int(1), c.text(2)).and_then(answer)
    }),
    fixed("alignLeft", INT_TEXT, |c| text::align(c.int(0), c.text(1), true).and_then(answer)),
    fixed("alignRight", INT_TEXT, |c| text::align(c.int(0), c.text(1), false).and_then(answer)),
    fixed("repeat", INT_TEXT, |c| text::repeat(c.text(1), c.int(0)).and_then(answer)),
    fixed("contains", TEXTS, |c| bool(memchr::memmem::find(c.text(1), c.text(0)).is_some())),
    fixed("hasPrefix", TEXTS, |c| bool(c.text(1).starts_with(c.text(0)))),
    fixed("hasSuffix", TEXTS, |c| bool(c.text(1).ends_with(c.text(0)))),
    fixed("indent", INT_TEXT, |c| text::indent(c.int(0), c.text(1), b"").and_then(answer)),
    fixed("nindent", INT_TEXT, |c| text::indent(c.int(0), c.text(1), b"\n").and_then(answer)),
    fixed("regexReplaceAll", TEXTS3, |c| {
        c.with_regex(|regex| {
            let mut out = Vec::new();
            text::bounded(regex.replace_all(c.text(1), c.text(2), MAX_VALUE_BYTES, &mut out), out).and_then(answer)
        })
    }),
    fixed("regexReplaceAllLiteral", TEXTS3, |c| {
        c.with_regex(|regex| {
            let mut out = Vec::new();
            text::bounded(regex.replace_all_literal(c.text(1), c.text(2), MAX_VALUE_BYTES, &mut out), out)
                .and_then(answer)
        })
    }),
    fixed("count", TEXTS, |c| c.with_regex(|regex| Ok(ReflectValue::plain(Value::int(regex.count(c.text(1)) as i64))))),
    // Encodings.
    fixed("urlencode", TEXT, |c| answer(encode::query_escape(c.text(0)))),
    fixed("urldecode", TEXT, |c| encode::query_unescape(c.text(0)).and_then(answer)),
    fixed("b64enc", TEXT, |c| answer(encode::base64_encode(c.text(0)))),
    fixed("b64dec", TEXT, |c| {
        let text = text::padded(c.text(0));
        match encode::base64_decode(&text) {
            Ok(bytes) => answer(bytes),
            Err(at) => answer(format!("illegal base64 data at input byte {at}").into_bytes()),
        }
    }),
    fixed("fromJson", TEXT, |c| json::decode_json(c.text(0)).map(ReflectValue::in_interface)),
    // Numbers.
    fixed("bytes", TEXT, |c| float(bytes::parse_humanize(c.field(0))? as f64)),
    fixed("duration", TEXT, |c| seconds(c.field(0))),
    fixed("duration_seconds", TEXT, |c| seconds(c.field(0))),
    fixed("int", ANY, |c| Ok(ReflectValue::plain(Value::int(to_int(c.value(0)))))),
    fixed("float64", ANY, |c| float(to_float(c.value(0)))),
    variadic("add", &[], ParamType::Any, |c| c.fold_int(0, 0, i64::wrapping_add)),
    fixed("sub", ANYS, |c| c.fold_int(to_int(c.value(0)), 1, i64::wrapping_sub)),
    variadic("mul", ANY, ParamType::Any, |c| c.fold_int(to_int(c.value(0)), 1, i64::wrapping_mul)),
    fixed("div", ANYS, |c| c.divide(i64::wrapping_div)),
    fixed("mod", ANYS, |c| c.divide(i64::wrapping_rem)),
    variadic("max", ANY, ParamType::Any, |c| c.fold_int(to_int(c.value(0)), 1, i64::max)),
    variadic("min", ANY, ParamType::Any, |c| c.fold_int(to_int(c.value(0)), 1, i64::min)),
    variadic("addf", &[], ParamType::Any, |c| c.fold_decimal(0.0, 0, Decimal::add)),
    variadic("subf", ANY, ParamType::Any, |c| c.fold_decimal(to_float(c.value(0)), 1, Decimal::sub)),
    variadic("mulf", ANY, ParamType::Any, |c| c.fold_decimal(to_float(c.value(0)), 1, Decimal::mul)),
    variadic("divf", ANY, ParamType::Any, |c| c.fold_decimal(to_float(c.value(0)), 1, Decimal::div)),
    variadic("maxf", ANY, ParamType::Any, |c| {
        c.fold_float(|a, b| if a.is_nan() || b.is_nan() { f64::NAN } else { a.max(b) })
    }),
    variadic("minf", ANY, ParamType::Any, |c| {
        c.fold_float(|a, b| if a.is_nan() || b.is_nan() { f64::NAN } else { a.min(b) })
    }),
    fixed("ceil", ANY, |c| float(to_float(c.value(0)).ceil())),
    fixed("floor", ANY, |c| float(to_float(c.value(0)).floor())),
    variadic("round", &[ParamType::Any, ParamType::Int], ParamType::Float, |c| {
        let on = match c.args.get(2).map(|a| &a.value) {
            Some(Value::Float(on)) => *on,
            _ => 0.5,
        };
        float(round(to_float(c.value(0)), c.int(1), on))
    }),
    // Choice.
    variadic("default", ANY, ParamType::Any, |c| {
        let given = c.args.get(1).filter(|given| !builtin::is_empty(&given.value, c.data));
        Ok(given.or(c.args.first()).cloned().unwrap_or(ReflectValue::NIL))
    }),
    // Time.
    fixed("date", &[ParamType::Text, ParamType::Any], |c| {
        answer(layout::format(&date::to_time(c.value(1))?.in_zone(Zone::Utc), c.text(0)))
    }),
    fixed("dateInZone", &[ParamType::Text, ParamType::Any, ParamType::Text], |c| {
        answer(layout::format(&date::to_time(c.value(1))?.in_zone(date::zone(c.text(2))?), c.text(0)))
    }),
    fixed("toDate", TEXTS, |c| date::parse(c.text(0), c.field(1), Zone::Utc).and_then(time)),
    fixed("toDateInZone", TEXTS3, |c| date::parse(c.text(0), c.field(2), date::zone(c.text(1))?).and_then(time)),
    fixed("unixToTime", TEXT, |c| unix_to_time(c.field(0)).and_then(time)),
    fixed("unixEpoch", TIME, |c| decimal_text(c.time(0).unix())),
    fixed("unixEpochMillis", TIME, |c| {
        let time = c.time(0);
        decimal_text(time.unix().wrapping_mul(1000).wrapping_add(i64::from(time.subsec_nanos()) / 1_000_000))
    }),
    fixed("unixEpochNanos", TIME, |c| decimal_text(c.time(0).unix_nanos())),
];

fn seconds<'a>(text: &[u8]) -> FunctionResult<'a> {
    let nanos = duration::parse_go(text)?;
    float((nanos / 1_000_000_000) as f64 + (nanos % 1_000_000_000) as f64 / 1e9)
}

/// Parses a Unix time in days, seconds, milliseconds, microseconds or nanoseconds. The number of
/// characters selects the unit.
fn unix_to_time(text: &[u8]) -> Result<Time, String> {
    let shown = String::from_utf8_lossy(text);
    let n = number::parse_int(text).map_err(|e| format!("unable to parse time '{shown}': {e}"))?;
    let split = |per_second: i64| {
        let nanos = n.rem_euclid(per_second) * (1_000_000_000 / per_second);
        Time::new(n.div_euclid(per_second), nanos as u32)
    };
    match text.len() {
        5 => Ok(Time::new(n * 86_400, 0)),
        10 => Ok(split(1)),
        13 => Ok(split(1000)),
        16 => Ok(split(1_000_000)),
        19 => Ok(split(1_000_000_000)),
        // Loki formats a nil error here.
        _ => Err(format!("unable to parse time '{shown}': %!w(<nil>)")),
    }
}
