//! Receivers of a fan-in: very many topics below one prefix, which all match the same few subscriptions.
//!
//! A cache with an entry for each of these topics does not stay in the processor's cache.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_node_backlog::receiver::{Matches, Target};
use holdfast_node_base::topic::{Trie, is_same};

use crate::worker::connection::connections::Connections;

/// Misses of the cache between two attempts to take the prefix of the missed topic as that of a fan-in.
const MISSES: usize = 512;
/// Subscriptions of a fan-in at most. The rights of each are checked for each topic.
const SUBSCRIPTIONS_MAX: usize = 4;

/// The fan-in of one worker.
#[derive(Debug, Default)]
pub(crate) struct FanIn {
    /// Its [`Trie::deciding_prefix`].
    prefix: Option<String>,
    /// One for each subscription that matches below the prefix.
    receivers: Rc<[Target]>,
    /// The version of the subscriptions and rights for which this holds.
    version: u64,
    /// A topic that all of them may read, and that the next message may repeat.
    last_topic: String,
    misses: usize,
}

impl FanIn {
    /// Notes a topic that was not in the cache, with the number of subscriptions that match it.
    pub(crate) fn note_miss(
        &mut self,
        trie: &Trie<u64, Arc<str>>,
        topic: &str,
        subscriptions: usize,
        matches: &Matches,
    ) {
        self.misses += 1;
        // With fewer receivers than subscriptions, some overlap, or one is denied this topic and may get the others.
        let is_complete = subscriptions == matches.receivers.len();
        if self.misses < MISSES || !is_complete || !(1..=SUBSCRIPTIONS_MAX).contains(&subscriptions) {
            return;
        }
        self.misses = 0;
        if let Some(prefix) = trie.deciding_prefix(topic) {
            (self.prefix, self.last_topic) = (Some(prefix.to_owned()), topic.to_owned());
            (self.receivers, self.version) = (Rc::clone(&matches.receivers), matches.version);
        }
    }

    /// The receivers of a topic, if they are those of the fan-in.
    #[inline]
    pub(crate) fn receivers(
        &mut self,
        trie: &Trie<u64, Arc<str>>,
        version: u64,
        topic: &str,
        conns: &mut Connections,
    ) -> Option<Rc<[Target]>> {
        let prefix = self.prefix.as_ref().filter(|_| self.version == version)?;
        if !is_same(&self.last_topic, topic) {
            let may_read = |slot| {
                conns.session_at(slot).is_some_and(|session| session.client.authorize(topic).is_some())
            };
            if !(trie.is_decided_by(prefix, topic)
                && self.receivers.iter().filter_map(Target::slot).all(may_read))
            {
                return None;
            }
            topic.clone_into(&mut self.last_topic);
        }
        Some(Rc::clone(&self.receivers))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{SubscribeOptions, TopicFilter, Version};
    use holdfast_node_access::{FileAccess, Policy, Principal, SecurityContext, Stored, parse_acl_file};

    use super::*;
    use crate::worker::matching::subscription_index::{Subscriber, SubscriptionIndex};
    use holdfast_node_session::{SessionClient, Subscription};

    fn client(acl: &str) -> SessionClient {
        let files = FileAccess { acl: Some(parse_acl_file(acl).unwrap()), ..FileAccess::default() };
        let policy = Arc::new(Policy::new(Arc::new(files), Stored::default()));
        let access = SecurityContext::new(&policy, Principal::anonymous("reader".into())).unwrap();
        SessionClient::new(false, Some(Box::new(access)))
    }

    fn subscribe(index: &mut SubscriptionIndex, conns: &mut Connections, filter: &str, acl: &str) {
        let key = conns.add_client(filter, Version::V5, 0);
        let parsed = TopicFilter::parse(filter, &conns.env.settings.limits).unwrap();
        let session = conns.open_session(key);
        session.client = client(acl);
        session.subscriptions.add(Subscription::new(&parsed, SubscribeOptions::default(), None));
        index.insert(filter, Subscriber::Session { slot: key.slot, at: 0 });
    }

    fn slots(index: &mut SubscriptionIndex, conns: &mut Connections, topic: &str) -> Vec<u32> {
        let number = |target: &Target| match target {
            Target::Session(receiver) => receiver.slot,
            Target::Share(at) | Target::Watcher(at) => *at,
        };
        index.receivers(topic, conns).receivers.iter().map(number).collect()
    }

    /// Slot 0 gets a fan-in, but not `fleet/secret`. Slot 1 gets only `fleet/7`.
    fn after_a_fan_in() -> (SubscriptionIndex, Connections) {
        let (mut index, mut conns) = (SubscriptionIndex::default(), Connections::sample());
        subscribe(&mut index, &mut conns, "fleet/#", "topic read #\ntopic deny fleet/secret\n");
        subscribe(&mut index, &mut conns, "fleet/7", "topic read #\n");
        for device in 0..2 * MISSES {
            assert_eq!(slots(&mut index, &mut conns, &format!("fleet/d{device}")), [0]);
        }
        assert_eq!(index.fan_in().prefix.as_deref(), Some("fleet/"));
        (index, conns)
    }

    #[test]
    fn a_topic_with_other_subscriptions_or_rights_gets_its_own_receivers() {
        for (topic, expected) in [("fleet/secret", &[][..]), ("fleet/7", &[0, 1]), ("other", &[]), ("", &[])]
        {
            let (mut index, mut conns) = after_a_fan_in();
            for (topic, expected) in [(topic, expected), (topic, expected), ("fleet/new", &[0])] {
                assert_eq!(slots(&mut index, &mut conns, topic), expected, "{topic}");
            }
        }
    }

    #[test]
    fn a_change_of_subscriptions_or_rights_also_holds_for_the_last_topic() {
        let last = format!("fleet/d{}", 2 * MISSES - 1);
        let (mut index, mut conns) = after_a_fan_in();
        subscribe(&mut index, &mut conns, "#", "topic read #\n");
        assert_eq!(slots(&mut index, &mut conns, &last), [0, 2]);

        let (mut index, mut conns) = after_a_fan_in();
        conns.session_at(0).unwrap().client = client("topic read other\n");
        index.forget_receivers();
        assert_eq!(slots(&mut index, &mut conns, &last), [0; 0]);
    }

    #[test]
    fn a_reader_that_is_denied_the_topic_at_which_it_would_begin_gets_the_later_ones() {
        let (mut index, mut conns) = (SubscriptionIndex::default(), Connections::sample());
        subscribe(&mut index, &mut conns, "fleet/#", "topic read #\n");
        subscribe(&mut index, &mut conns, "fleet/#", &format!("topic read #\ntopic deny fleet/d{MISSES}\n"));
        index.insert("fleet/#", Subscriber::Share(7));
        for device in 1..2 * MISSES {
            let expected: &[u32] = if device == MISSES { &[0, 7] } else { &[0, 1, 7] };
            assert_eq!(slots(&mut index, &mut conns, &format!("fleet/d{device}")), expected, "{device}");
        }
        assert_eq!(index.fan_in().last_topic, format!("fleet/d{}", 2 * MISSES - 1));
    }
}
