//! Subscriptions of a bridge at its target. The local session records them, so a reconnect needs no SUBSCRIBE, which
//! would bring the retained messages again, and a filter that was removed from the settings is unsubscribed.
//!
//! Session Present alone is no proof of them: a connection may end between CONNECT and SUBSCRIBE. So the record counts
//! only if the connection right before this one has confirmed it.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_codec::{
    Limits, PacketId, RawProperties, ReasonCode, RetainHandling, Subscribe, SubscribeOptions, TopicFilter,
    Unsubscribe, Version,
};
use holdfast_node_channel::OpenedFeed;
use holdfast_node_integration::bridge::settings::{BridgeSettings, Mapping};
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_state::session::record::{TargetFilter, TargetSession};

use super::connection::with_reason;
use super::effects::Effects;

#[derive(Debug)]
enum Change<'a> {
    Subscribe(&'a Mapping),
    Unsubscribe(String),
}

/// Brings the subscriptions at the target in line with the settings, one request at a time.
#[derive(Debug)]
pub(super) struct TargetSubscriptions<'a> {
    version: Version,
    retain_handling: RetainHandling,
    record: TargetSession,
    /// Whether the record has changed since it was taken.
    is_changed: bool,
    changes: VecDeque<Change<'a>>,
    /// Packet Identifier of the first change, if it was sent.
    pub(super) requested: Option<PacketId>,
    /// Filters that the target has refused.
    refused: Vec<&'a Mapping>,
    /// The last refusal, and the time at which these filters are tried again.
    pub(super) refusal: Option<(Failure, Duration)>,
}

impl<'a> TargetSubscriptions<'a> {
    pub(super) fn new(
        settings: &'a BridgeSettings,
        local: &OpenedFeed,
        session_present: bool,
        bridge_bit: bool,
    ) -> Self {
        // The bit changes the options of new subscriptions.
        let level = format!("{}{}", settings.version.level(), if bridge_bit { "b" } else { "" });
        let name = format!("{} {level} {}", settings.server, settings.client_id);
        let mut filters = if session_present { local.target.filters.clone() } else { Vec::new() };
        let resends_retained = settings.options.resends_retained;
        // MQTT 3.1 has no Session Present.
        if local.target.name != name || resends_retained || settings.version == Version::V3 {
            filters.iter_mut().for_each(|old| old.qos = None);
        }
        let removed =
            filters.iter().filter(|old| settings.incoming.iter().all(|new| new.filter != old.filter));
        let mut changes: VecDeque<_> = removed.map(|old| Change::Unsubscribe(old.filter.clone())).collect();
        let wanted = |old: &TargetFilter| {
            settings.incoming.iter().find(|new| new.filter == old.filter).map(|new| new.qos_max.get().into())
        };
        filters.iter_mut().for_each(|old| old.qos = old.qos.filter(|qos| wanted(old) == Some(*qos)));
        for mapping in &settings.incoming {
            match filters.iter().find(|old| old.filter == mapping.filter) {
                Some(old) if old.qos.is_some() => continue,
                Some(_) => {}
                None => filters.push(TargetFilter { filter: mapping.filter.clone(), qos: None }),
            }
            changes.push_back(Change::Subscribe(mapping));
        }
        let record = TargetSession { name, filters, epoch: local.epoch, ..TargetSession::default() };
        Self {
            version: settings.version,
            retain_handling: if resends_retained { RetainHandling::Send } else { RetainHandling::SendIfNew },
            record,
            is_changed: true,
            changes,
            requested: None,
            refused: Vec::new(),
            refusal: None,
        }
    }

    /// The record, if it has to be committed.
    pub(super) fn take_record(&mut self) -> Option<TargetSession> {
        std::mem::take(&mut self.is_changed).then(|| self.record.clone())
    }

    /// Whether no request waits for the target.
    pub(super) fn is_idle(&self) -> bool {
        self.changes.is_empty()
    }

    /// Sends the next request if it is due, under a Packet Identifier that no message has.
    pub(super) fn send(&mut self, now: Duration, is_used: impl Fn(PacketId) -> bool, effects: &mut Effects) {
        if self.refusal.take_if(|(_, at)| *at <= now).is_some() {
            self.changes.extend(self.refused.drain(..).map(Change::Subscribe));
        }
        let Some(change) = self.changes.front().filter(|_| self.requested.is_none()) else { return };
        self.requested = (1..=u16::MAX).rev().filter_map(PacketId::new).find(|id| !is_used(*id));
        let Some(packet_id) = self.requested else { return };
        let (out, user_properties) = (&mut effects.to_target, RawProperties::EMPTY);
        match change {
            Change::Unsubscribe(filter) => {
                Unsubscribe { packet_id, filters: vec![filter], user_properties }.encode(self.version, out)
            }
            Change::Subscribe(mapping) => {
                let mut options = SubscribeOptions::new(mapping.qos_max);
                if self.version == Version::V5 {
                    // [MQTT-3.8.3-4]
                    options.no_local = !mapping.is_shared();
                    options.retain_as_published = true;
                    options.retain_handling = self.retain_handling;
                }
                let filter = TopicFilter::parse(&mapping.filter, &Limits::WIDEST).ok_or(&*mapping.filter);
                Subscribe {
                    packet_id,
                    subscription_id: None,
                    filters: vec![(filter, options)],
                    user_properties,
                }
                .encode(self.version, out);
            }
        }
    }

    /// Handles a SUBACK or UNSUBACK. A filter that is refused is tried again at `retry_at`.
    pub(super) fn answered(
        &mut self,
        packet_id: PacketId,
        reasons: &[ReasonCode],
        retry_at: Duration,
        effects: &mut Effects,
    ) {
        let Some(change) =
            self.requested.take_if(|id| *id == packet_id).and_then(|_| self.changes.pop_front())
        else {
            return;
        };
        match (change, reasons.iter().find(|reason| reason.is_error())) {
            (Change::Unsubscribe(filter), _) => self.record.filters.retain(|old| old.filter != filter),
            (Change::Subscribe(mapping), None) => {
                let own = self.record.filters.iter_mut().filter(|one| one.filter == mapping.filter);
                own.for_each(|one| one.qos = Some(mapping.qos_max.get().into()));
            }
            (Change::Subscribe(mapping), Some(reason)) => {
                let text = format!("the target refuses the filter {}", mapping.filter);
                let failure = with_reason(FailureKind::Misconfigured, &text, *reason);
                effects.failures.push(failure.clone());
                self.refusal = Some((failure, retry_at));
                return self.refused.push(mapping);
            }
        }
        self.is_changed = true;
    }
}
