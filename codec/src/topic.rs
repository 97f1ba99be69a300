//! Topic Names and Topic Filters. MQTT 5.0, 4.7 and 4.8.

use std::fmt;

use crate::limits::Limits;
use crate::violation::Violation;

/// Prefix of the Topic Filter of a Shared Subscription.
const SHARE_PREFIX: &str = "$share/";

/// Whether `topic` is a valid Topic Name: not empty, without wildcards and U+0000, and within `limits`.
pub fn topic_name_valid(topic: &str, limits: &Limits) -> bool {
    check_name(topic, limits).is_ok()
}

/// Like [`topic_name_valid`], but returns the fault.
#[inline]
pub(crate) fn check_name(topic: &str, limits: &Limits) -> Result<(), Violation> {
    if topic.is_empty() {
        return Err(Violation::TopicEmpty);
    }
    if topic.len() > usize::from(limits.topic_bytes_max) {
        return Err(Violation::TopicTooLong);
    }
    let bytes = topic.as_bytes();
    if has_wildcard_or_nul(bytes) {
        let nul = bytes.contains(&0);
        return Err(if nul { Violation::StringHasNul } else { Violation::TopicHasWildcard });
    }
    // A name with fewer bytes than the limit has fewer levels too, so they need not be counted.
    let levels_max = usize::from(limits.topic_levels_max);
    if bytes.len() < levels_max || bytes.iter().filter(|&&byte| byte == b'/').count() < levels_max {
        return Ok(());
    }
    Err(Violation::TopicTooDeep)
}

/// Whether a byte is `#`, `+` or 0. The compiler checks a chunk of a fixed length at once, so the last two chunks overlap.
#[inline]
fn has_wildcard_or_nul(bytes: &[u8]) -> bool {
    let any = |bytes: &[u8]| {
        bytes.iter().fold(false, |bad, &byte| bad | (byte == b'#') | (byte == b'+') | (byte == 0))
    };
    match bytes.last_chunk::<8>() {
        Some(last) => any(last) || bytes.as_chunks::<8>().0.iter().any(|chunk| any(chunk)),
        None => any(bytes),
    }
}

/// A valid Topic Filter. Created only by [`TopicFilter::parse`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TopicFilter<'a> {
    text: &'a str,
    /// Start of the filter in `text`: 0, or the end of `$share/{ShareName}/`.
    start: usize,
    wildcards: bool,
}

impl<'a> TopicFilter<'a> {
    /// Parses `text` as a Topic Filter.
    ///
    /// `None` if it is empty, exceeds `limits`, contains U+0000, has a wildcard that is not a whole level
    /// [MQTT-4.7.1-2] or a `#` that is not last [MQTT-4.7.1-1], or begins with `$share/` without a Share Name
    /// [MQTT-4.8.2-1] or filter [MQTT-4.8.2-2].
    pub fn parse(text: &'a str, limits: &Limits) -> Option<Self> {
        if text.len() > usize::from(limits.topic_bytes_max) || text.as_bytes().contains(&0) {
            return None;
        }
        let start = match text.strip_prefix(SHARE_PREFIX) {
            None => 0,
            Some(rest) => {
                let (share, _) = rest.split_once('/')?;
                if share.is_empty() || share.contains(['+', '#']) {
                    return None;
                }
                SHARE_PREFIX.len() + share.len() + 1
            }
        };
        let filter = &text[start..];
        if filter.is_empty() {
            return None;
        }
        let (mut wildcards, mut levels, mut after_hash) = (false, 0, false);
        for level in filter.split('/') {
            levels += 1;
            if after_hash || levels > usize::from(limits.topic_levels_max) {
                return None;
            }
            if level.contains(['+', '#']) {
                if level.len() > 1 {
                    return None;
                }
                wildcards = true;
                after_hash = level == "#";
            }
        }
        Some(Self { text, start, wildcards })
    }

    /// Complete text, with `$share/{ShareName}/` if the filter has it.
    pub fn as_str(&self) -> &'a str {
        self.text
    }

    /// Filter that is matched against topics, without `$share/{ShareName}/`.
    pub fn filter(&self) -> &'a str {
        &self.text[self.start..]
    }

    /// Share Name and filter of a Shared Subscription. `None` for any other.
    pub fn share(&self) -> Option<(&'a str, &'a str)> {
        let end = self.start.checked_sub(1)?;
        Some((&self.text[SHARE_PREFIX.len()..end], self.filter()))
    }

    /// Whether the filter has a `+` or `#`.
    pub fn has_wildcards(&self) -> bool {
        self.wildcards
    }

    /// Levels of the filter, without `$share/{ShareName}/`.
    pub fn levels(&self) -> std::str::Split<'a, char> {
        self.filter().split('/')
    }

    /// Whether the filter matches the Topic Name `topic`. A leading wildcard does not match topics that begin with
    /// `$` [MQTT-4.7.2-1].
    pub fn matches(&self, topic: &str) -> bool {
        let mut levels = topic.split('/');
        for (at, wanted) in self.levels().enumerate() {
            if at == 0 && topic.starts_with('$') && matches!(wanted, "+" | "#") {
                return false;
            }
            if wanted == "#" {
                return true;
            }
            match levels.next() {
                Some(level) if wanted == "+" || wanted == level => {}
                _ => return false,
            }
        }
        levels.next().is_none()
    }
}

impl fmt::Display for TopicFilter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text)
    }
}
