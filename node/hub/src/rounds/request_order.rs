//! Which requests wait for the end of a commit interval, and which may pass those that wait.
//!
//! Invariant: what changes a session, a filter or a partition is handled in the order in which its worker has sent it. So to a
//! worker, the interval is only a slower mailbox. Above all, no report for the watermark passes the windows before it.

use holdfast_node_channel::Request;

/// What becomes of a request that arrives during a commit interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// It is handled at the end, behind the held ones.
    Hold,
    /// It is handled at once, because it depends on no held one.
    Pass,
    /// The interval ends, and it is handled behind the held ones.
    Release,
}

/// The treatment on a node that is not paced. Only publishes are held there.
pub(crate) fn when_unpaced(request: &Request) -> Treatment {
    match request {
        Request::Publish(_) => Treatment::Hold,
        Request::Qos0(batch) | Request::RouteQos0(_, batch) if !batch.order.follows_unsettled => {
            Treatment::Pass
        }
        Request::AwaitPaths(..)
        | Request::ShareMessage { .. }
        | Request::Written(..)
        | Request::ShareWindow(_)
        | Request::Delivery(_) => Treatment::Pass,
        _ => Treatment::Release,
    }
}

/// The treatment on a paced node. `holds_qos0`: QoS 0 messages are among the held requests.
pub(crate) fn when_paced(request: &Request, holds_qos0: bool) -> Treatment {
    match request {
        // Its dependencies can name only what is proposed.
        Request::Qos0(batch) | Request::RouteQos0(_, batch)
            if holds_qos0 || batch.order.follows_unsettled =>
        {
            Treatment::Hold
        }
        Request::Publish(_)
        | Request::SessionOp { .. }
        | Request::UnansweredSessionOp { .. }
        | Request::OrderedDetach(..)
        | Request::Reconnect(_)
        | Request::Released(_)
        | Request::SessionResumed { .. }
        | Request::InputDrained { .. }
        | Request::Interest(_)
        | Request::Barrier(..)
        | Request::AwaitFeeds { .. }
        | Request::ShareWindow(_)
        | Request::Delivery(_) => Treatment::Hold,
        // A worker sends these after the answer to whatever they need, or they come from another thread.
        Request::Qos0(_)
        | Request::RouteQos0(..)
        | Request::AwaitPaths(..)
        | Request::ShareMessage { .. }
        | Request::MembersReported(_)
        | Request::Retained(_)
        | Request::FindCredentials { .. }
        | Request::Fetch(_)
        | Request::Kafka(_)
        | Request::Query(_)
        | Request::Written(..)
        | Request::Flushed(_) => Treatment::Pass,
        _ => Treatment::Release,
    }
}

/// The work of a request, in requests. Each changed filter counts as one.
pub(crate) fn weight(request: &Request) -> usize {
    if let Request::Interest(changes) = request { changes.len() } else { 1 }
}
