//! Backups of simulated disks. A stream has the real form, and a restore runs the real code on a real directory.

use std::error::Error;
use std::sync::Arc;

use holdfast_cluster::Identity;
use holdfast_cluster::founding::DirectoryState;
use holdfast_log::store::{Batch, Range, Space, Visit};
use holdfast_log::{RocksConfig, RocksStore, Store, StoreError, StoreView};
use holdfast_node::backup::{NewDirectory, RecordReader, requested_groups, send_groups};
use holdfast_node::recover::restore_if_backup;
use holdfast_node_channel::query::backup::BackupReader;

use super::disk::SimDisk;

/// Above every key.
const KEY_END: [u8; 16] = [u8::MAX; 16];

/// Nothing writes during the turn that reads.
impl StoreView for SimDisk {
    fn scan(&self, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        Store::scan(self, range, visit)
    }
}

/// The source of a node's backups. It cannot wait for the hub, so whoever asks it lets the node catch up first.
pub(super) fn reader(identity: Identity, disk: Arc<SimDisk>) -> BackupReader {
    Box::new(move |request, send| {
        let mut stream = Vec::new();
        send_groups(&identity, &*disk, &requested_groups(&identity, request)?, &mut |piece| {
            stream.extend(piece);
            true
        })?;
        send(stream);
        Ok(())
    })
}

/// Writes the streams of a backup to an empty disk, as they are after the first start of a restore. Returns the new node.
///
/// # Errors
/// Whatever the restore reports.
pub(super) fn restore(streams: &[Vec<u8>], disk: &SimDisk) -> Result<Identity, Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut backup = NewDirectory::new(dir.path())?;
    let mut source = None;
    for stream in streams {
        let mut records = RecordReader::open(&stream[..])?;
        while let Some(record) = records.read()? {
            backup.put(record)?;
        }
        source = Some(records.header);
    }
    backup.finish(source.ok_or("the backup is empty")?)?;
    restore_if_backup(dir.path())?;
    let store = RocksStore::open(dir.path(), &RocksConfig::offline())?;
    disk.write_log(&read_spaces(&store, [Space::Entry, Space::Meta])?, true)?;
    disk.write_state(&read_spaces(&store, [Space::State, Space::Side])?)?;
    disk.flush_state()?;
    let DirectoryState::Founded(record) = DirectoryState::read(dir.path())? else {
        return Err("the directory has no identity".into());
    };
    Ok(record.identity)
}

fn read_spaces(store: &RocksStore, spaces: [Space; 2]) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    for space in spaces {
        store.scan(Range { space, from: &[], to: &KEY_END }, &mut |key, value| {
            batch.put(space, key, value.to_vec());
            true
        })?;
    }
    Ok(batch)
}
