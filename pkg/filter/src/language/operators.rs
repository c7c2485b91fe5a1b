//! `OR`, `AND` and `NOT` between terms.
//!
//! Invariant: an operator that cannot be applied stays a word, so every text is a valid filter.

use std::sync::LazyLock;

use regex::Regex;

use super::syntax::{QUOTED, Token, is_logql, list_term, parse, tokens_of, written_values};
use super::{Kind, LevelSet, Pattern, Term, fixed, search_of, without_keep_sign};
use crate::{MatchOp, escape_regex};

/// The reason for refusing a text of which [`has_stray_or`] is true.
pub const STRAY_OR: &str = "OR joins only texts, or values of one name, and takes no parentheses";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keyword {
    Or,
    And,
    Not,
}

impl Keyword {
    pub(super) fn of(text: &str) -> Option<Self> {
        let all = [("OR", Self::Or), ("AND", Self::And), ("NOT", Self::Not)];
        all.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name)).map(|(_, keyword)| keyword)
    }
}

fn is_condition(token: &Token) -> bool {
    !matches!(token.term, Term::Pattern(_))
}

/// Returns the operator of each token. In lower case they are words, except among conditions.
fn keywords_of(tokens: &[Token]) -> Vec<Option<Keyword>> {
    let is_among_conditions = tokens.iter().all(|token| is_condition(token) || Keyword::of(&token.text).is_some());
    let may_be_operator = |text: &&str| is_among_conditions || !text.contains(char::is_lowercase);

    tokens.iter().map(|token| Some(token.text.as_str()).filter(may_be_operator).and_then(Keyword::of)).collect()
}

/// Returns true if an `OR` stands between two filters that it cannot join, or within parentheses.
/// Such a text selects other lines than its writer means.
pub fn has_stray_or(text: &str) -> bool {
    static PARENTHESES: LazyLock<Regex> =
        LazyLock::new(|| fixed(&format!(r"{QUOTED}|(?:^|\s)(?<group>\([^()]+ (?:OR|AND) [^()]+\))(?:\s|$)")));

    let text = without_keep_sign(text);
    let keywords = keywords_of(&tokens_of(text));
    let [_, inner @ .., _] = &keywords[..] else { return false };
    if is_logql(text) || !inner.contains(&Some(Keyword::Or)) {
        return false;
    }

    let is_or = |term: &Term| term.value_of(Kind::Text).and_then(Keyword::of) == Some(Keyword::Or);
    let is_left = parse(text).iter().any(is_or) && search_of(text).is_none();
    is_left || PARENTHESES.captures_iter(text).any(|found| found.name("group").is_some())
}

/// Joins the words beside an `OR` to one phrase, as they are when they stand alone in the field.
fn with_phrases(tokens: &[Token]) -> Vec<Token> {
    let keywords = keywords_of(tokens);
    let is_plain = |at: usize| tokens.get(at).is_some_and(|token| token.is_word() && keywords[at].is_none());
    let is_or = |at: usize| keywords.get(at) == Some(&Some(Keyword::Or));

    let mut joined = Vec::new();
    let mut start = 0;
    while start < tokens.len() {
        let mut end = start + 1;
        while is_plain(start) && is_plain(end) {
            end += 1;
        }

        let run = &tokens[start..end];
        if run.len() > 1 && (start.checked_sub(1).is_some_and(is_or) || is_or(end)) {
            let text = run.iter().map(|token| token.text.as_str()).collect::<Vec<_>>().join(" ");
            let phrase = Pattern { ignores_case: true, ..Pattern::new(Kind::Text, &text) };
            joined.push(Token { term: Term::Pattern(phrase), text });
        } else {
            joined.extend_from_slice(run);
        }
        start = end;
    }
    joined
}

/// Applies the operators. `NOT` before text stays a word unless it follows `AND`, because logs say
/// `404 NOT FOUND`.
pub(super) fn apply(tokens: &[Token]) -> Vec<Term> {
    let tokens = with_phrases(tokens);
    let keywords = keywords_of(&tokens);

    let mut terms = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        let next = tokens.get(at + 1);
        let operand = if keywords.get(at + 1) == Some(&None) { next } else { None };
        let follows_and = at > 1 && keywords[at - 1] == Some(Keyword::And);

        match (keywords[at], operand) {
            (Some(Keyword::Or), Some(operand))
                if let Some(joined) = terms.last().and_then(|last| either(last, &operand.term)) =>
            {
                terms.pop();
                terms.push(joined);
                at += 1;
            }
            (Some(Keyword::Not), Some(operand))
                if (is_condition(operand) || follows_and) && !operand.text.starts_with(['-', '!']) =>
            {
                terms.extend(tokens_of(&format!("-{}", operand.text)).into_iter().map(|token| token.term));
                at += 1;
            }
            (Some(Keyword::And), _) if !terms.is_empty() && next.is_some() => {}
            _ => terms.push(tokens[at].term.clone()),
        }
        at += 1;
    }
    terms
}

/// Returns the term that keeps the lines of both, if the language has one.
fn either(first: &Term, second: &Term) -> Option<Term> {
    let is_text = |pattern: &Pattern| matches!(pattern.kind, Kind::Text | Kind::Regex) && !pattern.is_negated;

    match (first, second) {
        (Term::Levels(first), Term::Levels(second)) => Some(Term::Levels(LevelSet(first.0 | second.0))),
        (Term::Field { name, op, values }, Term::Field { name: other, op: other_op, values: others })
            if name == other && op.is_equality() && other_op.is_equality() =>
        {
            let written = [written_values(*op, values), written_values(*other_op, others)].concat();
            Some(list_term(name.clone(), MatchOp::Eq, &written.iter().map(String::as_str).collect::<Vec<_>>()))
        }
        (Term::Pattern(first), Term::Pattern(second)) if is_text(first) && is_text(second) => {
            let mut any_of = if first.any_of.is_empty() { vec![first.clone()] } else { first.any_of.clone() };
            any_of.push(second.clone());
            Some(Term::Pattern(any_text(any_of)))
        }
        _ => None,
    }
}

fn any_text(any_of: Vec<Pattern>) -> Pattern {
    let ignores_case = any_of.iter().all(|part| part.ignores_case);
    let regex_of = |part: &Pattern| {
        let regex = if part.kind == Kind::Regex { part.value.clone() } else { escape_regex(&part.value) };
        if part.ignores_case && !ignores_case { format!("(?i:{regex})") } else { regex }
    };

    let value = any_of.iter().map(regex_of).collect::<Vec<_>>().join("|");
    Pattern { ignores_case, any_of, ..Pattern::new(Kind::Regex, value) }
}
