//! What the kernel says about the CPU time of this process: of its threads, and of the quotas of its control groups.
//!
//! A file that cannot be read is left out, so a system without it shows no shortage.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_config::control_group;

/// The totals at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct CpuTimes {
    /// The watched threads, by their ids.
    pub(super) threads: BTreeMap<OsString, ThreadTimes>,
    /// The control groups with a quota, by their folders.
    pub(super) quotas: BTreeMap<PathBuf, Quota>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadTimes {
    pub(super) kind: ThreadKind,
    /// Time on a core.
    pub(super) running: Duration,
    /// Time in which it could have run, but had no core.
    pub(super) queued: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quota {
    pub(super) millicores: u64,
    /// Length of all periods in which the group has used up its quota.
    pub(super) exhausted: Duration,
}

impl CpuTimes {
    /// Reads the totals. The groups are looked up each time, because a process can be moved.
    pub(super) fn read() -> Self {
        let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let folders = control_group::own_folders("cpu").into_iter();
        Self {
            threads: tasks.filter_map(|task| Some((task.file_name(), thread_times(&task.path())?))).collect(),
            quotas: folders.filter_map(|folder| quota(&folder).map(|quota| (folder, quota))).collect(),
        }
    }
}

fn thread_times(task: &Path) -> Option<ThreadTimes> {
    let kind = ThreadKind::of_name(read_to_string(task.join("comm")).ok()?.trim_end())?;
    let text = read_to_string(task.join("schedstat")).ok()?;
    let mut times = text.split_whitespace().map(|nanos| nanos.parse().ok().map(Duration::from_nanos));
    Some(ThreadTimes { kind, running: times.next()??, queued: times.next()?? })
}

/// The quota of a control group of version 2 or 1. Without one the files have `max` or -1.
fn quota(folder: &Path) -> Option<Quota> {
    let read = |file: &str| read_to_string(folder.join(file)).ok();
    let of_version_1 = || Some(format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?));
    let text = read("cpu.max").or_else(of_version_1)?;
    let mut micros = text.split_whitespace().map(|number| number.parse::<u64>().ok());
    let allowed = micros.next()??;
    let period = micros.next()??;
    let statistics = read("cpu.stat")?;
    let periods: u64 =
        statistics.lines().find_map(|line| line.strip_prefix("nr_throttled "))?.parse().ok()?;
    Some(Quota {
        millicores: (1_000 * allowed).checked_div(period)?,
        exhausted: Duration::from_micros(periods * period),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota_of(files: &[(&str, &str)]) -> Option<Quota> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("cpu.stat"), "nr_periods 90\nnr_throttled 30\nthrottled_usec 7\n")
            .unwrap();
        files.iter().for_each(|(name, text)| std::fs::write(folder.path().join(name), text).unwrap());
        quota(folder.path())
    }

    #[test]
    fn a_quota_is_read_from_either_version_of_control_groups() {
        let expected = Some(Quota { millicores: 150, exhausted: Duration::from_secs(3) });
        let period = ("cpu.cfs_period_us", "100000\n");
        assert_eq!(quota_of(&[("cpu.max", "15000 100000\n")]), expected);
        assert_eq!(quota_of(&[("cpu.cfs_quota_us", "15000\n"), period]), expected);
        assert_eq!(quota_of(&[("cpu.max", "max 100000\n")]), None);
        assert_eq!(quota_of(&[("cpu.cfs_quota_us", "-1\n"), period]), None);
        assert_eq!(quota_of(&[]), None);
    }
}
