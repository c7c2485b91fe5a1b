//! The service that the name of a file stands for.

use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use super::names::{before_compression, file_name};
use super::pattern::without_rotation;
use crate::checkpoint::Naming;

/// A date with its separators, and the time and counter that may follow it.
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let year = "(?:19|20)[0-9]{2}";
    let month = "(?:0[1-9]|1[0-2])";
    let day = "(?:0[1-9]|[12][0-9]|3[01])";
    let forms = [
        format!("{year}[-_.]?{month}[-_.]?{day}"),
        format!("(?:{day}[-_.]{month}|{month}[-_.]{day})[-_.]{year}"),
        format!("{year}[-_.](?:{month}|W[0-9]{{2}})"),
    ];
    let pattern = format!("(^|[^0-9])(?:{})(?:[-_.:+T ]?[0-9]{{2,}}|[-_.][0-9])*Z?(?:[-_. ]|$)", forms.join("|"));
    Regex::new(&pattern).expect("the expression is a constant that the tests compile")
});

/// An address of IPv4 at the start, whose numbers are neither extensions nor rotations.
static ADDRESS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^([0-9]{1,3}(?:\.[0-9]{1,3}){3})(?:[-_.]|$)")
        .expect("the expression is a constant that the tests compile")
});

const SEPARATORS: [char; 4] = ['-', '_', '.', ' '];
/// A number with this many digits is a process or a time. A shorter one may be a port or a replica.
const MIN_SERIAL_DIGITS: usize = 5;

/// The name of a file without its extension, compression, rotation and dates.
///
/// `access.log.2.gz` gives `access`, and `app-2026-12-25.log` gives `app`. A file that has only a
/// date for a name belongs to the service that its folder names.
pub fn service_name(path: &Path) -> String {
    let name = file_name(path);
    let name = before_compression(&name).unwrap_or(&name);
    let (address, rest) = name.split_at(ADDRESS.captures(name).map_or(0, |found| found[1].len()));

    // The letter takes the place of the address, and keeps a leading dot from hiding the extension.
    let marked = format!("x{}", DATE.replace_all(rest, "${1}."));
    let stem = verbatim_name(Path::new(marked.trim_end_matches(SEPARATORS)));
    let stem = without_serial(stem.trim_end_matches(SEPARATORS));
    let joined = format!("{address}{}", &stem[1..]).replace("..", ".").replace("-.", "-").replace("_.", "_");
    let service = joined.trim_matches(SEPARATORS);
    if !service.is_empty() {
        return service.to_owned();
    }

    match path.parent().map(file_name) {
        Some(folder) if DATE.is_match(name) && folder.contains(char::is_alphabetic) => folder.into_owned(),
        _ => verbatim_name(&path.with_file_name(name)),
    }
}

/// The service of a file whose position has this naming.
pub(super) fn service_by(naming: Naming, path: &Path) -> String {
    match naming {
        Naming::Verbatim => verbatim_name(path),
        Naming::Grouped => service_name(path),
    }
}

fn verbatim_name(path: &Path) -> String {
    without_rotation(path).file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Removes the counter of `app.2` and the process of `app-31337`, but not the version of `php8.2`.
fn without_serial(stem: &str) -> &str {
    let before = stem.trim_end_matches(|c: char| c.is_ascii_digit());
    let Some(name) = before.strip_suffix(SEPARATORS) else { return stem };

    let is_counter = before.ends_with('.') && !name.ends_with(|c: char| c.is_ascii_digit());
    if is_counter || stem.len() - before.len() >= MIN_SERIAL_DIGITS { name } else { stem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_rotations_are_no_part_of_a_service() {
        for (expected, names) in [
            ("app", "app app.log app.log.1 app.log.2.gz app.2.log app.log-20261225.zst app.log.old app-31337.log"),
            ("app", "app-2026-12-25.log app_20261225.log app.2026-12-25.3.log.gz app20261225.txt app-2026-12.log"),
            ("app", "app-2026-12-26T10-00-00.000.log 2026-12-25-app.log app-12-25-2026-1.log app-2026-12-25"),
            ("app", "app-2026-12-25_101500.log app.2026-12-25.log.1 app-2026122510.log app.log.2026-12-25"),
            ("app-error", "app-2026-12-25-error.log app-error.log"),
            ("shop.example", "shop.example.log shop.example.2026-12-25.log"),
            ("192.168.1.5", "192.168.1.5 192.168.1.5.log 192.168.1.5.1 192.168.1.5-20261225.log 192.168.1.5.log.2.gz"),
            ("shop", "2026-12-25.log 20261225.log.gz 2026-12-25"),
            ("php8.2", "php8.2.log php8.2.log.1"),
        ] {
            for name in names.split(' ') {
                assert_eq!(service_name(&Path::new("/logs/shop").join(name)), expected, "{name}");
            }
        }
    }

    #[test]
    fn other_numbers_stay() {
        for name in ["worker-2", "redis-6379", "web1", "postgresql-15-main", "php7.4-fpm", "0", "s3", "größe"] {
            assert_eq!(service_name(Path::new(&format!("/logs/{name}.log"))), name);
        }
        assert_eq!(service_name(Path::new("2026-12-25.log")), "2026-12-25");
    }
}
