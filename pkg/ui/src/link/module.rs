//! Reading of one JavaScript module.
//!
//! Rules for the sources:
//! * Imports are `import { a, b } from './path.js';` at column 0, on one or more lines.
//! * Exports are declarations of one function, class or constant at column 0. These bindings never
//!   change and imports have no cycles, so a copy of the value replaces an import.
//! * The target of `import()` is an entry, which is a file at the top of the source folder.
//! * Only an entry uses `import.meta`, or `await` outside of functions.
//! * No template literal spans lines, because indentation and comment lines are removed.
//!
//! Line breaks are kept, so that automatic semicolon insertion and trailing comments keep their
//! meaning.

use super::{is_entry, resolve};

const IMPORT_FORM: &str = "the only form of import is `import { a, b } from './path.js';` at column 0";
const LAZY_IMPORT_FORM: &str = "the target of import() is the quoted path of a file at the top of the source folder";
const EXPORT_FORM: &str = "the only form of export is `export [async] function[*]|class|const NAME` at column 0";
const DECLARATIONS: [&str; 6] = ["function ", "function* ", "async function ", "async function* ", "class ", "const "];

pub(super) struct SyntaxError {
    pub(super) line: usize,
    pub(super) reason: &'static str,
}

#[derive(Default)]
pub(super) struct Module {
    pub(super) imports: Vec<Import>,
    pub(super) exports: Vec<String>,
    /// The code without imports and the keyword `export`.
    pub(super) body: String,
    /// It uses `await` outside of functions.
    pub(super) awaits: bool,
}

pub(super) struct Import {
    pub(super) line: usize,
    pub(super) names: Vec<String>,
    pub(super) target: String,
}

pub(super) fn parse(path: &str, text: &str) -> Result<Module, SyntaxError> {
    let mut module = Module::default();
    let mut lines = code_lines(text)?.into_iter();

    while let Some((number, mut line)) = lines.next() {
        let error = |reason| SyntaxError { line: number, reason };

        if line.starts_with("import {") {
            let mut statement = line.to_owned();
            while !statement.contains('}') {
                let (_, next) = lines.next().ok_or(error(IMPORT_FORM))?;
                statement += " ";
                statement += next;
            }
            module.imports.push(parse_import(number, &statement).ok_or(error(IMPORT_FORM))?);
            continue;
        }

        if let Some(declaration) = line.strip_prefix("export ") {
            let name = declared_name(declaration).ok_or(error(EXPORT_FORM))?;
            module.exports.push(name.to_owned());
            line = declaration;
        }

        check(line, is_entry(path)).map_err(error)?;
        module.awaits |= awaits(line);
        module.body += &with_lazy_imports_from_top(path, line.trim_start()).ok_or(error(LAZY_IMPORT_FORM))?;
        module.body += "\n";
    }
    Ok(module)
}

/// Returns the lines with their numbers, except blank ones and those that are only a comment. Text
/// with a block comment at its start and code after it counts as one line.
fn code_lines(text: &str) -> Result<Vec<(usize, &str)>, SyntaxError> {
    let mut lines = Vec::new();
    let mut rest = text;
    let mut number = 1;

    while !rest.is_empty() {
        let mut after_comment = rest;
        if let Some(comment) = rest.trim_start_matches([' ', '\t']).strip_prefix("/*") {
            let Some((_, after)) = comment.split_once("*/") else {
                return Err(SyntaxError { line: number, reason: "the comment has no end" });
            };
            after_comment = after;
        }

        let (code, next) = after_comment.split_once('\n').unwrap_or((after_comment, ""));
        let line = &rest[..rest.len() - next.len()];
        if !code.trim().is_empty() && !code.trim_start().starts_with("//") {
            lines.push((number, line.trim_end()));
        }

        number += line.matches('\n').count();
        rest = next;
    }
    Ok(lines)
}

fn parse_import(line: usize, statement: &str) -> Option<Import> {
    let (names, target) = statement.strip_prefix("import {")?.strip_suffix("';")?.split_once("} from '")?;
    let names: Vec<_> = names.trim().split_terminator(',').map(|name| name.trim().to_owned()).collect();

    let is_relative = (target.starts_with("./") || target.starts_with("../")) && target.ends_with(".js");
    let are_plain = names.iter().all(|name| !name.is_empty() && name.chars().all(is_name_char));
    (is_relative && are_plain).then(|| Import { line, names, target: target.to_owned() })
}

fn declared_name(declaration: &str) -> Option<&str> {
    let rest = DECLARATIONS.iter().find_map(|keywords| declaration.strip_prefix(keywords))?;
    rest.split(|c| !is_name_char(c)).next().filter(|name| !name.is_empty())
}

/// Refuses a line that would have another meaning after linking.
fn check(line: &str, is_entry: bool) -> Result<(), &'static str> {
    let code = without_comments_and_strings(line);
    let starts_statement = |keyword: &str| {
        code.trim_start().strip_prefix(keyword).is_some_and(|rest| rest.starts_with([' ', '{', '*', '\'', '"']))
    };

    if starts_statement("import") {
        Err(IMPORT_FORM)
    } else if starts_statement("export") {
        Err(EXPORT_FORM)
    } else if !is_entry && (count_word(&code, "import.meta") > 0 || awaits(line)) {
        Err("only an entry module may use import.meta or top-level await")
    } else if code.matches('`').count() % 2 == 1 && !line.contains('/') && line.matches('`').count() % 2 == 1 {
        // After a slash, the backtick may belong to a regular expression.
        Err("a template literal must not span lines")
    } else {
        Ok(())
    }
}

fn awaits(line: &str) -> bool {
    let code = without_comments_and_strings(line);
    let is_top_level = !line.starts_with([' ', '\t']);
    is_top_level && count_word(&code, "await ") > 0 && count_word(&code, "async ") == 0
}

/// Writes the targets of `import()` relative to the top folder, where all linked files are. Returns
/// `None` if a target is no entry.
fn with_lazy_imports_from_top(path: &str, line: &str) -> Option<String> {
    let calls = count_word(&without_comments_and_strings(line), "import(");
    if calls == 0 {
        return Some(line.to_owned());
    }

    let mut out = String::new();
    let mut entries = 0;
    for (index, piece) in line.split("import(").enumerate() {
        if index == 0 {
            out += piece;
        } else if let Some(rewritten) = with_entry_from_top(path, piece) {
            out += &format!("import({rewritten}");
            entries += 1;
        } else {
            out += &format!("import({piece}");
        }
    }
    (entries >= calls).then_some(out)
}

/// Rewrites the quoted path at the start of `text`.
fn with_entry_from_top(path: &str, text: &str) -> Option<String> {
    let quote = text.chars().next().filter(|c| ['\'', '`'].contains(c))?;
    let (target, rest) = text[1..].split_once(quote)?;
    let entry = resolve(path, target)?;
    (target.starts_with('.') && is_entry(&entry)).then(|| format!("{quote}./{entry}{quote}{rest}"))
}

fn count_word(code: &str, word: &str) -> usize {
    code.match_indices(word).filter(|(at, _)| !code[..*at].ends_with(|c| is_name_char(c) || c == '.')).count()
}

/// Removes comments and the contents of strings, for checks only. A quote in a regular expression
/// hides the rest of the line.
fn without_comments_and_strings(line: &str) -> String {
    let mut code = String::new();
    let mut chars = line.chars();
    let mut quote = None;

    while let Some(c) = chars.next() {
        match (quote, c) {
            (_, '\\') => {
                chars.next();
            }
            (Some(open), _) if c != open => {}
            (None, '/') if chars.as_str().starts_with('/') => break,
            (None, '/') if chars.as_str().starts_with('*') => {
                chars = chars.as_str().split_once("*/").map_or("", |(_, after)| after).chars();
            }
            (_, '\'' | '"' | '`') => {
                quote = quote.xor(Some(c));
                code.push(c);
            }
            _ => code.push(c),
        }
    }
    code
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}
