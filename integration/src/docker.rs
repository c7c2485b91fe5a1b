//! A real container engine for one test: Docker, or Podman with `TAILWATER_TEST_ENGINE=podman`.
//!
//! Invariants:
//! * The engine has its own socket, data folder, and namespaces for mounts, network and processes.
//!   An engine that the machine already runs is not affected.
//! * The first process of the namespace stops the engine when its standard input ends. So neither
//!   engine nor containers outlive the test, even if the test is killed.
//! * The only image, `test`, is made of the machine's static BusyBox. Nothing is pulled.

use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::time::Instant;

use crate::collector::{Process, Project};
use crate::{DEADLINE, MIN_POLL_INTERVAL, eventually, skip, within};

/// Standard output is a listening TCP socket, which `--host fd://` takes over.
const DOCKER: &str = r#"
mount -t tmpfs tmpfs /run
[ ! -d /etc/docker ] || mount -t tmpfs tmpfs /etc/docker
sh -c 'LISTEN_PID=$$ LISTEN_FDS=1 exec dockerd "$@"' - --host "$DOCKER_HOST" --data-root ~/engine \
    --storage-driver vfs --bridge none --iptables=false --ip-forward=false "$@" 3>&1 >&2 &
read -r _ || kill $!
wait
"#;

/// The settings let Podman run without systemd, and without the right to raise limits.
const PODMAN: &str = r#"
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
export CONTAINERS_CONF=/run/containers.conf
cat > $CONTAINERS_CONF <<END
[containers]
default_ulimits = ["nofile=1000:1000", "nproc=1000:1000"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
events_logger = "file"
cgroup_manager = "cgroupfs"
END
podman="podman --root $HOME/engine --storage-driver vfs"
$podman system service --time 0 "$DOCKER_HOST" >&2 &
read -r _ || kill $!
$podman stop --all >&2
"#;

const IMAGE: &str = r#"
mkdir -p ~/image/bin && cd ~/image
cp "$(command -v busybox)" bin
for name in sh sleep seq head tr; do ln -s busybox bin/$name; done
printf '#!/bin/sh\nuntil [ -e "/project/$1" ]; do sleep 0.05; done\n' > bin/await
chmod +x bin/await
tar -c . | docker import - test
"#;

/// Runs a shell script in the project and returns its trimmed output.
///
/// # Panics
/// If one of its commands fails.
pub async fn sh(project: &Project, script: &str) -> String {
    let mut process = Process::spawn(project.program("sh").args(["-ec", script]));
    assert_eq!(process.exit_code().await, 0, "{script}");
    process.stdout().trim().to_owned()
}

async fn succeeds(project: &Project, script: &str) -> bool {
    let output = within(script, project.program("sh").args(["-c", script]).kill_on_drop(true).output()).await;
    output.is_ok_and(|output| output.status.success())
}

/// Returns whether the shell command `check` succeeds. If not, the running test is skipped.
pub async fn requires(project: &Project, what: &str, check: &str) -> bool {
    let is_met = succeeds(project, check).await;
    if !is_met {
        skip(std::thread::current().name().unwrap_or_default(), &format!("it needs {what}"));
    }
    is_met
}

/// A project whose `PATH` begins with the distribution's programs, whose versions fit each other.
#[must_use]
pub fn system_project() -> Project {
    Project::new().env("PATH", format!("/usr/sbin:/usr/bin:{}", std::env::var("PATH").unwrap_or_default()))
}

/// Returns true if the engine under test is Podman.
#[must_use]
pub fn is_podman() -> bool {
    std::env::var("TAILWATER_TEST_ENGINE").is_ok_and(|name| name == "podman")
}

/// A running engine.
pub struct Engine {
    /// A project whose `DOCKER_HOST` is this engine.
    pub project: Project,
    /// Address of the engine's socket.
    pub host: String,
    namespace: Option<Child>,
}

impl Engine {
    /// Starts an engine, or skips the running test if this machine cannot run one.
    pub async fn start() -> Option<Self> {
        let project = system_project();
        let host = format!("unix://{}/engine.sock", project.home().display());
        let mut engine = Self { project: project.env("DOCKER_HOST", &host), host, namespace: None };
        let daemon = if is_podman() { "podman" } else { "dockerd" };
        let check = format!(
            "unshare --mount --net true && command -v {daemon} && command -v docker \
             && busybox=$(command -v busybox) && ! ldd $busybox"
        );
        if !requires(&engine.project, &format!("root, {daemon}, docker and a static busybox"), &check).await {
            return None;
        }
        engine.restart(&[]).await;
        engine.sh(IMAGE).await;
        Some(engine)
    }

    /// Starts like [`Self::start`], but skips the test under Podman, which lacks `feature`.
    pub async fn start_docker(feature: &str) -> Option<Self> {
        if is_podman() {
            skip(std::thread::current().name().unwrap_or_default(), &format!("Podman lacks {feature}"));
            return None;
        }
        Self::start().await
    }

    /// Starts the engine again with the same data and additional flags of `dockerd`. Returns the
    /// address on which it listens if they include `--host=fd://`.
    pub async fn restart(&mut self, flags: &[&str]) -> SocketAddr {
        self.stop();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = listener.local_addr().expect("the socket is bound");
        let log = std::fs::File::create(self.project.home().join("engine.log")).expect("the folder is writable");
        let mut command = self.project.program("unshare").into_std();
        command.env_remove("XDG_RUNTIME_DIR").args(["--mount-proc", "--net", "--pid", "--kill-child", "sh", "-ec"]);
        command.args([if is_podman() { PODMAN } else { DOCKER }, "engine"]).args(flags);
        command.stdin(Stdio::piped()).stdout(OwnedFd::from(listener)).stderr(log).process_group(0);
        self.namespace = Some(command.spawn().expect("unshare can be run"));
        let check = "[ -S ~/engine.sock ] && docker version";
        eventually("the engine to answer", async || succeeds(&self.project, check).await).await;
        addr
    }

    /// Stops the engine and its containers.
    #[expect(clippy::disallowed_methods, reason = "`drop` calls it and cannot await")]
    pub fn stop(&mut self) {
        let Some(mut namespace) = self.namespace.take() else { return };
        drop(namespace.stdin.take());
        let deadline = Instant::now() + DEADLINE;
        while matches!(namespace.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(MIN_POLL_INTERVAL);
        }
        // Both fail only if the process has ended.
        let _ = (namespace.kill(), namespace.wait());
    }

    /// Runs a script like [`sh`].
    pub async fn sh(&self, script: &str) -> String {
        sh(&self.project, script).await
    }

    /// Starts a container with `flags` of `docker run`, and returns its ID. In its shell `script`,
    /// `await GATE` waits for [`Self::open`], and `/project` is the project's folder.
    pub async fn run(&self, flags: &str, script: &str) -> String {
        let command = format!(
            r#"docker run -d --stop-signal KILL --network none -v "$PWD:/project" {flags} test sh -c "$SCRIPT""#
        );
        sh(&self.project.clone().env("SCRIPT", script), &command).await
    }

    /// Lets containers pass `await GATE`.
    pub fn open(&self, gate: &str) {
        self.project.write(gate, "");
    }
}

impl Drop for Engine {
    #[expect(clippy::print_stderr, reason = "the test harness shows it beside the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.project.home().join("engine.log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().filter(|line| !line.contains("level=info")).collect();
            eprintln!("--- log of the engine ---\n{}\n--- end ---", lines[lines.len().saturating_sub(8)..].join("\n"));
        }
        self.stop();
    }
}
