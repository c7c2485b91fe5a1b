//! Spellings of secrets with known results. `§` stands for the mark of `secret`.

use super::*;

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let results = cases.iter().map(|(text, expected)| (redact(text).replace("[secret]", "§"), expected));
    let wrong: Vec<_> = results.filter(|(result, expected)| result != *expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn separators_stay_and_values_go() {
    check(&[
        (r#"{"password"=>"hunter2", "a"=>1}"#, r#"{"password"=>"§", "a"=>1}"#),
        ("Array ( [password] => hunter2 )", "Array ( [password] => § )"),
        ("user[password]=hunter2 a=1", "user[password]=§ a=1"),
        ("pwd := `a b`", "pwd := `§`"),
        ("Map(token -> abc, a -> 1)", "Map(token -> §, a -> 1)"),
        (r#"{token=~"a.*", pwd!="b"} |= `secret=c` | json"#, r#"{token=~"§", pwd!="§"} |= `secret=§` | json"#),
        ("password=>abc password==abc", "password=§ password=§"),
        ("secret_key=a privateKey=b api.key=c Passphrase=d", "secret_key=§ privateKey=§ api.key=§ Passphrase=§"),
        ("{\"token\":\n  \"abc\"}", "{\"token\":\n  \"§\"}"),
    ]);
}

#[test]
fn wrappers_and_lists_go_as_a_whole() {
    check(&[
        ("password=b'a b' n=1", "password=§ n=1"),
        (r#"C { password: Some("a) b"), n: 1 }"#, "C { password: §, n: 1 }"),
        (r#"password=new String("a b") n=1"#, "password=§ n=1"),
        (r#"C { token: Secret { inner: "a" }, n: 1 }"#, "C { token: §, n: 1 }"),
        ("[\"pwd\"]=>\n  string(3) \"a b\"\n", "[\"pwd\"]=>\n  §\n"),
        ("{ token: <Buffer 68 75>, n: 1 }", "{ token: §, n: 1 }"),
        ("map[X-Api-Key:[a b] Host:[c]]", "map[X-Api-Key:§ Host:[c]]"),
        (r#"{"X-Api-Key":["a","b]"],"n":1}"#, r#"{"X-Api-Key":"§","n":1}"#),
        (r#"[{"secret":{"a":{"pwd":1}}},2]"#, r#"[{"secret":"§"},2]"#),
        ("with token: Bearer abc and more", "with token: § and more"),
        ("token=4539 1488 0343 6467 pwd=+1 (555) 123-4567 ok", "token=§ pwd=§ ok"),
        ("private_key=-----BEGIN KEY-----\nabc\n-----END KEY-----", "private_key=§"),
    ]);
}

#[test]
fn signs_within_a_value_do_not_end_it() {
    check(&[
        (r#"pwd=":a" pwd=",a" pwd="}a" pwd=" a""#, r#"pwd="§" pwd="§" pwd="§" pwd="§""#),
        (r#"pwd='a"b' pwd='a'', b' pwd='a\', b' n=1"#, "pwd='§' pwd='§' pwd='§' n=1"),
        (r#"pwd=a,b pwd=a}b pwd=a"b pwd=a'b pwd=a\nb pwd=a\ b n=1"#, "pwd=§ pwd=§ pwd=§ pwd=§ pwd=§ pwd=§ n=1"),
        ("pwd=a,user=b", "pwd=§,user=b"),
        ("curl -H 'X-Api-Key: abc==' host", "curl -H 'X-Api-Key: §' host"),
        (r#"msg="with pwd="a b" failed" n=1"#, r#"msg="with pwd="§" failed" n=1"#),
        (r#"5" disk pwd=",a" n=1"#, r#"5" disk pwd="§" n=1"#),
        ("pwd=[REDACTED:email]!a n=1", "pwd=§ n=1"),
        ("{'m': 'pwd=', 'token': 'a b'}", "{'m': 'pwd='§': '§'}"),
        (r#"--pwd ':a b' PASSWORD '=a b' {"token ":"a b"}"#, r#"--pwd '§' PASSWORD '§' {"token ":"§"}"#),
    ]);
}

#[test]
fn escapes_and_colours_are_read() {
    check(&[
        (r#"{"a":"{\"b\":\"{\\\"pwd\\\":\\\"a b\\\"}\"}"}"#, r#"{"a":"{\"b\":\"{\\\"pwd\\\":\\\"§\\\"}\"}"}"#),
        (r#"{"a":"{\"pwd\":12,\"n\":1}"}"#, r#"{"a":"{\"pwd\":\"§\",\"n\":1}"}"#),
        (r#"{"a":"{\u0022pwd\u0022:\u0022a b\u0022}"}"#, r#"{"a":"{\u0022pwd\u0022:\u0022§\u0022}"}"#),
        (r#""{\x22pwd\x22:\x22a\x5C\x22, b\x22}" 200"#, r#""{\x22pwd\x22:\x22§\x22}" 200"#),
        ("{&quot;pwd&quot;:&quot;a b&quot;}", "{&quot;pwd&quot;:&quot;§&quot;}"),
        (r#"1,"{""pwd"":""a b""}",2"#, r#"1,"{""pwd"":""§""}",2"#),
        ("?next=pwd%3Da%40b.cd%21e HTTP", "?next=pwd%3D§ HTTP"),
        ("?q=%257B%2522pwd%2522%253A%2522a%2522 HTTP", "?q=%257B%2522pwd%2522%253A§ HTTP"),
        ("\x1b[3mpwd\x1b[0m\x1b[2m=\x1b[0m\"a b\" n", "\x1b[3mpwd\x1b[0m\x1b[2m=\x1b[0m\"§\" n"),
        (r"pwd\u001b[0m=\u001b[35ma\u001b[1mb\u001b[0m n", r"pwd\u001b[0m=\u001b[35m§\u001b[0m n"),
    ]);
}

#[test]
fn cut_values_go_to_the_end() {
    check(&[
        (r#"{"pwd":"a b"#, r#"{"pwd":"§"#),
        (r#"pwd: Some("a b"#, "pwd: §"),
        (r#"{"m":"pwd='a b","n":1}"#, r#"{"m":"pwd='§","n":1}"#),
        (r#"{"m":"pwd=[a b","n":1}"#, r#"{"m":"pwd=§","n":1}"#),
        ("<a><password>a b", "<a><password>§"),
        (r#"c","pwd":"a b","n":1}"#, r#"c","pwd":"§","n":1}"#),
    ]);
}

#[test]
fn headers_and_yaml_go_by_lines() {
    check(&[
        ("Host: a\r\nX-Api-Key: b, c d\r\nAccept: e", "Host: a\r\nX-Api-Key: §\r\nAccept: e"),
        (r#"{"m":"Host: a\r\nX-Token: b c\r\nAccept: e"}"#, r#"{"m":"Host: a\r\nX-Token: §\r\nAccept: e"}"#),
        ("db:\n  password: |\n    a: b\n    c\n  user: d", "db:\n  password: §\n  user: d"),
        ("token:\n  - a\n  - b\nuser: d", "token:\n  §\nuser: d"),
        ("password: a b user: c", "password: § user: c"),
        ("Server=a;Password=b c; Timeout=5", "Server=a;Password=§ Timeout=5"),
        ("Authorization: Token abc\nHost: a", "Authorization: §\nHost: a"),
    ]);
}

#[test]
fn values_without_a_separator_are_found() {
    check(&[
        ("<a:Password Type=\"t\">a b</a:Password><n>", "<a:Password Type=\"t\">§</a:Password><n>"),
        ("<pwd><![CDATA[a</b>]]></pwd> n", "<pwd>§</pwd> n"),
        (r#"{"m":"\u003cpwd\u003e a\u003c\/pwd\u003e"}"#, r#"{"m":"\u003cpwd\u003e§\u003c\/pwd\u003e"}"#),
        (r#"<add key="token" value="a b"/>"#, r#"<add key="token" value="§"/>"#),
        (r#"{"name":"DB_PASSWORD","value":"a b"}"#, r#"{"name":"DB_PASSWORD","value":"§"}"#),
        (r#"[["name", "a"], ["password", "b"]]"#, r#"[["name", "a"], ["password", "§"]]"#),
        ("run --db-password a -token 'b c' -v", "run --db-password § -token '§' -v"),
        (r#"["run","--token","a b","--pwd",12]"#, r#"["run","--token","§","--pwd","§"]"#),
        ("ALTER USER a PASSWORD 'b c';", "ALTER USER a PASSWORD '§';"),
        ("postgres://app:a!b@c/d@db.example.com/shop n", "postgres://app:§@db.example.com/shop n"),
        (r#"{"u":"redis:\/\/:a@db"}"#, r#"{"u":"redis:\/\/:§@db"}"#),
        ("https://x-access-token:a@host/b", "https://x-access-token:§@host/b"),
    ]);
}

#[test]
fn credentials_of_schemes_go_as_a_whole() {
    check(&[
        ("Authorization: Bearer 12|a%2Bb:c\\/d n", "[bearer] n"),
        (r#"{"Authorization":["Bearer 12|a"],"n":1}"#, r#"{"Authorization":["[bearer]"],"n":1}"#),
        ("{'Authorization': 'Bearer a:b','n': 1}", "{'Authorization': '[bearer]','n': 1}"),
        (r#"Authorization: Bearer "a:b" n"#, r#"Authorization: Bearer "[bearer]" n"#),
        ("Authorization: Bearer a@b.cd|e n", "[bearer] n"),
        ("?h=Bearer%20abcdefg1%7Ch n", "?h=[bearer] n"),
        (r"Basic dXN\/cjpw\u002BYXNz%3D n", "[basic] n"),
        ("Authorization: Basic YTpi n", "Authorization: [basic] n"),
    ]);
}

#[test]
fn ordinary_text_with_keys_stays() {
    let texts = [
        "password= user=ann tokens=5 token_count=7",
        r#"msg="enter password: " n=1"#,
        "usage: login <user> <password> [--token] List<Token>(1)",
        "--password is required; psql --no-password shop --token -v",
        r#"{"missing":["password","name","mail"],"a":"--token","b":1}"#,
        "Unexpected token '<' after token->next, authorization: denied",
        "http://host:8080/a@b http://[::1]:80/@c docker://image:tag@sha256:ab file://C:/a@b ssh://git@host/a",
        r#"WWW-Authenticate: Bearer realm="api1", Basic realm="a""#,
    ];
    check(&texts.map(|text| (text, text)));
    assert_eq!(redact("[REDACTED:token]: revoked"), "[token]: revoked");
}

#[test]
fn fields_are_secret_by_their_names() {
    let redactor = Redactor::all_built_in();
    for name in
        ["password", "db.password", "X-Api-Key", "api key", "clientSecret", "token_extracted", "header_authorization"]
    {
        assert_eq!(redactor.redact_field_str(name, "a b, \"c\""), "[REDACTED:secret]", "{name}");
    }
    for (name, value) in [("tokens", "5"), ("key", "a"), ("token", "")] {
        assert_eq!(redactor.redact_field_str(name, value), value);
    }
    assert_eq!(redactor.redact_field_str("secret", "true"), "[REDACTED:secret]");
    assert_eq!(redactor.redact_field_str("user", "a@b.cd"), "[REDACTED:email]");
    assert_eq!(Redactor::only_tokens().redact_field_str("password", "a"), "a");

    let mut scratch = Scratch::default();
    assert!(redactor.redact_field(b"pwd", b"a", &mut scratch).is_some());
    assert!(redactor.redact_field(b"pwd", b"[REDACTED:secret]", &mut scratch).is_none());
    assert_eq!(redactor.hits(&scratch).collect::<Vec<_>>(), [("secret", 1)]);
}
