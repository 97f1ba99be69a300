//! The topic aliases that a client sets with its publishes.

use std::rc::Rc;

use holdfast_codec::{Publish, ReasonCode, topic_name_valid};
use holdfast_node_channel::ConnectionKey;

use super::close::Close;
use super::connections::Connections;

/// The topic for which a PUBLISH names an alias alone; `None`: it names the topic itself.
pub(super) fn topic_by_alias(
    conns: &mut Connections,
    key: ConnectionKey,
    publish: &Publish<'_>,
) -> Result<Option<Rc<str>>, Close> {
    let Some(alias) = publish.properties.topic_alias else { return Ok(None) };
    let maximum = conns.env.settings.topic_alias_maximum;
    debug_assert!(
        publish.topic.is_empty() || topic_name_valid(publish.topic, &conns.env.settings.limits),
        "the codec has checked it"
    );
    let aliases = &mut conns.open_session(key).aliases.incoming;
    if publish.topic.is_empty() {
        // An alias that was never set is a protocol error. MQTT 5.0, 3.3.2.3.4.
        return aliases.get(alias).map(Some).ok_or(Close::ByBroker(ReasonCode::ProtocolError));
    }
    if !aliases.set(alias, publish.topic, maximum) {
        return Err(Close::ByBroker(ReasonCode::TopicAliasInvalid));
    }
    Ok(None)
}
