//! A CPU quota for a node of a benchmark, in a cgroup of its own. No other cgroup is changed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::children;

/// The time to which a quota applies, in microseconds. Docker and Kubernetes have the same.
const PERIOD_MICROS: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A cgroup whose children can have a CPU quota.
#[derive(Debug, PartialEq, Eq)]
struct Parent {
    version: Version,
    path: PathBuf,
}

/// It is removed when this is dropped, so its process has to end first.
pub(super) struct Cgroup {
    version: Version,
    path: PathBuf,
}

impl Cgroup {
    /// Makes an empty cgroup whose processes may use this many cores.
    ///
    /// # Errors
    /// [`io::Error`] that names the cause, if this user may not do that.
    pub(super) fn with_quota(cores: f64) -> io::Result<Self> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let Parent { version, path } = find_parent(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"))
            .ok_or_else(|| io::Error::other("no cgroup of this process passes on the controller \"cpu\""))?;
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let path = path.join(format!("holdfast-chaos-{}-{number}", std::process::id()));
        children::create_cgroup(&path).map_err(|error| named(&path, &error))?;
        let cgroup = Self { version, path };
        let quota = (cores * PERIOD_MICROS as f64).round();
        match version {
            Version::V1 => {
                cgroup.write("cpu.cfs_period_us", &PERIOD_MICROS.to_string())?;
                cgroup.write("cpu.cfs_quota_us", &quota.to_string())?;
            }
            Version::V2 => cgroup.write("cpu.max", &format!("{quota} {PERIOD_MICROS}"))?,
        }
        Ok(cgroup)
    }

    /// Moves a process here, with all its threads.
    pub(super) fn add(&self, pid: u32) -> io::Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    pub(super) fn lift_quota(&self) -> io::Result<()> {
        match self.version {
            Version::V1 => self.write("cpu.cfs_quota_us", "-1"),
            Version::V2 => self.write("cpu.max", "max"),
        }
    }

    fn write(&self, file: &str, text: &str) -> io::Result<()> {
        let path = self.path.join(file);
        fs::write(&path, text).map_err(|error| named(&path, &error))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        children::remove_cgroup(&self.path);
    }
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Takes the texts of `/proc/self/mountinfo` and `/proc/self/cgroup`.
fn find_parent(mounts: &str, memberships: &str) -> Option<Parent> {
    mounts.lines().find_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let [_, _, _, root, mount_point, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { return None };
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup", _, options] if has_cpu(options) => Version::V1,
            ["cgroup2", ..] => Version::V2,
            _ => return None,
        };
        let own = Path::new(own_cgroup(memberships, version)?).strip_prefix(root).ok()?;
        // In version 2 a cgroup with processes passes on no controller, unless it is the root. So the nodes live beside this one.
        let passes_on_cpu = |path: &PathBuf| {
            version == Version::V1
                || fs::read_to_string(path.join("cgroup.subtree_control")).is_ok_and(|names| has_cpu(&names))
        };
        let path = own.ancestors().map(|path| Path::new(mount_point).join(path)).find(passes_on_cpu)?;
        Some(Parent { version, path })
    })
}

fn own_cgroup(memberships: &str, version: Version) -> Option<&str> {
    memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_wanted = if version == Version::V1 { has_cpu(controllers) } else { controllers.is_empty() };
        is_wanted.then_some(path)
    })
}

fn has_cpu(controllers: &str) -> bool {
    controllers.split([',', ' ', '\n']).any(|name| name == "cpu")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_version_1_the_parent_is_the_own_cgroup_of_the_controller_cpu() {
        let mounts = "1 0 0:1 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n\
                      2 0 0:2 /box /cg/cpu rw shared:3 - cgroup cgroup rw,cpu,cpuacct\n";
        let parent = find_parent(mounts, "2:cpuset:/other\n1:cpu,cpuacct:/box/shell\n0::/\n");
        assert_eq!(parent, Some(Parent { version: Version::V1, path: "/cg/cpu/shell".into() }));
    }

    #[test]
    fn in_version_2_the_parent_is_the_nearest_cgroup_that_passes_on_the_controller() {
        let root = tempfile::tempdir().unwrap();
        let mounts = format!("1 0 0:1 / {} rw - cgroup2 cgroup2 rw\n", root.path().display());
        let find = || find_parent(&mounts, "0::/user/apps/shell\n");
        fs::create_dir_all(root.path().join("user/apps/shell")).unwrap();
        fs::write(root.path().join("user/apps/cgroup.subtree_control"), "cpuset memory\n").unwrap();
        assert_eq!(find(), None);
        fs::write(root.path().join("user/cgroup.subtree_control"), "memory cpu\n").unwrap();
        assert_eq!(find(), Some(Parent { version: Version::V2, path: root.path().join("user") }));
    }
}
