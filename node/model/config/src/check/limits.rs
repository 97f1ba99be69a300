//! Rate limits, which the cluster can change while it runs.

use holdfast_node_base::limits::{Action, ClientLimits, ClusterLimits, ConnectLimits, Limits, Rates};

use crate::key::LISTENER;
use crate::layers::Layers;
use crate::value::Value;

/// The limits of the settings; `None` if one is invalid.
pub(super) fn finish(layers: &Layers) -> Option<Limits> {
    let of_listener = |name: String| {
        let limits = of_client(layers, &format!("{LISTENER}{name}"));
        (name, limits)
    };
    let listeners = layers.listeners().into_iter().map(of_listener);
    let rates = |field: &str| rates(layers, &format!("limits.{field}"));
    Some(Limits {
        action: Some(if layers.text("limits.action")? == "refuse" { Action::Refuse } else { Action::Wait }),
        client: of_client(layers, "limits.client"),
        listeners: listeners.filter(|(_, limits)| !limits.is_empty()).collect(),
        connects: ConnectLimits {
            client_id: rates("connects.client_id"),
            address: rates("connects.address"),
            node: rates("connects.node"),
        },
        cluster: ClusterLimits {
            messages_in: rates("cluster.messages_in"),
            messages_out: rates("cluster.messages_out"),
        },
        sessions_max: Some(layers.number("mqtt.sessions_max")?),
    })
}

fn of_client(layers: &Layers, prefix: &str) -> ClientLimits {
    let rates = |field: &str| rates(layers, &format!("{prefix}.{field}"));
    ClientLimits {
        messages_in: rates("messages_in"),
        bytes_in: rates("bytes_in"),
        subscribes: rates("subscribes"),
        messages_logged: rates("messages_logged"),
        messages_out: rates("messages_out"),
    }
}

/// A list of rates; `None` if it is unset.
fn rates(layers: &Layers, key: &str) -> Option<Rates> {
    let Value::List(texts) = layers.value(key)? else { return None };
    Rates::parse(texts.iter().map(String::as_str)).ok()
}
