//! Resource usage of processes, from /proc: CPU time, resident memory, bytes written to disk.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Unit of the CPU time in /proc: Linux reports hundredths of a second on all architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Total usage of some processes since their start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// User and system CPU time, in seconds.
    pub cpu_seconds: f64,
    /// Resident set, in bytes.
    pub rss_bytes: u64,
    /// Bytes sent to the block device, as counted by the kernel.
    pub written_bytes: u64,
    /// Times that a thread which is still running got a processor.
    pub context_switches: u64,
}

/// Returns the total usage of these processes.
///
/// # Errors
/// [`io::Error`] if one of them does not exist. The caller cannot measure the broker then.
pub fn usage(pids: &[u32]) -> io::Result<Usage> {
    let mut total = Usage::default();
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let ticks = cpu_ticks(&stat).ok_or(io::ErrorKind::InvalidData)? as f64 / TICKS_PER_SECOND;
        // The sum over threads is exact, but lacks threads that have ended; ticks are coarse, but complete.
        let threads = threads(*pid);
        total.cpu_seconds += ticks.max(threads.iter().map(|thread| thread.seconds).sum());
        total.context_switches += threads.iter().map(|thread| thread.context_switches).sum::<u64>();
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        total.rss_bytes += field(&status, "VmRSS:").unwrap_or(0) * 1024;
        // This file is not readable for processes of another user. The other figures are still useful.
        let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        total.written_bytes += field(&io, "write_bytes:").unwrap_or(0);
    }
    Ok(total)
}

/// Resident memory of these processes without the pages of files. The kernel maps the code of a program as it is first run,
/// in steps that depend on the page cache.
pub(crate) fn anonymous_bytes(pids: &[u32]) -> io::Result<u64> {
    let of_process = |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        Ok(field(&status, "RssAnon:").ok_or(io::ErrorKind::InvalidData)? * 1024)
    };
    pids.iter().map(of_process).sum()
}

/// Raises the limit of open files to the hard limit of this user, and returns it.
pub fn raise_open_files() -> u64 {
    let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 0 };
    if setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_err() {
        return 0;
    }
    hard
}

/// One thread of the machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Thread {
    /// The first word of its name.
    pub(crate) kind: String,
    id: OsString,
}

/// CPU time of each running thread of some processes. Unit: seconds.
pub(crate) fn seconds_of_threads(pids: &[u32]) -> BTreeMap<Thread, f64> {
    let with_kind = |ThreadUsage { id, name, seconds, .. }| {
        let kind = name.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_owned();
        (Thread { kind, id }, seconds)
    };
    pids.iter().flat_map(|pid| threads(*pid)).map(with_kind).collect()
}

/// Usage of one thread since its start.
struct ThreadUsage {
    id: OsString,
    name: String,
    seconds: f64,
    context_switches: u64,
}

/// Usage of the running threads of a process.
fn threads(pid: u32) -> Vec<ThreadUsage> {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let read = threads.flatten().filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let number = |at| text.split_ascii_whitespace().nth(at)?.parse::<u64>().ok();
        let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        Some(ThreadUsage {
            id: thread.file_name(),
            name,
            seconds: number(0)? as f64 / 1e9,
            context_switches: number(2)?,
        })
    });
    read.collect()
}

/// Sum of fields 14 and 15 of `stat`. The name in field 2 may contain spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    line[name.len()..].split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_spaces_does_not_shift_the_fields_of_stat() {
        let stat = "7 (a ) b) S 1 2 3 4 5 6 7 8 9 10 30 12 0 0 20";
        assert_eq!(cpu_ticks(stat), Some(42));
    }

    #[test]
    fn fields_of_io_are_found_by_whole_name() {
        assert_eq!(field("cancelled_write_bytes: 1\nwrite_bytes: 4096\n", "write_bytes:"), Some(4096));
    }

    #[test]
    fn usage_of_an_unknown_process_is_an_error() {
        assert!(usage(&[std::process::id()]).unwrap().rss_bytes > 0);
        assert!(usage(&[u32::MAX]).is_err());
    }
}
