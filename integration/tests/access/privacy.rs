//! The modes of files, and secrets in the output of servers and commands.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::Value;
use tailwater_integration::s3::files;
use tailwater_integration::{Batch, Server, ServerConfig, binary, eventually};
use tokio::process::Command;

use crate::support::{ALL, run, stdout, texts};

const SECRET: &str = "hunter2";

/// Runs its arguments with a umask that forbids nothing.
const WITHOUT_UMASK: [&str; 4] = ["sh", "-c", "umask 0; exec \"$@\"", "sh"];

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn assert_modes(path: &Path, of_folders: u32) {
    if !path.is_dir() {
        return assert_eq!(mode(path), of_folders & 0o666, "{}", path.display());
    }

    assert_eq!(mode(path), of_folders, "{}", path.display());
    for entry in fs::read_dir(path).unwrap() {
        assert_modes(&entry.unwrap().path(), of_folders);
    }
}

async fn storage_without_umask(args: &[&str]) {
    let mut command = Command::new(WITHOUT_UMASK[0]);
    command.args(&WITHOUT_UMASK[1..]).arg(binary::path()).arg("storage").args(args).env_remove("LOKI_ADDR");
    stdout(&command.output().await.unwrap());
}

async fn store_a_line(home: &ServerConfig) -> Server {
    let server = home.clone().runner_command(WITHOUT_UMASK).start().await;
    server.client().push_ok(&Batch::one(r#"{app="a"}"#, "line")).await;
    assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 204);
    server
}

#[tokio::test]
async fn data_backup_and_restore_are_private_and_share_no_key() {
    let home = ServerConfig::new("");
    store_a_line(&home).await.terminate().await;
    assert_modes(home.data(), 0o700);

    let backup = home.folder().join("backup");
    storage_without_umask(&["backup", text(&backup), "--data-dir", text(home.data()), "--no-flush"]).await;
    assert_modes(&backup, 0o700);

    let key = fs::read(home.data().join("store/.resume-secret")).unwrap();
    let index: Value = serde_json::from_slice(&fs::read(backup.join("backup.json")).unwrap()).unwrap();
    assert!(index["objects"].get(".resume-secret").is_none(), "{index}");
    assert!(files(&backup, "").iter().all(|file| fs::read(file).ok().as_ref() != Some(&key)));

    let restored = ServerConfig::new("");
    storage_without_umask(&["restore", text(&backup), "--data-dir", text(restored.data())]).await;
    assert_modes(restored.data(), 0o700);
    assert_eq!(texts(&restored.start().await.client(), ALL).await, ["line"]);
}

#[tokio::test]
async fn folder_with_set_group_id_is_shared_with_its_group() {
    let home = ServerConfig::new("");
    fs::create_dir(home.data()).unwrap();
    fs::set_permissions(home.data(), Permissions::from_mode(0o2775)).unwrap();

    store_a_line(&home).await.terminate().await;

    assert_modes(&home.data().join("store"), 0o770);
    assert_eq!(mode(&home.data().join("wal")), 0o770);
}

#[tokio::test]
async fn open_folders_are_closed_or_warned_of() {
    let named = tempfile::tempdir().unwrap();
    let home = ServerConfig::new("").arg("--storage-url").arg(named.path());
    store_a_line(&home).await.terminate().await;

    let wal = home.data().join("wal");
    for path in [wal.as_path(), named.path(), &named.path().join("fake")] {
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }

    let server = home.start().await;
    assert_eq!(texts(&server.client(), ALL).await, ["line"]);
    assert_eq!((mode(&wal), mode(named.path())), (0o700, 0o755));
    assert!(server.log().contains(&format!("can read the lines in {}", text(named.path()))), "{}", server.log());
}

#[tokio::test]
async fn config_hides_the_secrets_of_an_endpoint() {
    let endpoint = format!("http://u:{SECRET}@127.0.0.1:1/?k={SECRET}");
    let yaml = format!("storage: {{url: 's3://logs/p', s3: {{allow_http: true, endpoint: '{endpoint}'}}}}");
    let with_keys = ServerConfig::new(&yaml).env("AWS_ACCESS_KEY_ID", "id").env("AWS_SECRET_ACCESS_KEY", "key");
    let server = with_keys.launch().await;

    let config = server.client().get("/config").await.text();
    assert!(config.contains("http://********@127.0.0.1:1/?k=********") && !config.contains(SECRET), "{config}");
    assert!(!server.log().contains(SECRET), "{}", server.log());
}

#[tokio::test]
async fn log_has_no_filter_of_a_delete_request() {
    let server = Server::with_config("compactor: {retention_enabled: true}").await;

    let delete = format!("/loki/api/v1/delete?query=%7Bapp%3D%22a%22%7D%7C%3D%22{SECRET}%22&start=1000000000");
    assert_eq!(server.client().send("POST", &delete, &[], "").await.status, 204);
    eventually("the request in the log", async || server.log().contains("lines are to be deleted")).await;
    assert!(!server.log().contains(SECRET), "{}", server.log());
}

#[tokio::test]
async fn commands_print_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("http://u:{SECRET}@127.0.0.1:1/push?api_key={SECRET}");
    let bucket = format!("s3://u:a/{SECRET}@bucket");
    let header = format!("Authorization Bearer {SECRET}");
    let file = folder.path().join("promtail.yaml");
    fs::write(&file, format!("clients: [{{url: '{url}'}}]\n")).unwrap();

    for (args, environment, said) in [
        (vec!["query", "--addr", &url, ALL], vec![], "must not contain credentials"),
        (vec!["query", "--help"], vec![("LOKI_ADDR", url.as_str())], "LOKI_ADDR"),
        (vec!["query", "--addr", "http://127.0.0.1:1", "--header", &header, ALL], vec![], "has no colon"),
        (vec!["agent", "check", text(&file)], vec![], "/push?api_key=********"),
        (vec!["storage", "restore", "--dry-run", &bucket], vec![], "s3://********@bucket"),
        (
            vec!["capture", "recv", "--listen", "127.0.0.1:0", "--dir", text(folder.path())],
            vec![("LOGTAP_RECV_WEBHOOK_AUTH", SECRET)],
            "write bearer:TOKEN",
        ),
    ] {
        let output = run(&args, &environment).await;
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains(said) && !printed.contains(SECRET), "{args:?}: {printed}");
    }
}
