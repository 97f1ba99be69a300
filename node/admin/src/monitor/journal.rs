//! Records on the disk of this node, as lines of JSON in one file for each hour. Nothing is synced, and a damaged line is skipped.
//!
//! Invariant: the file of an hour has at most `hour_bytes`, so a journal has a bounded size and write rate.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) const HOUR: u64 = 3_600_000;

#[derive(Clone, Copy)]
pub(super) struct Journal {
    pub(super) name: &'static str,
    pub(super) hours: u64,
    pub(super) hour_bytes: u64,
}

impl Journal {
    /// Removes old files, and appends the records that fit. A quarter of the room is free at once and the rest comes with the
    /// time, so a burst leaves room for later records.
    pub(super) fn append<T: Serialize>(
        self,
        dir: &Path,
        now: u64,
        records: impl IntoIterator<Item = T>,
    ) -> io::Result<()> {
        let kept = self.kept(now);
        self.files(dir)
            .into_iter()
            .filter(|(hour, _)| !kept.contains(hour))
            .try_for_each(|(_, path)| fs::remove_file(path))?;
        let path = dir.join(self.name).join(format!("{}.jsonl", now / HOUR));
        let allowed = self.hour_bytes * (HOUR + 3 * (now % HOUR)) / (4 * HOUR);
        let (room, mut bytes) =
            (allowed.saturating_sub(path.metadata().map_or(0, |file| file.len())), Vec::new());
        for record in records {
            let start = bytes.len();
            // The line feed comes first, so that it ends a line that a crash has cut.
            bytes.push(b'\n');
            serde_json::to_writer(&mut bytes, &record)?;
            if bytes.len() as u64 > room {
                bytes.truncate(start);
                break;
            }
        }
        if bytes.is_empty() {
            return Ok(());
        }
        for folder in [dir, &dir.join(self.name)].into_iter().filter(|folder| !folder.exists()) {
            DirBuilder::new().mode(0o700).create(folder)?;
        }
        OpenOptions::new().append(true).create(true).open(path)?.write_all(&bytes)
    }

    /// The hours whose files count at a time. The clock may go back a little.
    pub(super) fn kept(self, now: u64) -> RangeInclusive<u64> {
        (now / HOUR).saturating_sub(self.hours)..=now / HOUR + 1
    }

    /// The records that were written in these hours, in their order.
    pub(super) fn read<T: DeserializeOwned>(
        self,
        dir: &Path,
        hours: RangeInclusive<u64>,
    ) -> impl Iterator<Item = T> {
        self.files(dir).into_iter().filter(move |(hour, _)| hours.contains(hour)).flat_map(|(_, path)| {
            let bytes = fs::read(path).unwrap_or_default();
            bytes
                .split(|byte| *byte == b'\n')
                .filter_map(|line| serde_json::from_slice(line).ok())
                .collect::<Vec<T>>()
        })
    }

    pub(super) fn clear(self, dir: &Path) -> io::Result<()> {
        self.files(dir).into_iter().try_for_each(|(_, path)| fs::remove_file(path))
    }

    fn files(self, dir: &Path) -> Vec<(u64, PathBuf)> {
        let entries = fs::read_dir(dir.join(self.name)).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries
            .filter_map(|entry| {
                Some((entry.file_name().to_str()?.strip_suffix(".jsonl")?.parse().ok()?, entry.path()))
            })
            .collect();
        files.sort();
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOURNAL: Journal = Journal { name: "j", hours: 2, hour_bytes: 1_000 };

    #[test]
    fn a_flood_stays_within_the_bounds_and_each_minute_keeps_a_record() {
        let dir = tempfile::tempdir().unwrap();
        for minute in 0..300 {
            JOURNAL.append(dir.path(), minute * 60_000, [minute; 1_000]).unwrap();
        }
        assert!(JOURNAL.files(dir.path()).iter().all(|(_, path)| path.metadata().unwrap().len() <= 1_000));
        let mut minutes: Vec<u64> = JOURNAL.read(dir.path(), 0..=99).collect();
        minutes.dedup();
        assert_eq!(minutes, Vec::from_iter(120..300));
    }

    #[test]
    fn a_cut_line_costs_no_other() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("j")).unwrap();
        fs::write(dir.path().join("j/0.jsonl"), b"\"a\"\r\n\0\xff\n\"cu").unwrap();
        JOURNAL.append(dir.path(), 0, ["b"]).unwrap();
        assert_eq!(Vec::<String>::from_iter(JOURNAL.read(dir.path(), 0..=0)), ["a", "b"]);
    }
}
