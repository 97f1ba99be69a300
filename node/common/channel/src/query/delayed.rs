//! Queries of the admin API about delayed messages.

use holdfast_log::GroupId;
use holdfast_node_base::routing::Partition;
use tokio::sync::oneshot;

use super::publish_outcome::PublishReply;
use crate::delayed::{DelayKeys, DelayedList, ListDelayed};

/// A query about delayed messages.
#[derive(Debug)]
pub enum DelayedQuery {
    /// Discards those of the messages that still wait. It also works on a full disk, because it frees space.
    Cancel(Partition, DelayKeys, PublishReply),
    /// Asks the leaders which of these messages were discarded lately.
    Discarded(Vec<(GroupId, DelayKeys)>, oneshot::Sender<Vec<DelayKeys>>),
    /// Asks the leaders for their parts of a page.
    List(Vec<(GroupId, ListDelayed)>, oneshot::Sender<Vec<DelayedList>>),
}
