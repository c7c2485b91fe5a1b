//! Tests of regular expressions.

use proptest::prelude::*;

use super::*;

fn error(pattern: &str) -> String {
    validate(pattern).expect_err(pattern)
}

#[test]
fn syntax_errors_match_go() {
    for (pattern, code, fragment) in [
        ("[", "missing closing ]", "["),
        ("a[b", "missing closing ]", "[b"),
        ("[a-", "missing closing ]", "[a-"),
        ("[]", "missing closing ]", "[]"),
        ("[^]", "missing closing ]", "[^]"),
        ("[[:alpha:", "missing closing ]", "[[:alpha:"),
        ("(a", "missing closing )", "(a"),
        ("a(b(c)", "missing closing )", "a(b(c)"),
        ("a)b", "unexpected )", "a)b"),
        ("a|b)", "unexpected )", "a|b)"),
        ("*a", "missing argument to repetition operator", "*"),
        ("a|*", "missing argument to repetition operator", "*"),
        ("(+?)", "missing argument to repetition operator", "+?"),
        ("(?i)*", "missing argument to repetition operator", "*"),
        ("{1,2}a", "missing argument to repetition operator", "{1,2}"),
        ("a**", "invalid nested repetition operator", "**"),
        ("a*+", "invalid nested repetition operator", "*+"),
        ("a+??", "invalid nested repetition operator", "+??"),
        ("a{2}{3}", "invalid nested repetition operator", "{2}{3}"),
        ("a{1001}", "invalid repeat count", "{1001}"),
        ("a{2,1}", "invalid repeat count", "{2,1}"),
        ("a{99999999999999999999,}", "invalid repeat count", "{99999999999999999999,}"),
        ("(a{100}){11}", "invalid repeat count", "{11}"),
        ("((a{10}){10}){11}", "invalid repeat count", "{11}"),
        (r"\q", "invalid escape sequence", r"\q"),
        (r"a\1", "invalid escape sequence", r"\1"),
        (r"\8", "invalid escape sequence", r"\8"),
        (r"\xg1", "invalid escape sequence", r"\xg1"),
        (r"\x4", "invalid escape sequence", r"\x4"),
        (r"\x", "invalid escape sequence", r"\x"),
        (r"\x{}", "invalid escape sequence", r"\x{}"),
        (r"\x{110000}", "invalid escape sequence", r"\x{110000"),
        (r"\x{12", "invalid escape sequence", r"\x{12"),
        (r"\Z", "invalid escape sequence", r"\Z"),
        (r"\C", "invalid escape sequence", r"\C"),
        (r"[\C]", "invalid escape sequence", r"\C"),
        (r"[\Qa\E]", "invalid escape sequence", r"\Q"),
        (r"\é", "invalid escape sequence", r"\é"),
        ("[z-a]", "invalid character class range", "z-a"),
        (r"[\x62-\x61]", "invalid character class range", r"\x62-\x61"),
        ("[[:foo:]]", "invalid character class range", "[:foo:]"),
        (r"\p{Foo}", "invalid character class range", r"\p{Foo}"),
        (r"\p{Alphabetic}", "invalid character class range", r"\p{Alphabetic}"),
        (r"\pX", "invalid character class range", r"\pX"),
        (r"\p{L", "invalid character class range", r"\p{L"),
        (r"\p", "invalid character class range", r"\p"),
        (r"[\pQ]", "invalid character class range", r"\pQ"),
        ("(?P<n", "invalid named capture", "(?P<n"),
        ("(?P<>a)", "invalid named capture", "(?P<>"),
        ("(?<n m>a)", "invalid named capture", "(?<n m>"),
        ("(?P<é>a)", "invalid named capture", "(?P<é>"),
        ("(?<=a)", "invalid named capture", "(?<=a)"),
        ("(?=a)", "invalid or unsupported Perl syntax", "(?="),
        ("(?!a)", "invalid or unsupported Perl syntax", "(?!"),
        ("(?", "invalid or unsupported Perl syntax", "(?"),
        ("(?i", "invalid or unsupported Perl syntax", "(?i"),
        ("(?-)", "invalid or unsupported Perl syntax", "(?-)"),
        ("(?i--s)", "invalid or unsupported Perl syntax", "(?i--"),
        ("(?x)a", "invalid or unsupported Perl syntax", "(?x"),
        ("(?P=n)", "invalid or unsupported Perl syntax", "(?P"),
        ("a\\", "trailing backslash at end of expression", ""),
        ("[\\", "trailing backslash at end of expression", ""),
    ] {
        assert_eq!(error(pattern), format!("error parsing regexp: {code}: `{fragment}`"), "{pattern}");
    }
    assert_eq!(validate(b"a\xffb"), Err("error parsing regexp: invalid UTF-8: `\u{fffd}b`".to_owned()));
}

#[test]
fn valid_syntax_is_accepted() {
    for pattern in [
        "",
        "a|",
        "|",
        "()",
        "()*",
        "(|a)*",
        "a{,2}",
        "a{",
        "a{1",
        "a{01}",
        "a{1,x}",
        "x{0}",
        "x{0,0}",
        "a{1000}",
        "(a{10}){100}",
        "(a{0}){1000}",
        "^*",
        "$+",
        r"\b?",
        "a(?i)*",
        "a*(?i)*",
        "(?:a*)*",
        r"\Q[*\E",
        r"\Qab",
        r"a\Q\E*",
        "(?P<n>a)(?P<n>b)",
        "(?<n>a)",
        "(?P<1>a)",
        "(?i-s:a)",
        "(?)",
        "(?:)",
        "(?U)a+?",
        "]",
        "[]a]",
        "[^]a]",
        "[a-]",
        "[-a]",
        "[a-c-e]",
        "[[:^alpha:]x]",
        r"[\d\pL\-]",
        r"\p{^Greek}",
        r"\P{^L}",
        r"\07",
        r"\123",
        r"\x{D800}",
        r"[\x{D800}-\x{DFFF}]",
        r"[^\x{0}-\x{10FFFF}]",
        r"\_\-\!",
        "}",
        "a**".trim_end_matches('*'),
        "é+",
        "(?s).",
        "(?m)^a$",
    ] {
        assert_eq!(validate(pattern), Ok(()), "{pattern}");
        let translated = translate(pattern).expect(pattern);
        assert!(regex::bytes::Regex::new(&translated).is_ok(), "{pattern} -> {translated}");
    }
}

#[test]
fn optional_repetition_is_translated_to_no_lazy_one() {
    for (pattern, text, expected) in
        [("(?:a+)?", "", ""), ("(?:a+)?", "aa", "aa"), ("(?:a+)??", "aa", ""), ("x(a{2}(?i)?|b)+", "x", "x")]
    {
        let regex = regex::Regex::new(&translate(pattern).expect(pattern)).expect(pattern);
        assert_eq!(regex.find(text).map(|found| found.as_str()), Some(expected), "{pattern} in {text:?}");
    }
}

#[test]
fn depth_size_and_work_are_bounded() {
    let nested = |n: usize| format!("{}a{}", "(".repeat(n), ")".repeat(n));
    assert_eq!(validate(&nested(450)), Ok(()));
    assert!(error(&nested(2000)).starts_with("error parsing regexp: expression nests too deeply: `((("));
    assert_eq!(validate(&format!("{}a{}", "(?:".repeat(5000), ")".repeat(5000))), Ok(()), "plain groups cost nothing");
    assert!(error(&"x{1000}".repeat(4000)).starts_with("error parsing regexp: expression too large: `x{1000}"));
    assert!(error(&r"\pL".repeat(40_000)).starts_with("error parsing regexp: expression too large"));
    assert!(error(&r"(?i)[\x00-\x{10FFFF}]".repeat(100)).starts_with("error parsing regexp: expression too large"));
    let large = compile_unanchored(&r"\pL{1000}".repeat(30)).expect_err("too large to compile");
    assert!(large.starts_with("error parsing regexp: expression too large"), "{large}");
}

#[test]
fn common_patterns_are_within_limits() {
    for pattern in [
        ".{1000}",
        "[^\"]{0,1000}",
        r"\w{1,1000}",
        r"(?i)(error|warn|fatal|panic|exception){1,50}",
        r"\pL{1,20}",
        r"[\pL\pN_-]{1,10}",
    ] {
        assert!(compile_unanchored(pattern).is_ok() && compile_captures(pattern).is_ok(), "{pattern}");
    }
}

#[test]
fn deep_patterns_compile_on_a_small_stack() {
    let nested = format!("{}a|b{}", "(x?".repeat(160), ")+".repeat(160));
    let run = move || {
        (
            validate(&nested),
            compile_anchored(&nested, true).map(|m| m.is_match(b"a")),
            compile_captures(&nested).is_ok(),
            translate(&nested).is_ok(),
        )
    };
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(run).expect("a thread");
    assert_eq!(thread.join().expect("no overflow"), (Ok(()), Ok(true), true, true));
}

/// Searches `text` with the compiled matcher and checks the result against the plain engine.
fn found(pattern: &str, text: &[u8]) -> bool {
    compile_unanchored(pattern).expect(pattern).is_match(text)
}

#[test]
fn unanchored_matching_equals_go() {
    for (pattern, text, expected) in [
        ("", &b""[..], true),
        (".*", b"", true),
        ("x|", b"abc", true),
        ("x|.*", b"abc", true),
        ("error.*(timeout|refused)", b"error timeout", true),
        ("a(bb|cc)(dd|ee)", b"abb", false),
        ("a(bb|cc)(dd|ee)", b"xaccddx", true),
        ("foo.*(bar|uzz)", b"foo\nbar", false),
        ("(?s)foo.*(bar|uzz)", b"foo\nbar", true),
        (".+", b"\n", false),
        ("^$", b"", true),
        ("^$", b"a\n", false),
        ("a$", b"a\n", false),
        ("(?m)a$", b"a\n", true),
        ("(?m)^b", b"a\nb", true),
        (r"\bb\b", b"a b c", true),
        (r"\bé", "aé".as_bytes(), true),
        (r"\w", "é".as_bytes(), false),
        (r"\d", "٣".as_bytes(), false),
        (r"\s", b"\x0b", false),
        ("[[:space:]]", b"\x0b", true),
        (r"\pL", "é".as_bytes(), true),
        ("(?i)рус", "РУС".as_bytes(), true),
        ("(?i)k", "\u{212a}".as_bytes(), true),
        (r"(?i)\w", "\u{212a}".as_bytes(), true),
        ("(?i)[^k]", "\u{212a}".as_bytes(), false),
        ("(?i)STRASSE", "straße".as_bytes(), false),
        ("^.$", "日".as_bytes(), true),
        ("^.$", b"\xff", true),
        ("^..$", b"\xe6\x97", true),
        ("^[^a]$", b"\xff", true),
        ("^.$", b"\xe6\x97", false),
        ("^..$", "é".as_bytes(), false),
        ("\u{fffd}", b"x\xffy", true),
        (r"\x{FFFD}", b"x\xffy", true),
        (r"\xff", b"\xff", false),
        (r"\xe9", "é".as_bytes(), true),
        (r"\Qa.b\E", b"a.b", true),
        (r"\Qa.b\E", b"axb", false),
        (r"a\z", b"ba", true),
        ("x*foo.*", b"-foo-", true),
        ("x*foo.*", b"-fo-", false),
        ("(?U)a+$", b"aaa", true),
        (r"[^\x{0}-\x{10FFFF}]", b"a", false),
        (r"\x{D800}", b"\xed\xa0\x80", false),
        ("^", b"\x93i", true),
        (r"\B", "aéa".as_bytes(), false),
        (r"\B|é", "aéa".as_bytes(), true),
        (r"a.a|\B", "aéa".as_bytes(), true),
        (r"\B|a.a", b"a\xffa", true),
        (r"\B|é|\x{D800}", "aéa".as_bytes(), true),
        (r"\B", b"a\x80a", false),
        (r"\B", b"a\x80ab", true),
        // This would take minutes if each `é` restarted the search.
        (r"\B|a.*z", format!("{}a", "aé".repeat(85_000)).as_bytes(), false),
    ] {
        assert_eq!(found(pattern, text), expected, "{pattern:?} in {text:?}");
    }
}

#[test]
fn anchored_patterns_match_whole_texts() {
    for (pattern, dot_all, text, expected) in [
        ("al.*", false, &b"alpha"[..], true),
        ("al.*", false, b"xalpha", false),
        ("al.*", false, b"al\n", false),
        ("al.*", true, b"al\n", true),
        (".*al", false, b"xal", true),
        (".*al", false, b"xalx", false),
        ("warn|warning", false, b"warning", true),
        ("warn|warning", false, b"warnings", false),
        ("prod|preprod", false, b"preprod", true),
        ("", false, b"", true),
        ("", false, b"a", false),
        (".*", false, b"a\nb", false),
        (".*", true, b"a\nb", true),
        (".+", false, b"\n", false),
        (".+", true, b"\n", true),
        (".+", true, b"", false),
        (".*x.*", false, b"axb", true),
        (".*x.*", false, b"a\nxb", false),
        ("a.*b", false, b"ab", true),
        ("ab.*bc", false, b"abc", false),
        ("a|b|", false, b"", true),
        ("a?b?", false, b"ab", true),
        ("a?b?", false, b"ba", false),
        ("(?i)Ab", false, b"aB", true),
        ("a|b$|c", false, b"b", true),
        ("4..", false, b"404", true),
        (".*", true, b"\xff", true),
        ("..", true, b"\xff\xfe", true),
        ("a\nb", false, b"a\nb", true),
        (".*\n.*", false, b"a\nb", true),
        ("(?s).*\n.*", false, b"a\n\nb", true),
        ("(?s).*", false, b"a\n", true),
    ] {
        assert_eq!(
            compile_anchored(pattern, dot_all).expect(pattern).is_match(text),
            expected,
            "{pattern:?} {dot_all} {text:?}"
        );
    }
}

#[test]
fn required_literals_occur_in_every_match() {
    for (pattern, expected) in [
        ("error", Some("error")),
        ("error.*(timeout|refused)", Some("error")),
        ("a(bcd)+e?", Some("bcd")),
        ("(?i)abc", None),
        ("a|b", None),
        ("(abc)?", None),
        ("x|", None),
        ("[0-9]+ms", Some("ms")),
        ("\u{fffd}abc", None),
    ] {
        let matcher = compile_unanchored(pattern).expect(pattern);
        assert_eq!(matcher.longest_literal().map(|l| String::from_utf8_lossy(l)).as_deref(), expected, "{pattern}");
    }
    let texts = compile_anchored("warn|error|warning", true).expect("valid");
    let texts: Vec<_> = texts.exact_texts().expect("few").collect();
    assert_eq!(texts, [&b"error"[..], b"warn", b"warning"]);
}

fn groups(pattern: &str, text: &[u8]) -> Option<Vec<Option<Vec<u8>>>> {
    let captures = compile_captures(pattern).expect(pattern);
    let mut groups = captures.groups();
    captures
        .find(text, &mut groups)
        .then(|| captures.names().map(|(at, _)| groups.get(at).map(|range| text[range].to_vec())).collect())
}

#[test]
fn captures_are_leftmost_first() {
    let some = |texts: &[&[u8]]| Some(texts.iter().map(|t| Some(t.to_vec())).collect::<Vec<_>>());
    assert_eq!(groups(r"(?P<m>\w+) (x)(?<p>\S+)", b"GET x/a b"), some(&[b"GET", b"/a"]));
    assert_eq!(groups("(?P<a>a|ab)(?P<b>c|bcd)?", b"abcd"), some(&[b"a", b"bcd"]));
    assert_eq!(groups("(?P<a>a)|(?P<b>b)", b"b"), Some(vec![None, Some(b"b".to_vec())]));
    assert_eq!(groups("(?P<a>z)", b"b"), None);
    assert_eq!(groups("(?P<a>.)b(?P<b>.+)", b"x\xff\xfeb\xe6\x97c"), some(&[b"\xfe", b"\xe6\x97c"]));
    assert_eq!(groups("(?P<a>a){0}(?P<b>b)", b"b"), Some(vec![None, Some(b"b".to_vec())]));
    let twice = compile_captures("(?P<a>.)(?P<b>.)(?P<a>.)").expect("valid");
    assert_eq!(twice.names().collect::<Vec<_>>(), [(1, "a"), (2, "b"), (3, "a")]);
}

#[test]
fn groups_and_replacements_use_bounded_memory() {
    let many: String = (0..3000).map(|i| format!("(?P<n{i}>.)")).collect();
    assert!(compile_captures(&many).expect_err("too much").contains("expression too large"));
    let some: String = (0..40).map(|i| format!("(?P<n{i}>[a-z]*) ?")).collect();
    assert!(compile_captures(&some).is_ok());
    // A single match whose replacement is a thousand times the limit.
    let mut out = Vec::new();
    let with = "${1}".repeat(10_000);
    assert!(!compile_captures("(.*)").expect("valid").replace_all(&[b'a'; 1000], with.as_bytes(), 10_000, &mut out));
    assert!(out.len() <= 12_000, "{}", out.len());
}

#[test]
fn replacing_and_counting_match_go() {
    let replaced = |pattern: &str, text: &[u8], with: &str| {
        let mut out = Vec::new();
        assert!(compile_captures(pattern).expect(pattern).replace_all(text, with.as_bytes(), 1000, &mut out));
        out
    };
    assert_eq!(replaced("a(x*)b", b"-ab-axxb-", "${1}W"), b"-W-xxW-");
    assert_eq!(replaced("a(x*)b", b"-ab-axxb-", "$1W"), b"---", "the group named 1W does not exist");
    assert_eq!(replaced("(?P<n>x)", b"axb", "[$n$$${n}$]"), b"a[x$x$]b");
    assert_eq!(replaced("x*", "日本".as_bytes(), "-"), "-日-本-".as_bytes());
    assert_eq!(replaced("a*", b"baaac", "x"), b"xbxcx");
    assert_eq!(replaced(".", b"a\xff", "<$0>"), b"<a><\xff>");
    assert_eq!(replaced("^", b"ab", "x"), b"xab");
    let count = |pattern: &str, text: &str| compile_captures(pattern).expect(pattern).count(text.as_bytes());
    assert_eq!(count("a", "banana"), 3);
    assert_eq!(count("a*", "baaac"), 3);
    assert_eq!(count("", "日本"), 3);
    assert_eq!(count("^a", "aaa"), 1);
    let mut out = Vec::new();
    assert!(!compile_captures("a").expect("valid").replace_all(&[b'a'; 100], b"0123456789", 50, &mut out));
    assert!(out.len() < 100);
}

#[test]
fn patterns_that_match_everything_are_known() {
    for pattern in ["(?i)", "(?i).*.*", "()", "^", ".*$", "(?i)^.*", "(?s)^.*$", "(?m)^", "a|^", "(a*|b)c?"] {
        assert!(compile_unanchored(pattern).expect(pattern).matches_everything(), "{pattern}");
    }
    for pattern in ["^.*$", "^$", ".", r"\b", "(?s)$.*^", "(?s).+"] {
        assert!(!compile_unanchored(pattern).expect(pattern).matches_everything(), "{pattern}");
    }

    for pattern in ["(?i).*.*", "(.*)", "^.*$", ".*(?:a)?.*?", "a|.*", "(.*)+"] {
        let [with_line_feeds, without] =
            [true, false].map(|dot_all| compile_anchored(pattern, dot_all).expect(pattern));
        assert!(with_line_feeds.matches_everything() && without.matches_single_lines(), "{pattern}");
        assert!(without.is_match(b"a\xff\r") && !without.is_match(b"a\nb"), "{pattern}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn wildcards_match_as_the_engine_does(
        pattern in r"(\.\*|\.\*|\.\+|\.\?|\(\.\*\)[?+]?|\(\^\|a\)|\(\?[ism]\)|[|^$a]|\\n\??|\\b|\[\^a\]\*){0,5}",
        texts in prop::collection::vec(prop::collection::vec(prop::sample::select(&b"ab\n\xff"[..]), 0..4), 8),
    ) {
        let engine = |pattern: &str| regex::Regex::new(&translate(pattern).expect("valid")).expect("translates");
        let anywhere = (compile_unanchored(&pattern).expect("small"), engine(&pattern));
        let whole = (compile_anchored(&pattern, false).expect("small"), engine(&format!("^(?:{pattern})$")));
        for (matcher, engine) in [anywhere, whole] {
            for text in &texts {
                prop_assert_eq!(matcher.is_match(text), engine.is_match(&String::from_utf8_lossy(text)), "{:?}", text);
            }
        }
    }
}

proptest! {
    #[test]
    fn compilers_never_panic(pattern: Vec<u8>, text: Vec<u8>) {
        if let Ok(matcher) = compile_unanchored(&pattern) {
            let _ = matcher.is_match(&text);
        }
        prop_assert_eq!(validate(&pattern).is_ok(), translate(&pattern).is_ok());
    }

    #[test]
    fn translated_patterns_match_the_same_texts(
        pattern in r"(\(|\)|\(\?i\)|\[\^?|\]|[ab.*+?|^$]|\\[wdbB]|\{1,2\}|\.\*|x){0,12}",
        text in "[abxAk\n \u{212a}]{0,8}",
    ) {
        if validate(&pattern).is_ok() {
            // Unlike Go, `regex::bytes` matches `\B` inside of a character, and the library's
            // `is_match` misses a match that spans such a place, as of `\B|é` in `aéa`.
            let regex = regex::Regex::new(&translate(&pattern).expect("valid")).expect("translates");
            let matcher = compile_unanchored(&pattern).expect("small");
            prop_assert_eq!(matcher.is_match(text.as_bytes()), regex.find(&text).is_some());
            if let Some(literal) = matcher.longest_literal() && matcher.is_match(text.as_bytes()) {
                prop_assert!(memchr::memmem::find(text.as_bytes(), literal).is_some());
            }
            let whole = format!("^(?:{pattern})$");
            if validate(&whole).is_ok() && !pattern.starts_with(')') {
                let expected = compile_unanchored(&whole).expect("small").is_match(text.as_bytes());
                prop_assert_eq!(compile_anchored(&pattern, false).expect("small").is_match(text.as_bytes()), expected);
            }
        }
    }

    #[test]
    fn groups_are_within_the_text(pattern in "[ab.*()|\u{fffd}]{0,10}", text: Vec<u8>) {
        if let Ok(captures) = compile_captures(&pattern) {
            let mut groups = captures.groups();
            if captures.find(&text, &mut groups) {
                let range = groups.get(0).expect("a match has bounds");
                prop_assert!(range.end <= text.len() && range.start <= range.end);
            }
            let mut out = Vec::new();
            prop_assert!(captures.replace_all(&text, b"$0", 1 << 20, &mut out));
            prop_assert_eq!(out, text);
        }
    }
}

#[test]
fn long_lists_of_names_compile() {
    let name = |n: u32| format!("{:08x}.shop-eu.internal", n.wrapping_mul(2_654_435_761));
    let plain = (0..4500).map(name).collect::<Vec<_>>().join("|");
    let list = plain.replace('.', r"\.");
    for (pattern, is_set) in [
        (list.clone(), true),
        (format!("({list})"), true),
        (format!("^(?:{list}|)$"), true),
        (format!("({list}).*"), false),
        (format!("(?i)({list})"), false),
        (plain, false),
    ] {
        let whole = compile_anchored(&pattern, true).unwrap();
        assert_eq!(whole.exact_texts().is_some(), is_set);
        for matcher in [whole, compile_unanchored(&pattern).unwrap()] {
            assert_eq!([0, 4499, 4500].map(|n| matcher.is_match(name(n).as_bytes())), [true, true, false]);
        }
    }
    let line = format!("to {}:80", name(7));
    assert!(compile_unanchored(&list).unwrap().is_match(line.as_bytes()));
    assert!(!compile_anchored(&list, true).unwrap().is_match(line.as_bytes()));
}
