//! Rules for the Rust code outside of tests.

use std::path::{Path, PathBuf};

use tailwater_integration::binary;

/// Maximum number of lines of a file without its tests.
const MAX_FILE_LINES: usize = 600;

fn is_test_file(path: &Path) -> bool {
    // The names of the directories above the repository must not exempt any file.
    let path = path.strip_prefix(binary::workspace()).unwrap();
    let name = path.file_name().unwrap().to_string_lossy();
    let is_among_tests = path.iter().any(|part| part == "tests" || part == "fuzz" || part == "benches");
    is_among_tests || name.ends_with("tests.rs") || name == "testing.rs"
}

fn product_files() -> impl Iterator<Item = (PathBuf, String)> {
    crate::sources().filter(|(path, _)| !is_test_file(path))
}

fn opens_module(line: &str) -> bool {
    let words: Vec<_> = line.split(' ').collect();
    matches!(words[..], [.., "mod", _, "{"])
}

/// Returns the numbered lines that are outside of inline test modules. Such a module ends at the
/// first unindented brace, as rustfmt writes it.
fn product_lines(text: &str) -> Vec<(usize, &str)> {
    let mut kept = Vec::new();
    let mut lines = (1..).zip(text.lines()).peekable();
    while let Some((number, line)) = lines.next() {
        if line == "#[cfg(test)]" && lines.peek().is_some_and(|(_, next)| opens_module(next)) {
            lines.find(|(_, line)| *line == "}");
        } else {
            kept.push((number, line));
        }
    }
    kept
}

#[test]
fn only_inline_test_modules_are_left_out() {
    let file = [
        "#[cfg(test)]",
        "mod declared;",
        "fn after_the_declaration() {",
        "}",
        "#[cfg(test)]",
        "pub(crate) mod inline {",
        "    fn test() {",
        "    }",
        "}",
        "fn after_the_module() {}",
    ];
    let numbers: Vec<_> = product_lines(&file.join("\n")).iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 10]);
}

#[test]
fn files_have_a_maximum_length() {
    let long: Vec<_> = product_files()
        .map(|(path, text)| (path, product_lines(&text).len()))
        .filter(|(_, lines)| *lines > MAX_FILE_LINES)
        .collect();
    assert!(long.is_empty(), "longer than {MAX_FILE_LINES} lines without tests: {long:#?}");
}

#[test]
fn files_begin_with_a_module_comment() {
    let undocumented: Vec<_> =
        product_files().filter(|(_, text)| !text.trim_start().starts_with("//!")).map(|(path, _)| path).collect();
    assert!(undocumented.is_empty(), "no //! at the top: {undocumented:#?}");
}

#[test]
fn unwrap_is_only_in_tests() {
    let mut found = Vec::new();
    for (path, text) in product_files() {
        for (number, line) in product_lines(&text) {
            let code = line.split("//").next().unwrap_or(line);
            if code.contains(".unwrap()") || code.contains(".unwrap_err()") {
                found.push(format!("{}:{number}: {}", path.display(), line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn only_one_crate_knows_the_operating_system() {
    let directory_of_os = binary::workspace().join("pkg/os");
    let directory_of_tests = binary::workspace().join("integration");

    let mut found = Vec::new();
    for (path, text) in product_files() {
        if path.starts_with(&directory_of_os) || path.starts_with(&directory_of_tests) {
            continue;
        }
        for (number, line) in product_lines(&text) {
            let code = line.split("// ").next().unwrap_or(line);
            if ["\"/proc", "\"proc/", "\"/sys/", "uname()"].iter().any(|sign| code.contains(sign)) {
                found.push(format!("{}:{number}: {}", path.display(), line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "ask the crate tailwater-os instead: {found:#?}");
}
