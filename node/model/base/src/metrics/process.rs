//! Metrics of the process, read from `/proc` at each scrape. Values that cannot be read are omitted.

use std::fmt::Write;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::table::{self, Sort};

/// Units of CPU time in `/proc` per second (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// Sockets of clients up to which a scrape may list the descriptors. A thousand take 2 ms.
const LISTED_SOCKETS_MAX: usize = 1_000;

/// The file descriptors of this process.
pub static DESCRIPTORS: Descriptors = Descriptors::new();

/// Counts file descriptors at a cost that does not grow with the clients.
#[derive(Debug)]
pub struct Descriptors {
    /// The sockets that the listeners have accepted.
    sockets: AtomicUsize,
    /// All others, at the last listing.
    others: AtomicUsize,
}

impl Descriptors {
    const fn new() -> Self {
        Self { sockets: AtomicUsize::new(0), others: AtomicUsize::new(0) }
    }

    /// Counts a socket that a listener has accepted.
    pub fn add_socket(&self) {
        self.sockets.fetch_add(1, Ordering::Relaxed);
    }

    /// Reverses [`Descriptors::add_socket`].
    pub fn remove_socket(&self) {
        self.sockets.fetch_sub(1, Ordering::Relaxed);
    }

    /// `folder_size` is that of `/proc/self/fd`: the number of descriptors from Linux 6.2 on, and 0 before. `list` counts its files.
    fn count(&self, folder_size: usize, list: impl FnOnce() -> Option<usize>) -> Option<usize> {
        if folder_size > 0 {
            return Some(folder_size);
        }
        let sockets = self.sockets.load(Ordering::Relaxed);
        if sockets <= LISTED_SOCKETS_MAX {
            self.others.store(list()?.saturating_sub(sockets), Ordering::Relaxed);
        }
        Some(sockets + self.others.load(Ordering::Relaxed))
    }
}

/// Appends the series of the process to `text`.
pub(super) fn render(text: &mut String) {
    let figures = [
        ("holdfast_process_cpu_seconds_total", cpu_seconds()),
        ("holdfast_process_resident_bytes", resident_bytes()),
        ("holdfast_process_open_fds", open_fds()),
        ("holdfast_process_max_fds", max_fds()),
    ];
    for (name, value) in figures {
        let Some(value) = value else { continue };
        let metric = table::find(name);
        let sort = if metric.sort == Sort::Counter { "counter" } else { "gauge" };
        // Writing to a string does not fail.
        let _ = write!(text, "# HELP {name} {}\n# TYPE {name} {sort}\n{name} {value}\n\n", metric.help);
    }
}

/// Processor time of this process.
pub fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name in the second field may contain blanks and brackets. It ends at the last bracket.
    let mut fields = stat[stat.rfind(')')? + 1..].split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

/// Resident memory of this process.
pub fn resident_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024.0)
}

fn open_fds() -> Option<f64> {
    const FOLDER: &str = "/proc/self/fd";
    let folder_size = usize::try_from(fs::metadata(FOLDER).ok()?.len()).ok()?;
    let count = DESCRIPTORS.count(folder_size, || Some(fs::read_dir(FOLDER).ok()?.count()))?;
    Some(count as f64)
}

fn max_fds() -> Option<f64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_listed_only_on_an_old_kernel_with_few_sockets() {
        let descriptors = Descriptors::new();
        let unlisted = || panic!("the descriptors were listed");
        descriptors.add_socket();
        assert_eq!(descriptors.count(41, unlisted), Some(41));
        assert_eq!(descriptors.count(0, || Some(41)), Some(41));
        (0..18_000).for_each(|_| descriptors.add_socket());
        descriptors.remove_socket();
        assert_eq!(descriptors.count(0, unlisted), Some(18_040));
    }
}
