//! The shape of a filter: which of its levels are literal. `device/7/cmd/#` and `device/8/cmd/#` have one shape and two keys.
//!
//! Invariant: a topic that a filter matches has the key of that filter under its shape. Other topics seldom have it.

use std::hash::{BuildHasher, Hasher};

use foldhash::quality::FixedState;
use holdfast_node_base::topic::is_wildcard;

/// Levels of a filter that count. Deeper ones count as `#`.
const LEVELS_MAX: u32 = u32::BITS;

/// A filter without the text of its levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilterShape {
    /// No wildcard, at any depth.
    Exact,
    Wildcard {
        /// Levels before a `#`.
        levels: u32,
        /// A bit for each of them that is no `+`.
        literals: u32,
        /// Whether further levels may follow.
        is_open: bool,
    },
}

impl FilterShape {
    /// `None` for `#`, which no index narrows.
    pub(crate) fn of(filter: &str) -> Option<Self> {
        if !is_wildcard(filter) {
            return Some(Self::Exact);
        }
        if filter == "#" {
            return None;
        }
        let parent = filter.strip_suffix("/#");
        let mut names = parent.unwrap_or(filter).split('/');
        let mut levels = 0;
        let mut literals = 0;
        for name in names.by_ref().take(LEVELS_MAX as usize) {
            literals |= u32::from(name != "+") << levels;
            levels += 1;
        }
        Some(Self::Wildcard { levels, literals, is_open: parent.is_some() || names.next().is_some() })
    }

    /// The hash of the literal levels of a topic, or of a filter of this shape. `None`: no such filter matches the topic.
    pub(crate) fn key(self, topic: &[u8]) -> Option<u32> {
        let mut hasher = FixedState::default().build_hasher();
        match self {
            Self::Exact => hasher.write(topic),
            Self::Wildcard { levels, literals, is_open } => {
                let mut names = topic.split(|byte| *byte == b'/');
                for level in 0..levels {
                    let name = names.next()?;
                    if literals >> level & 1 == 1 {
                        hasher.write(name);
                    }
                }
                if !is_open && names.next().is_some() {
                    return None;
                }
            }
        }
        Some(hasher.finish() as u32)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::topic::matches_filter;

    use super::*;

    /// All texts of up to four of these levels.
    fn texts(names: &[&str]) -> Vec<String> {
        let mut all: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        for at in 0..(1..4).map(|levels| names.len().pow(levels)).sum() {
            let parent = all[at].clone();
            all.extend(names.iter().map(|name| format!("{parent}/{name}")));
        }
        all
    }

    fn has_key(filter: &str, topic: &str) -> bool {
        let shape = FilterShape::of(filter).unwrap();
        shape.key(topic.as_bytes()) == Some(shape.key(filter.as_bytes()).unwrap())
    }

    #[test]
    fn exactly_the_topics_that_a_filter_matches_have_its_key() {
        let topics = texts(&["a", "b", "ab", ""]);
        for filter in texts(&["a", "b", "+", ""]).into_iter().flat_map(|body| [format!("{body}/#"), body]) {
            for topic in &topics {
                assert_eq!(has_key(&filter, topic), matches_filter(&filter, topic), "{filter} {topic}");
            }
        }
    }

    #[test]
    fn a_filter_of_any_depth_has_the_key_of_its_topics() {
        for levels in 29..35 {
            let middle = "a/".repeat(levels);
            assert!(has_key(&format!("+/{middle}z"), &format!("x/{middle}z")));
            assert!(has_key(&format!("+/{middle}z/#"), &format!("x/{middle}z")));
        }
    }
}
