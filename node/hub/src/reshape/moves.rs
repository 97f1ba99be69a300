//! The pages of the stage `Move`: sessions with all that their groups have, and retained and delayed messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_log::GroupId;
use holdfast_node_access::CredentialId;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::delayed::locate;
use holdfast_node_channel::{IndexHit, RetainedHit};
use holdfast_node_state::partition::delayed::DelayKey;
use holdfast_node_state::partition::moves::{MovedMessages, moved_row};
use holdfast_node_state::partition::{CommandKind, PartitionState, RetainedRow};
use holdfast_node_state::session::moves::{MoveCursor, SessionMove};
use holdfast_node_state::session::op::{MovedNames, ReshapeStep};

use crate::Hub;
use crate::delivery::retained_reads;
use crate::groups::table::Groups;
use crate::proposals::publishes::find_stored_tokens;
use crate::proposals::queue::ReshapeEntry;

/// Bytes after which a page ends. It has as many items as a step of a sweep, at most.
const PAGE_BYTES: u64 = 1 << 20;

/// The next page of a group.
#[derive(Clone, Debug, Default)]
pub(super) enum MoveState {
    #[default]
    First,
    /// The group removes what the page before has sent, and goes on at the cursor if there is one.
    Sessions(MovedNames, Option<MoveCursor>),
    /// The retained messages behind this topic.
    Retained(String),
    /// The delayed messages from this key on.
    Delayed(DelayKey),
    Done,
}

impl MoveState {
    pub(super) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }
}

/// The entries of a page. The next one is read when they are committed.
pub(super) struct Page {
    pub(super) entries: Vec<(GroupId, ReshapeEntry)>,
    pub(super) next: MoveState,
}

/// Whether a group has rows from before the reshape that may have to move.
pub(super) fn is_source(group: GroupId, groups: &Groups) -> bool {
    let former = &groups.meta().reshapes().last.plan.from;
    groups.is_sealed(group) || Partition::of_group(group).is_none() && group.get() <= former.session_groups
}

/// `then` gets `None` if the page has to be read again.
pub(super) fn read_page(
    hub: &mut Hub,
    group: GroupId,
    state: MoveState,
    then: impl FnOnce(&mut Hub, Option<Page>) + Send + 'static,
) {
    let Some(partition) = Partition::of_group(group) else { return read_sessions(hub, group, state, then) };
    let (found, next) = locate_messages(
        partition,
        &hub.groups.machines.partitions[partition.index()],
        state,
        hub.maintenance.sweep_step as usize,
    );
    retained_reads::read(hub, found, move |hub, mut hits| {
        if Fault::RetainedNotMoved.is_in(hub.groups.fault) && !next.is_done() {
            hits = Some(Vec::new());
        }
        let page = hits.map(|hits| Page { entries: imports(hub.groups.route, &hits), next });
        then(hub, page);
    });
}

fn read_sessions(
    hub: &mut Hub,
    group: GroupId,
    state: MoveState,
    then: impl FnOnce(&mut Hub, Option<Page>) + Send + 'static,
) {
    let (sent, cursor) = match state {
        MoveState::Sessions(sent, cursor) => (sent, cursor),
        _ => (MovedNames::default(), Some(MoveCursor::default())),
    };
    let removal =
        (sent != MovedNames::default()).then(|| (group, ReshapeEntry::Sessions(ReshapeStep::Remove(sent))));
    let Some(cursor) = cursor else {
        return then(hub, Some(Page { entries: Vec::from_iter(removal), next: MoveState::Done }));
    };
    let Groups { route, fault, .. } = hub.groups;
    let has_new_partitions = hub.groups.meta().reshapes().last.plan.partitions.is_some();
    let (sessions, page_items) =
        (hub.groups.machines.sessions_of(group), hub.maintenance.sweep_step as usize);
    let mut page =
        SessionMove { sessions, group, route, has_new_partitions, page_items, credential_group, fault }
            .page(&cursor);
    let former = route.generations().nth(1).filter(|_| has_new_partitions);
    let is_asked = !Fault::IntentNotMarked.is_in(fault);
    let tokens = former.filter(|_| is_asked).map(|former| page.unsettled_tokens(former));
    find_stored_tokens(hub, tokens.unwrap_or_default(), move |hub, stored| {
        let Some(stored) = stored else { return then(hub, None) };
        if has_new_partitions {
            page.settle_intents(&stored);
        }
        let imports = page.take_imports().into_iter();
        let imports = imports.map(|(to, rows)| (to, ReshapeEntry::Sessions(ReshapeStep::Import(rows))));
        let entries = removal.into_iter().chain(imports).collect();
        then(hub, Some(Page { entries, next: MoveState::Sessions(page.leaving, page.next) }));
    });
}

fn credential_group(route: Routing, row_name: &str) -> GroupId {
    let id = CredentialId::from_row_name(row_name);
    route.session_group(id.as_ref().map_or(row_name, CredentialId::group_name))
}

/// The messages of the next page of a sealed partition, and the place behind them.
fn locate_messages(
    partition: Partition,
    rows: &PartitionState,
    state: MoveState,
    page_items: usize,
) -> (Vec<IndexHit>, MoveState) {
    let mut found = Vec::new();
    let mut bytes = 0;
    if let MoveState::Delayed(first) = state {
        for (key, waiting) in rows.delayed.starting_at(first) {
            if found.len() == page_items || bytes >= PAGE_BYTES {
                return (found, MoveState::Delayed(key));
            }
            bytes += waiting.bytes;
            found.push(locate(partition, key));
        }
        return (found, MoveState::Done);
    }
    let after = if let MoveState::Retained(after) = &state { after } else { "" };
    for one in rows.retained_after(after) {
        bytes += u64::from(one.retained.version().bytes);
        found.push(retained_reads::locate(partition, &one, one.retained.offset, None));
        if found.len() == page_items || bytes >= PAGE_BYTES {
            return (found, MoveState::Retained(one.topic.to_owned()));
        }
    }
    (found, MoveState::Delayed(DelayKey::default()))
}

/// One entry for each new partition. A large message has one of its own, as it had when it was published.
fn imports(route: Routing, hits: &[RetainedHit]) -> Vec<(GroupId, ReshapeEntry)> {
    let mut small: BTreeMap<Partition, Vec<Bytes>> = BTreeMap::new();
    let mut large = Vec::new();
    for RetainedHit { partition, offset, stamp, record } in hits {
        match moved_row(route, *partition, RetainedRow { offset: *offset, stamp: *stamp, record }) {
            Some((to, row)) if row.len() as u64 >= PAGE_BYTES => large.push((to, vec![row])),
            Some((to, row)) => small.entry(to).or_default().push(row),
            None => {
                tracing::error!(%partition, offset, "a retained or delayed message is damaged, and is lost")
            }
        }
    }
    let import = |(to, rows): (Partition, _)| {
        (to.group(), ReshapeEntry::Partition(CommandKind::Import(MovedMessages { rows })))
    };
    small.into_iter().chain(large).map(import).collect()
}
