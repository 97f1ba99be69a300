//! Answers the queries for the harm of a planned change. The receiver of a reply may have given up.

use std::sync::Arc;

use holdfast_node_api::page::Page;
use holdfast_node_base::routing::Cover;
use holdfast_node_channel::planned_access::{HarmedConnections, PlannedCredentials};
use holdfast_node_channel::query::harm::{DurableSession, HarmQuery, SessionScan};
use holdfast_node_channel::{CountClosed, Event, Tally};
use holdfast_node_state::access::AccessChange;
use tokio::sync::oneshot::Sender;

use crate::Hub;
use crate::delivery::barriers::{self, Waiter};
use crate::sessions::session_questions::{SessionQuestion, ask_each};

pub(crate) fn answer(hub: &mut Hub, query: HarmQuery) {
    match query {
        HarmQuery::CatchUp { reply } => barriers::request(hub, Waiter::Count(reply), vec![Cover::All]),
        HarmQuery::Policy { changes, reply } => {
            drop(reply.send(hub.access.planned_policy(&changes, hub.groups.meta())))
        }
        HarmQuery::Connections { changes, credentials, reply } => {
            count_connections(hub, &changes, credentials, reply)
        }
        HarmQuery::Sessions { from, user, reply } => scan_sessions(hub, from, user, reply),
    }
}

fn count_connections(
    hub: &mut Hub,
    changes: &[AccessChange],
    credentials: PlannedCredentials,
    reply: Sender<HarmedConnections>,
) {
    let policy = hub.access.planned_policy(changes, hub.groups.meta());
    let threads = hub.workers.len() + usize::from(hub.workers.kafka.is_some());
    let finish = |sums: Vec<u64>| {
        reply.send(HarmedConnections { closed: sums[0], restricted: sums[1] }).unwrap_or_default()
    };
    let question = Arc::new(CountClosed { policy, credentials, tally: Tally::new(threads, 2, finish) });
    hub.workers.send_to_all(|| Event::CountClosed(Arc::clone(&question)));
    hub.workers.send_to_kafka(Event::CountClosed(question));
}

/// The reply is dropped if a leader is missing, or runs a release without this question.
fn scan_sessions(
    hub: &mut Hub,
    from: Option<SessionScan>,
    user: Option<String>,
    reply: Sender<(Vec<DurableSession>, Option<SessionScan>)>,
) {
    let starts: Vec<_> = match from {
        Some(SessionScan(rest)) => rest.into_iter().map(|(group, last)| (group, Some(last))).collect(),
        None => hub.groups.route.all_session_groups().map(|group| (group, None)).collect(),
    };
    let groups: Vec<_> = starts.iter().map(|(group, _)| *group).collect();
    let question = |(group, after)| (group, SessionQuestion::Durable { after, user: user.clone() });
    let questions = starts.into_iter().map(question).collect();
    ask_each(hub, questions, |_, pages: Vec<Page<DurableSession>>| {
        let mut sessions = Vec::new();
        let mut rest = Vec::new();
        for (group, page) in groups.into_iter().zip(pages) {
            sessions.extend(page.items);
            rest.extend(page.next.map(|last| (group, last)));
        }
        drop(reply.send((sessions, (!rest.is_empty()).then_some(SessionScan(rest)))));
    });
}
