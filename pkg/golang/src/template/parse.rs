//! Parser of Go's template language.
//!
//! Invariants: error texts and the lines they name are Go's. Nesting is bounded by [`MAX_NESTING`],
//! so that parsing, executing and dropping a template cannot exhaust the stack.

use std::sync::OnceLock;

use super::funcs::{self, Function};
use super::lex::{Lexer, Token, TokenKind, constant, is_space};
use super::node::{Branch, Command, Node, Number, Operand, OperandKind, Pipe, Pos, TemplateCall};
use crate::quote::{Unescaped, quote, unquote, unquote_char};

/// Maximum nesting of actions and parentheses.
const MAX_NESTING: u32 = 100;

/// Named list of nodes.
#[derive(Debug)]
pub(super) struct Tree {
    pub(super) name: Box<[u8]>,
    pub(super) list: Vec<Node>,
}

/// Action that ended a list.
enum ListEnd {
    End,
    Else,
}

impl std::fmt::Display for ListEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::End => "{{end}}",
            Self::Else => "{{else}}",
        })
    }
}

enum ListItem {
    Node(Node),
    End(ListEnd),
}

struct Parser<'t> {
    name: &'t str,
    functions: funcs::Lookup,
    lexer: Lexer<'t>,
    /// Tokens for backing up. As in Go, slot 0 is the latest from the lexer.
    tokens: [Token; 3],
    peeked: usize,
    variables: Vec<Box<str>>,
    action_line: usize,
    range_depth: u32,
    nesting: u32,
    trees: Vec<Tree>,
}

/// Parses a template and the templates it defines; the main one is last. The error is Go's text
/// without the prefix `template: `. The main one may use `variables` without declaring them.
pub(super) fn parse(
    name: &str,
    text: &[u8],
    functions: funcs::Lookup,
    variables: &[&str],
) -> Result<Vec<Tree>, String> {
    let none = Token { kind: TokenKind::Eof, pos: 0, text: Box::default(), line: 1 };
    let mut parser = Parser {
        name,
        functions,
        lexer: Lexer::new(text),
        tokens: [none.clone(), none.clone(), none],
        peeked: 0,
        variables: ["$"].iter().chain(variables).map(|&name| name.into()).collect(),
        action_line: 0,
        range_depth: 0,
        nesting: 0,
        trees: Vec::new(),
    };
    let mut list = Vec::new();
    while parser.peek().kind != TokenKind::Eof {
        if parser.peek().kind == TokenKind::LeftDelim {
            let delim = parser.next();
            if parser.next_non_space().kind == TokenKind::Define {
                parser.definition()?;
                continue;
            }
            parser.backup2(delim);
        }
        match parser.text_or_action()? {
            ListItem::Node(node) => list.push(node),
            ListItem::End(ended) => return parser.fail(format!("unexpected {ended}")),
        }
    }
    parser.add(name.as_bytes().into(), list)?;
    // A definition inside may have created the main tree, which is then not the last.
    if let Some(at) = parser.trees.iter().position(|t| *t.name == *name.as_bytes()) {
        let last = parser.trees.len() - 1;
        parser.trees.swap(at, last);
    }
    Ok(parser.trees)
}

fn is_empty(list: &[Node]) -> bool {
    list.iter().all(|node| matches!(node, Node::Text(text) if text.iter().all(|&b| is_space(b))))
}

impl Parser<'_> {
    fn next(&mut self) -> Token {
        if self.peeked > 0 {
            self.peeked -= 1;
        } else {
            self.tokens[0] = self.lexer.next_token();
        }
        self.tokens[self.peeked].clone()
    }

    fn backup(&mut self) {
        self.peeked += 1;
    }

    fn backup2(&mut self, second: Token) {
        self.tokens[1] = second;
        self.peeked = 2;
    }

    fn backup3(&mut self, third: Token, second: Token) {
        self.tokens[1] = second;
        self.tokens[2] = third;
        self.peeked = 3;
    }

    fn peek(&mut self) -> &Token {
        if self.peeked == 0 {
            self.peeked = 1;
            self.tokens[0] = self.lexer.next_token();
        }
        &self.tokens[self.peeked - 1]
    }

    fn next_non_space(&mut self) -> Token {
        loop {
            let token = self.next();
            if token.kind != TokenKind::Space {
                return token;
            }
        }
    }

    fn peek_non_space(&mut self) -> &Token {
        self.next_non_space();
        self.backup();
        &self.tokens[self.peeked - 1]
    }

    fn fail<T>(&self, message: impl std::fmt::Display) -> Result<T, String> {
        Err(format!("{}:{}: {message}", self.name, self.tokens[0].line))
    }

    fn unexpected<T>(&self, token: &Token, context: &str) -> Result<T, String> {
        if token.kind != TokenKind::Error {
            return self.fail(format!("unexpected {token} in {context}"));
        }
        let mut extra = String::new();
        if self.action_line != 0 && self.action_line != token.line {
            extra = format!(" in action started at {}:{}", self.name, self.action_line);
            if token.text.ends_with(b" action") {
                extra.replace_range(..10, "");
            }
        }
        self.fail(format!("{token}{extra}"))
    }

    fn expect(&mut self, kind: TokenKind, context: &str) -> Result<Token, String> {
        let token = self.next_non_space();
        if token.kind == kind { Ok(token) } else { self.unexpected(&token, context) }
    }

    fn add(&mut self, name: Box<[u8]>, list: Vec<Node>) -> Result<(), String> {
        match self.trees.iter_mut().find(|t| t.name == name) {
            None => self.trees.push(Tree { name, list }),
            Some(tree) if is_empty(&tree.list) => tree.list = list,
            Some(_) if is_empty(&list) => {}
            Some(_) => return self.fail(format!("template: multiple definition of template {}", quote(&name))),
        }
        Ok(())
    }

    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.nesting == MAX_NESTING {
            return self.fail("template nests too deeply");
        }
        self.nesting += 1;
        let result = inner(self);
        self.nesting -= 1;
        result
    }

    fn definition(&mut self) -> Result<(), String> {
        const CONTEXT: &str = "define clause";
        let token = self.next_non_space();
        if !matches!(token.kind, TokenKind::Quoted | TokenKind::RawText) {
            return self.unexpected(&token, CONTEXT);
        }
        let name = self.unquote(&token)?;
        self.expect(TokenKind::RightDelim, CONTEXT)?;
        self.body(name, CONTEXT)
    }

    /// Parses the list of a `define` or `block`, which sees no outer variables.
    fn body(&mut self, name: Box<[u8]>, context: &str) -> Result<(), String> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".into()]);
        let state = (std::mem::take(&mut self.range_depth), std::mem::take(&mut self.action_line));
        let (list, ended) = self.node_list()?;
        if !matches!(ended, ListEnd::End) {
            return self.fail(format!("unexpected {ended} in {context}"));
        }
        self.add(name, list)?;
        self.variables = variables;
        (self.range_depth, self.action_line) = state;
        Ok(())
    }

    fn unquote(&self, token: &Token) -> Result<Box<[u8]>, String> {
        match unquote(&token.text) {
            Some(text) => Ok(text.into()),
            None => self.fail("invalid syntax"),
        }
    }

    fn node_list(&mut self) -> Result<(Vec<Node>, ListEnd), String> {
        let mut list = Vec::new();
        while self.peek_non_space().kind != TokenKind::Eof {
            match self.text_or_action()? {
                ListItem::Node(node) => list.push(node),
                ListItem::End(ended) => return Ok((list, ended)),
            }
        }
        self.fail("unexpected EOF")
    }

    fn text_or_action(&mut self) -> Result<ListItem, String> {
        let token = self.next_non_space();
        match token.kind {
            TokenKind::Text => Ok(ListItem::Node(Node::Text(token.text))),
            TokenKind::LeftDelim => {
                self.action_line = token.line;
                let step = self.nested(Self::action);
                self.action_line = 0;
                step
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> Result<ListItem, String> {
        let token = self.next_non_space();
        Ok(ListItem::Node(match token.kind {
            TokenKind::Block => self.block()?,
            TokenKind::Break => {
                self.loop_control("{{break}}")?;
                Node::Break
            }
            TokenKind::Continue => {
                self.loop_control("{{continue}}")?;
                Node::Continue
            }
            TokenKind::Else => {
                if !matches!(self.peek_non_space().kind, TokenKind::If | TokenKind::With) {
                    self.expect(TokenKind::RightDelim, "else")?;
                }
                return Ok(ListItem::End(ListEnd::Else));
            }
            TokenKind::End => {
                self.expect(TokenKind::RightDelim, "end")?;
                return Ok(ListItem::End(ListEnd::End));
            }
            TokenKind::If => Node::If(self.control("if")?),
            TokenKind::Range => Node::Range(self.control("range")?),
            TokenKind::With => Node::With(self.control("with")?),
            TokenKind::Template => {
                let name = self.next_non_space();
                let pos = name.pos;
                let name = self.template_name(&name, "template clause")?;
                let pipe = if self.next_non_space().kind == TokenKind::RightDelim {
                    None
                } else {
                    self.backup();
                    Some(self.pipeline("template clause", TokenKind::RightDelim)?)
                };
                Node::Template(TemplateCall { pos: pos as Pos, name, pipe })
            }
            _ => {
                self.backup();
                Node::Action(self.pipeline("command", TokenKind::RightDelim)?)
            }
        }))
    }

    fn loop_control(&mut self, word: &str) -> Result<(), String> {
        let token = self.next_non_space();
        if token.kind != TokenKind::RightDelim {
            return self.unexpected(&token, word);
        }
        if self.range_depth == 0 {
            return self.fail(format!("{word} outside {{{{range}}}}"));
        }
        Ok(())
    }

    fn template_name(&self, token: &Token, context: &str) -> Result<Box<[u8]>, String> {
        match token.kind {
            TokenKind::Quoted | TokenKind::RawText => self.unquote(token),
            _ => self.unexpected(token, context),
        }
    }

    fn block(&mut self) -> Result<Node, String> {
        const CONTEXT: &str = "block clause";
        let token = self.next_non_space();
        let name = self.template_name(&token, CONTEXT)?;
        let pipe = self.pipeline(CONTEXT, TokenKind::RightDelim)?;
        self.body(name.clone(), CONTEXT)?;
        Ok(Node::Template(TemplateCall { pos: token.pos as Pos, name, pipe: Some(pipe) }))
    }

    fn control(&mut self, context: &str) -> Result<Box<Branch>, String> {
        let outer = self.variables.len();
        let pipe = self.pipeline(context, TokenKind::RightDelim)?;
        let ranges = u32::from(context == "range");
        self.range_depth += ranges;
        let (list, ended) = self.node_list()?;
        self.range_depth -= ranges;
        let mut otherwise = None;
        if matches!(ended, ListEnd::Else) {
            let next = self.peek().kind;
            otherwise = Some(match (context, next) {
                ("if", TokenKind::If) => {
                    self.next();
                    vec![Node::If(self.nested(|p| p.control("if"))?)]
                }
                ("with", TokenKind::With) => {
                    self.next();
                    vec![Node::With(self.nested(|p| p.control("with"))?)]
                }
                _ => {
                    let (list, ended) = self.node_list()?;
                    if !matches!(ended, ListEnd::End) {
                        return self.fail(format!("expected end; found {ended}"));
                    }
                    list
                }
            });
        }
        self.variables.truncate(outer);
        Ok(Box::new(Branch { pos: pipe.pos, pipe, list, otherwise }))
    }

    fn pipeline(&mut self, context: &str, end: TokenKind) -> Result<Pipe, String> {
        let pos = self.peek_non_space().pos as Pos;
        let mut pipe = Pipe { pos, assigns: false, declared: Vec::new(), commands: Vec::new() };
        self.declarations(&mut pipe, context)?;
        loop {
            let token = self.next_non_space();
            match token.kind {
                kind if kind == end => break,
                TokenKind::Bool
                | TokenKind::CharConstant
                | TokenKind::Dot
                | TokenKind::Field
                | TokenKind::Identifier
                | TokenKind::Number
                | TokenKind::Nil
                | TokenKind::RawText
                | TokenKind::Quoted
                | TokenKind::Variable
                | TokenKind::LeftParen => {
                    self.backup();
                    let command = self.command()?;
                    pipe.commands.push(command);
                }
                _ => return self.unexpected(&token, context),
            }
        }
        if pipe.commands.is_empty() {
            return self.fail(format!("missing value for {context}"));
        }
        for (i, command) in pipe.commands.iter().enumerate().skip(1) {
            if matches!(
                command.operands[0].kind,
                OperandKind::Bool(_)
                    | OperandKind::Dot
                    | OperandKind::Nil
                    | OperandKind::Number(_)
                    | OperandKind::Text(..)
            ) {
                return self.fail(format!("non executable command in pipeline stage {}", i + 1));
            }
        }
        Ok(pipe)
    }

    /// Parses an optional `$a, $b :=` at the start of a pipeline.
    fn declarations(&mut self, pipe: &mut Pipe, context: &str) -> Result<(), String> {
        while self.peek_non_space().kind == TokenKind::Variable {
            let variable = self.next_non_space();
            let after = self.peek().clone();
            let next = self.peek_non_space().clone();
            let comma = next.kind == TokenKind::Char && *next.text == *b",";
            if !comma && !matches!(next.kind, TokenKind::Assign | TokenKind::Declare) {
                if after.kind == TokenKind::Space {
                    self.backup3(variable, after);
                } else {
                    self.backup2(variable);
                }
                return Ok(());
            }
            self.next_non_space();
            let name: Box<str> = String::from_utf8_lossy(&variable.text).into();
            pipe.declared.push(name.clone());
            self.variables.push(name);
            if !comma {
                pipe.assigns = next.kind == TokenKind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.declared.len() >= 2 {
                return self.fail(format!("too many declarations in {context}"));
            }
            if !matches!(
                self.peek_non_space().kind,
                TokenKind::Variable | TokenKind::RightDelim | TokenKind::RightParen
            ) {
                return self.fail("range can only initialize variables");
            }
        }
        Ok(())
    }

    fn command(&mut self) -> Result<Command, String> {
        let pos = self.peek_non_space().pos as Pos;
        let mut operands = Vec::new();
        loop {
            self.peek_non_space();
            if let Some(operand) = self.operand()? {
                operands.push(operand);
            }
            let token = self.next();
            match token.kind {
                TokenKind::Space => {}
                TokenKind::RightDelim | TokenKind::RightParen => {
                    self.backup();
                    break;
                }
                TokenKind::Pipe => break,
                _ => return self.unexpected(&token, "operand"),
            }
        }
        if operands.is_empty() {
            return self.fail("empty command");
        }
        Ok(Command { pos, operands, regex: OnceLock::new() })
    }

    fn operand(&mut self) -> Result<Option<Operand>, String> {
        let Some(term) = self.term()? else { return Ok(None) };
        if self.peek().kind != TokenKind::Field {
            return Ok(Some(term));
        }
        let pos = self.peek().pos as Pos;
        let mut fields = Vec::new();
        while self.peek().kind == TokenKind::Field {
            fields.push(field_name(&self.next().text));
        }
        let kind = match term.kind {
            OperandKind::Field(mut names) => {
                names.append(&mut fields);
                OperandKind::Field(names)
            }
            OperandKind::Variable(mut names) => {
                names.append(&mut fields);
                OperandKind::Variable(names)
            }
            OperandKind::Bool(_)
            | OperandKind::Text(..)
            | OperandKind::Number(_)
            | OperandKind::Nil
            | OperandKind::Dot => {
                return self.fail(format!("unexpected . after term {}", quote(&term.to_string())));
            }
            _ => OperandKind::Chain(Box::new(term), fields),
        };
        Ok(Some(Operand { pos, kind }))
    }

    fn term(&mut self) -> Result<Option<Operand>, String> {
        let token = self.next_non_space();
        let kind = match token.kind {
            TokenKind::Identifier => OperandKind::Identifier(self.function(&token)?),
            TokenKind::Dot => OperandKind::Dot,
            TokenKind::Nil => OperandKind::Nil,
            TokenKind::Variable => {
                let name: Box<str> = String::from_utf8_lossy(&token.text).into();
                if !self.variables.contains(&name) {
                    return self.fail(format!("undefined variable {}", quote(&token.text)));
                }
                OperandKind::Variable(vec![name])
            }
            TokenKind::Field => OperandKind::Field(vec![field_name(&token.text)]),
            TokenKind::Bool => OperandKind::Bool(*token.text == *b"true"),
            TokenKind::Number => match constant(&token.text) {
                Ok(c) => OperandKind::Number(Number {
                    text: String::from_utf8_lossy(&token.text).into(),
                    int: c.int,
                    float: c.float,
                }),
                Err(message) => return self.fail(message),
            },
            TokenKind::CharConstant => OperandKind::Number(self.character(&token)?),
            TokenKind::LeftParen => OperandKind::Pipe(Box::new(
                self.nested(|p| p.pipeline("parenthesized pipeline", TokenKind::RightParen))?,
            )),
            TokenKind::Quoted | TokenKind::RawText => {
                let text = self.unquote(&token)?;
                OperandKind::Text(token.text, text)
            }
            _ => {
                self.backup();
                return Ok(None);
            }
        };
        Ok(Some(Operand { pos: token.pos as Pos, kind }))
    }

    fn function(&self, token: &Token) -> Result<&'static Function, String> {
        match std::str::from_utf8(&token.text).ok().and_then(self.functions) {
            Some(function) => Ok(function),
            None => self.fail(format!("function {} not defined", quote(&token.text))),
        }
    }

    fn character(&self, token: &Token) -> Result<Number, String> {
        let Some((unescaped, len)) = unquote_char(token.text.get(1..).unwrap_or_default(), b'\'') else {
            return self.fail("invalid syntax");
        };
        if token.text.get(1 + len..) != Some(b"'") {
            return self.fail(format!("malformed character constant: {}", String::from_utf8_lossy(&token.text)));
        }
        let code = match unescaped {
            Unescaped::Rune(c) => u32::from(c),
            Unescaped::Byte(b) => u32::from(b),
        };
        Ok(Number {
            text: String::from_utf8_lossy(&token.text).into(),
            int: Some(i64::from(code)),
            float: Some(f64::from(code)),
        })
    }
}

fn field_name(text: &[u8]) -> Box<str> {
    String::from_utf8_lossy(text.get(1..).unwrap_or_default()).into()
}
