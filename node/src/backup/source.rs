//! Source of a backup: reads groups from the store of this node while it runs.

use std::sync::mpsc::{channel, sync_channel};
use std::sync::{Arc, Weak};

use holdfast_cluster::Identity;
use holdfast_log::{GroupId, RocksStore, StoreError, StoreView, read_groups};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::{BackupPart, BackupQuery, BackupRequest};
use holdfast_node_channel::{Mailbox, Request};
use tokio::sync::oneshot;

use super::stream::{encode, encode_end, encode_header};

/// Bytes that are sent at a time.
const PIECE_BYTES: usize = 256 * 1024;
/// Attempts to take a view of the store. One fails if this thread is not scheduled for long.
const ATTEMPTS_MAX: usize = 20;

/// Reads backups from the store of a node.
pub(crate) struct BackupSource {
    /// The HTTP server lives longer than the store, which has to be closed before the process ends.
    store: Weak<RocksStore>,
    hub: Arc<Mailbox<Request>>,
    identity: Identity,
}

impl BackupSource {
    /// The source of the node with this store, hub and identity.
    pub(crate) fn new(store: &Arc<RocksStore>, hub: Arc<Mailbox<Request>>, identity: Identity) -> Self {
        Self { store: Arc::downgrade(store), hub, identity }
    }

    /// Sends the requested groups in pieces, until `send` returns false. They have everything that any node has
    /// acknowledged before.
    ///
    /// # Errors
    /// The reason for the operator if the groups cannot be read, or are not complete on this node.
    pub(crate) fn read(
        &self,
        request: &BackupRequest,
        send: &mut dyn FnMut(Vec<u8>) -> bool,
    ) -> Result<(), String> {
        let groups = requested_groups(&self.identity, request)?;
        let store = self.store.upgrade().ok_or("this node is stopping")?;
        self.catch_up(groups.clone())?;
        // Logs are not cut as long as this exists.
        let reader = Arc::new(());
        let view = (0..ATTEMPTS_MAX).find_map(|_| self.view(&store, &reader));
        let view = view.ok_or("this node is too busy, or stopping; try again")?;
        let view = view.map_err(|error| format!("{error}; try another node"))?;
        send_groups(&self.identity, &view, &groups, send)
    }

    /// Waits until this node has everything that any node has acknowledged in these groups.
    fn catch_up(&self, groups: Vec<GroupId>) -> Result<(), String> {
        let (reply, answer) = oneshot::channel();
        self.ask(BackupQuery::CatchUp { groups, reply });
        match answer.blocking_recv() {
            Ok(true) => Ok(()),
            Ok(false) => Err("a group has no leader, or no replica on this node that keeps up; try again when the cluster is healthy".to_owned()),
            Err(_) => Err("this node is not serving; try another node".to_owned()),
        }
    }

    /// Takes a view of the store while the hub writes nothing. `None` if the hub did not wait long enough.
    fn view<'a>(
        &self,
        store: &'a RocksStore,
        reader: &Arc<()>,
    ) -> Option<Result<impl StoreView + use<'a>, StoreError>> {
        let (begun, begins) = sync_channel(1);
        let (end, ended) = channel();
        self.ask(BackupQuery::StandStill { reader: Arc::downgrade(reader), begun, end: ended });
        begins.recv().ok()?;
        let view = store.view();
        end.send(()).ok()?;
        Some(view)
    }

    fn ask(&self, query: BackupQuery) {
        self.hub.send_one(Request::Query(Query::Backup(query)));
    }
}

/// The groups of a request to a node.
///
/// # Errors
/// The reason for the operator if the request names one that does not exist.
pub fn requested_groups(identity: &Identity, request: &BackupRequest) -> Result<Vec<GroupId>, String> {
    let route = Routing::new(identity.partitions, identity.session_groups);
    let mut groups: Vec<GroupId> = match request.part {
        BackupPart::Sessions => route.all_session_groups().collect(),
        BackupPart::Partitions => route.all_partitions().map(Partition::group).collect(),
        BackupPart::Meta => vec![META],
    };
    if let Some(ids) = &request.ids {
        let group = |id: &u32| {
            groups.get(*id as usize).copied().ok_or(format!("there is no group {id} in this part"))
        };
        groups = ids.iter().map(group).collect::<Result<_, _>>()?;
    }
    Ok(groups)
}

/// Sends the stream of these groups in pieces, until `send` returns false.
///
/// # Errors
/// The reason for the operator if the groups cannot be read, or are not complete on this node.
pub fn send_groups(
    identity: &Identity,
    view: &impl StoreView,
    groups: &[GroupId],
    send: &mut dyn FnMut(Vec<u8>) -> bool,
) -> Result<(), String> {
    let mut piece = encode_header(identity);
    let mut is_wanted = true;
    let read = read_groups(view, groups, &mut |space, key, value| {
        encode(space, key, value, &mut piece);
        if piece.len() >= PIECE_BYTES {
            is_wanted = send(std::mem::take(&mut piece));
        }
        is_wanted
    });
    read.map_err(|error| format!("{error}; try another node"))?;
    if is_wanted {
        encode_end(&mut piece);
        send(piece);
    }
    Ok(())
}
