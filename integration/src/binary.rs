//! Builds and finds the binary under test.
//!
//! Invariant: the binary is never older than the sources. `cargo test` builds `tailwater` only for
//! tests of its own package. So the first test that needs it runs `cargo build` with the profile of
//! the test. That takes a moment if nothing has changed. `TAILWATER_BIN` names another binary, for
//! example a release build. A relative path begins at the root of the source tree.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Path of the `tailwater` binary.
///
/// # Panics
/// If it cannot be built, with the output of cargo.
pub fn path() -> &'static Path {
    // Errors are kept as well, so that a failing build runs only once.
    static PATH: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let path = PATH.get_or_init(|| match std::env::var_os("TAILWATER_BIN").map(|path| workspace().join(path)) {
        Some(path) if path.is_file() => Ok(path),
        Some(path) => Err(format!("TAILWATER_BIN names no file: {}", path.display())),
        None => build(),
    });
    path.as_ref().unwrap_or_else(|why| panic!("{why}"))
}

/// Root of the source tree.
#[must_use]
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or_else(|| Path::new("."))
}

/// A cargo command in the root of the source tree.
#[must_use]
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(workspace());

    // Cargo sets these for tests. Build scripts of dependencies run again when they change.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// The directory that all tests of a run share, such as `target/debug`.
pub(crate) fn profile_dir() -> PathBuf {
    // The path of a test is <target>/[<triple>/]<profile>/build/<package>/<hash>/out/<name>.
    let test = std::env::current_exe().expect("a running test has a path");
    let build_dir = test.ancestors().nth(4).filter(|directory| directory.ends_with("build"));
    build_dir.and_then(Path::parent).expect("cargo has changed the layout of its build directory").to_owned()
}

fn build() -> Result<PathBuf, String> {
    let profile_dir = profile_dir();
    let profile = match profile_dir.file_name().and_then(|name| name.to_str()) {
        None | Some("debug") => "dev",
        Some(name) => name,
    };
    let target_dir = profile_dir.parent().expect("cargo puts profiles into a target folder");
    // With the whole workspace, the libraries have the features with which the tests were built.
    let output = cargo()
        .args(["build", "--workspace", "--bin", "tailwater", "--quiet"])
        .args(["--message-format", "json-render-diagnostics", "--profile", profile])
        .arg("--target-dir")
        .arg(target_dir)
        .output()
        .expect("cargo can be run");
    if !output.status.success() {
        return Err(format!("tailwater does not build:\n{}", String::from_utf8_lossy(&output.stderr)));
    }
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message["target"]["name"] == "tailwater" && message["target"]["kind"][0] == "bin")
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .ok_or_else(|| "cargo names no executable".to_owned())
}
