use super::Dialect::{Checked, Verbatim};
use super::*;

fn root(text: &str, dialect: Dialect) -> Yaml {
    parse(text, dialect).unwrap().value
}

fn text_at<'a>(root: &'a Yaml, path: &str) -> Option<&'a str> {
    path.split('.').try_fold(root, Yaml::get)?.text()
}

#[test]
fn nodes_keep_order_text_and_position() {
    for dialect in [Checked, Verbatim] {
        let root = root("server:\n  port: 3100\n  name: \"x\"\nlist: [a, 2]\nempty:\n12: true\n", dialect);

        let keys: Vec<_> = root.pairs().iter().filter_map(|(key, _)| key.value.text()).collect();
        assert_eq!(keys, ["server", "list", "empty", "12"]);
        assert_eq!(text_at(&root, "server.port"), Some("3100"));
        assert_eq!(root.get("empty"), Some(&Yaml::Null));
        assert_eq!(root.get("server").unwrap().pairs()[1].0.position.to_string(), "3:3");
        assert_eq!(root.get("list").unwrap().items()[1].position.to_string(), "4:11");
    }
}

#[test]
fn empty_documents_are_null() {
    for dialect in [Checked, Verbatim] {
        for text in ["", "# comment\n", "---\n", "~"] {
            assert_eq!(root(text, dialect), Yaml::Null, "{text:?}");
        }
    }
}

#[test]
fn scalars_keep_their_spelling_only_verbatim() {
    for (written, checked) in [("0x10", "16"), ("1.50", "1.5"), ("yes", "true")] {
        assert_eq!(root(written, Checked).text(), Some(checked));
        assert_eq!(root(written, Verbatim).text(), Some(written));
    }
    for dialect in [Checked, Verbatim] {
        assert_eq!(root("'null'", dialect).text(), Some("null"));
    }
}

#[test]
fn repeated_keys_and_documents_pass_only_verbatim() {
    for text in ["a: 1\na: 2\n", "a: 1\n---\na: 2\n"] {
        assert!(parse(text, Checked).is_err(), "{text:?}");
        assert_eq!(text_at(&root(text, Verbatim), "a"), Some("1"));
    }
    assert_eq!(root("a: 1\na: 2\n", Verbatim).pairs().len(), 2);
}

#[test]
fn merges_do_not_replace_own_keys() {
    for dialect in [Checked, Verbatim] {
        let root = root("x: &x {a: 1, b: 1}\nz: &z {c: 2}\nm: {<<: [*x, *z], a: 3}\n", dialect);

        assert_eq!(root.get("m").unwrap().pairs().len(), 3);
        assert_eq!(text_at(&root, "m.a"), Some("3"));
        assert_eq!(text_at(&root, "m.b"), Some("1"));
        assert_eq!(text_at(&root, "m.c"), Some("2"));
    }
}

#[test]
fn aliases_know_the_line_of_their_anchor() {
    for (dialect, reported_line) in [(Checked, 2), (Verbatim, 1)] {
        let root = root("a: &x 1e3\nb: *x\n", dialect);
        let (_, alias) = &root.pairs()[1];

        assert_eq!(alias.position.line, reported_line);
        assert_eq!(alias.definition.line, 1);
    }
}

#[test]
fn size_and_depth_are_bounded() {
    let mut multiplied = "a0: &a0 x\n".to_owned();
    for level in 1..40 {
        multiplied += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
    }
    let nested = "[".repeat(200) + &"]".repeat(200);

    assert!(parse(&multiplied, Verbatim).unwrap_err().message.contains("too large"));
    assert!(parse(&nested, Verbatim).is_err());

    // Without optimization, the 64 levels of the deserializer exceed the stack of a test's thread.
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(move || parse(&nested, Checked));
    assert!(thread.unwrap().join().unwrap().is_err());

    for dialect in [Checked, Verbatim] {
        assert!(parse("a: &x [*x]", dialect).is_err());
    }
}

#[test]
fn aliases_count_by_their_bytes() {
    let document = |aliases: usize| format!("a: &x [{}]\nb: [{}]\n", "x".repeat(100_000), "*x, ".repeat(aliases));

    for dialect in [Checked, Verbatim] {
        assert_eq!(root(&document(50), dialect).get("b").unwrap().items().len(), 50);

        let error = parse(&document(10_000), dialect).unwrap_err();
        assert!(error.message.contains("aliases repeat more than 16 MiB"), "{error}");
        assert_eq!(error.position.line, 2);
    }
}

#[test]
fn syntax_errors_have_a_position() {
    for dialect in [Checked, Verbatim] {
        assert_eq!(parse("a: 1\nb: c: d\n", dialect).unwrap_err().position.line, 2);
    }
    assert_eq!(no_break_space_hint("a:\n\u{a0}b: 1"), "; line 2 has a no-break space");
    assert_eq!(no_break_space_hint("a: 1"), "");
}

#[test]
fn set_creates_maps_and_replaces_values() {
    let mut root = root("a: {b: 1}\nlist: [1]\n", Verbatim);
    root.set("a.b", "2");
    root.set("c.d", "3");
    root.set("list.e", "4");

    assert_eq!(text_at(&root, "a.b"), Some("2"));
    assert_eq!(text_at(&root, "c.d"), Some("3"));
    assert_eq!(root.get("list").unwrap().items().len(), 1);
    assert!(!root.get("a").unwrap().pairs()[0].1.position.is_known());
}

#[test]
fn second_document_is_found_unless_empty() {
    for (text, expected) in [
        ("---\na: '---'\n...\n", None),
        ("a: 1\n---\n# nothing\n---\n", None),
        ("a: 1\n---\n---\n  b: 2\n", Some("4:3")),
        ("---\n---\n- b\n", Some("3:1")),
    ] {
        assert_eq!(second_document(text).map(|position| position.to_string()).as_deref(), expected, "{text:?}");
    }
}
