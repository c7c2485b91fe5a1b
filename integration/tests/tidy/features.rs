//! All debug builds have the same features, and packages have none of tests.

use std::collections::BTreeSet;

use tailwater_integration::{binary, seeds, skip};

use super::{packages, short_name};

pub(super) const CRATE: &str = "tailwater-features";

/// Each crate takes a run of cargo, so an ordinary run checks only one of each layer.
const SAMPLED_CRATES: [&str; 6] = ["model", "store", "cluster", "server", "agent", "tailwater"];

/// Returns a line with name, version and features for each package that some arguments select.
fn compiled_packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut tree = binary::cargo();
    tree.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} [{f}]"]).args(arguments);
    let output = tree.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn without_features(line: &str) -> &str {
    line.rsplit_once(" [").unwrap().0
}

/// Checks that a build compiles no package with other features than a larger one.
fn assert_part_of(build: &BTreeSet<String>, larger: &BTreeSet<String>, command: &str) {
    let differing: BTreeSet<_> = build.difference(larger).map(|line| without_features(line)).collect();
    let wanted: Vec<_> = larger.iter().filter(|line| differing.contains(without_features(line))).collect();
    assert!(
        differing.is_empty(),
        "`{command}` compiles these packages again. Give them these features in integration/features/Cargo.toml, \
         under [build-dependencies] if macros use them: {wanted:#?}"
    );
}

#[test]
fn debug_builds_have_equal_features() {
    let of_tests = compiled_packages(&["--workspace"]);
    assert_part_of(&compiled_packages(&["--workspace", "--edges=no-dev"]), &of_tests, "cargo run");

    for package in packages() {
        let name = package["name"].as_str().unwrap();
        let mut dependencies = package["dependencies"].as_array().unwrap().iter();
        assert!(dependencies.any(|used| used["name"] == CRATE), "{name} lacks the dev-dependency {CRATE}");

        if SAMPLED_CRATES.contains(&short_name(name)) || seeds::is_long_run() {
            assert_part_of(&compiled_packages(&["--package", name]), &of_tests, &format!("cargo test -p {name}"));
        }
    }
}

#[test]
fn brokers_change_no_features_of_libraries() {
    let offline = binary::cargo().args(["tree", "--frozen", "--workspace", "--all-features"]).output().unwrap();
    if !offline.status.success() {
        return skip("brokers_change_no_features_of_libraries", "it needs the sources that `cargo fetch` downloads");
    }

    let mut libraries = compiled_packages(&["--workspace"]);
    libraries.retain(|line| !line.starts_with("tailwater"));
    assert_part_of(&libraries, &compiled_packages(&["--workspace", "--all-features"]), ".ci/run brokers");
}

#[test]
fn product_has_no_features_of_tests() {
    for line in compiled_packages(&["--package=tailwater", "--edges=no-dev"]) {
        let is_harness = [CRATE, "tailwater-integration", "s3s"].iter().any(|name| line.starts_with(name));
        assert!(!is_harness && !line.contains("test-util"), "{line}");
    }
}
