//! Delayed messages between the workers that accept them, the hub that publishes them, and the API that lists them.

mod release;
mod list;
mod stored;
mod sender;

pub use list::{DelayKeys, DelayedList, ListDelayed, ListedMessage};
pub use release::{DueBatch, due_rows, set_gauges};
pub use sender::{Credentials, CurrentAccess, DelayedSender, Permissions};
pub use stored::locate;
