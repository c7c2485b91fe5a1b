//! The copy between two real receivers on this machine.

use std::net::Ipv4Addr;

use hyper::HeaderMap;
use tailwater_capture::{Capture, Filter, Origin, PushFormat, Recorder, RecorderOptions};
use tailwater_recorder::{Listener, ReceiverOptions, Reporter};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;

struct Folder {
    dir: TempDir,
    receiver: Arc<LocalReceiver>,
}

impl Folder {
    fn new(max_disk: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files =
            RecorderOptions { max_file: 1 << 20, max_disk, compress: false, redaction: Vec::new(), query: None };
        let options =
            ReceiverOptions { fetch_token: Some("secret".to_owned()), ..ReceiverOptions::for_copy(Reporter::SILENT) };
        let receiver = LocalReceiver::new(Recorder::open(dir.path(), files).unwrap(), options);
        Self { dir, receiver }
    }

    async fn serve(&self) -> SocketAddr {
        let listener = Listener::bind("127.0.0.1:0", None).await.unwrap();
        let address = listener.address().parse().unwrap();
        tokio::spawn(listener.serve(Arc::clone(&self.receiver), CancellationToken::new()));
        address
    }

    async fn push(&self, line: &str) {
        let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), format: PushFormat::Raw, began: Instant::now() };
        self.receiver.store(origin, HeaderMap::new(), format!(r#"{{"msg":"{line}"}}"#).into()).await.unwrap();
    }

    fn copier(&self, address: SocketAddr, uid: &str) -> Result<Copier, Error> {
        let credentials = HeaderMap::from_iter([(hyper::header::AUTHORIZATION, "Bearer secret".parse().unwrap())]);
        Copier::new(address, credentials, self.dir.path(), State::new(uid, false))
    }

    async fn copy_all(&self, copier: &mut Copier) -> Result<(), Error> {
        loop {
            let piece = copier.request(LINES_PATH, || None).await?;
            if !copier.store(piece, &self.receiver).await? {
                return Ok(());
            }
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let capture = Capture::open(self.dir.path()).unwrap();
        let collected = capture.for_each(&Filter::default(), |entry| {
            lines.push(entry.line.to_owned());
            Ok(())
        });
        collected.unwrap();
        lines
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_command_continues_at_the_saved_cursor() {
    let remote = Folder::new(0);
    let address = remote.serve().await;
    let local = Folder::new(0);

    for line in ["one", "two"] {
        remote.push(line).await;
        local.copy_all(&mut local.copier(address, "pod").unwrap()).await.unwrap();
    }

    assert_eq!(local.lines(), ["one", "two"]);
    assert!(State::read(local.dir.path(), "pod").is_some());
    assert!(State::read(local.dir.path(), "other pod").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn cursor_stays_while_the_local_capture_fails() {
    let remote = Folder::new(0);
    remote.push("one").await;
    let failing = Folder::new(0);
    failing.receiver.stop().unwrap();
    let mut copier = failing.copier(remote.serve().await, "pod").unwrap();

    assert!(failing.copy_all(&mut copier).await.is_err());
    assert!(State::read(failing.dir.path(), "pod").is_none());

    let working = Folder::new(0);
    working.copy_all(&mut copier).await.unwrap();
    assert_eq!(working.lines(), ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_the_remote_cap_deleted_are_a_gap() {
    let remote = Folder::new(30_000);
    for _ in 0..12 {
        remote.push(&"x".repeat(4000)).await;
    }
    let local = Folder::new(0);

    local.copy_all(&mut local.copier(remote.serve().await, "pod").unwrap()).await.unwrap();

    let metadata = std::fs::read(local.dir.path().join("metadata.json")).unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&metadata).unwrap();
    assert_eq!(metadata["gaps"][0]["lines"], 12 - local.lines().len(), "{metadata}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_of_the_receiver_is_a_network_error() {
    let remote = Folder::new(0);
    let address = remote.serve().await;
    remote.receiver.stop().unwrap();
    let local = Folder::new(0);

    let error = local.copy_all(&mut local.copier(address, "pod").unwrap()).await.unwrap_err();

    assert_eq!(error.kind, ErrorKind::Network);
    assert!(error.to_string().starts_with("the receiver returned 503"), "{error}");
}

#[tokio::test]
async fn state_of_a_newer_version_is_refused() {
    let local = Folder::new(0);
    std::fs::write(local.dir.path().join(".receiver.json"), r#"{"version":2}"#).unwrap();

    let error = local.copier(local.serve().await, "pod").err().unwrap();

    assert!(error.to_string().ends_with("a newer version wrote it"), "{error}");
}
