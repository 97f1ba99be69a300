//! From the topics and filters that a client writes to those of the broker: topic aliases, `$delayed/`, `$queue/`, and its mount point.
//!
//! A reserved topic is never mounted, so it is refused as one outside the mount point.

use std::borrow::Cow;
use std::rc::Rc;

use holdfast_codec::{Limits, Publish, ReasonCode, Subscribe, TopicFilter, Version, topic_name_valid};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::delayed::{self, DelayFault};
use holdfast_node_base::topic::{expand_queue, is_reserved};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;

use crate::worker::connection::connections::Connections;
use crate::worker::reports::refusals;

/// Where and when a PUBLISH is published.
pub(crate) struct Target {
    /// `None`: the topic that it names.
    pub(crate) topic: Option<Rc<str>>,
    /// Unit: seconds. `None`: it asks for no delay.
    pub(crate) delay: Option<Result<u32, DelayFault>>,
}

/// The target of a PUBLISH.
#[inline]
pub(crate) fn resolve_target(
    conns: &mut Connections,
    key: ConnectionKey,
    publish: &Publish<'_>,
) -> Result<Target, Close> {
    let mut target = Target { topic: topic_by_alias(conns, key, publish)?, delay: None };
    if target.topic.as_deref().unwrap_or(publish.topic).starts_with(delayed::PREFIX) {
        split_delay(conns, publish, &mut target);
    }
    let topic = target.topic.as_deref().unwrap_or(publish.topic);
    let Some(prefix) = conns.open_session(key).client.mount_point().filter(|_| !is_reserved(topic)) else {
        return Ok(target);
    };
    let mounted = [prefix, topic].concat();
    if !topic_name_valid(&mounted, &conns.env.settings.limits) {
        return Err(Close::ByBroker(ReasonCode::TopicNameInvalid));
    }
    Ok(Target { topic: Some(mounted.into()), ..target })
}

/// Takes `$delayed/SECONDS/` off the topic, if the settings give it a meaning.
#[cold]
fn split_delay(conns: &Connections, publish: &Publish<'_>, target: &mut Target) {
    if !conns.env.settings.delayed_publish {
        return;
    }
    match delayed::parse(target.topic.as_deref().unwrap_or(publish.topic)) {
        Ok((seconds, topic)) => *target = Target { topic: Some(topic.into()), delay: Some(Ok(seconds)) },
        Err(fault) => target.delay = Some(Err(fault)),
    }
}

/// Checks the filters of a SUBSCRIBE or UNSUBSCRIBE, and returns the result of [`resolve_filters`].
///
/// # Errors
/// The reason to close the connection. No filter of the packet takes effect then.
pub(crate) fn checked_filters<'a>(
    conns: &mut Connections,
    key: ConnectionKey,
    written: impl Iterator<Item = &'a str> + Clone,
) -> Result<Option<Vec<Cow<'a, str>>>, Close> {
    let refuses_characters = !conns.env.settings.allow_control_characters;
    let session = conns.open_session(key);
    let resolved = resolve_filters(session.client.mount_point(), written.clone());
    for (at, text) in written.enumerate() {
        if session.version < Version::V5 && is_malformed(text) {
            return Err(refusals::malformed_filter(conns, key));
        }
        let kept = resolved.as_ref().map_or(text, |resolved| &resolved[at]);
        // A subscription that is stored already can be renewed and removed.
        if refuses_characters && has_disallowed(text) && session.subscriptions.place_of(kept).is_none() {
            return Err(refusals::disallowed_character(conns, key, "a topic filter"));
        }
    }
    Ok(resolved)
}

/// Whether a filter is empty or has a misplaced wildcard: a protocol violation in MQTT 3.1.1, 4.7. That version knows no shared
/// subscriptions, so a bad Share Name or a missing filter behind it is only refused.
fn is_malformed(text: &str) -> bool {
    let filter = match text.strip_prefix("$share/") {
        Some(shared) => shared.split_once('/').unwrap_or_default().1,
        None => text,
    };
    let has_wildcard_in_level = filter.split('/').any(|level| level.len() > 1 && level.contains(['+', '#']));
    text.is_empty() || has_wildcard_in_level || filter.contains("#/")
}

/// The filters as the session keeps them; `None`: as the client has written them. Invalid ones stay invalid.
fn resolve_filters<'a>(
    mount_point: Option<&str>,
    written: impl Iterator<Item = &'a str> + Clone,
) -> Option<Vec<Cow<'a, str>>> {
    let resolve = |text| {
        let text = expand_queue(text);
        let filter =
            TopicFilter::parse(&text, &Limits::WIDEST).filter(|filter| !is_reserved(filter.filter()));
        match mount_point.zip(filter.map(|filter| filter.share())) {
            // A Share Name has no `/`.
            Some((prefix, Some((name, plain)))) => {
                format!("$share/{}{name}/{prefix}{plain}", prefix.replace('/', ":")).into()
            }
            Some((prefix, None)) => format!("{prefix}{text}").into(),
            None => text,
        }
    };
    (mount_point.is_some() || written.clone().any(|text| expand_queue(text) != text))
        .then(|| written.map(resolve).collect())
}

/// A SUBSCRIBE with the result of [`resolve_filters`].
pub(crate) fn with_filters<'a>(
    packet: &Subscribe<'a>,
    texts: &'a [Cow<'_, str>],
    limits: &Limits,
) -> Subscribe<'a> {
    let mut packet = packet.clone();
    for ((filter, options), text) in packet.filters.iter_mut().zip(texts) {
        *filter = TopicFilter::parse(text, limits).ok_or(text);
        // The codec has not taken `$queue/` for a shared subscription [MQTT-3.8.3-4].
        options.no_local &= filter.is_ok_and(|filter| filter.share().is_none());
    }
    packet
}

/// The topic for which a PUBLISH names an alias alone; `None`: it names the topic itself.
#[inline]
fn topic_by_alias(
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
    let aliases = conns.open_session(key).aliases.incoming();
    if publish.topic.is_empty() {
        // An alias that was never set is a protocol error. MQTT 5.0, 3.3.2.3.4.
        return aliases.get(alias).map(Some).ok_or(Close::ByBroker(ReasonCode::ProtocolError));
    }
    if !aliases.set(alias, publish.topic, maximum) {
        return Err(Close::ByBroker(ReasonCode::TopicAliasInvalid));
    }
    Ok(None)
}
