//! The promises of a broker, one file each: a pure function from a history to the violations in it.

use std::fmt;

use crate::history::History;

mod acked_is_delivered;
mod election_safety;
mod excerpt;
mod excuses;
mod intact;
mod leader_completeness;
mod log_matching;
mod nothing_from_the_minority;
mod offsets_never_change;
mod one_owner;
mod order_facts;
mod order_per_connection;
mod order_per_publisher;
mod progress;
mod qos0_once;
mod qos2_once;
mod retained_before_live;
mod retained_converges;
mod retained_never_goes_back;
mod session_present_is_honest;
mod shared_key_order;
mod shared_loses_none;
mod shared_once;
mod state_machine_safety;
mod will_once;

pub use excerpt::{excerpt, lines};
pub use excuses::Excuses;
pub use progress::progress;

/// A violation of a promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the promise.
    pub promise: &'static str,
    /// Description of the events that show the violation.
    pub witness: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.witness)
    }
}

/// A promise, with the function that checks it.
pub struct Promise {
    /// Name of the promise, and of its file in `check/`.
    pub name: &'static str,
    /// The promise in one sentence.
    pub says: &'static str,
    check: fn(&History) -> Vec<String>,
}

/// Liveness promises: something happens eventually. A history that ended early cannot show a violation of them.
const LIVENESS: [&str; 4] = ["acked_is_delivered", "retained_converges", "shared_loses_none", "will_once"];
/// Promises whose checkers need events that only simulations record.
pub const SIMULATED_ONLY: [&str; 2] = ["order_per_connection", "shared_key_order"];

impl Promise {
    /// Whether the history is long enough to check this promise.
    pub fn is_judged_by(&self, history: &History) -> bool {
        !history.incomplete || !LIVENESS.contains(&self.name)
    }
}

/// All promises.
pub const PROMISES: [Promise; 21] = [
    Promise {
        name: "acked_is_delivered",
        says: "each acknowledged message reached each durable subscriber that was subscribed before it",
        check: acked_is_delivered::check,
    },
    Promise {
        name: "qos2_once",
        says: "no message that was published and subscribed at QoS 2 was delivered twice",
        check: qos2_once::check,
    },
    Promise {
        name: "order_per_publisher",
        says: "first deliveries are in order, for each subscriber, publisher and topic",
        check: order_per_publisher::check,
    },
    Promise {
        name: "retained_converges",
        says: "the retained message of a topic is the last acknowledged one or a later one",
        check: retained_converges::check,
    },
    Promise {
        name: "session_present_is_honest",
        says: "Session Present is 0 at a durable client's first connection and 1 at all later ones",
        check: session_present_is_honest::check,
    },
    Promise {
        name: "shared_loses_none",
        says: "the members of a shared subscription together received each acknowledged message",
        check: shared_loses_none::check,
    },
    Promise {
        name: "intact",
        says: "each delivered payload is one that its publisher sent to that topic",
        check: intact::check,
    },
    Promise {
        name: "will_once",
        says: "each will that was due reached each durable subscriber, and none was delivered twice",
        check: will_once::check,
    },
    Promise {
        name: "one_owner",
        says: "one client id has at most one served connection at a time",
        check: one_owner::check,
    },
    Promise {
        name: "offsets_never_change",
        says: "the bytes at an offset of a partition never change",
        check: offsets_never_change::check,
    },
    Promise {
        name: "retained_never_goes_back",
        says: "a reader gets no retained message older than the last one acknowledged before it subscribed",
        check: retained_never_goes_back::check,
    },
    Promise {
        name: "qos0_once",
        says: "a message of QoS 0 is delivered at most once",
        check: qos0_once::check,
    },
    Promise {
        name: "shared_once",
        says: "a group that subscribes at QoS 2 receives each message of QoS 2 once",
        check: shared_once::check,
    },
    Promise {
        name: "nothing_from_the_minority",
        says: "nodes that reach no majority acknowledge nothing that is sent to them from then on",
        check: nothing_from_the_minority::check,
    },
    Promise {
        name: "election_safety",
        says: "a group has at most one leader in a term",
        check: election_safety::check,
    },
    Promise {
        name: "leader_completeness",
        says: "a leader has every entry that was committed before",
        check: leader_completeness::check,
    },
    Promise {
        name: "log_matching",
        says: "entries of the same index and term are the same on all nodes, and so are committed entries",
        check: log_matching::check,
    },
    Promise {
        name: "state_machine_safety",
        says: "replicas that have applied the same entries have derived the same state",
        check: state_machine_safety::check,
    },
    Promise {
        name: "retained_before_live",
        says: "a new subscription gets its retained messages before any live one, and no older value after a newer one",
        check: retained_before_live::check,
    },
    Promise {
        name: "order_per_connection",
        says: "first deliveries keep the order of their connection across topics and QoS, and the will comes last",
        check: order_per_connection::check,
    },
    Promise {
        name: "shared_key_order",
        says: "the messages of one key of a shared subscription go to one member at a time, in order",
        check: shared_key_order::check,
    },
];

/// Checks all promises and returns all violations.
pub fn all(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for promise in PROMISES.iter().filter(|promise| promise.is_judged_by(history)) {
        let witnesses = (promise.check)(history).into_iter();
        found.extend(witnesses.map(|witness| Violation { promise: promise.name, witness }));
    }
    found
}

/// Counts the messages that came out of order, by what excuses that.
pub fn order_excuses(history: &History) -> Excuses {
    let mut excuses = Excuses::default();
    order_per_publisher::judge(history, &mut excuses);
    order_per_connection::judge(history, &mut excuses);
    shared_key_order::judge(history, &mut excuses);
    excuses
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod order_tests;
