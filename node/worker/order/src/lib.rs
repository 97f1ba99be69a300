//! Sorts records into the order in which their connections have published. See docs/internals/order.md.
//!
//! It is pure, and knows no session. A worker uses it for live records and for each backlog.

mod reorder;
mod progress;
mod unread;

pub use progress::{Progress, Wait};
pub use reorder::{Key, Reorder, Ticket};
pub use unread::Unread;
