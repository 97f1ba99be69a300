//! Regular expressions that match whole topics, for roles that are imported from TBMQ. They can allow, but not deny.
//!
//! Matching takes linear time, and the size of patterns is limited, so that no pattern can block a worker.

use std::sync::{Arc, OnceLock};

use holdfast_node_base::topic::{is_filter, is_reserved};
use regex::{RegexSet, RegexSetBuilder};

use crate::action::Action;
use crate::pattern_cover::PatternCover;

/// Maximum length of one pattern, and of all patterns for one action. Unit: bytes.
const PATTERN_BYTES_MAX: usize = 64 * 1024;
const PATTERNS_BYTES_MAX: usize = 256 * 1024;
/// Maximum memory of the compiled patterns for one action, and of the cache that they use while they run. Unit: bytes.
const COMPILED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Reason why a pattern is refused.
#[derive(Debug, thiserror::Error)]
pub enum PatternFault {
    /// The pattern is too long, or all patterns together are.
    #[error("patterns are limited to {PATTERN_BYTES_MAX} bytes each and {PATTERNS_BYTES_MAX} bytes in total")]
    TooLong,
    /// The pattern is not a valid regular expression, or needs too much memory.
    #[error(transparent)]
    Invalid(#[from] regex::Error),
}

/// The patterns of a role.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    publish: Option<RegexSet>,
    subscribe: Option<RegexSet>,
    /// Made for the first shared subscription. `None`: the patterns are too complex for it.
    cover: OnceLock<Option<Arc<PatternCover>>>,
}

impl Patterns {
    /// Compiles the patterns for each action.
    ///
    /// # Errors
    /// [`PatternFault`] if a pattern is refused. The caller does not save the role.
    pub fn new(publish: &[&str], subscribe: &[&str]) -> Result<Self, PatternFault> {
        Ok(Self { publish: compile(publish)?, subscribe: compile(subscribe)?, cover: OnceLock::new() })
    }

    /// Whether the patterns allow a subscription to a filter, and the topics that it matches.
    pub(crate) fn cover(&self, filter: &str) -> bool {
        let new = || PatternCover::new(self.subscribe.as_ref()?.patterns()).map(Arc::new);
        self.allow(Action::Subscribe, filter)
            && self.cover.get_or_init(new).as_ref().is_some_and(|cover| cover.includes(filter))
    }

    /// Whether a pattern matches the whole text.
    pub(crate) fn allow(&self, action: Action, text: &str) -> bool {
        let patterns = match action {
            Action::Publish => &self.publish,
            Action::Subscribe => &self.subscribe,
        };
        let Some(patterns) = patterns else { return false };
        if !text.starts_with('$') {
            return patterns.is_match(text);
        }
        // Like a filter [MQTT-4.7.2-1], a pattern must name such a first level.
        let start = format!("^(?:{}/", regex::escape(text.split('/').next().unwrap_or_default()));
        !is_reserved(text)
            && patterns.matches(text).iter().any(|at| patterns.patterns()[at].starts_with(&start))
    }
}

/// The Topic Filter that a pattern for subscriptions stands for: `a/\+/t` for `a/+/t`, and `a/#` for itself. TBMQ compares a
/// pattern with the text of a filter, so whoever may subscribe to this text gets all that it matches. `None`: the pattern has no
/// wildcard of MQTT, or is more than a text.
pub(crate) fn filter_of(pattern: &str) -> Option<String> {
    let mut filter = String::new();
    let mut chars = pattern.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => filter.push(chars.next().filter(char::is_ascii_punctuation)?),
            '^' | '$' | '*' | '+' | '?' | '(' | ')' | '[' | ']' | '{' | '}' | '|' => return None,
            // A dot matches any character, and so itself.
            char => filter.push(char),
        }
    }
    (filter.contains(['+', '#']) && is_filter(&filter)).then_some(filter)
}

fn compile(patterns: &[&str]) -> Result<Option<RegexSet>, PatternFault> {
    let too_long = patterns.iter().any(|pattern| pattern.len() > PATTERN_BYTES_MAX);
    if too_long || patterns.iter().map(|pattern| pattern.len()).sum::<usize>() > PATTERNS_BYTES_MAX {
        return Err(PatternFault::TooLong);
    }
    if patterns.is_empty() {
        return Ok(None);
    }
    let build = |patterns: &[String]| {
        let mut builder = RegexSetBuilder::new(patterns);
        builder.size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX).build()
    };
    // First without brackets around them: `a)|(?:b` would be valid only inside.
    build(&patterns.iter().map(|pattern| (*pattern).to_owned()).collect::<Vec<_>>())?;
    let whole: Vec<String> = patterns.iter().map(|pattern| format!("^(?:{pattern})$")).collect();
    Ok(Some(build(&whole)?))
}
