//! Injected clock and disk faults of a node: a shared library that is preloaded into its process and reads them from a
//! file.
//!
//! The library is written in C, compiled when a storm begins, and loaded only into processes that a storm starts.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Source of the library.
const SOURCE: &str = include_str!("faults.c");
/// Slots in the file of a node, and their number.
const CLOCK: u64 = 0;
const SYNC: u64 = 1;
const FREE: u64 = 2;
const FULL: u64 = 3;
const SLOTS: usize = 4;

/// The compiled library.
#[derive(Clone, Debug)]
pub(super) struct Shim {
    library: PathBuf,
}

impl Shim {
    /// Compiles the library into `directory`.
    pub(super) fn build(directory: &Path) -> io::Result<Shim> {
        let (source, library) = (directory.join("faults.c"), directory.join("faults.so"));
        std::fs::write(&source, SOURCE)?;
        let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
        let built = Command::new(&compiler)
            .args(["-shared", "-fPIC", "-O2", "-o"])
            .args([&library, &source])
            .arg("-ldl")
            .output()?;
        if !built.status.success() {
            let output = String::from_utf8_lossy(&built.stderr).into_owned();
            return Err(io::Error::other(format!("{}: {output}", compiler.display())));
        }
        Ok(Shim { library })
    }

    /// Environment variables that load the library into a process with this data directory.
    pub(super) fn environment(&self, faults: &NodeFaults, data: &Path) -> [(&'static str, PathBuf); 3] {
        [
            ("LD_PRELOAD", self.library.clone()),
            ("HOLDFAST_CHAOS_FAULTS", faults.path.clone()),
            ("HOLDFAST_CHAOS_DATA", data.to_owned()),
        ]
    }
}

/// File with the faults of one node. It outlives the process.
#[derive(Debug)]
pub struct NodeFaults {
    path: PathBuf,
    file: File,
}

impl NodeFaults {
    pub(super) fn new(path: PathBuf) -> io::Result<NodeFaults> {
        let file = File::options().create(true).truncate(true).read(true).write(true).open(&path)?;
        file.write_all_at(&[0; 8 * SLOTS], 0)?;
        Ok(NodeFaults { path, file })
    }

    /// Sets the offset of the wall clock; it may be negative. Unit: milliseconds.
    pub(crate) fn set_clock(&self, ms: i64) -> io::Result<()> {
        self.set(CLOCK, ms.saturating_mul(1_000_000))
    }

    /// Sets the additional time of each sync.
    pub fn set_sync_micros(&self, micros: u32) -> io::Result<()> {
        self.set(SYNC, i64::from(micros))
    }

    /// Sets whether the file system reports no free space.
    pub(crate) fn report_disk_full(&self, full: bool) -> io::Result<()> {
        self.set(FREE, i64::from(full))
    }

    /// Sets whether writes fail with ENOSPC.
    pub(crate) fn fail_writes(&self, full: bool) -> io::Result<()> {
        self.set(FULL, i64::from(full))
    }

    fn set(&self, slot: u64, value: i64) -> io::Result<()> {
        self.file.write_all_at(&value.to_ne_bytes(), 8 * slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output_of(shim: &Shim, faults: &NodeFaults, data: &Path, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).envs(shim.environment(faults, data)).current_dir(data);
        let output = shell.output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    }

    #[test]
    fn a_process_sees_the_injected_clock_and_disk_faults() {
        let directory = tempfile::tempdir().unwrap();
        let shim = Shim::build(directory.path()).unwrap();
        let faults = NodeFaults::new(directory.path().join("faults")).unwrap();
        let data = directory.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let seconds = |faults| output_of(&shim, faults, &data, "date +%s").trim().parse::<u64>().unwrap();
        let now = seconds(&faults);
        faults.set_clock(400 * 86_400_000).unwrap();
        let ahead = seconds(&faults) - now;
        assert!((400 * 86_400..401 * 86_400).contains(&ahead), "{ahead} s ahead");
        faults.set_clock(0).unwrap();
        let write = "dd if=/dev/zero of=file bs=100 count=3 2>&1; stat -c %s file";
        faults.fail_writes(true).unwrap();
        let full = output_of(&shim, &faults, &data, write);
        assert!(full.contains("No space") && full.ends_with("50\n"), "{full}");
        faults.fail_writes(false).unwrap();
        assert!(output_of(&shim, &faults, &data, write).ends_with("300\n"));
        faults.set_sync_micros(300_000).unwrap();
        let start = std::time::Instant::now();
        output_of(&shim, &faults, &data, "dd if=/dev/zero of=file bs=1 count=1 conv=fdatasync");
        assert!(start.elapsed() >= std::time::Duration::from_millis(300));
    }
}
