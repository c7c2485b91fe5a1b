//! The memory that this process may use.

use std::fs;
use std::path::Path;

use super::{find_bytes, read};

/// Returns the lowest limit of the control groups of this process, or else the memory of the
/// machine.
pub(super) fn limit_under(root: &Path) -> Option<usize> {
    let mut limits = Vec::from_iter(machine_memory(root));
    for line in fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default().lines() {
        let [_id, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        // The limits of parents hold too. A container may have its own group mounted as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = fs::read_to_string(root.join(mount).join(group).join(file)).unwrap_or_default();
            limits.extend(text.trim().parse::<usize>());
        }
    }
    limits.into_iter().min()
}

fn machine_memory(root: &Path) -> Option<usize> {
    find_bytes(&read(root.join("proc/meminfo"))?, "MemTotal:")?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().unwrap();
        let of_process = [("proc/meminfo", "MemTotal:      8 kB\n"), ("proc/self/cgroup", groups)];
        for (name, text) in of_process.iter().chain(files) {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit_under(root.path())
    }

    #[test]
    fn the_lowest_limit_counts() {
        assert_eq!(limit_with("0::/\n", &[("sys/fs/cgroup/memory.max", "max\n")]), Some(8192));
        assert_eq!(limit_with("0::/\n", &[("sys/fs/cgroup/memory.max", "2048\n")]), Some(2048));
        let nested = [("sys/fs/cgroup/a/memory.max", "1000\n"), ("sys/fs/cgroup/a/b/memory.max", "3000\n")];
        assert_eq!(limit_with("0::/a/b\n", &nested), Some(1000));
    }

    #[test]
    fn version_1_of_control_groups_is_read() {
        let groups = "5:cpu:/docker/1\n4:memory:/docker/1\n";
        let file = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit_with(groups, &[(file, "4096\n")]), Some(4096));
        assert_eq!(limit_with(groups, &[(file, "9223372036854771712\n")]), Some(8192));
    }
}
