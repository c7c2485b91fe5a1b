//! Tests that both grammars describe the same language, and that limits protect the parser.

use proptest::prelude::*;

use super::parser::{BuildError, MAX_DEPTH, build};
use super::token::{Token, TokenKind, TokenValue};
use super::{MAX_NESTING, MAX_QUERY_BYTES, expected, lexer, parse};
use crate::ast::Expr;

/// Creates a token whose value passes every check: as regular expression, `regexp` and `pattern`.
fn token(kind: TokenKind) -> Token<'static> {
    let (text, value) = match kind {
        TokenKind::Identifier => ("a", TokenValue::None),
        TokenKind::Number => ("1", TokenValue::None),
        TokenKind::String => ("", TokenValue::Text(b"(?P<a>x)".to_vec())),
        TokenKind::Duration | TokenKind::Range => ("", TokenValue::Nanos(1)),
        TokenKind::Bytes => ("", TokenValue::Size(1)),
        _ => ("", TokenValue::None),
    };
    Token { kind, text, value, line: 1, col: 1, fault: None }
}

fn sentence(kinds: &[TokenKind]) -> Vec<Token<'static>> {
    kinds.iter().copied().chain([TokenKind::End]).map(token).collect()
}

/// Checks that both grammars agree on a sentence.
fn agree(kinds: &[TokenKind]) -> Result<(), TestCaseError> {
    let tokens = sentence(kinds);
    let explained = expected::explain("", &tokens);
    let built = build(&tokens).map(|_| ());
    let names: Vec<_> = kinds.iter().map(|kind| kind.name()).collect();
    prop_assert_eq!(explained.is_ok(), built != Err(BuildError::Wrong), "{}: {:?}", names.join(" "), explained);
    Ok(())
}

fn kind() -> impl Strategy<Value = TokenKind> {
    prop::sample::select(TokenKind::ALL[1..].to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn grammars_accept_the_same_sentences(choices in prop::collection::vec(any::<u8>(), 0..60)) {
        agree(&expected::walk(&choices))?;
    }

    #[test]
    fn grammars_refuse_the_same_sentences(
        choices in prop::collection::vec(any::<u8>(), 0..60),
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0..3_u8, kind()), 1..4),
    ) {
        let mut kinds = expected::walk(&choices);
        for (at, edit, kind) in edits {
            match edit {
                0 => kinds.insert(at.index(kinds.len() + 1), kind),
                1 if !kinds.is_empty() => { kinds.remove(at.index(kinds.len())); }
                _ if !kinds.is_empty() => { let at = at.index(kinds.len()); kinds[at] = kind; }
                _ => {}
            }
        }
        agree(&kinds)?;
    }

    #[test]
    fn parser_never_panics_on_text(text in any::<String>()) {
        let _ = parse(&text);
    }

    #[test]
    fn parser_never_panics_on_tokens(words in prop::collection::vec(word(), 0..40)) {
        let text = words.concat();
        match parse(&text) {
            Ok(expr) => {
                let printed = expr.to_string();
                // Expressions whose text cannot be parsed again: see `print`.
                let odd = !text.is_ascii()
                    || text.contains('\'') || printed.contains("Inf") || printed.contains("NaN");
                prop_assert!(odd || parse(&printed).is_ok(), "{printed}");
            }
            // Every refusal has a specific text, because the grammars never disagree.
            Err(e) => prop_assert_ne!(e.to_string(), "parse error : syntax error"),
        }
    }
}

fn word() -> impl Strategy<Value = String> {
    let words = [
        "{",
        "}",
        "{a=\"b\"}",
        "(",
        ")",
        "[5m]",
        "[1",
        "|",
        "|=",
        "!=",
        "=~",
        "=",
        "==",
        ">",
        "or",
        "and",
        "by",
        "on",
        "sum(",
        "rate(",
        "rate({a=\"b\"}[5m])",
        "topk(2,",
        "json",
        "logfmt",
        "--strict",
        "unwrap",
        "offset",
        "x",
        "y",
        "\"s\"",
        "`(`",
        "\"",
        "`",
        "'c'",
        "5",
        "5m",
        "5KB",
        "1e",
        "-",
        "+",
        "^",
        "ip(",
        ",",
        "#",
        "/*",
        "*/",
        "//",
        "\n",
        " ",
        "\t",
        "\0",
        "é",
        "bool",
        "group_left",
        "ignoring",
        "vector(1)",
        "label_format",
        "drop",
        "pattern \"<a>\"",
        "regexp \"(?P<x>.)\"",
    ];
    (prop::sample::select(words.to_vec()), prop::bool::ANY)
        .prop_map(|(w, space)| if space { format!("{w} ") } else { w.into() })
}

fn refusal(query: &str) -> String {
    parse(query).expect_err("the query is refused").to_string()
}

#[test]
fn query_length_is_limited() {
    let query = |len: usize| format!("{{a=\"{}\"}}", "x".repeat(len - 6));
    assert!(parse(&query(MAX_QUERY_BYTES - 1)).is_ok());
    assert_eq!(refusal(&query(MAX_QUERY_BYTES)), "parse error : input size too long (131072 > 131072)");
    assert_eq!(refusal(&query(1_000_000)), "parse error : input size too long (1000000 > 131072)");
}

#[test]
fn nesting_is_limited() {
    let nested = |depth: usize| format!("{}1{}", "(".repeat(depth), ")".repeat(depth));
    assert!(parse(&nested(MAX_NESTING)).is_ok());
    let told = "parse error at line 1, col 129: nested too deeply: more than 128 parentheses in each other";
    assert_eq!(refusal(&nested(MAX_NESTING + 1)), told);
    assert_eq!(refusal(&nested(10_000)), told);
    // Syntax errors take precedence.
    assert_eq!(refusal(&"(".repeat(10_000)), "parse error at line 1, col 10001: syntax error: unexpected $end");
}

#[test]
fn maximum_nesting_fits_the_stack() {
    let depth = MAX_NESTING - 2;
    for (open, middle, close) in [
        ("(", "vector(1)", ")"),
        ("sum(", "vector(1)", ")"),
        ("sum by (a) (", "vector(1)", ")"),
        ("label_replace(", "vector(1)", ",\"\",\"\",\"\",\"\")"),
        ("(vector(1) + ", "vector(1)", ")"),
        ("(vector(1) ^ on (a) group_left () ", "vector(1)", ")"),
    ] {
        let query = format!("{}{middle}{}", open.repeat(depth), close.repeat(depth));
        let expr = parse(&query).unwrap_or_else(|e| panic!("{open}: {e}"));
        assert_eq!(parse(&expr.to_string()), Ok(expr));
    }
    for (open, close) in [("(", ")"), ("(b=\"c\" or ", ")")] {
        let query = format!("{{a=\"b\"}} | {}a=\"b\"{}", open.repeat(depth), close.repeat(depth));
        let expr = parse(&query).unwrap_or_else(|e| panic!("{open}: {e}"));
        assert_eq!(parse(&expr.to_string()), Ok(expr));
    }
    let ranges = format!("rate{}{{a=\"b\"}}[5m]{}", "(".repeat(depth), ")".repeat(depth));
    assert!(parse(&ranges).is_ok());
}

#[test]
fn operator_chains_are_limited_by_tree_depth() {
    let filter = |operator: &str, count: u32| {
        format!("{{a=\"b\"}} | a=1{}", format!("{operator}a=1").repeat(count as usize - 1))
    };
    for operator in [" or ", " and ", " , ", " "] {
        let expr = parse(&filter(operator, MAX_DEPTH)).unwrap_or_else(|e| panic!("{operator}: {e}"));
        // Cloning, comparing, printing and dropping are recursive.
        let printed = expr.to_string();
        assert!(printed.len() > 4 * MAX_DEPTH as usize, "{operator}");
        assert_eq!(expr.clone(), expr);
        let longest = (MAX_QUERY_BYTES - 20) / (operator.len() + 3);
        for count in [MAX_DEPTH + 1, longest as u32] {
            let printed = parse(&filter(operator, count)).unwrap().to_string();
            assert_eq!(printed.matches("a==1").count(), count as usize, "{operator}");
        }
    }
    assert!(parse(&filter(" or a=2 and ", 3 * MAX_DEPTH)).is_ok());
    let chain =
        |operator: &str, count: u32| format!("vector(1){}", format!("{operator}vector(1)").repeat(count as usize - 1));
    for operator in ["+", "^", " or "] {
        let expr = parse(&chain(operator, MAX_DEPTH)).unwrap_or_else(|e| panic!("{operator}: {e}"));
        assert!(crate::pretty(&expr).lines().count() > MAX_DEPTH as usize, "{operator}");
        assert!(refusal(&chain(operator, MAX_DEPTH + 1)).contains("nested too deeply"), "{operator}");
        assert!(refusal(&chain(operator, 10_000)).contains("nested too deeply"), "{operator}");
    }
}

#[test]
fn flat_lists_are_limited_only_by_length() {
    let sum = format!("1{}", "+1".repeat(60_000));
    assert_eq!(parse(&sum).map(|e| e.to_string()), Ok("60001".to_owned()));
    let power = format!("1{}", "^1".repeat(60_000));
    assert_eq!(parse(&power).map(|e| e.to_string()), Ok("1".to_owned()));
    let stages = format!("{{a=\"b\"}}{}", "|=\"\"".repeat(30_000));
    assert!(matches!(parse(&stages), Ok(Expr::Log(log)) if log.stages.len() == 30_000));
    let operands = format!("{{a=\"b\"}} |= \"\"{}", " or \"\"".repeat(20_000));
    assert!(parse(&operands).is_ok());
    let labels = format!("sum by (a{}) (vector(1))", ",a".repeat(60_000));
    assert!(parse(&labels).is_ok());
}

#[test]
fn lookahead_work_is_linear() {
    for piece in [".1", "-", "1m.", "sum ", "[", "\"", "0x", "1e", "/*"] {
        let query = piece.repeat((MAX_QUERY_BYTES - 1) / piece.len());
        assert!(parse(&query).is_err(), "{piece}");
    }
}

#[test]
fn regexes_per_query_are_limited() {
    let most = 100;
    let told = "parse error : too many regular expressions and templates: they would take more than 200 MiB; use fewer or simpler ones";
    for (start, one) in [
        ("{a=\"b\"}", "|~ \"x.{20}\" "),
        ("{a=\"b\"} !~ \"x.{20}\" ", "or \"x.{20}\" "),
        ("{a=\"b\"}", "| regexp \"(?P<a>x.{20})\" "),
        ("{a=\"b\"}", "| a =~ \"x.{20}\" "),
        ("{a=\"b\"}", "| keep a !~ \"x.{20}\" "),
        ("{a=\"b\"}", "| line_format \"x.{20}\" "),
        ("{a=\"b\"}", "| label_format a=\"x.{20}\" "),
    ] {
        let already = usize::from(start.contains("!~"));
        let query = |count: usize| format!("{start}{}", one.repeat(count - already));
        assert!(parse(&query(most)).is_ok(), "{one}");
        assert_eq!(refusal(&query(most + 1)), told, "{one}");
    }
    let selector = |count: usize| format!("{{a=\"b\"{}}}", ", a=~\"x.{20}\"".repeat(count));
    assert!(parse(&selector(most)).is_ok());
    assert_eq!(refusal(&selector(most + 1)), told);
    // Other errors take precedence.
    assert!(refusal(&format!("{}}}", selector(most + 1))).ends_with("unexpected }"));
}

#[test]
fn hundreds_of_small_regexes_compile_and_travel() {
    let operands: Vec<_> = (0..900).map(|number| format!("a=~`(?i).*word{number}.*`")).collect();
    let text = format!(r#"{{job="x"}} | json | {}"#, operands.join(" or "));
    let query = crate::LogQuery::parse(&text).unwrap();
    assert!(crate::parse_log(&text).unwrap().regex_memory() > 8 << 20);
    assert_eq!(crate::LogQuery::from_bytes(&query.to_bytes()).unwrap().canonical(), query.canonical());
}

#[test]
fn token_list_ends_once() {
    for query in ["", "{a=\"b\"}", "{a=\"b", "rate({a=\"b\"}[", "\"\\400\" {"] {
        let tokens = lexer::tokens(query);
        let ends = tokens.iter().filter(|token| token.kind == TokenKind::End).count();
        assert_eq!((ends, tokens.last().map(|token| token.kind)), (1, Some(TokenKind::End)), "{query}");
    }
}

#[test]
fn stages_follow_parentheses_and_comments() {
    for (query, expected) in [
        (r#" {a="b"} | size > 1234B "#, r#"{a="b"} | size > 1234B | json"#),
        (r#"(( {a="b"} | (x="1" or y=")") ))"#, r#"{a="b"} | (x="1" or y=")") | json"#),
        ("({a=\"b\"} # why)\n) # (so)", "{a=\"b\"} # why)\n| json"),
    ] {
        assert_eq!(super::append_stages(query, "| json"), expected);
    }
}
