//! Topic aliases of one connection, in both directions. MQTT 5.0, 3.3.2.3.4.

use std::collections::HashMap;
use std::num::NonZeroU16;
use std::rc::Rc;

/// Topic aliases of one connection in both directions. Most connections have none, and no memory for them.
#[derive(Debug, Default)]
pub struct TopicAliases(Option<Box<BothDirections>>);

#[derive(Debug, Default)]
struct BothDirections {
    incoming: AliasesIn,
    outgoing: Option<AliasesOut>,
}

impl TopicAliases {
    /// No alias is set yet; the client accepts up to `maximum`.
    pub fn new(maximum: u16) -> Self {
        let both = |out| Box::new(BothDirections { incoming: AliasesIn::default(), outgoing: Some(out) });
        Self(AliasesOut::new(maximum).map(both))
    }

    /// Aliases that the client set.
    pub fn incoming(&mut self) -> &mut AliasesIn {
        &mut self.0.get_or_insert_default().incoming
    }

    /// Aliases that the broker set; `None`: the client accepts none.
    #[inline]
    pub fn outgoing(&mut self) -> Option<&mut AliasesOut> {
        self.0.as_mut()?.outgoing.as_mut()
    }

    /// Whether the client accepts aliases.
    #[inline]
    pub(super) fn has_outgoing(&self) -> bool {
        self.0.as_ref().is_some_and(|both| both.outgoing.is_some())
    }
}

/// Aliases that the client set. The table grows only up to the highest alias in use, within our Topic Alias Maximum.
#[derive(Debug, Default)]
pub struct AliasesIn {
    topics: Vec<Option<Rc<str>>>,
}

impl AliasesIn {
    /// Sets or replaces an alias. `false`: beyond `maximum` [MQTT-3.3.2-9].
    #[must_use]
    pub fn set(&mut self, alias: NonZeroU16, topic: &str, maximum: u16) -> bool {
        if alias.get() > maximum {
            return false;
        }
        let at = usize::from(alias.get()) - 1;
        let topics = &mut self.topics;
        if topics.len() <= at {
            topics.resize(at + 1, None);
        }
        if topics[at].as_deref() != Some(topic) {
            topics[at] = Some(topic.into());
        }
        true
    }

    /// The topic of an alias that was set.
    pub fn get(&self, alias: NonZeroU16) -> Option<Rc<str>> {
        self.topics.get(usize::from(alias.get()) - 1)?.clone()
    }
}

/// Aliases that the broker set. The first topics get them and keep them.
#[derive(Debug)]
pub struct AliasesOut {
    maximum: u16,
    aliases: HashMap<Box<str>, NonZeroU16, foldhash::fast::RandomState>,
}

impl AliasesOut {
    /// For a client that accepts up to `maximum` aliases; `None` if it accepts none.
    pub fn new(maximum: u16) -> Option<Self> {
        (maximum > 0).then(|| Self { maximum, aliases: HashMap::default() })
    }

    /// The alias for `topic`, and whether the client knows it already; `None`: send the topic. The client must get a new one.
    pub fn get(&mut self, topic: &str) -> Option<(NonZeroU16, bool)> {
        let (alias, is_known) = self.peek(topic)?;
        if !is_known {
            self.insert(topic, alias);
        }
        Some((alias, is_known))
    }

    /// As [`AliasesOut::get`], but a new alias stays free.
    pub fn peek(&self, topic: &str) -> Option<(NonZeroU16, bool)> {
        if let Some(alias) = self.aliases.get(topic) {
            return Some((*alias, true));
        }
        let next = u16::try_from(self.aliases.len() + 1).ok().filter(|next| *next <= self.maximum)?;
        Some((NonZeroU16::new(next)?, false))
    }

    /// A packet with the topic and its new alias is written.
    pub fn insert(&mut self, topic: &str, alias: NonZeroU16) {
        self.aliases.insert(topic.into(), alias);
    }
}
