//! Evaluation of template expressions: pipelines, fields, calls and argument conversion.
//!
//! Invariant: before any operation that can fail, `at` is the node that Go's executor names in its
//! error.

use std::rc::Rc;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use super::exec::{Executor, MAX_VALUE_BYTES, STEP_COST};
use super::funcs::{Function, FunctionBody, FunctionCall};
use super::method::{self, Method};
use super::node::{Command, ErrorSite, Number, Operand, OperandKind, Pipe};
use super::value::{IntKind, ParamType, ReflectValue, Value, text_member};
use super::{alert, builtin};
use crate::regex::{self, CaptureRegex};

/// Cost of compiling a regular expression.
const COMPILE_COST: u64 = 1 << 16;
/// Maximum memory of compiled regular expressions cached per template, in bytes. Further ones are
/// compiled at each use.
const MAX_REGEX_BYTES: usize = 2 << 20;
/// Cost of a new map, which takes the memory of eleven members even if it has one.
const MAP_COST: u64 = 8 * STEP_COST;

type Args<'a> = SmallVec<ReflectValue<'a>, 4>;

/// Compiled regular expression, either cached in its command or owned.
enum CompiledRegex<'a> {
    Cached(&'a Result<CaptureRegex, String>),
    Owned(Result<CaptureRegex, String>),
}

enum Callee<'a> {
    Function(&'a Function, &'a Command, bool),
    Method(&'static Method, ReflectValue<'a>),
}

impl<'a> Executor<'a, '_> {
    pub(super) fn pipeline(&mut self, dot: &ReflectValue<'a>, pipe: &'a Pipe) -> Result<ReflectValue<'a>, String> {
        self.at = Some(ErrorSite::Pipe(pipe));
        self.enter()?;
        let mut value = None;
        for command in &pipe.commands {
            value = Some(self.command(dot, command, value)?.unwrapped());
        }
        self.depth -= 1;
        let value = value.unwrap_or(ReflectValue::INVALID);
        for name in &pipe.declared {
            if pipe.assigns {
                self.assign(name, value.clone());
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn command(
        &mut self,
        dot: &ReflectValue<'a>,
        command: &'a Command,
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        self.spend(STEP_COST)?;
        let Some((first, args)) = command.operands.split_first() else { return Ok(ReflectValue::INVALID) };
        match &first.kind {
            OperandKind::Field(names) => {
                self.at = Some(ErrorSite::Operand(first));
                return self.fields(dot, dot.clone(), first, names, args, last);
            }
            OperandKind::Chain(..) => return self.chain(dot, first, args, last),
            OperandKind::Identifier(function) => {
                self.at = Some(ErrorSite::Operand(first));
                let callee = Callee::Function(function, command, true);
                return self.call(dot, callee, ErrorSite::Command(command), function.name, args, last);
            }
            OperandKind::Pipe(pipe) => {
                self.no_function(first, args, last.as_ref())?;
                return self.pipeline(dot, pipe);
            }
            OperandKind::Variable(names) => return self.variable(dot, first, names, args, last),
            _ => {}
        }
        self.at = Some(ErrorSite::Operand(first));
        self.no_function(first, args, last.as_ref())?;
        match &first.kind {
            OperandKind::Bool(b) => Ok(ReflectValue::plain(Value::Bool(*b))),
            OperandKind::Number(number) => self.ideal(number),
            OperandKind::Text(_, text) => Ok(ReflectValue::plain(Value::borrowed(text))),
            OperandKind::Nil => self.fail("nil is not a command"),
            _ => Ok(dot.clone()),
        }
    }

    fn no_function(&self, first: &Operand, args: &[Operand], last: Option<&ReflectValue<'a>>) -> Result<(), String> {
        if args.is_empty() && last.is_none() {
            return Ok(());
        }
        self.fail(format!("can't give argument to non-function {first}"))
    }

    /// Evaluates a constant without a required type.
    fn ideal(&self, number: &Number) -> Result<ReflectValue<'a>, String> {
        let text = &number.text;
        let hex =
            text.len() > 2 && text.starts_with('0') && text[1..].starts_with(['x', 'X']) && !text.contains(['p', 'P']);
        let character = text.starts_with('\'');
        match (number.float, number.int) {
            (Some(float), _) if !hex && !character && text.contains(['.', 'e', 'E', 'p', 'P']) => {
                Ok(ReflectValue::plain(Value::Float(float)))
            }
            (_, Some(int)) => Ok(ReflectValue::plain(Value::int(int))),
            _ => self.fail(format!("{text} overflows int")),
        }
    }

    fn variable(
        &mut self,
        dot: &ReflectValue<'a>,
        operand: &'a Operand,
        names: &'a [Box<str>],
        args: &'a [Operand],
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        self.at = Some(ErrorSite::Operand(operand));
        let Some((name, fields)) = names.split_first() else { return Ok(ReflectValue::INVALID) };
        let value = match self.variables.iter().rev().find(|(n, _)| *n == &**name) {
            Some((_, value)) => value.clone(),
            // The parser has checked all names, so this is the `$` of the main template.
            None => ReflectValue::plain(Value::Labels),
        };
        if fields.is_empty() {
            self.no_function(operand, args, last.as_ref())?;
            return Ok(value);
        }
        self.fields(dot, value, operand, fields, args, last)
    }

    fn chain(
        &mut self,
        dot: &ReflectValue<'a>,
        operand: &'a Operand,
        args: &'a [Operand],
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        self.at = Some(ErrorSite::Operand(operand));
        let OperandKind::Chain(of, names) = &operand.kind else { return Ok(ReflectValue::INVALID) };
        let value = self.argument_value(dot, of)?.unwrap_or(ReflectValue::INVALID);
        self.fields(dot, value, operand, names, args, last)
    }

    fn fields(
        &mut self,
        dot: &ReflectValue<'a>,
        receiver: ReflectValue<'a>,
        operand: &'a Operand,
        names: &'a [Box<str>],
        args: &'a [Operand],
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        let mut receiver = receiver;
        let Some((final_name, names)) = names.split_last() else { return Ok(receiver) };
        for name in names {
            receiver = self.field(dot, receiver, operand, name, &[], None)?;
        }
        self.field(dot, receiver, operand, final_name, args, last)
    }

    fn field(
        &mut self,
        dot: &ReflectValue<'a>,
        receiver: ReflectValue<'a>,
        operand: &'a Operand,
        name: &'a str,
        args: &'a [Operand],
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        if receiver.is_invalid() {
            return Ok(ReflectValue::INVALID);
        }
        if matches!(receiver.value, Value::Nil) {
            return self.fail(format!("nil pointer evaluating {}.{name}", receiver.type_name()));
        }
        if let Some(method) = method::find(&receiver.value, name) {
            let callee = Callee::Method(method, receiver);
            return self.call(dot, callee, ErrorSite::Operand(operand), name, args, last);
        }
        let found = match &receiver.value {
            Value::Labels => ReflectValue::plain(self.data.field(name.as_bytes())),
            Value::StringMap(map) => {
                map.get(name.as_bytes()).map_or(ReflectValue::NIL, |v| ReflectValue::in_interface(v.clone()))
            }
            Value::TextMap(map) => ReflectValue::plain(text_member(map, name.as_bytes())),
            Value::Struct(of) if let Some(value) = of.field(name) => ReflectValue::plain(value.clone()),
            _ => return self.fail(format!("can't evaluate field {name} in type {}", receiver.type_name())),
        };
        if !args.is_empty() || last.is_some() {
            return self.fail(format!("{name} is not a method but has arguments"));
        }
        Ok(found)
    }

    fn call(
        &mut self,
        dot: &ReflectValue<'a>,
        callee: Callee<'a>,
        node: ErrorSite<'a>,
        name: &'a str,
        operands: &'a [Operand],
        last: Option<ReflectValue<'a>>,
    ) -> Result<ReflectValue<'a>, String> {
        let (params, variadic) = match &callee {
            Callee::Function(function, ..) => (function.params, function.variadic),
            Callee::Method(method, _) => (method.params, None),
        };
        let count = operands.len() + usize::from(last.is_some());
        if variadic.is_some() && count < params.len() {
            let (want, got) = (params.len(), operands.len());
            return self.fail(format!("wrong number of args for {name}: want at least {want} got {got}"));
        }
        if variadic.is_none() && count != params.len() {
            return self.fail(format!("wrong number of args for {name}: want {} got {count}", params.len()));
        }
        let param = |i: usize| params.get(i).copied().or(variadic).unwrap_or(ParamType::Any);
        if let Callee::Function(Function { run: FunctionBody::ShortCircuit(on), .. }, ..) = callee {
            let mut value = ReflectValue::INVALID;
            for operand in operands {
                value = self.argument(dot, ParamType::Reflect, operand)?;
                if builtin::truth(&value.value, self.data) == *on {
                    return Ok(value);
                }
            }
            return match last {
                Some(last) => self.check(last, ParamType::Reflect),
                None => Ok(value),
            };
        }
        let mut args: Args<'a> = SmallVec::new();
        for (i, operand) in operands.iter().enumerate() {
            let arg = self.argument(dot, param(i), operand)?;
            args.push(arg);
        }
        if let Some(last) = last {
            let last = self.check(last, param(operands.len()))?;
            args.push(last);
        }
        match callee {
            Callee::Function(function, command, whole) => {
                let (command, whole) = (whole.then_some(command), operands);
                self.call_function(function, command, node, whole, &args)
            }
            Callee::Method(method, receiver) => {
                self.spend(STEP_COST)?;
                Ok(method.call(&receiver, &args))
            }
        }
    }

    fn call_function(
        &mut self,
        function: &'a Function,
        command: Option<&'a Command>,
        node: ErrorSite<'a>,
        operands: &'a [Operand],
        args: &[ReflectValue<'a>],
    ) -> Result<ReflectValue<'a>, String> {
        let FunctionBody::Plain(run) = &function.run else { return Ok(ReflectValue::INVALID) };
        let size = |value: &Value<'_>| if let Value::Text(text) = value { text.len() as u64 } else { 0 };
        self.spend(args.iter().map(|a| size(&a.value)).sum::<u64>())?;
        if self.alert.is_some() {
            for arg in args {
                self.spend(alert::argument_cost(function, &arg.value))?;
            }
        }
        let compiled;
        let regex = match (function.takes_regex(), args.first()) {
            (true, Some(ReflectValue { value: Value::Text(pattern), .. })) => {
                match self.compiled_regex(command, pattern)? {
                    CompiledRegex::Cached(regex) => Some(regex),
                    CompiledRegex::Owned(regex) => {
                        compiled = regex;
                        Some(&compiled)
                    }
                }
            }
            _ => None,
        };
        let callee = match (function.name, operands.first(), args.first()) {
            ("call", Some(operand), _) => operand.to_string(),
            ("call", None, Some(arg)) => self.shown(&arg.value),
            _ => String::new(),
        };
        let call =
            FunctionCall { args, data: self.data, alert: self.alert, printer: &self.printer, regex, callee: &callee };
        match run(&call) {
            Ok(answer) => {
                let len = size(&answer.value);
                if len > MAX_VALUE_BYTES as u64 {
                    self.at = Some(node);
                    return self.fail(format!("error calling {}: text too long", function.name));
                }
                self.spend(len + tree_cost(&answer.value))?;
                if self.alert.is_some() {
                    self.spend(alert::result_cost(function, &answer.value))?;
                }
                Ok(answer)
            }
            Err(message) => {
                self.at = Some(node);
                self.fail(format!("error calling {}: {message}", function.name))
            }
        }
    }

    /// Returns the compiled pattern. A pattern written as a literal is cached in its command. It
    /// then counts as no work, or the first line could fail where later ones pass.
    fn compiled_regex(&mut self, command: Option<&'a Command>, pattern: &[u8]) -> Result<CompiledRegex<'a>, String> {
        let written_out = |c: &&Command| matches!(c.operands.get(1), Some(Operand { kind: OperandKind::Text(..), .. }));
        let command = command.filter(written_out);
        if let Some(regex) = command.and_then(|c| c.regex.get()) {
            return Ok(CompiledRegex::Cached(regex));
        }
        let regex = regex::compile_captures(pattern);
        let bytes = regex.as_ref().map_or_else(String::len, CaptureRegex::memory);
        let before = self.template.regex_bytes.fetch_add(bytes, Ordering::Relaxed);
        match command {
            Some(command) if before.saturating_add(bytes) <= MAX_REGEX_BYTES => {
                Ok(CompiledRegex::Cached(command.regex.get_or_init(|| regex)))
            }
            _ => {
                self.template.regex_bytes.fetch_sub(bytes, Ordering::Relaxed);
                self.spend(COMPILE_COST)?;
                Ok(CompiledRegex::Owned(regex))
            }
        }
    }

    /// Evaluates an operand; returns `None` for constants.
    fn argument_value(
        &mut self,
        dot: &ReflectValue<'a>,
        operand: &'a Operand,
    ) -> Result<Option<ReflectValue<'a>>, String> {
        self.at = Some(ErrorSite::Operand(operand));
        Ok(Some(match &operand.kind {
            OperandKind::Dot => dot.clone(),
            OperandKind::Field(names) => self.fields(dot, dot.clone(), operand, names, &[], None)?,
            OperandKind::Variable(names) => self.variable(dot, operand, names, &[], None)?,
            OperandKind::Pipe(pipe) => self.pipeline(dot, pipe)?,
            OperandKind::Chain(..) => self.chain(dot, operand, &[], None)?,
            OperandKind::Identifier(function) => {
                let callee = Callee::Function(function, &EMPTY, false);
                self.call(dot, callee, ErrorSite::Operand(operand), function.name, &[], None)?
            }
            OperandKind::Nil | OperandKind::Bool(_) | OperandKind::Number(_) | OperandKind::Text(..) => {
                return Ok(None);
            }
        }))
    }

    /// Evaluates an operand as an argument of type `param_type`.
    fn argument(
        &mut self,
        dot: &ReflectValue<'a>,
        param_type: ParamType,
        operand: &'a Operand,
    ) -> Result<ReflectValue<'a>, String> {
        self.spend(STEP_COST)?;
        if let Some(value) = self.argument_value(dot, operand)? {
            return self.check(value, param_type);
        }
        let constant = match (&operand.kind, param_type) {
            (OperandKind::Nil, ParamType::Any) => ReflectValue::NIL,
            (OperandKind::Nil, ParamType::Reflect) => ReflectValue::INVALID,
            (OperandKind::Nil, _) => return self.fail(format!("cannot assign nil to {}", param_type.name())),
            (OperandKind::Bool(b), ParamType::Any | ParamType::Reflect) => ReflectValue::plain(Value::Bool(*b)),
            (OperandKind::Number(number), ParamType::Any | ParamType::Reflect) => self.ideal(number)?,
            (OperandKind::Text(_, text), ParamType::Any | ParamType::Reflect | ParamType::Text) => {
                ReflectValue::plain(Value::borrowed(text))
            }
            (OperandKind::Number(Number { float: Some(float), .. }), ParamType::Float) => {
                ReflectValue::plain(Value::Float(*float))
            }
            (OperandKind::Number(Number { int: Some(int), .. }), ParamType::Int) => {
                ReflectValue::plain(Value::int(*int))
            }
            (OperandKind::Number(Number { int: Some(int), .. }), ParamType::Duration) => {
                ReflectValue::plain(Value::Int(IntKind::Duration, *int))
            }
            (_, ParamType::Text) => return self.fail(format!("expected string; found {operand}")),
            (_, ParamType::Float) => return self.fail(format!("expected float; found {operand}")),
            (_, ParamType::Int | ParamType::Duration) => {
                return self.fail(format!("expected integer; found {operand}"));
            }
            _ => return self.fail(format!("can't handle {operand} for arg of type {}", param_type.name())),
        };
        Ok(constant)
    }

    /// Converts a value to an argument of type `param_type`.
    fn check(&self, value: ReflectValue<'a>, param_type: ParamType) -> Result<ReflectValue<'a>, String> {
        if value.is_invalid() {
            return match param_type {
                ParamType::Any => Ok(ReflectValue::NIL),
                ParamType::Reflect => Ok(value),
                _ => self.fail(format!("invalid value; expected {}", param_type.name())),
            };
        }
        match param_type {
            ParamType::Reflect => Ok(value),
            _ if param_type.takes(&value.value) => Ok(value.unwrapped()),
            _ => {
                let got = if matches!(value.value, Value::Nil) { "interface {}" } else { value.value.type_name() };
                self.fail(format!("wrong type for value; expected {}; got {got}", param_type.name()))
            }
        }
    }
}

/// Placeholder for calls without a command.
static EMPTY: Command = Command { pos: 0, operands: Vec::new(), regex: OnceLock::new() };

/// The cost of the lists and maps that a function has built. Variables can keep many of them, so
/// the fuel must bound their memory. Shared ones have been paid for.
fn tree_cost(value: &Value<'_>) -> u64 {
    let member_cost = |member: &Value<'_>| STEP_COST + tree_cost(member);
    match value {
        Value::List(items) if Rc::strong_count(items) == 1 => items.iter().map(member_cost).sum(),
        Value::StringMap(map) if Rc::strong_count(map) == 1 => MAP_COST + map.values().map(member_cost).sum::<u64>(),
        _ => 0,
    }
}
