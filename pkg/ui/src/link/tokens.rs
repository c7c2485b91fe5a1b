//! The tokens of a script, without its blanks and comments.
//!
//! A slash after a value divides, and any other begins a regular expression. So a statement must
//! not begin with one after a closing bracket.

/// The keywords that a value follows.
const OPERATOR_WORDS: [&str; 9] = ["return", "typeof", "case", "in", "of", "void", "else", "yield", "await"];

/// A word, a literal, a part of a template, or one sign.
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    /// The blanks and comments before it.
    pub(super) gap: &'a str,
    /// The number of open brackets before it.
    pub(super) depth: usize,
    /// True directly within a block, a class or an object.
    pub(super) is_in_braces: bool,
}

pub(super) fn is_word_sign(sign: char) -> bool {
    sign.is_alphanumeric() || "_$#".contains(sign)
}

/// Returns true if an operand may end with this token.
pub(super) fn ends_value(text: &str) -> bool {
    let is_regex = text.len() > 1 && text.ends_with('/');
    is_regex || text.ends_with(is_word_sign) || text.ends_with([')', ']', '}', '\'', '"', '`'])
}

pub(super) fn tokens_of(script: &str) -> Vec<Token<'_>> {
    let mut tokens: Vec<Token<'_>> = Vec::new();
    let mut open = Vec::new();
    let mut rest = script;
    loop {
        let code = after_gap(rest);
        let Some(first) = code.chars().next() else { return tokens };
        let follows_value =
            tokens.last().is_some_and(|last| ends_value(last.text) && !OPERATOR_WORDS.contains(&last.text));
        let len = match first {
            '\'' | '"' | '`' => literal_len(code, first),
            '}' if open.last() == Some(&"${") => literal_len(code, '`'),
            '/' if !follows_value => literal_len(code, '/'),
            '.' if code.starts_with("...") => "...".len(),
            _ if is_word_sign(first) => code.find(|sign| !is_word_sign(sign)).unwrap_or(code.len()),
            _ => first.len_utf8(),
        };

        let (text, after) = code.split_at(len);
        let gap = &rest[..rest.len() - code.len()];
        tokens.push(Token { text, gap, depth: open.len(), is_in_braces: open.last() == Some(&"{") });
        if ")]}".contains(first) {
            open.pop();
        }
        if "([{".contains(first) {
            open.push(text);
        } else if text.ends_with("${") {
            open.push("${");
        }
        rest = after;
    }
}

fn after_gap(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return text,
        };
        text = text[2..].split_once(end).map_or("", |(_, after)| after);
    }
}

/// Returns the length of a string, of an expression with its flags, or of a template up to a hole.
fn literal_len(code: &str, end: char) -> usize {
    let mut is_in_class = false;
    let mut signs = code.char_indices().skip(1);
    while let Some((at, sign)) = signs.next() {
        match (end, sign) {
            (_, '\\') => {
                signs.next();
            }
            ('/', '[' | ']') => is_in_class = sign == '[',
            ('/', '/') if is_in_class => {}
            ('/', '/') => return code.len() - code[at + 1..].trim_start_matches(is_word_sign).len(),
            ('`', '$') if code[at..].starts_with("${") => return at + "${".len(),
            _ if sign == end => return at + 1,
            _ => {}
        }
    }
    code.len()
}
