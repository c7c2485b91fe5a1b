//! Prints a syntax tree as a pattern of the `regex` crate.

use regex_syntax::hir::{Capture, Hir, HirKind, Repetition};

pub(super) fn print(hir: Hir) -> String {
    make_printable(hir).to_string()
}

/// `regex-syntax` prints `(?:a+)?` as `a+?`, which is a lazy `a+`. This makes it `a+|`. The
/// recursion is bounded by `parse::MAX_HEIGHT`.
fn make_printable(hir: Hir) -> Hir {
    match hir.into_kind() {
        HirKind::Repetition(repetition) => {
            let sub = make_printable(*repetition.sub);
            let is_optional = (repetition.min, repetition.max) == (0, Some(1));
            match (is_optional && matches!(sub.kind(), HirKind::Repetition(_)), repetition.greedy) {
                (true, true) => Hir::alternation(vec![sub, Hir::empty()]),
                (true, false) => Hir::alternation(vec![Hir::empty(), sub]),
                (false, _) => Hir::repetition(Repetition { sub: Box::new(sub), ..repetition }),
            }
        }
        HirKind::Capture(capture) => Hir::capture(Capture { sub: Box::new(make_printable(*capture.sub)), ..capture }),
        HirKind::Concat(subs) => Hir::concat(subs.into_iter().map(make_printable).collect()),
        HirKind::Alternation(subs) => Hir::alternation(subs.into_iter().map(make_printable).collect()),
        HirKind::Empty => Hir::empty(),
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Class(class) => Hir::class(class),
        HirKind::Look(look) => Hir::look(look),
    }
}
