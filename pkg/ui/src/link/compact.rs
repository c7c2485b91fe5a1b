//! Removal of what only serves the readers of a linked script: blanks, comments, and the length of
//! names that no other module sees. Functions and classes keep theirs, for stack traces.
//!
//! Invariants:
//! * A line break stays wherever it may end a statement.
//! * A constant keeps its name if that may be a key anywhere in its module, as those of exports
//!   are.

use std::collections::BTreeMap;

use super::tokens::{Token, ends_value, is_word_sign, tokens_of};

/// The brackets around the code of a module.
const MODULE_DEPTH: usize = 2;
/// The tokens after which a word in braces may be a key.
const BEFORE_KEY: [&str; 9] = ["{", "}", ",", ";", "*", "get", "set", "async", "static"];

/// Returns a script with the same behaviour and fewer bytes.
pub(crate) fn compact(script: &str) -> String {
    let mut out = String::new();
    let mut previous = "";
    for module in tokens_of(script).chunk_by(|_, next| next.depth > 0) {
        let names = short_names(module);
        for (index, token) in module.iter().enumerate() {
            let is_last = module.get(index + 1).is_some_and(|next| [")", "]", "}"].contains(&next.text));
            if token.text == "," && is_last && ends_value(previous) {
                continue;
            }

            let is_property = previous == "." && !token.text.starts_with('#');
            out += separator(previous, token);
            out += names.get(token.text).filter(|_name| !is_property).map_or(token.text, String::as_str);
            previous = token.text;
        }
    }
    out
}

fn separator(previous: &str, token: &Token<'_>) -> &'static str {
    let may_end = ends_value(previous) || ["+", "-"].contains(&previous);
    let continues = token.text.starts_with(['.', '?', ':', ')', ']', '}']);
    if token.gap.contains('\n') && may_end && !continues {
        return "\n";
    }

    let joins_words =
        (previous.ends_with(is_word_sign) || previous.ends_with('/')) && token.text.starts_with(is_word_sign);
    let joins_signs = ['+', '-', '/'].iter().any(|sign| previous.ends_with(*sign) && token.text.starts_with(*sign));
    if !token.gap.is_empty() && (joins_words || joins_signs) { " " } else { "" }
}

/// Numbers the private members and the constants of a module.
fn short_names<'a>(module: &[Token<'a>]) -> BTreeMap<&'a str, String> {
    let pairs = module.iter().zip(module.iter().skip(1));
    let keys = pairs.clone().filter(|(before, token)| token.is_in_braces && BEFORE_KEY.contains(&before.text));
    let keys: Vec<_> = keys.map(|(_, token)| token.text).collect();

    let mut members = BTreeMap::new();
    let mut constants = BTreeMap::new();
    for (before, token) in pairs {
        let is_constant = before.text == "const" && token.depth == MODULE_DEPTH && token.text.starts_with(is_word_sign);
        if token.text.starts_with('#') {
            let name = format!("#${}", members.len());
            members.entry(token.text).or_insert(name);
        } else if is_constant && !keys.contains(&token.text) {
            constants.insert(token.text, format!("${}", constants.len()));
        }
    }
    members.append(&mut constants);
    members
}
