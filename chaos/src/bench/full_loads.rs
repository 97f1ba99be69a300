//! The loads by which the capacity of a node or a cluster is judged.

use std::io;
use std::time::Duration;

use clap::ValueEnum;
use holdfast_chaos_load::{Figures, LoadArgs, Workload};
use holdfast_node_cli::client::ApiClient;
use serde_json::json;

use crate::cluster::Node;
use crate::wait::wait_until;

/// The most that a policy accepts.
const DISPATCHERS_MAX: u16 = 16;
const LEVEL_WAIT: Duration = Duration::from_secs(10);
/// The load of filters has these clients and filters at any size.
const GATEWAYS: usize = 96;
const GATEWAY_FILTERS: u32 = 28_800;
const GATEWAY_PUBLISHERS: u32 = 9;

/// A load at QoS 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// Each publisher sends to many topics of its own subscriber
    Pairs,
    /// Many publishers send to one shared subscription
    Share,
    /// Each message goes to all subscribers
    Broadcast,
    /// All durable sessions resume at once
    Resumes,
    /// Each of many durable devices sends single messages to another one
    Fleet,
    /// Nine publishers send to 96 gateways, which have 28,800 filters such as device/N/#
    Filters,
}

impl Load {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Pairs => "pairs",
            Self::Share => "one shared subscription",
            Self::Broadcast => "broadcast",
            Self::Resumes => "resumes",
            Self::Fleet => "fleet",
            Self::Filters => "28,800 filters",
        }
    }
}

/// Lets publishers keep this many messages in flight together.
pub(super) fn with_window(load: LoadArgs, workload: Workload, publishers: u32, messages: u32) -> LoadArgs {
    LoadArgs {
        workload,
        publishers: Some(publishers as usize),
        inflight: messages.div_ceil(publishers),
        window: Some(messages.into()),
        ..load
    }
}

/// Devices that have one message in flight each, so that no socket carries a batch.
pub(super) fn of_single_devices(load: LoadArgs, devices: u32) -> LoadArgs {
    LoadArgs {
        workload: Workload::Devices,
        publishers: Some(devices as usize),
        window: Some(devices.into()),
        ..load
    }
}

/// Gateways with a wildcard filter for each of their devices, and this many messages in flight.
pub(super) fn of_gateways(load: LoadArgs, messages: u32) -> LoadArgs {
    LoadArgs {
        subscribers: Some(GATEWAYS),
        topics: GATEWAY_FILTERS / GATEWAY_PUBLISHERS,
        filter_per_topic: true,
        ..with_window(load, Workload::FanIn, GATEWAY_PUBLISHERS, messages)
    }
}

/// Gives the shared subscription of the load its dispatchers. `None`: one for each node.
pub(super) fn set_dispatchers(nodes: &[Node], count: Option<u16>) -> io::Result<()> {
    let count = count.unwrap_or((nodes.len() as u16).min(DISPATCHERS_MAX));
    if count == 1 {
        return Ok(());
    }
    let api = nodes[0].api().ok_or(io::ErrorKind::Unsupported)?;
    let policy = json!({ "strategy": "round_robin", "dispatchers": count });
    let put = || ApiClient::new(api)?.put("/api/v1/shared_policies/load", &policy);
    // A new cluster may not have raised its feature level yet.
    if !wait_until(LEVEL_WAIT, || put().is_ok()) {
        put().map_err(|error| io::Error::other(format!("cannot set {count} dispatchers: {error}")))?;
    }
    Ok(())
}

/// Passes on the figures of a load that has kept its connections, and delivered all its messages.
pub(super) fn check_delivered(figures: Figures) -> io::Result<Figures> {
    // Devices connect again by themselves. The other loads fail at once.
    if let Some(broken) = figures.get("broken_connections")
        && broken > 0.0
    {
        return Err(io::Error::other(format!("the nodes ended {broken} connections")));
    }
    match (figures.get("lost_deliveries"), figures.get("each_busiest_thread_us")) {
        (Some(lost), _) if lost > 0.0 => Err(io::Error::other(format!("{lost} messages did not arrive"))),
        (_, None) => Err(io::Error::other("no message was delivered in the measured time")),
        _ => Ok(figures),
    }
}
