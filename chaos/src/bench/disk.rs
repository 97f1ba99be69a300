//! Speed of the disk itself, to compare the brokers with.

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};

const SYNCS: u32 = 200;
/// Pause between two small appends. A disk that was idle answers later than a busy one.
const PAUSE: Duration = Duration::from_millis(1);
const LARGE_BYTES: usize = 4 << 20;
const LARGE_WRITES: usize = 64;

/// Measures synced appends to a temporary file in `directory`, and returns a line for the report.
pub(super) fn describe(directory: &Path) -> io::Result<String> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut append = |bytes: &[u8]| -> io::Result<Duration> {
        let start = Instant::now();
        file.write_all(bytes)?;
        file.sync_data()?;
        Ok(start.elapsed())
    };
    let (mut times, mut cpu) = (Vec::new(), Duration::ZERO);
    for _ in 0..SYNCS {
        std::thread::sleep(PAUSE);
        let before = thread_cpu()?;
        times.push(append(&[1; 256])?);
        cpu += thread_cpu()? - before;
    }
    times.sort_unstable();
    let large = vec![1; LARGE_BYTES];
    let time = (0..LARGE_WRITES).map(|_| append(&large)).sum::<io::Result<Duration>>()?;
    Ok(format!(
        "Disk: a small append with fdatasync takes {} us (median) and {} us of CPU; synced appends of 4 MiB reach {:.0} MB/s.\n",
        times[times.len() / 2].as_micros(),
        (cpu / SYNCS).as_micros(),
        (LARGE_BYTES * LARGE_WRITES) as f64 / 1e6 / time.as_secs_f64()
    ))
}

fn thread_cpu() -> io::Result<Duration> {
    Ok(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?.into())
}
