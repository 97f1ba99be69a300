//! Pauses of QoS 0 around a planned transfer of a leader. The workers of all nodes defer new messages, and the transfer begins
//! when none is under way any more.
//!
//! ```text
//! leader -- Pause --> all     workers defer new messages
//! leader <- Paused -- all     behind their last batches: the leader has routed all messages
//! leader -- Pause --> all     behind the routed batches
//! leader <- Paused -- all     the workers have got all messages, and the dispatchers have committed: the transfer begins
//! successor -- Resume --> all
//! ```
//!
//! A pause only delays messages before they get a number and a path. So order and "at most once" do not depend on it: a lost
//! frame or a failed node costs a timeout, and the messages that a change of the leader drops without a pause.

mod requests;
mod paused_groups;

pub(crate) use paused_groups::PausedGroups;
pub(crate) use requests::{PauseRequests, RequestStep};
