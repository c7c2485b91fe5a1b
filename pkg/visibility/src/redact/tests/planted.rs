//! Secrets that are planted in generated spellings. Only secrets have the letter [`PLANTED`].

use proptest::sample::select;
use serde_json::{Value, json};

use super::*;

const PLANTED: char = 'Z';

const NAMES: &[&str] = &["password", "DB_PASSWD", "X-Api-Key", "clientSecret", "auth.token", "secret_key"];

/// Secrets with any signs.
fn secrets() -> impl Strategy<Value = String> {
    const PARTS: &str = "Z|Z|Z1| |,|:|=|;|\"|'|\\|{|}|[|]|(|)|<|>|&|/|%|@|\n|é|token=|Z@Z.ZZ|4539148803436467";
    let parts: Vec<&str> = PARTS.split('|').collect();
    prop::collection::vec(select(parts), 0..6).prop_map(|parts| parts.concat() + "Z")
}

fn percent_encoded(text: &str) -> String {
    let encode = |byte: u8| if is_name_part(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(encode).collect()
}

/// A name and a secret as some program writes them.
fn pairs() -> impl Strategy<Value = String> {
    const NAME_FORMS: &[&str] = &["N", "\"N\"", "'N'", "[N]", ":N", "\x1b[3mN\x1b[0m"];
    const SEPARATORS: &[&str] = &["=", ":", ": ", " = ", " => ", " := ", "\x1b[2m=\x1b[0m"];
    const WRAPPERS: &[&str] = &["V", "V", "bV", "Some(V)", "[V, V]", "Secret { inner: V }", "\x1b[32mV\x1b[0m"];
    const OTHER_FORMS: &[&str] = &["--N V", "[\"--N\", V]", "(\"N\", V)", "{\"name\": \"N\", \"value\": V}"];

    let assigned = (select(NAME_FORMS), select(SEPARATORS), select(WRAPPERS)).prop_map(|(a, b, c)| [a, b, c].concat());
    let forms = prop_oneof![4 => assigned, 1 => select(OTHER_FORMS).prop_map(str::to_owned)];
    let quoted = (forms, select(NAMES), secrets(), any::<bool>()).prop_map(|(form, name, secret, is_double)| {
        let single = format!("'{}'", secret.replace('\\', r"\\").replace('\'', r"\'"));
        form.replace('N', name).replace('V', &if is_double { json!(secret).to_string() } else { single })
    });

    let others = (select(NAMES), secrets(), "Z([,}'\"|:/;&%@(]Z){0,3}", 0..6).prop_map(|(name, secret, word, form)| {
        let encoded = percent_encoded(&secret);
        match form {
            0 => format!("<{name}>Z{}</{name}>", secret.replace('&', "&amp;").replace('<', "&lt;")),
            1 => percent_encoded(&json!({name: secret}).to_string()),
            2 => format!("amqp://app:{encoded}@host.example/a"),
            3 => format!("Authorization: Bearer {encoded}"),
            4 => format!("/a?{name}={encoded}&b=1"),
            _ => format!("{name}={word}"),
        }
    });
    prop_oneof![3 => quoted, 1 => others]
}

fn in_json(text: &str, uses_codes: bool) -> String {
    let mut string = String::new();
    for character in text.chars() {
        if uses_codes && "\"'<>&".contains(character) {
            string += &format!("\\u{:04x}", u32::from(character));
        } else {
            let quoted = json!(character).to_string();
            string += &quoted[1..quoted.len() - 1];
        }
    }
    format!(r#"{{"inner":"{string}","n":1}}"#)
}

/// Splits logfmt into its keys. `None` if it is malformed.
fn logfmt_keys(mut text: &str) -> Option<Vec<&str>> {
    let mut keys = Vec::new();
    while let Some((key, rest)) = text.split_once('=') {
        let mut length = rest.find([' ', '"']).unwrap_or(rest.len());
        if rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            strings.next()?.ok()?;
            length = strings.byte_offset();
        }
        keys.push(key);
        text = if length == rest.len() { "" } else { rest[length..].strip_prefix(' ')? };
    }
    text.is_empty().then_some(keys)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn planted_secrets_go_at_every_depth(
        pairs in prop::collection::vec(pairs(), 1..3),
        layers in prop::collection::vec(any::<bool>(), 0..4),
    ) {
        let line = format!("login with {} failed", pairs.join(" and "));
        let text = layers.iter().fold(line, |text, uses_codes| in_json(&text, *uses_codes));
        let redactor = Redactor::all_built_in();
        let redacted = redactor.redact_str(&text);
        prop_assert!(!redacted.contains(PLANTED), "{text}\n{redacted}");
        prop_assert_eq!(&redactor.redact_str(&redacted), &redacted);

        let mut inner = redacted.to_string();
        for _ in &layers {
            let json: Value = serde_json::from_str(&inner).unwrap_or_default();
            prop_assert!(json["n"] == 1, "{text}\n{redacted}");
            inner = json["inner"].as_str().unwrap().to_owned();
        }
    }

    #[test]
    fn cut_lines_keep_no_part_of_a_value(name in select(NAMES), secret in secrets(), depth in 0..3, cut in 0..100_usize) {
        let line = json!({name: [secret]}).to_string();
        let text = (0..depth).fold(line, |text, _| in_json(&text, false));
        let redacted = redact(&text[..text.floor_char_boundary(cut)]);
        prop_assert!(!redacted.contains(PLANTED), "{redacted}");
    }

    #[test]
    fn logfmt_keeps_its_fields(message in pairs(), other in texts(), secret in secrets()) {
        let text = format!("msg={} pwd={} other={} token=Z n=1", json!(message), json!(secret), json!(other));
        let redacted = redact(&text);
        prop_assert!(!redacted.contains(PLANTED), "{redacted}");
        prop_assert_eq!(logfmt_keys(&redacted), Some(vec!["msg", "pwd", "other", "token", "n"]), "{}", redacted);
    }
}
