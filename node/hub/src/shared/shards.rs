//! Requests that concern all shards of a shared subscription.

use holdfast_node_base::share_shard::split_shard;
use holdfast_node_state::session::op::ShareJoin;

use crate::Hub;
use crate::sessions::session_questions::{SessionQuestion, ask_one};

/// The join of the shard behind the one that a member has `joined` by this request. `None`: that was the last.
///
/// The joins follow each other, so those of two requests reach each shard in the order of the requests.
pub(crate) fn next_join(request: &ShareJoin, joined: &ShareJoin) -> Option<ShareJoin> {
    let (number, subscription) = split_shard(&joined.share);
    let shards = joined.shards.filter(|shards| number + 1 < shards.count)?;
    Some(ShareJoin { share: shards.name(subscription, number + 1), shards: Some(shards), ..request.clone() })
}

/// Asks for the names of the shards of `$share/name/filter`, in their order. There are none if it does not exist.
pub(crate) fn ask_names(
    hub: &mut Hub,
    share: String,
    then: impl FnOnce(&mut Hub, Vec<String>) + Send + 'static,
) {
    ask_one(hub, share, SessionQuestion::ShardNames, then);
}
