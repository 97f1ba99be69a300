//! Backups: another thread copies groups from the store, while the hub goes on.

use std::sync::Weak;
use std::time::Duration;

use holdfast_node_channel::query::backup::BackupQuery;

use crate::groups::reads::Reads;
use crate::groups::table::Groups;

/// Time for which the hub stands still at most. A view of the store takes less than a millisecond.
const STAND_STILL_MAX: Duration = Duration::from_millis(200);

/// Backups that read the store now.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    readers: Vec<Weak<()>>,
}

impl Backups {
    /// Whether a backup reads the store. Logs must not be cut meanwhile, because that deletes whole files.
    pub(crate) fn any_reading(&mut self) -> bool {
        self.readers.retain(|reader| reader.strong_count() > 0);
        !self.readers.is_empty()
    }

    /// Answers a query of a backup. `reads` is `None` while this node does not serve: the reply is dropped then.
    pub(crate) fn answer(
        &mut self,
        query: BackupQuery,
        reads: Option<&mut Reads>,
        now: Duration,
        groups: &mut Groups,
    ) {
        match query {
            BackupQuery::CatchUp { groups: wanted, reply } => {
                if let Some(reads) = reads {
                    reads.start_backup(wanted, reply, now, groups);
                }
            }
            BackupQuery::StandStill { reader, begun, end } => {
                self.readers.push(reader);
                // The backup has ended if nobody waits, and notices it if this node does not wait any more.
                if begun.send(()).is_ok() {
                    let _ = end.recv_timeout(STAND_STILL_MAX);
                }
            }
        }
    }
}
