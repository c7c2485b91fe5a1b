//! `tailwater token`, and the client commands with a token.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use serde_json::{Value, json};
use tailwater_integration::server::command;
use tailwater_integration::{now_ns, within};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::support::{
    ALL, LABELS, SECOND, Setup, assert_fields, assert_refused, id, reload, replace_file, run, sha256, stdout, token,
    with_checksum,
};

/// Runs `tailwater token` with these words on the file of `setup`.
async fn token_command(setup: &Setup, words: &str) -> std::process::Output {
    let file = setup.tokens_file();
    let args: Vec<_> =
        ["token"].into_iter().chain(words.split(' ')).chain(["--file", file.to_str().unwrap()]).collect();
    run(&args, &[]).await
}

#[tokio::test]
async fn token_command_creates_lists_and_revokes() {
    let setup = Setup::new();
    let file = setup.tokens_file();
    std::fs::remove_file(&file).unwrap();
    let mode = || std::fs::metadata(&file).unwrap().permissions().mode() & 0o777;
    let created = token_command(&setup, "create grafana --role read --tenant shop --tenant ci").await;
    let first = stdout(&created).strip_suffix('\n').unwrap().to_owned();
    assert!(first.starts_with("twt_") && first == with_checksum(&first[..44]), "{first}");
    let notice = String::from_utf8(created.stderr).unwrap();
    assert!(
        notice.contains("This is shown once.") && notice.contains(id(&first)) && !notice.contains(&first),
        "{notice}"
    );
    assert!(notice.contains(file.to_str().unwrap()), "{notice}");
    assert_eq!(mode(), 0o600);

    // A second name of the old file shows that it is replaced, and never written to.
    let (old, before) = (setup.path("old"), std::fs::read_to_string(&file).unwrap());
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
    std::fs::hard_link(&file, &old).unwrap();
    let second = stdout(&token_command(&setup, "create ops --role admin --tenant * --expires never").await);
    let second = second.trim_end();
    assert_eq!((std::fs::read_to_string(&old).unwrap(), mode()), (before, 0o640));
    stdout(&token_command(&setup, "create ops --role push --tenant shop --expires 2099-01-02").await);
    stdout(&token_command(&setup, "revoke grafana").await);

    let content = std::fs::read_to_string(&file).unwrap();
    assert!(
        [&*first, second].iter().all(|token| content.contains(&sha256(token)) && !content.contains(&token[12..44]))
    );
    for (words, code) in [
        ("revoke ops", 1),
        ("revoke unknown", 1),
        ("create x --tenant shop", 2),
        ("create x --role read --tenant a/b", 2),
        ("create x --role read --tenant shop --expires soon", 2),
    ] {
        let output = token_command(&setup, words).await;
        assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0), "{words}: {output:?}");
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), content);

    let table = stdout(&token_command(&setup, "list").await);
    let rows: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["ID", "NAME", "ROLE", "TENANTS", "CREATED", "EXPIRES", "STATE"]);
    assert_eq!([rows[1][0], rows[1][1], rows[1][2], rows[1][6]], [id(&first), "grafana", "read", "revoked"]);
    assert_eq!([rows[2][3], rows[2][5], rows[2][6], rows[3][5]], ["*", "never", "active", "2099-01-02"]);
    let listed = stdout(&token_command(&setup, "list --output json").await);
    assert!(!listed.contains("hash") && !listed.contains(&sha256(&first)), "{listed}");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let listed = &listed.get("tokens").unwrap_or(&listed)[0];
    assert_fields(listed, &json!({"id": id(&first), "name": "grafana", "role": "read"}));
    let expires: jiff::Timestamp = listed["expires"].as_str().unwrap().parse().unwrap();
    assert!((expires.as_second() - now_ns() / SECOND - 365 * 86_400).abs() < 86_400, "{listed}");

    let server = setup.start().await;
    assert_refused(&server.tenant("shop").bearer(&first).get(LABELS).await, 401, "the token is revoked");
    assert_eq!(server.client().bearer(second).get("/config").await.status, 200);
    let config = server.folder().join("config.yaml");
    assert_eq!(stdout(&run(&["token", "list", "--config", config.to_str().unwrap()], &[]).await), table);
}

#[tokio::test]
async fn client_commands_send_the_token() {
    let setup = Setup::new();
    let server = setup.start().await;
    let (url, input) = (server.url(), setup.path("input"));
    replace_file(&input, "a line\n");
    let push = ["push", "--addr", &url, "--label", "app=a", input.to_str().unwrap()];
    let (query, tail) = (["query", "--addr", &url, "-o", "raw", ALL], ["tail", "--addr", &url, "-o", "raw", ALL]);
    let (pusher, reader) = (token("push"), token("read"));
    stdout(&run(&push, &[("LOKI_BEARER_TOKEN", &pusher)]).await);
    assert_eq!(stdout(&run(&query, &[("LOKI_BEARER_TOKEN", &reader)]).await), "a line\n");
    for (args, forbidden) in [(&push, &reader), (&query, &pusher), (&tail, &pusher)] {
        for (environment, text) in [(&[][..], "a token is needed"), (&[("LOKI_BEARER_TOKEN", &**forbidden)], "may not")]
        {
            let output = run(args, environment).await;
            let message = String::from_utf8(output.stderr).unwrap();
            assert!(!output.status.success() && message.contains(text) && !message.contains(forbidden), "{message}");
        }
    }

    let mut tail = command(tail);
    tail.env("LOKI_BEARER_TOKEN", &reader).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tail = tail.spawn().unwrap();
    let mut printed = BufReader::new(tail.stdout.take().unwrap()).lines();
    assert_eq!(within("a line of the tail", printed.next_line()).await.unwrap().unwrap(), "a line");
    stdout(&token_command(&setup, &format!("revoke {}", id(&reader))).await);
    reload(&server).await;
    let ended = within("the tail to end", tail.wait_with_output()).await.unwrap();
    assert!(
        !ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("the token is revoked"),
        "{ended:?}"
    );
}
