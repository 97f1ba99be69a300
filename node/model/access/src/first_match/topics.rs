//! The topics of one rule, with the names of a client filled in.

use holdfast_node_base::topic::{covers, is_filter, is_reserved, overlaps};

use super::document::Comparison;
use crate::action::Action;
use crate::patterns::{Patterns, filter_of};

#[derive(Debug)]
pub(super) enum Topics {
    All,
    Wildcards,
    Filter(Box<str>),
    Levels {
        filter: Box<str>,
        plus_matches_hash: bool,
    },
    Exact(Box<str>),
    /// With the Topic Filter whose text the pattern names, if it names one.
    Pattern(Box<Patterns>, Option<String>),
}

impl Topics {
    pub(super) fn new(compare: Comparison, topic: Option<Box<str>>) -> Result<Self, String> {
        Ok(match (compare, topic) {
            (Comparison::Filter, None) => Self::All,
            (Comparison::Wildcards, None) => Self::Wildcards,
            (Comparison::Wildcards, _) | (_, None) => {
                return Err("`compare` needs a `topic`, unless it is `wildcards`".to_owned());
            }
            (Comparison::Pattern, Some(text)) => Self::Pattern(
                Patterns::new(&[], &[&text]).map_err(|fault| fault.to_string())?.into(),
                filter_of(&text),
            ),
            (_, Some(text)) if !is_filter(&text) => {
                return Err(format!("{text:?} is not a valid topic filter"));
            }
            (Comparison::Filter, Some(filter)) => Self::Filter(filter),
            (Comparison::Exact, Some(text)) => Self::Exact(text),
            (Comparison::Levels | Comparison::Words, Some(filter)) => {
                Self::Levels { filter, plus_matches_hash: compare == Comparison::Words }
            }
        })
    }

    /// Whether the topic of a PUBLISH or the filter of a SUBSCRIBE matches.
    pub(super) fn matches(&self, text: &str) -> bool {
        match self {
            Self::All => true,
            Self::Wildcards => text.contains(['+', '#']),
            Self::Filter(filter) => covers(filter, text),
            Self::Levels { filter, plus_matches_hash } => {
                let mut levels = text.split('/');
                let is_same = |own: &str, level: &str| {
                    own == level || own == "+" && (*plus_matches_hash || level != "#")
                };
                let has_all = filter
                    .split('/')
                    .filter(|own| *own != "#")
                    .all(|own| levels.next().is_some_and(|level| is_same(own, level)));
                has_all && (filter.ends_with('#') || levels.next().is_none())
                    || (&**filter, text) == ("+/#", "#")
            }
            Self::Exact(own) => **own == *text,
            Self::Pattern(patterns, _) => patterns.allow(Action::Subscribe, text),
        }
    }

    /// Whether it has the topics of all messages that a topic or filter brings.
    pub(super) fn has_all_of(&self, filter: &str) -> bool {
        match self {
            Self::Pattern(_, Some(named)) if covers(named, filter) => true,
            Self::Pattern(patterns, _) if filter.contains(['+', '#']) => patterns.cover(filter),
            _ => self.matches(filter),
        }
    }

    /// Whether it may have some of them.
    pub(super) fn has_some_of(&self, filter: &str) -> bool {
        match self {
            Self::Filter(own) | Self::Exact(own) => overlaps(own, filter),
            _ => true,
        }
    }

    /// Whether it reaches a reserved topic that other brokers lack, without naming it.
    pub(super) fn overreaches(&self, topic: &str) -> bool {
        let is_named = matches!(self, Self::Filter(own) | Self::Exact(own) | Self::Levels { filter: own, .. } if own.starts_with('$'));
        is_reserved(topic) && !topic.starts_with("$SYS") && !is_named
    }
}
