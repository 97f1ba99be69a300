//! ListOffsets: the ends of a partition as its leader confirms them, or the first record of a view from a time on.

use futures_util::future::join_all;
use holdfast_node_base::cluster_time::{date_of, stamp_of};

use super::broker::Broker;
use crate::clients::Client;
use crate::reads::Selection;
use crate::wire::{Encoder, ErrorCode, Topics};

const EARLIEST: i64 = -2;

#[derive(Clone, Copy, Default)]
struct Found {
    time: Option<u64>,
    offset: Option<u64>,
}

pub(super) async fn list_offsets(broker: &Broker, client: &Client, topics: Topics<i64>, out: &mut Encoder) {
    let mut answers = Topics::new();
    for (name, partitions) in topics {
        // Only partitions that exist get a task.
        let existing = partitions.range(0..i32::from(broker.context.config.route.partitions()));
        let found = join_all(
            existing.map(async |(number, time)| (*number, find(broker, client, &name, *number, *time).await)),
        )
        .await;
        let unknown = client.view(&name).and(Err(ErrorCode::UnknownTopicOrPartition));
        answers
            .entry(name)
            .or_default()
            .extend(partitions.into_keys().map(|number| (number, unknown)).chain(found));
    }
    out.since(2).no_throttle().topics(answers, |out, found| {
        let Found { time, offset } = found.unwrap_or_default();
        out.error(found.err()).offset(time).offset(offset).since(4).no_epoch()
    });
}

async fn find(
    Broker { context, reads, .. }: &Broker,
    client: &Client,
    name: &str,
    number: i32,
    time: i64,
) -> Result<Found, ErrorCode> {
    let (view, partition) =
        (client.view(name)?, context.partition(number).ok_or(ErrorCode::UnknownTopicOrPartition)?);
    let bounds = context.bounds(partition).await.ok_or(ErrorCode::LeaderNotAvailable)?;
    let Ok(since) = u64::try_from(time) else {
        return Ok(Found {
            time: None,
            offset: Some(if time == EARLIEST { bounds.start } else { bounds.end }),
        });
    };
    let selection = Selection { since: stamp_of(since), ..Selection::of(&view, context.group_time()) }.into();
    let page =
        reads.search(partition, &selection, bounds.start).await.ok_or(ErrorCode::LeaderNotAvailable)?;
    // If the search has given up or its replica is behind, the consumer reads on from there.
    let time = page.unread_stamp.map(date_of).or((page.next < bounds.end).then_some(since));
    Ok(Found { time, offset: time.map(|_| page.next) })
}
