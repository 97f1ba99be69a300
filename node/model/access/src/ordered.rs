//! Rules of one client of which the first that matches decides, as in EMQX. No match denies. Its names are filled in.

use holdfast_node_base::topic::{covers, matches_filter, overlaps};
use serde::{Deserialize, Serialize};

use crate::action::{Action, Actions, ActionsName};
use crate::role::{FilterVerdict, Verdict};

/// What a rule may ask of a PUBLISH or SUBSCRIBE besides its topic.
#[derive(Clone, Copy, Debug)]
pub struct PacketFlags {
    /// QoS of the message, or the requested one.
    pub qos: u8,
    /// The RETAIN flag of a message.
    pub retain: bool,
}

impl PacketFlags {
    /// Whether the conditions of a rule hold. Without flags they count only for a rule that `allows`.
    pub(crate) fn fit(
        flags: Option<Self>,
        qos: Option<&Vec<u8>>,
        retain: Option<bool>,
        allows: bool,
    ) -> bool {
        let fits = |flags: Self| {
            qos.is_none_or(|levels| levels.contains(&flags.qos)) && retain != Some(!flags.retain)
        };
        flags.map_or(allows || qos.is_none() && retain.is_none(), fits)
    }
}

/// The rules in the form in which a will keeps them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OrderedRules {
    pub(crate) ordered: Vec<OrderedRule>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OrderedRule {
    pub(crate) allows: bool,
    pub(crate) to: ActionsName,
    pub(crate) topic: Box<str>,
    /// Whether the client must name exactly this text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) exact: bool,
    /// `None`: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) qos: Option<Vec<u8>>,
    /// `None`: any. It does not concern subscriptions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retain: Option<bool>,
}

impl OrderedRules {
    /// The rules that concern an action. Without `flags` they answer whether it may be allowed with some.
    fn concerning(&self, action: Action, flags: Option<PacketFlags>) -> impl Iterator<Item = &OrderedRule> {
        self.ordered.iter().filter(move |rule| {
            let retain = rule.retain.filter(|_| action == Action::Publish);
            Actions::from(rule.to).include(action)
                && PacketFlags::fit(flags, rule.qos.as_ref(), retain, rule.allows)
        })
    }

    pub(crate) fn decide(&self, action: Action, topic: &str, flags: Option<PacketFlags>) -> Verdict {
        let first = self.concerning(action, flags).find(|rule| {
            // A subscription that is allowed by its text brings all that it matches.
            let is_filter = !rule.exact || rule.allows && action == Action::Subscribe;
            if is_filter { matches_filter(&rule.topic, topic) } else { *rule.topic == *topic }
        });
        if first.is_some_and(|rule| rule.allows) { Verdict::Allowed } else { Verdict::Denied }
    }

    pub(crate) fn decide_filter(&self, filter: &str, flags: Option<PacketFlags>) -> FilterVerdict {
        let mut verdict = FilterVerdict::default();
        for rule in self.concerning(Action::Subscribe, flags) {
            if *rule.topic == *filter || !rule.exact && covers(&rule.topic, filter) {
                return FilterVerdict {
                    allowed: rule.allows,
                    partly_allowed: rule.allows,
                    denied: !rule.allows,
                    ..verdict
                };
            }
            let denies_messages = !(rule.allows || rule.exact && rule.topic.contains(['+', '#']));
            verdict.partly_denied |= denies_messages && overlaps(&rule.topic, filter);
        }
        FilterVerdict { denied: true, ..verdict }
    }

    pub(crate) fn allow_with(&self, action: Action, topic: &str, flags: PacketFlags) -> bool {
        match action {
            Action::Publish => self.decide(action, topic, Some(flags)) == Verdict::Allowed,
            Action::Subscribe => self.decide_filter(topic, Some(flags)).allowed,
        }
    }
}
