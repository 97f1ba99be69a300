//! Findings about stuck threads. Each says what users lose by it.

use holdfast_node_api::answer::{Cluster, StuckThread};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::duration;
use holdfast_node_channel::thread_progress::ThreadKind;

use crate::findings::FindingCode;

/// The finding about one thread.
pub(super) fn stuck_thread(cluster: &Cluster, stuck: &StuckThread) -> Finding {
    let StuckThread { node, thread, seconds } = stuck;
    // A later version may have other threads.
    let loss = ThreadKind::of_name(thread).map_or("its work is not done", loss);
    let name = cluster.name_of(*node);
    let detail =
        format!("The thread {thread} of node {name} has been stuck for {}: {loss}.", duration(*seconds));
    FindingCode::ThreadStuck.finding(format!("{node}/{thread}"), detail)
}

fn loss(kind: ThreadKind) -> &'static str {
    match kind {
        ThreadKind::Hub => "the node stores nothing, and no client can connect to it",
        ThreadKind::LogWriter => "the node stores nothing",
        ThreadKind::Link => "the node is cut off from the other nodes",
        ThreadKind::Worker => "the clients of that thread are not served",
        ThreadKind::Accept => "a listener accepts no connections",
        ThreadKind::Catchup => {
            "sessions do not get their backlogs, and new subscriptions may miss retained messages"
        }
        ThreadKind::History => "replays, message searches, traces and dead letters get no answer",
        ThreadKind::Password => "clients with a password or a token may be unable to connect",
        ThreadKind::AuthHttp => "clients of an authentication service or database cannot connect",
        ThreadKind::Access => "changes to the files of users, rules and secrets do not take effect",
        ThreadKind::Certificates => "the listeners do not load renewed certificates",
        ThreadKind::Files => {
            "a file that its settings name does not respond, so the node could not start again"
        }
        ThreadKind::Integration => "its integrations and bridges deliver nothing",
        ThreadKind::Kafka => "its Kafka consumers are not served",
        ThreadKind::KafkaRead | ThreadKind::KafkaOld => "Kafka consumers may get no records",
        ThreadKind::Admin => "its API, console and metrics do not respond",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_thread_is_named_with_what_users_lose_also_if_this_version_does_not_know_it() {
        let finding = |thread: &str| {
            stuck_thread(&Cluster::default(), &StuckThread { node: 2, thread: thread.into(), seconds: 31 })
        };
        let history = finding("history");
        assert_eq!(history.subject, "2/history");
        assert!(history.detail.starts_with("The thread history of node 2 has been stuck for 31 s: replays"));
        assert!(finding("later").detail.ends_with(": its work is not done."));
    }
}
