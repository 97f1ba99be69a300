//! Matching of Topic Filters. MQTT 5.0, 4.7.
//!
//! `+` and `#` are wildcards only as whole levels, `#` only as the last one; anything else is literal text.

/// Whether `topic` matches `filter`. Allocates no memory. Empty levels count, `a/#` matches `a`, and a filter that
/// starts with a wildcard does not match a topic that starts with `$` [MQTT-4.7.2-1].
pub fn matches_filter(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && starts_wild(filter) {
        return false;
    }
    let (body, tail) = split_tail(filter);
    let Some(body) = body else { return true };
    // Levels are short, so a look at each byte is cheaper than the search of `str::split`.
    let is_separator = |byte: &u8| *byte == b'/';
    let mut names = topic.as_bytes().split(is_separator);
    for level in body.as_bytes().split(is_separator) {
        match names.next() {
            Some(name) if level == b"+" || level == name => {}
            _ => return false,
        }
    }
    tail || names.next().is_none()
}

/// Whether `filter` has a wildcard.
pub fn is_wildcard(filter: &str) -> bool {
    if !filter.bytes().any(|byte| byte == b'+' || byte == b'#') {
        return false;
    }
    split_tail(filter).1 || filter.split('/').any(|level| level == "+")
}

/// Whether the first level of `filter` is a wildcard.
pub(super) fn starts_wild(filter: &str) -> bool {
    filter == "#" || filter.split('/').next() == Some("+")
}

/// The levels before a closing `#`, and whether there is one; no levels at all for `#` alone.
pub(super) fn split_tail(filter: &str) -> (Option<&str>, bool) {
    match filter.strip_suffix('#') {
        Some("") => (None, true),
        Some(rest) if rest.ends_with('/') => (Some(&rest[..rest.len() - 1]), true),
        _ => (Some(filter), false),
    }
}

/// Whether wildcards stand where they may. MQTT 5.0, 4.7.1.
pub fn is_filter(text: &str) -> bool {
    let levels: Vec<&str> = text.split('/').collect();
    let is_valid = |(at, level): (usize, &&str)| match *level {
        "#" => at + 1 == levels.len(),
        "+" => true,
        level => !level.contains(['+', '#', '\0']),
    };
    !text.is_empty() && levels.iter().enumerate().all(is_valid)
}

/// Whether two topics are equal. Most are short, so a call for the comparison would cost more than the comparison itself, and this
/// runs several times for each message.
#[inline]
pub fn is_same(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    if one.len() != other.len() {
        return false;
    }
    let (Some(end), Some(other_end)) = (one.last_chunk::<8>(), other.last_chunk::<8>()) else {
        return one == other;
    };
    let (words, other_words) = (one.as_chunks::<8>().0, other.as_chunks::<8>().0);
    end == other_end && words.iter().zip(other_words).all(|(word, other)| word == other)
}
