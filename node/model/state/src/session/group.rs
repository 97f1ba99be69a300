//! The state of one session group.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::boots::OwnerBoots;
use super::consumer_groups::ConsumerGroups;
use super::intent_rows::IntentRows;
use super::offset_vectors::OffsetVectors;
use super::outbox::Outbox;
use super::previous_owners::OwnerHistory;
use super::publishers::PublisherIndex;
use super::share::Shares;
use super::table::SessionTable;
use super::totals::Totals;
use super::user_counts::UserCounts;
use super::watermarks::Watermarks;
use crate::access::AccessTable;

/// State of one session group.
#[derive(Debug, Default)]
pub struct Sessions {
    /// Number of the group, in the high bits of all its incarnations.
    pub(super) number: u64,
    pub(super) sessions: SessionTable,
    pub(super) intent_rows: IntentRows,
    pub(super) boots: OwnerBoots,
    /// Totals of `sessions`.
    pub(super) totals: Totals,
    pub(super) users: UserCounts,
    pub(super) publishers: PublisherIndex,
    /// Group time in milliseconds at which sessions end or wills are due, and the client id.
    pub(super) deadlines: BTreeSet<(u64, Arc<str>)>,
    pub(super) watermarks: Watermarks,
    pub(super) vectors: OffsetVectors,
    pub(super) shares: Shares,
    pub(super) outbox: Outbox,
    pub(super) previous_owners: OwnerHistory,
    /// Last epoch, incarnation, outbox number or version of a credential.
    pub(super) counter: u64,
    pub(super) access: AccessTable,
    /// Whether a reshape moves its rows. Meanwhile they must not change, or a repeated import would undo that.
    pub(super) is_frozen: bool,
    /// Kafka consumer groups.
    pub consumer_groups: ConsumerGroups,
}
