//! Tests of the patterns, and of the invariants of redaction.

mod planted;
mod spellings;

use proptest::prelude::*;

use super::*;

const EXAMPLE_TOKEN: &str = "twt_4kQ9xT2bExampleExampleExampleExample00001Ns3no";

fn redact(text: &str) -> String {
    Redactor::all_built_in().redact_str(text).replace("[REDACTED:", "[")
}

fn own(name: &str, pattern: &str, replacement: &str) -> OwnPattern {
    OwnPattern { name: name.to_owned(), pattern: pattern.to_owned(), replacement: replacement.to_owned() }
}

#[test]
fn built_in_patterns_replace_their_matches() {
    for (text, expected) in [
        ("card 4539-1488-0343-6467", "card [cc]"),
        ("4539 1488 0343 6467 200 OK", "[cc] 200 OK"),
        ("amex 378282246310005: 4222222222222:", "amex [cc]: [cc]:"),
        ("paid\\n4539148803436467 \x1b[1;31m4539148803436467\x1b[0m", "paid\\n[cc] \x1b[1;31m[cc]\x1b[0m"),
        ("to user.name+tag@mail.example.com.", "to [email]."),
        (r"?to=a%40example.org \u003cb\u0040example.org\u003e", r"?to=[email] \u003c[email]\u003e"),
        ("jürgen@müller.example", "[email]"),
        ("Authorization: Bearer tok_123.x", "[bearer]"),
        ("authorization: bearer x y", "[bearer] y"),
        (r#"{"Authorization":"Bearer x"}"#, r#"{"Authorization":"[bearer]"}"#),
        ("bearer eyJhbGciOi.eyJzdWIi.c2ln", "bearer [jwt]"),
        ("Authorization: Bearer eyJhbGciOi.eyJzdWIi.c2ln", "Authorization: Bearer [jwt]"),
        ("Bearer abcdefg1 Bearer abcdefghij/klmnopqrst==", "[bearer] [bearer]"),
        ("from 10.0.0.1:8080 to 255.255.255.255.", "from [ip]:8080 to [ip]."),
        ("ssn 078-05-1120", "ssn [ssn]"),
        ("+1 (555) 123-4567 +15551234567 555.123.4567 tel5551234567", "[phone] [phone] [phone] tel[phone]"),
        ("2001:db8::1 src:fe80::1%eth0 2001:db8:0:0:0:0:0:1:443.", "[ip] src:[ip]%eth0 [ip]:443."),
        ("Basic dXNlcjpwYXNz", "[basic]"),
        ("password=hunter2 DB_PASSWD: x, api-key = y}", "password=[secret] DB_PASSWD: [secret], api-key = [secret]}"),
        (r#"token="two words" {\"pwd\":\"x\"}"#, r#"token="[secret]" {\"pwd\":\"[secret]\"}"#),
        (EXAMPLE_TOKEN, "[token]"),
        ("twt_login_eyJjIjoxfQ.Ag-b_c twt_login_page", "[token] twt_login_page"),
    ] {
        assert_eq!(redact(text), expected);
    }
}

#[test]
fn harmless_text_stays() {
    for text in [
        "card 4539148803436468",
        "epoch 1766031600 1766031600123 1766031600123456789 ids 1234567890123",
        "version 1.2.3.4.5 v1.2.3.4 01.2.3.4 256.1.1.1",
        "45391488-0343-6467-a456-426614174000 550e8400-e29b-41d4-a716-ab6655440000",
        "2026-12-18T12:30:01.123456Z 12:30:01 ::1 std::vec::Vec aa:bb:cc:dd:ee:ff",
        "trace 4bf92f3577b34da6a3ce929d5551234567",
        "bearer of news, Basic authentication, basic function",
        "Failed password for root, token::parse, root@localhost, pkg@1.2.3",
        r#"{"msg":"password=","tokens":{"a":1},"secret":""}"#,
    ] {
        assert_eq!(redact(text), text);
    }
}

#[test]
fn json_values_get_quotes() {
    for (text, expected) in [
        (r#"{"card":4539148803436467,"ok":1}"#, r#"{"card":"[cc]","ok":1}"#),
        (
            r#"{"a": [ 5551234567 , -5551234567.5 ], "token": null}"#,
            r#"{"a": [ "[phone]" , "-[phone].5" ], "token": "[secret]"}"#,
        ),
        (r#"{"m":"a\":5551234567,b"}"#, r#"{"m":"a\":[phone],b"}"#),
    ] {
        assert_eq!(redact(text), expected);
    }
}

#[test]
fn own_patterns_follow_the_built_in_ones() {
    let patterns =
        Patterns::new(vec![own("order", r"order-(?P<year>\d\d)\d+", "order/${year}"), own("gone", "x+y", "")]);
    let redactor = patterns.unwrap().redactor(&["gone", "email", "order"].map(String::from)).unwrap().unwrap();
    assert_eq!(redactor.names().collect::<Vec<_>>(), ["email", "order", "gone"]);

    let mut scratch = Scratch::default();
    let redacted = redactor.redact(b"order-26123 order-271\xff xxy a@b.cd 10.0.0.1", &mut scratch);
    assert_eq!(redacted, Some(&b"order/26 order/27\xff  [REDACTED:email] 10.0.0.1"[..]));
    assert_eq!(redactor.hits(&scratch).collect::<Vec<_>>(), [("email", 1), ("order", 2), ("gone", 1)]);
}

#[test]
fn optional_repetition_is_accepted_as_in_earlier_releases() {
    for (pattern, is_accepted) in [(r"^(?:\d{4})?$", true), (r"^(\d{4})?$", false), (r"^(?:\d+)??$", false)] {
        assert_eq!(Patterns::new(vec![own("p", pattern, "[pin]")]).is_ok(), is_accepted, "{pattern}");
    }
}

#[test]
fn invalid_patterns_are_refused_with_their_name() {
    for (pattern, reason) in [
        (own("email", "a", ""), "\"email\" is taken"),
        (own("a b", "a", ""), "is no name"),
        (own("p", "(", ""), "p: error parsing regexp"),
        (own("p", r"\ba*", ""), "p: the pattern can match an empty text"),
        (own("p", r"id=(\d)\d+", "id=${1}0"), "p: the pattern matches its own replacement"),
    ] {
        let error = Patterns::new(vec![pattern]).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let error = Patterns::default().redactor(&["mail".to_owned()]).unwrap_err().to_string();
    assert!(error.starts_with("\"mail\" is no pattern; known are all, credit_card, email"), "{error}");
}

#[test]
fn long_lines_of_near_matches_end() {
    const PARTS: &str = r#"eyJ|%40|a@|bearer |Basic|basic+!|4 |1.|::|token="|twt_|pwd:[|\|pwd=|pwd='|\t|,|%25|<pwd |<pwd> |a://b:|["pwd",|--pwd |pwd "#;
    for (part, start) in PARTS.split('|').flat_map(|part| [(part, ""), (part, "pwd=a")]) {
        let text = start.to_owned() + &part.repeat(10_000) + " @ :: eyJ.eyJ 4539148803436467";
        assert!(!redact(&text).contains("4539148803436467"), "{part}");
    }
}

/// Texts that consist of matches, parts of matches and separators.
fn texts() -> impl Strategy<Value = String> {
    const PARTS: &str = "4539148803436467|4222222222222|4539|555|123|4567|5551234567|078-05-1120|10.0.0.1|1.2|a@b.cd|\
        %40|b.cd|eyJa.eyJb.c|Bearer |Authorization: |abcdefg1|Basic |2001:db8::1|1:2:3:4:5:6:|::|token|PWD|=|:| |.|-|+|\
        (|)|,|[|]|}|\"|'|\\|\n|é|f|password|pwd=|token: |secret_key|--pwd |=>|{|;|<pwd>|</pwd>|<|>|://|@|\\\"|\\n|\\u0022|%22|%3D|\
        &quot;|\x1b[0m|value|Token |passphrase|\":|\",\"";
    let parts: Vec<&str> = PARTS.split('|').chain([EXAMPLE_TOKEN]).collect();
    prop::collection::vec(prop::sample::select(parts), 0..12).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn redacting_twice_equals_once(text in texts(), one in 0..BUILT_IN.len()) {
        for redactor in [Redactor::all_built_in(), Redactor { built_in: 1 << one, own: Vec::new() }] {
            let once = redactor.redact(text.as_bytes(), &mut Scratch::default()).unwrap_or(text.as_bytes()).to_vec();
            let once = String::from_utf8(once).unwrap();
            prop_assert_eq!(redactor.redact_str(&once), once.as_str());
        }
    }

    #[test]
    fn every_match_has_a_trigger(text in texts(), blanks in 0..300_usize) {
        // Matches lie across the edges of windows too.
        let text = "~".repeat(blanks) + &text;
        let candidates = triggers::candidates(text.as_bytes());
        for (index, pattern) in BUILT_IN.iter().enumerate() {
            prop_assert!(candidates >> index & 1 == 1 || pattern.replace(text.as_bytes(), &mut Vec::new()) == 0, "{}", pattern.name);
        }
    }

    #[test]
    fn json_stays_json(key in texts(), text in texts(), number in "-?(0\\.)?(4539148803436467|5551234567)(\\.5551234567)?") {
        let json = format!("{{{0}:{1},\"token\":[{number}],\"l\":[{0},{1},{number}],{1}:{number}}}", serde_json::json!(key), serde_json::json!(text));
        let redacted = Redactor::all_built_in().redact_str(&json);
        prop_assert!(serde_json::from_str::<serde_json::Value>(&redacted).is_ok(), "{redacted}");
    }
}
