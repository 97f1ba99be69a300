//! Values for the tests of a worker's parts.

use holdfast_codec::Version;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Inbound, Lifetime, Outbound, Session, TopicAliases};

use super::connection::connections::Connections;

impl Connections {
    pub(crate) fn sample() -> Self {
        Self::new(Environment::sample())
    }

    /// Adds a connection with an open session. `expiry` is its Session Expiry Interval, seconds.
    pub(crate) fn add_client(&mut self, client_id: &str, version: Version, expiry: u32) -> ConnectionKey {
        let key = self.insert(([127, 0, 0, 1], 9).into());
        let session = Session {
            client_id: client_id.into(),
            publisher: 1,
            group: self.env.context.route.session_group(client_id),
            epoch: 1,
            incarnation: 1,
            version,
            client: Default::default(),
            lifetime: Lifetime { expiry, resumed: false },
            subscriptions: Default::default(),
            requests: Default::default(),
            inbound: Inbound::default(),
            outbound: Outbound::clean(10),
            lost_ids: holdfast_node_session::LostIds::default(),
            aliases: TopicAliases::default(),
        };
        self.open(key, session);
        key
    }
}
