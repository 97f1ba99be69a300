//! Tells the runner of an integration what log cleaning has given up. Its session finds no gap there.

use std::time::Duration;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::IntegrationLoss;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_integration::status::Gap;

use crate::Hub;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Time that the runner has to answer. The event of the loss does not depend on it.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Reports that a runner remembers, to recognise their repeats.
const REMEMBERED_MAX: usize = 256;

/// Adds a loss to the status of an integration.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CountLoss {
    /// No other report has it.
    #[prost(fixed64, tag = "1")]
    number: u64,
    #[prost(string, tag = "2")]
    integration: String,
    #[prost(uint32, tag = "3")]
    partition: u32,
    #[prost(uint64, tag = "4")]
    from: u64,
    #[prost(uint64, tag = "5")]
    to: u64,
    #[prost(uint64, tag = "6")]
    messages: u64,
}

impl LeaderQuery for CountLoss {
    const KIND: u32 = 96;
    const LINEARIZABLE: bool = false;
    type Answer = ();

    fn answer(self, _: QueryOrigin, hub: &mut Hub) {
        let Self { number, integration, partition, from, to, messages } = self;
        let Some(partition) = hub.groups.route.numbered(partition) else { return };
        let Some(supervisor) = hub.integrations.supervisors.get_mut(&integration) else { return };
        if supervisor.counted_losses.contains(&number) {
            return;
        }
        supervisor.counted_losses.truncate(REMEMBERED_MAX);
        supervisor.counted_losses.push_front(number);
        let gap = Gap { partition: partition.get(), from, to, time: hub.clock.now().group };
        supervisor.status.lost(gap, messages);
    }
}

/// Sends a loss in a partition that this node leads to the runner of its integration.
pub(crate) fn report_loss(hub: &mut Hub, partition: Partition, loss: &IntegrationLoss) {
    let Some(integration) = loss.holder.name.strip_prefix(CLIENT_ID_PREFIX) else { return };
    let query = CountLoss {
        number: hub.peers.queries.sent.take_number(),
        integration: integration.to_owned(),
        partition: partition.get().into(),
        from: loss.offsets.start,
        to: loss.offsets.end,
        messages: loss.messages,
    };
    let group = hub.groups.route.session_group(&loss.holder.name);
    leader_queries::ask(hub, group, &query, ANSWER_MAX, |_, _| {});
}
