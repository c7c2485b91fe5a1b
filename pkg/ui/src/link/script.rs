//! Linking of JavaScript modules.
//!
//! Rules for the sources:
//! * Imports are `import { a, b } from './path.js';` at column 0, on one or more lines.
//! * Exports are declarations of one function, class or constant at column 0. These bindings never
//!   change and imports have no cycles, so a copy of the value replaces an import.
//! * Only an entry module uses `import.meta`, `import()`, or `await` outside of functions. The
//!   target of `import()` is another entry, which has its own copies of all modules.
//! * No template literal spans lines, because indentation and comment lines are removed.
//!
//! Each module has its own scope and runs once, after its dependencies. Linking keeps line breaks,
//! so that automatic semicolon insertion and trailing comments keep their meaning.

use super::{ReadSource, resolve};

const IMPORT_FORM: &str = "the only form of import is `import { a, b } from './path.js';` at column 0";
const EXPORT_FORM: &str = "the only form of export is `export [async] function[*]|class|const NAME` at column 0";
const DECLARATIONS: [&str; 6] = ["function ", "function* ", "async function ", "async function* ", "class ", "const "];

/// Links an entry module and everything that it imports. The result has the entry's exports.
///
/// # Errors
/// The file and line of a cycle, a missing file or name, or an unsupported form.
pub(crate) fn script(entry: &str, read: ReadSource<'_>) -> Result<String, String> {
    let mut linker = Linker { read, linked: Vec::new(), importers: Vec::new(), out: String::new() };
    linker.add(entry, &read(entry)?)?;
    Ok(linker.out)
}

struct Linker<'a> {
    read: ReadSource<'a>,
    /// The exports of module N are in the variable `$moduleN`.
    linked: Vec<LinkedModule>,
    /// The chain of imports from the entry to the current module.
    importers: Vec<String>,
    out: String,
}

struct LinkedModule {
    path: String,
    exports: Vec<String>,
}

struct SyntaxError {
    line: usize,
    reason: &'static str,
}

#[derive(Default)]
struct Module {
    imports: Vec<Import>,
    exports: Vec<String>,
    body: String,
}

struct Import {
    line: usize,
    names: Vec<String>,
    target: String,
}

impl Linker<'_> {
    /// Appends a module after its dependencies, and returns its number.
    fn add(&mut self, path: &str, text: &str) -> Result<usize, String> {
        let is_entry = self.importers.is_empty();
        let Module { imports, exports, body } =
            parse(text, is_entry).map_err(|error| format!("{path}:{}: {}", error.line, error.reason))?;

        self.importers.push(path.to_owned());
        let bindings = imports.iter().map(|import| self.bind(path, import)).collect::<Result<String, _>>()?;
        self.importers.pop();

        let number = self.linked.len();
        let names = exports.join(", ");
        let code = if !is_entry {
            format!("const $module{number} = (() => {{\n{bindings}{body}return {{ {names} }};\n}})();\n")
        } else if exports.is_empty() {
            // Unlike a function, a block permits top-level `await`.
            format!("{{\n{bindings}{body}}}\n")
        } else {
            let scope = format!("(async () => {{\n{bindings}{body}return {{ {names} }};\n}})()");
            format!("export const {{ {names} }} = await {scope};\n")
        };

        self.out += &code;
        self.linked.push(LinkedModule { path: path.to_owned(), exports });
        Ok(number)
    }

    /// Links the target of an import, and returns the statement that replaces the import.
    fn bind(&mut self, path: &str, import: &Import) -> Result<String, String> {
        let error = |why: &str| format!("{path}:{}: {why}", import.line);
        let target = resolve(path, &import.target).ok_or_else(|| error("the path leaves the source folder"))?;
        if self.importers.contains(&target) {
            return Err(error(&format!("import cycle: {} -> {target}", self.importers.join(" -> "))));
        }

        let number = match self.linked.iter().position(|module| module.path == target) {
            Some(number) => number,
            None => {
                let text = (self.read)(&target).map_err(|why| error(&why))?;
                self.add(&target, &text)?
            }
        };

        if let Some(name) = import.names.iter().find(|name| !self.linked[number].exports.contains(name)) {
            return Err(error(&format!("{target} does not export {name}")));
        }
        Ok(format!("const {{ {} }} = $module{number};\n", import.names.join(", ")))
    }
}

fn parse(text: &str, is_entry: bool) -> Result<Module, SyntaxError> {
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

        check(line, is_entry).map_err(error)?;
        module.body += line.trim_start();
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
    let has =
        |word: &str| code.match_indices(word).any(|(at, _)| !code[..at].ends_with(|c| is_name_char(c) || c == '.'));
    let is_top_level = !line.starts_with([' ', '\t']);

    if starts_statement("import") || (!is_entry && has("import(")) {
        Err(IMPORT_FORM)
    } else if starts_statement("export") {
        Err(EXPORT_FORM)
    } else if !is_entry && (has("import.meta") || (is_top_level && has("await ") && !has("async "))) {
        Err("only an entry module may use import.meta or top-level await")
    } else if code.matches('`').count() % 2 == 1 && !line.contains('/') && line.matches('`').count() % 2 == 1 {
        // After a slash, the backtick may belong to a regular expression.
        Err("a template literal must not span lines")
    } else {
        Ok(())
    }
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
