//! The conditions of a role on values that were redacted before they were stored.
//!
//! Invariant: a condition holds for a value with a mark only if it holds for every original, or if
//! it names the mark. Redaction at ingestion or in an agent therefore does not widen a role.
//! docs/reference/running.md lists the exceptions.

use regex_syntax::hir::{Class, Hir, HirKind};
use tailwater_golang::regex;
use tailwater_logql::ast::{LabelFilter, MatchOp, Matcher, Stage};
use tailwater_model::REDACTION_MARK;

use crate::redact::{Redactor, is_built_in_mark};

const SECRET_MARK: &str = "[REDACTED:secret]";

/// Stands for the text that a mark has replaced. It is a noncharacter, so no role names it.
const UNKNOWN: char = '\u{ffff}';

/// The conditions that a mark could pass although its original would not.
#[derive(Debug, Default)]
pub(crate) struct MarkGuards(Vec<Guard>);

#[derive(Debug)]
struct Guard {
    label: String,
    trusted: Trusted,
}

/// The values with marks for which the result of a condition is that of their originals.
#[derive(Debug)]
enum Trusted {
    None,
    /// The condition excludes one text, and no built-in pattern replaces anything in that.
    BuiltInMarks,
    /// Those that match with [`UNKNOWN`] in place of each mark.
    Matching(Box<regex::Matcher>),
}

impl MarkGuards {
    pub(crate) fn of_selector<'m>(matchers: impl Iterator<Item = &'m Matcher>) -> Self {
        Self(matchers.filter_map(Guard::of).collect())
    }

    /// Comparisons of numbers need no guard, because a mark makes them fail.
    pub(crate) fn of_stages(stages: &[Stage]) -> Self {
        let mut open = Vec::new();
        for stage in stages {
            if let Stage::Label(filter) = stage {
                open.push(filter);
            }
        }

        let mut guards = Vec::new();
        while let Some(filter) = open.pop() {
            match filter {
                LabelFilter::And(left, right) | LabelFilter::Or(left, right) => open.extend([&**left, &**right]),
                LabelFilter::Text(matcher) => guards.extend(Guard::of(matcher)),
                LabelFilter::Ip { name, negated: true, .. } => {
                    guards.push(Guard { label: name.clone(), trusted: Trusted::None });
                }
                _ => {}
            }
        }
        Self(guards)
    }

    /// Returns the labels that [`MarkGuards::trust`] asks for.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|guard| guard.label.as_str())
    }

    /// Returns false if labels that have passed the conditions may owe that to a mark.
    pub(crate) fn trust<'v>(&self, value_of: impl Fn(&str) -> Option<&'v str>) -> bool {
        self.0.iter().all(|guard| value_of(&guard.label).is_none_or(|value| guard.trusts(value)))
    }
}

impl Guard {
    fn of(matcher: &Matcher) -> Option<Self> {
        if !depends_on_original(matcher) {
            return None;
        }

        let text = matcher.value.to_str_lossy();
        let trusted = match matcher.op {
            MatchOp::Eq => return None,
            MatchOp::Neq if Redactor::all_built_in().redact_field_str(&matcher.name, &text) == text => {
                Trusted::BuiltInMarks
            }
            MatchOp::Re => compile_blind(&text).map_or(Trusted::None, |regex| Trusted::Matching(Box::new(regex))),
            MatchOp::Neq | MatchOp::NotRe => Trusted::None,
        };
        Some(Self { label: matcher.name.clone(), trusted })
    }

    fn trusts(&self, value: &str) -> bool {
        if !value.contains(REDACTION_MARK) {
            return true;
        }

        match &self.trusted {
            Trusted::None => false,
            // A field's name may have caused this mark, and a parser may have renamed the field.
            Trusted::BuiltInMarks => value != SECRET_MARK && marks(value).all(is_built_in_mark),
            Trusted::Matching(regex) => {
                let mut blind = String::new();
                let mut rest = value;
                for mark in marks(value) {
                    let Some((before, after)) = rest.split_once(mark) else { break };
                    blind.push_str(before);
                    blind.push(UNKNOWN);
                    rest = after;
                }
                blind.push_str(rest);
                regex.is_line_match(blind.as_bytes())
            }
        }
    }
}

/// Returns false if a matcher asks only whether its label exists, or asks for the mark itself.
pub(crate) fn depends_on_original(matcher: &Matcher) -> bool {
    let text = matcher.value.to_str_lossy();
    let is_regex = matches!(matcher.op, MatchOp::Re | MatchOp::NotRe);
    let asks_for_presence = text.is_empty() || (is_regex && (text == ".*" || text == ".+"));
    !asks_for_presence && !text.contains(REDACTION_MARK)
}

/// The marks of a value. The last one may be cut off.
fn marks(value: &str) -> impl Iterator<Item = &str> {
    value.match_indices(REDACTION_MARK).filter_map(|(start, _)| value[start..].split_inclusive(']').next())
}

/// Compiles a regular expression, if only its `.*` and `.+` can match [`UNKNOWN`].
fn compile_blind(pattern: &str) -> Option<regex::Matcher> {
    let syntax = regex::parse_syntax(&format!("(?s){pattern}")).ok()?;
    if is_blind(&syntax) { regex::compile_anchored(pattern, true).ok() } else { None }
}

fn is_blind(syntax: &Hir) -> bool {
    match syntax.kind() {
        HirKind::Repetition(run) if run.min <= 1 && run.max.is_none() && is_any_character(&run.sub) => true,
        HirKind::Class(Class::Unicode(class)) => {
            !class.iter().any(|range| (range.start()..=range.end()).contains(&UNKNOWN))
        }
        HirKind::Class(Class::Bytes(class)) => class.is_ascii(),
        kind => kind.subs().iter().all(is_blind),
    }
}

fn is_any_character(syntax: &Hir) -> bool {
    let HirKind::Class(Class::Unicode(class)) = syntax.kind() else { return false };
    matches!(class.ranges(), [range] if range.start() == '\0' && range.end() == char::MAX)
}

#[cfg(test)]
mod tests {
    use tailwater_model::{Labels, Timestamp};

    use crate::redact::Patterns;
    use crate::{Restriction, RestrictionConfig};

    const SECRET: &str = "[REDACTED:secret]";
    const ADDRESS: &str = "[REDACTED:ip]:9100";

    fn restriction(role: &RestrictionConfig) -> Restriction {
        Restriction::of_role(role, &Patterns::default()).unwrap().unwrap()
    }

    fn labels(name: &str, value: &str) -> Labels {
        Labels::from_pairs(vec![(name.into(), value.into())])
    }

    fn passes_lines(stages: &str, name: &str, value: &str) -> bool {
        let role = RestrictionConfig { lines: stages.to_owned(), ..RestrictionConfig::default() };
        restriction(&role).line_gate().unwrap().admits(&labels("app", "a"), Timestamp(0), b"x", &[(name, value)])
    }

    #[test]
    fn marks_pass_only_conditions_that_every_original_passes() {
        for (name, condition, stored, is_visible) in [
            ("secret", r#"!="yes""#, SECRET, false),
            ("secret", r#"!="true""#, SECRET, false),
            ("secret", r#"!="yes""#, "no", true),
            ("renamed", r#"!="yes""#, SECRET, false),
            ("secret", r#"!~"yes|true""#, SECRET, false),
            ("secret", r#"=~"[^y].*""#, SECRET, false),
            ("secret", r#"=~".{4,}""#, SECRET, false),
            ("secret", r#"=~".*c.*""#, SECRET, false),
            ("secret", r#"="no""#, SECRET, false),
            ("secret", r#"!="""#, SECRET, true),
            ("secret", r#"=~".+""#, SECRET, true),
            ("secret", r#"="[REDACTED:secret]""#, SECRET, true),
            ("secret", r#"=~`no|\[REDACTED:secret\]`"#, SECRET, true),
            ("host", r#"!="10.0.0.9:9100""#, ADDRESS, false),
            ("host", r#"!~`10\..*`"#, ADDRESS, false),
            ("host", r#"!="db:9100""#, ADDRESS, true),
            ("host", r#"=~"(?i)db|.+:9[0-9]+""#, ADDRESS, true),
            ("account", r#"!="DE1""#, "DE[REDACTED:iban]", false),
        ] {
            let select = vec![format!("{{{name}{condition}}}")];
            let role = restriction(&RestrictionConfig { select, ..RestrictionConfig::default() });

            assert_eq!(role.visible_labels(&labels(name, stored)).is_some(), is_visible, "{name}{condition}");
            assert_eq!(passes_lines(&format!("| {name}{condition}"), name, stored), is_visible, "| {name}{condition}");
        }
    }

    #[test]
    fn marks_pass_no_comparison_of_addresses_or_numbers() {
        for stages in [r#"| app="a" and peer != ip("10.0.0.0/8")"#, "| peer != 7"] {
            assert!(!passes_lines(stages, "peer", "[REDACTED:ip]"), "{stages}");
        }
        assert!(passes_lines(r#"| peer != ip("10.0.0.0/8")"#, "peer", "192.0.2.1"));
    }
}
