//! The checks, in their order.

use holdfast_codec::{Limits, Qos, topic_name_valid};
use holdfast_node_access::SecurityContext;
use holdfast_node_base::characters::{self, Verdict};
use holdfast_node_base::message::{Extension, Order, Record};
use holdfast_node_base::topic::is_reserved;
use holdfast_node_integration::topic_rules::{RuleApplier, RuleRefusal, Sender, TopicRuleCell};

use crate::admitted::Admitted;
use crate::limits::MessageLimits;
use crate::origin::{Entrance, Origin};
use crate::rejected::Rejected;

/// A message that lacks only the topic rules. Until then an entrance can apply its own limits, such as rates.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Checked<'a>(Record<'a>);

/// A message of QoS 0 without a publisher or properties, for an entrance to complete.
pub fn new_record<'a>(topic: &'a str, payload: &'a [u8]) -> Record<'a> {
    Record {
        qos: Qos::AtMostOnce,
        retain: false,
        slot: 0,
        publisher: 0,
        epoch: 0,
        order: Order::default(),
        expiry: None,
        token: None,
        extension: Extension::default(),
        topic,
        properties: &[],
        payload,
    }
}

/// Checks a new message. Its topic is the whole one, with a mount point and without `$delayed/SECONDS/`.
///
/// # Errors
/// The first check that fails. Those for which a connection is closed come first.
#[inline(always)]
pub fn check<'a>(
    limits: &MessageLimits,
    origin: Origin<'_>,
    mut record: Record<'a>,
) -> Result<Checked<'a>, Rejected> {
    if !matches!(origin.entrance, Entrance::Connection | Entrance::Due) {
        check_packet(&limits.packet, &record)?;
    }
    if origin.entrance != Entrance::Due {
        if !limits.allow_control_characters {
            let is_deletion = record.retain && record.payload.is_empty();
            match characters::check_message(record.topic, record.properties, is_deletion) {
                Verdict::Publish => {}
                Verdict::DeleteSilently => record.extension = Extension::SILENT,
                Verdict::Refuse => return Err(Rejected::Characters),
            }
        }
        let is_closed = is_reserved(record.topic) && !origin.may_use_reserved(&record);
        if record.retain && !limits.retained_available && !is_closed {
            return Err(Rejected::RetainUnavailable);
        }
        if record.payload.len() > limits.payload_bytes_max && origin.entrance.limits_payload() {
            return Err(Rejected::PayloadTooLarge(limits.payload_bytes_max));
        }
        if is_closed {
            return Err(Rejected::Reserved);
        }
    }
    // An interval of 0 is none, as in mosquitto and EMQX. Applications send it for "does not expire".
    record.expiry = record.expiry.filter(|seconds| *seconds > 0);
    if origin.permission.allows(&record) { Ok(Checked(record)) } else { Err(Rejected::Forbidden) }
}

/// Checks a will or a delayed message that is due.
///
/// # Errors
/// [`Rejected::Forbidden`].
pub fn check_due<'a>(rights: Option<&SecurityContext>, record: Record<'a>) -> Result<Checked<'a>, Rejected> {
    check(&MessageLimits::default(), Origin::new(Entrance::Due, rights), record)
}

fn check_packet(limits: &Limits, record: &Record<'_>) -> Result<(), Rejected> {
    if !topic_name_valid(record.topic, limits) || record.topic.contains('\0') {
        return Err(Rejected::Topic {
            bytes_max: limits.topic_bytes_max,
            levels_max: limits.topic_levels_max,
        });
    }
    if record.topic.len() + record.properties.len() + record.payload.len() > limits.packet_bytes_max as usize
    {
        return Err(Rejected::PacketTooLarge(limits.packet_bytes_max));
    }
    Ok(())
}

impl<'a> Checked<'a> {
    /// The message.
    pub fn record(&self) -> &Record<'a> {
        &self.0
    }

    /// Whether it deletes the retained message of a topic with a control character. No subscriber gets it.
    #[inline]
    pub fn is_silent(&self) -> bool {
        self.0.extension == Extension::SILENT
    }

    /// Applies the topic rules, which may add an expiry and properties. `date` is in ms since 1970.
    ///
    /// # Errors
    /// The refusal of the first rule.
    pub fn admit(
        self,
        rules: &'a mut RuleApplier,
        sender: Sender<'_>,
        date: u64,
    ) -> Result<Admitted<'a>, RuleRefusal> {
        rules.apply(self.0, sender, date).map(Admitted)
    }

    /// The same without their conditions, for a message that has met them before.
    pub fn admit_again(self, rules: &'a mut RuleApplier, sender: Sender<'_>, date: u64) -> Admitted<'a> {
        Admitted(rules.complete(self.0, sender, date))
    }

    /// `None`: there are topic rules.
    #[inline]
    pub fn admit_without_rules(self, rules: &TopicRuleCell) -> Option<Admitted<'a>> {
        (!rules.is_in_use()).then_some(Admitted(self.0))
    }
}
