//! What a request to a route can harm. Each route that is no GET declares it beside its least rights.

use holdfast_node_api::resources::ResourceKind;

/// The way in which `/api/v1/harm` finds the harm of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteHarm {
    /// The route does not say it, so the harm is unknown.
    Undeclared,
    /// It closes no connection of a client, and gives up no session, message or permission.
    None,
    /// Its purpose, as a sentence whose subject is the change.
    Always(&'static str),
    /// It saves or removes the resource that its path names.
    Resource(ResourceKind),
    /// It saves or removes the resources of its body.
    Apply,
    /// It saves the users of its body.
    Import,
    /// It disconnects the clients that its path or body names.
    Disconnect,
    Unsubscribe,
    IntegrationSeek,
    IntegrationSkip,
    ShareReset,
    /// It discards dead letters. Their source is this prefix with the name in its path.
    Discard(&'static str),
    /// It resets or removes the offsets of a Kafka group.
    GroupReset,
    Reshape,
    /// It removes the node that its path names.
    NodeRemoval,
}
