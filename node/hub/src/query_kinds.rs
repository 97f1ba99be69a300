//! All kinds of leader queries, and their exchange in a turn of the hub.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_cluster::link::Lane;
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::delayed::{DelayKeys, ListDelayed};
use holdfast_node_time::HubClock;
use prost::Message;

use crate::Hub;
use crate::delivery::retained::{self, ScanQuery};
use crate::delivery::retained_reads::{self, RetainedQuery};
use crate::delivery::retained_searches::{self, SurveyQuestion};
use crate::groups::table::Groups;
use crate::peers::lanes;
use crate::peers::leader_queries::{LeaderQuery, QueryKind, QueryOrigin, QueryPart, QueryParts};
use crate::peers::link::{FRAME_BYTES, Peers};
use crate::peers::peer_message::PeerMessageKind;
use crate::queries::list::ListRetained;

/// Bytes from which a query or answer uses the feed lane, so that small ones do not wait behind it.
const LARGE_BYTES: usize = 16 * 1024;

/// Decodes a query and encodes its answer. `None`: the query is damaged.
type Handler = fn(Bytes, QueryOrigin, &mut Hub) -> Option<Bytes>;

/// Number and handler of each kind that is answered from memory.
const KINDS: &[(u32, Handler)] = &[
    // Leases and publishes.
    kind::<crate::membership::lease_renewal::RenewLease>(),
    kind::<crate::proposals::publishes::FindStored>(),
    // Session owners.
    kind::<crate::sessions::takeover_driver::FindOwner>(),
    // Feeds.
    kind::<crate::delivery::barriers::EndOffset>(),
    // Positions.
    kind::<crate::sessions::watermarks::ReadWatermark>(),
    // Reads.
    kind::<crate::delivery::fetches::EndQuery>(),
    // Floors and lists.
    kind::<crate::storage::retention::ReadFloors>(),
    kind::<crate::storage::retention::ReadClaims>(),
    kind::<crate::storage::log_bounds::ReadBounds>(),
    kind::<crate::sessions::session_questions::SessionDocuments>(),
    kind::<crate::integrations::MeasureLog>(),
    kind::<crate::integrations::CountLoss>(),
    kind::<crate::dead_letters::FindOwedLetters>(),
    kind::<DelayKeys>(),
    // Reshapes.
    kind::<crate::reshape::ReadProgress>(),
    // Access control.
    kind::<crate::credentials::ReadCredential>(),
    kind::<crate::credentials::FollowCredentials>(),
    kind::<crate::access::queries::ListCredentials>(),
    kind::<crate::access::queries::ListAudit>(),
    kind::<crate::sessions::session_limit::CountSessions>(),
    kind::<crate::sessions::role_quotas::ReadUsage>(),
    kind::<crate::sessions::succession::JudgeSuccession>(),
];

const fn kind<Q: LeaderQuery>() -> (u32, Handler) {
    (Q::KIND, |body, origin, hub| Some(Q::decode(body).ok()?.answer(origin, hub).encode_to_vec().into()))
}

/// Takes the queries of a node, which may be this one.
pub(crate) fn receive_queries(peers: &mut Peers, clock: &HubClock, from: NodeId, queries: QueryParts) {
    let now = clock.monotonic();
    queries.parts.into_iter().for_each(|part| peers.queries.received.add(from, part, now));
}

/// Continues the work that has waited for these answers.
pub(crate) fn receive_answers(hub: &mut Hub, answers: QueryParts) {
    answers.parts.into_iter().for_each(|part| hub.peers.queries.sent.answered(part));
    continue_finished(hub);
}

fn continue_finished(hub: &mut Hub) {
    for (then, answers) in hub.peers.queries.sent.take_finished(hub.clock.monotonic()) {
        then(hub, answers);
    }
}

/// Does everything that need not wait for the entries that this turn applies.
pub(crate) fn advance(hub: &mut Hub) {
    continue_finished(hub);
    answer_ready(hub);
    send_queries(&hub.groups, &mut hub.peers, &hub.clock);
    let groups = &mut hub.groups;
    let read_index = |group| groups.leads(group).then(|| groups.read_index(&[group]));
    hub.peers.queries.received.start_reads(hub.clock.monotonic(), read_index);
}

/// Answers the queries whose read is complete. Returns whether there were any.
pub(crate) fn answer_ready(hub: &mut Hub) -> bool {
    let groups = &hub.groups;
    let applied = |group| groups.leads(group).then(|| groups.applied(group));
    let mut answers: BTreeMap<NodeId, Vec<QueryPart>> = BTreeMap::new();
    for (from, QueryPart { number, group, kind, body, .. }) in hub.peers.queries.received.take_ready(applied)
    {
        let origin = QueryOrigin { group: GroupId::new(group), from };
        let handled = match kind {
            ScanQuery::NUMBER => answer_scan(hub, body, origin, number),
            SurveyQuestion::NUMBER => answer_survey(hub, body, origin, number),
            ListRetained::NUMBER => answer_after_read::<ListRetained>(hub, body, origin, number),
            ListDelayed::NUMBER => answer_after_read::<ListDelayed>(hub, body, origin, number),
            _ => KINDS
                .iter()
                .find(|(known, _)| *known == kind)
                .and_then(|(_, answer)| answer(body, origin, hub))
                .map(|body| {
                    answers.entry(from).or_default().push(QueryPart {
                        number,
                        group,
                        body,
                        ..QueryPart::default()
                    })
                }),
        };
        if handled.is_none() {
            tracing::warn!(%from, kind, "dropped a query that cannot be decoded");
        }
    }
    let any = !answers.is_empty();
    send_answers(answers, &mut hub.peers);
    any
}

/// Answers when the records are read. If that fails, the asking node repeats its query. `None`: the query is damaged.
fn answer_after_read<Q: RetainedQuery>(
    hub: &mut Hub,
    body: Bytes,
    origin: QueryOrigin,
    number: u64,
) -> Option<()> {
    let (query, partition) = (Q::decode(body).ok()?, Partition::of_group(origin.group)?);
    if hub.peers.queries.received.reading.insert((origin.from, number)) {
        let (found, next) = query.scan(
            partition,
            &hub.groups,
            hub.clock.now().group,
            hub.maintenance.retention.led_partitions(),
        );
        retained_reads::read(hub, found, move |hub, hits| {
            finish_read(&mut hub.peers, origin, number, hits.map(|hits| Q::reply(hits, next)));
        });
    }
    Some(())
}

/// The same for the scan of a subscription, which may also wait for its turn.
fn answer_scan(hub: &mut Hub, body: Bytes, origin: QueryOrigin, number: u64) -> Option<()> {
    let query = ScanQuery::decode(body).ok()?;
    let partition = Partition::of_group(origin.group)?;
    if hub.peers.queries.received.reading.insert((origin.from, number)) {
        retained::answer_query(hub, partition, query, move |hub, answer| {
            finish_read(&mut hub.peers, origin, number, answer)
        });
    }
    Some(())
}

/// The same for the question of a survey.
fn answer_survey(hub: &mut Hub, body: Bytes, origin: QueryOrigin, number: u64) -> Option<()> {
    let question = SurveyQuestion::decode(body).ok()?;
    if hub.peers.queries.received.reading.insert((origin.from, number)) {
        retained_searches::answer(hub, question, move |hub, answer| {
            finish_read(&mut hub.peers, origin, number, answer)
        });
    }
    Some(())
}

/// Sends the answer to a query that has waited for the disk. `None`: the read has failed.
fn finish_read(peers: &mut Peers, origin: QueryOrigin, number: u64, answer: Option<impl Message>) {
    peers.queries.received.reading.remove(&(origin.from, number));
    let Some(answer) = answer else { return };
    let body = answer.encode_to_vec().into();
    let part = QueryPart { number, group: origin.group.get(), body, ..QueryPart::default() };
    send_answers([(origin.from, vec![part])].into(), peers);
}

/// Sends the queries that are due.
pub(crate) fn send_queries(groups: &Groups, peers: &mut Peers, clock: &HubClock) {
    let due = peers.queries.sent.take_due(clock.monotonic(), |group| groups.leaders.leader(group));
    for (node, parts) in due {
        for (lane, parts) in frames(parts) {
            // If the frame is lost, the queries are repeated.
            let _ = peers.send_on(node, lane, PeerMessageKind::LeaderQueries(QueryParts { parts }));
        }
    }
}

fn send_answers(answers: BTreeMap<NodeId, Vec<QueryPart>>, peers: &mut Peers) {
    for (node, parts) in answers {
        for (lane, parts) in frames(parts) {
            let large = (lane == Lane::Feed).then(|| parts[0].number);
            let sent = peers.send_on(node, lane, PeerMessageKind::LeaderAnswers(QueryParts { parts }));
            if let (Some(number), Ok(())) = (large, sent) {
                peers.queries.received.note_large_answer(node, number, peers.received_at);
            }
        }
    }
}

/// Packs queries or answers into frames. A large one has its own.
fn frames(parts: Vec<QueryPart>) -> Vec<(Lane, Vec<QueryPart>)> {
    let mut frames = Vec::new();
    let (large, small): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| part.body.len() >= LARGE_BYTES);
    frames.extend(large.into_iter().map(|part| (Lane::Feed, vec![part])));
    let (urgent, others): (Vec<_>, Vec<_>) =
        small.into_iter().partition(|part| lanes::of_query(GroupId::new(part.group)) == Lane::Meta);
    for (lane, parts) in [(Lane::Meta, urgent), (Lane::Rpc, others)] {
        let mut bytes = FRAME_BYTES;
        for part in parts {
            if bytes >= FRAME_BYTES {
                bytes = 0;
                frames.push((lane, Vec::new()));
            }
            bytes += part.encoded_len();
            frames.last_mut().expect("pushed for the first part").1.push(part);
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_query_has_a_number_of_its_own() {
        assert_eq!(KINDS.iter().copied().collect::<BTreeMap<_, _>>().len(), KINDS.len());
        assert!(KINDS.iter().all(|(kind, _)| {
            ![ScanQuery::NUMBER, SurveyQuestion::NUMBER, ListRetained::NUMBER, ListDelayed::NUMBER]
                .contains(kind)
        }));
    }
}
