//! Removal of the blanks and line breaks of a linked script that only serve its readers.
//!
//! Invariant: a slash or a backtick ends the work on its line. Only a parser knows whether a slash
//! begins a regular expression, and a template may hold further templates.

/// Signs that form no other token with their neighbour if the blank between them goes.
const SIGNS: &str = "=,;:?&|{}()[]";
/// Signs after which a line break cannot end a statement.
const CONTINUING_SIGNS: [char; 5] = ['{', '(', '[', ',', ';'];

/// Returns a script with the same tokens and fewer bytes.
pub(crate) fn without_blanks(script: &str) -> String {
    let mut out = String::new();
    for line in script.lines() {
        let rest = push_code(line, &mut out);
        out += rest;
        if !rest.is_empty() || !out.ends_with(CONTINUING_SIGNS) {
            out.push('\n');
        }
    }
    out
}

/// Appends the start of a line, and returns the rest that must stay as it is.
fn push_code<'a>(line: &'a str, out: &mut String) -> &'a str {
    let is_sign = |c: char| SIGNS.contains(c);
    let mut quote = None;
    let mut chars = line.char_indices();

    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some(_), '\\') => {
                out.push(c);
                out.extend(chars.next().map(|(_, escaped)| escaped));
                continue;
            }
            (Some(open), _) if c != open => {}
            (_, '\'' | '"') => quote = quote.xor(Some(c)),
            (_, '/' | '`') => return &line[at..],
            (_, ' ') if out.ends_with(is_sign) || line[at + 1..].starts_with(is_sign) => continue,
            _ => {}
        }
        out.push(c);
    }
    ""
}
