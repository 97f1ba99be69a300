//! Delayed messages between the workers that accept them, the hub that publishes them, and the API that lists them.

mod release;
mod list;
mod stored;
mod sender;

use std::sync::Once;

pub use list::{DelayKeys, DelayedList, ListDelayed, ListedMessage};
pub use release::{DueBatch, due_rows, set_gauges};
pub use sender::{Credentials, DelayedSender, Permissions};
pub use stored::locate;

/// Tells the operator once that somebody seems to expect a delay.
#[cold]
pub fn hint_at_setting() {
    static HINT: Once = Once::new();
    HINT.call_once(|| {
        tracing::warn!("a topic below $delayed/ is used as an ordinary topic; to delay its messages, set mqtt.delayed_publish = true");
    });
}
