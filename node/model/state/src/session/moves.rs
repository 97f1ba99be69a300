//! The pages in which a frozen session group sends its rows to their groups in a new shape. Those that stay are sent to the
//! group itself, because their positions change too.
//!
//! Invariant: a row that has been rewritten is rewritten to the same value, so a new leader begins with the first page again.

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;

use holdfast_log::GroupId;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Token;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::share_shard::{Shard, subscription_of};
use prost::Message;

use super::consumer_groups::{PartitionOffsets, RowChange, StoredGroup};
use super::group::Sessions;
use super::op::{MovedCredential, MovedMember, MovedNames, MovedRow, MovedRows, OfSession, RowKind};
use super::record::{Core, Intent, Position, Positions, SessionRecord, Subscription};
use super::share::Share;

/// Bytes after which a page ends.
const PAGE_BYTES: usize = 1 << 20;
/// Bytes after which an operation takes no further row.
const OPERATION_BYTES: usize = 256 << 10;

/// The kinds of rows, in the order of the pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Table {
    #[default]
    Sessions,
    Shares,
    Credentials,
    ConsumerGroups,
}

/// The place at which a page begins.
#[derive(Clone, Debug, Default)]
pub struct MoveCursor {
    table: Table,
    after: Option<String>,
}

/// Rows on their way.
#[derive(Debug, Default)]
pub struct MovePage {
    rows: BTreeMap<GroupId, Vec<RowKind>>,
    /// What the group removes once the rows are committed.
    pub leaving: MovedNames,
    /// `None`: it is the last page.
    pub next: Option<MoveCursor>,
    /// Items that it may still take.
    room: usize,
    bytes: usize,
}

/// The move of one session group.
pub struct SessionMove<'a> {
    /// Its state.
    pub sessions: &'a Sessions,
    /// Its number.
    pub group: GroupId,
    /// The routing of the new shape.
    pub route: Routing,
    /// Whether the reshape has opened new partitions.
    pub has_new_partitions: bool,
    /// Sessions, shared subscriptions, credentials or consumer groups of one page, from 1.
    pub page_items: usize,
    /// Returns the group of a credential, by the name of its row.
    pub credential_group: fn(Routing, &str) -> GroupId,
    /// A fault that is injected to test the checkers.
    pub fault: Option<Fault>,
}

impl SessionMove<'_> {
    /// The page that begins at a cursor.
    pub fn page(&self, MoveCursor { table, after }: &MoveCursor) -> MovePage {
        let mut page = MovePage { room: self.page_items, ..MovePage::default() };
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let last = match table {
            Table::Sessions => {
                page.fill(self.sessions.scan_from(from), |page, _, record| self.add_session(page, &record))
            }
            Table::Shares => {
                let shares = self.sessions.shares_after(after.as_deref().unwrap_or_default());
                page.fill(shares, |page, name, share| self.add_share(page, name, share))
            }
            Table::Credentials => {
                page.fill(self.sessions.access.credentials_from(from), |page, name, row| {
                    let group = (self.credential_group)(self.route, name);
                    if group != self.group {
                        let moved = MovedCredential { name: name.to_owned(), value: row.stored_value() };
                        page.push(group, RowKind::Credential(Box::new(moved)));
                        page.leaving.credentials.push(name.to_owned());
                    }
                })
            }
            Table::ConsumerGroups => {
                let groups = self.sessions.consumer_groups.groups.range::<str, _>((from, Bound::Unbounded));
                let groups = groups.map(|(id, stored)| (id.as_str(), stored));
                page.fill(groups, |page, id, stored| self.add_consumer_group(page, id, stored))
            }
        };
        let next_table = match table {
            _ if last.is_some() => Some(*table),
            Table::Sessions => Some(Table::Shares),
            Table::Shares => Some(Table::Credentials),
            Table::Credentials => Some(Table::ConsumerGroups),
            Table::ConsumerGroups => None,
        };
        page.next = next_table.map(|table| MoveCursor { table, after: last });
        page
    }

    /// Whether something that belongs to `group` now has to be sent. Notes its name if it leaves.
    fn must_send(&self, group: GroupId, name: &str, leaving: &mut Vec<String>) -> bool {
        leaving.extend((group != self.group).then(|| name.to_owned()));
        group != self.group || self.has_new_partitions
    }

    fn add_session(&self, page: &mut MovePage, record: &SessionRecord) {
        let client_id = &record.core.client_id;
        let group = self.route.session_group(client_id);
        if !self.must_send(group, client_id, &mut page.leaving.sessions) {
            return;
        }
        if Fault::SessionKeptTwice.is_in(self.fault) {
            page.leaving.sessions.clear();
        }
        let mut head = SessionRecord {
            core: record.core.clone(),
            subscriptions: Vec::new(),
            window: record.window.clone(),
        };
        self.sessions.intent_rows.complete(&mut head.core);
        let replays = std::mem::take(&mut head.window.retained_replays);
        // The last messages of its connection are in sealed partitions, which every reader drains first.
        if let Some(order) =
            head.core.will.as_mut().and_then(|will| will.order.as_mut()).filter(|_| self.has_new_partitions)
        {
            order.dependencies.clear();
        }
        page.push(group, RowKind::Session(Box::new(head)));
        let mut push = |subscription, replay| {
            let part = OfSession { client_id: client_id.clone(), subscription, replay };
            page.push(group, RowKind::OfSession(Box::new(part)));
        };
        for subscription in &record.subscriptions {
            push(
                Some(Subscription { starts: self.starts(record, subscription), ..subscription.clone() }),
                None,
            );
        }
        for mut replay in replays {
            replay.below = replay.below.iter().chain(self.new_starts(&replay.filter)).collect();
            push(None, Some(replay));
        }
    }

    /// The starts of a subscription: in the sealed partitions that it has not drained, and in the new ones.
    fn starts(&self, record: &SessionRecord, subscription: &Subscription) -> Positions {
        // Such a subscription gets its starts when its client returns.
        if subscription.starts.is_empty() || Fault::StartNotAdded.is_in(self.fault) {
            return subscription.starts.clone();
        }
        let filter = &subscription.filter;
        // An integration would begin anew where it has no cursor, and a shared subscription has a window of its own.
        let keeps_all = record.core.configured != 0 || filter.starts_with("$share/");
        let is_unread = |start: &Position| {
            let next = record.window.next.get(start.partition).unwrap_or(0).max(start.next);
            keeps_all || !self.route.is_drained(start.partition, next)
        };
        subscription.starts.iter().filter(is_unread).chain(self.new_starts(filter)).collect()
    }

    /// The first offsets of the new partitions that a filter covers.
    fn new_starts(&self, filter: &str) -> impl Iterator<Item = Position> + use<> {
        let plain = filter.strip_prefix("$share/").and_then(|rest| Some(rest.split_once('/')?.1));
        let cover = self.route.covers(plain.unwrap_or(filter));
        let next = self.route.first_offset();
        let new = self.route.open_partitions().take(if self.has_new_partitions { usize::MAX } else { 0 });
        new.filter(move |one| cover.contains(*one))
            .map(move |one| Position { partition: one.get().into(), next })
    }

    fn add_share(&self, page: &mut MovePage, name: &str, share: &Share) {
        let group = self.route.share_group(name);
        if !self.must_send(group, name, &mut page.leaving.shares) {
            return;
        }
        let mut window = share.window.clone();
        let shard = Shard::new(name, window.shards);
        let new = self.new_starts(subscription_of(name)).filter(|start| shard.reads(start.partition));
        window.next = Positions::from_iter(window.next.into_iter().chain(new)).iter().collect();
        page.push(group, RowKind::Share(Box::new(window)));
        for (client_id, member) in &share.members {
            let moved = MovedMember {
                share: name.to_owned(),
                client_id: client_id.clone(),
                value: member.encode_to_vec(),
            };
            page.push(group, RowKind::Member(Box::new(moved)));
        }
    }

    fn add_consumer_group(&self, page: &mut MovePage, id: &str, stored: &StoredGroup) {
        let group = self.route.consumer_group(id);
        if !self.must_send(group, id, &mut page.leaving.consumer_groups) {
            return;
        }
        let mut push = |view, row, offsets| {
            let change = RowChange { group: id.to_owned(), view, row, offsets };
            page.push(group, RowKind::ConsumerGroup(Box::new(change)));
        };
        push(None, Some(stored.row.clone()), None);
        // Without a commit, a consumer that begins at the latest offset would skip what is published before it joins.
        let start = self.route.first_offset();
        let new = PartitionOffsets { committed: Some(start), needed: start, ..PartitionOffsets::default() };
        for (view, offsets) in &stored.offsets {
            let mut offsets = offsets.clone();
            offsets.partitions.resize(self.route.partitions().into(), new.clone());
            push(Some(view.clone()), None, Some(offsets));
        }
    }
}

impl MovePage {
    /// Adds items until the page is full. Returns the name of the last one then.
    fn fill<'a, T>(
        &mut self,
        items: impl Iterator<Item = (&'a str, T)>,
        mut add: impl FnMut(&mut Self, &str, T),
    ) -> Option<String> {
        for (name, item) in items {
            add(self, name, item);
            self.room -= 1;
            if self.room == 0 || self.bytes >= PAGE_BYTES {
                return Some(name.to_owned());
            }
        }
        None
    }

    fn push(&mut self, group: GroupId, row: RowKind) {
        self.bytes += row.encoded_len();
        self.rows.entry(group).or_default().push(row);
    }

    fn cores(&mut self) -> impl Iterator<Item = &mut Core> {
        let rows = self.rows.values_mut().flatten();
        rows.filter_map(|row| if let RowKind::Session(record) = row { Some(&mut record.core) } else { None })
    }

    /// The tokens of QoS 2 messages that may be in the partitions that were open under `former`.
    pub fn unsettled_tokens(&mut self, former: Routing) -> BTreeMap<Partition, Vec<Token>> {
        let mut tokens: BTreeMap<Partition, Vec<Token>> = BTreeMap::new();
        for core in self.cores() {
            for intent in core.intents.iter().filter(|intent| !intent.is_stored) {
                let may_have =
                    |one: &Partition| intent.partition.is_none_or(|own| own == u32::from(one.get()));
                for partition in former.open_partitions().filter(may_have) {
                    tokens.entry(partition).or_default().push(token_of(core.incarnation, intent));
                }
            }
        }
        tokens
    }

    /// Marks the intents whose tokens are `stored`, and removes the others. Their clients had no PUBREC, and publish them again.
    pub fn settle_intents(&mut self, stored: &HashSet<(u64, u64)>) {
        for Core { intents, incarnation, .. } in self.cores() {
            intents.retain_mut(|intent| {
                intent.is_stored |= stored.contains(&token_of(*incarnation, intent).identity());
                intent.is_stored
            });
        }
    }

    /// The imports for each group, in their order.
    pub fn take_imports(&mut self) -> Vec<(GroupId, MovedRows)> {
        let mut imports = Vec::new();
        for (group, rows) in std::mem::take(&mut self.rows) {
            let mut bytes = OPERATION_BYTES;
            for row in rows {
                if bytes >= OPERATION_BYTES {
                    imports.push((group, MovedRows::default()));
                    bytes = 0;
                }
                bytes += row.encoded_len();
                let (_, last) = imports.last_mut().expect("pushed for the first row");
                last.rows.push(MovedRow { kind: Some(row) });
            }
        }
        imports
    }
}

fn token_of(incarnation: u64, intent: &Intent) -> Token {
    Token { incarnation, token: intent.token, lowest_open: 0 }
}
