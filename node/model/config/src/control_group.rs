//! Finds the control groups of a process, by which containers and services are limited.

use std::path::{Path, PathBuf};

/// The file that names the groups of this process.
pub(crate) const OWN_GROUPS: &str = "/proc/self/cgroup";
/// The folder in which they are mounted.
pub(crate) const ROOT: &str = "/sys/fs/cgroup";

/// The folders whose limits of a controller, such as `memory`, apply to this process.
pub fn own_folders(controller: &str) -> Vec<PathBuf> {
    let groups = std::fs::read_to_string(OWN_GROUPS).unwrap_or_default();
    folders(Path::new(ROOT), &groups, controller)
}

/// The folder of a control group and of those around it. `groups`: as in `/proc/self/cgroup`, version 2 or 1. Some may not exist.
pub(crate) fn folders(root: &Path, groups: &str, controller: &str) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for (controllers, path) in groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let root = match controllers {
            "" => root.to_owned(),
            _ if controllers.split(',').any(|name| name == controller) => root.join(controller),
            _ => continue,
        };
        // In a container the path may be that of the host, and the root is the group itself.
        let own = root.join(path.trim_start_matches('/'));
        folders.extend(own.ancestors().take_while(|folder| folder.starts_with(&root)).map(Path::to_owned));
    }
    folders
}
