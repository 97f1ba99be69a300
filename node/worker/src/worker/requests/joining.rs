//! A PUBLISH behind a shared SUBSCRIBE waits until the dispatcher knows the member. Otherwise QoS 0 would find none.

use std::collections::BTreeMap;

use super::RequestKey;
use crate::worker::connection::connections::Connections;

/// Time after which the client publishes all the same: the group of the dispatcher may have no leader. Unit: ms.
const WAIT_MAX: u64 = 3_000;

/// The SUBSCRIBEs that hold up publishes, each with the monotonic time at which that ends, ms.
#[derive(Debug, Default)]
pub(crate) struct JoiningRequests(BTreeMap<RequestKey, u64>);

impl JoiningRequests {
    pub(super) fn insert(&mut self, conns: &mut Connections, request: RequestKey) {
        self.0.insert(request, conns.env.now.monotonic + WAIT_MAX);
        conns.open_session(request.connection).requests.joining += 1;
    }

    /// A request is answered.
    pub(super) fn remove(&mut self, conns: &mut Connections, request: RequestKey) {
        if self.0.remove(&request).is_some() {
            resume_publishes(conns, request);
        }
    }

    /// Ends the waits that have taken too long, also those of connections that have ended.
    pub(crate) fn remove_overdue(&mut self, conns: &mut Connections) {
        let now = conns.env.now.monotonic;
        for (request, _) in self.0.extract_if(.., |_, until| *until <= now) {
            resume_publishes(conns, request);
        }
    }
}

fn resume_publishes(conns: &mut Connections, request: RequestKey) {
    if let Some(session) = conns.session(request.connection) {
        session.requests.joining -= 1;
        conns.resume_reading(request.connection);
    }
}
