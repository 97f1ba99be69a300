//! The state of a bridge as a retained message in this cluster: `1` while it carries messages, else `0`.

use holdfast_codec::Qos;
use holdfast_node_base::message::Record;
use holdfast_node_ingress::{Admitted, AdmittedEntry, new_record};
use holdfast_node_integration::bridge::options::{BridgeOptions, Notifications};
use tokio::sync::watch;

use crate::run::Run;

pub(super) const CONNECTED: &[u8] = b"1";
pub(super) const DISCONNECTED: &[u8] = b"0";

/// A state is not a message of the session, because No Local would then hide it from the bridge's own `out`.
const NO_PUBLISHER: u64 = 0;

/// Whether a record is a state of the bridge with these options.
pub(super) fn is_own_state(options: &BridgeOptions, record: &Record<'_>) -> bool {
    options.notifications != Notifications::Off
        && record.publisher == NO_PUBLISHER
        && record.topic == options.notification_topic
}

/// Publishes the state and its changes, one at a time, until the sender is dropped.
pub(super) async fn publish_changes(
    run: &Run,
    options: &BridgeOptions,
    mut is_connected: watch::Receiver<bool>,
) {
    is_connected.mark_changed();
    while is_connected.changed().await.is_ok() {
        if options.notifications == Notifications::Off {
            continue;
        }
        let state = if *is_connected.borrow_and_update() { CONNECTED } else { DISCONNECTED };
        let record = Record {
            qos: Qos::AtLeastOnce,
            retain: true,
            publisher: NO_PUBLISHER,
            ..new_record(&options.notification_topic, state)
        };
        run.publish(AdmittedEntry::new(run.route(), Admitted::of_broker(record))).await;
    }
}
