//! First levels that belong to the broker. Clients may use all other topics that begin with `$`.

use std::borrow::Cow;

const RESERVED_LEVELS: [&str; 10] = [
    "$SYS",
    "$share",
    "$queue",
    "$events",
    "$dead_letter",
    "$dead_letter_shared",
    "$integration",
    "$sparkplug",
    "$kafka",
    "$CONTROL",
];

/// Start of the topics of dead letters, except those of shared subscriptions. The name of their source follows.
pub const DEAD_LETTERS: &str = "$dead_letter/";
/// Start of the topics of those messages that an entrance has refused. The name of their sender follows.
pub const REFUSED_LETTERS: &str = "$dead_letter/refused:";
/// Start of the topics of dead letters of shared subscriptions. The Share Name and the original topic follow.
pub const SHARED_DEAD_LETTERS: &str = "$dead_letter_shared/";

/// Whether a topic or filter begins with a level to which no client may publish.
#[inline]
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$') && topic.split('/').next().is_some_and(|level| RESERVED_LEVELS.contains(&level))
}

/// The two topic levels that name the source of a dead letter, such as an integration or a Share Name. `topic` may also be a filter.
#[inline]
pub fn dead_letter_source(topic: &str) -> Option<&str> {
    let rest = topic.strip_prefix(DEAD_LETTERS).or_else(|| topic.strip_prefix(SHARED_DEAD_LETTERS))?;
    let name = rest.split('/').next().filter(|name| !name.contains(['+', '#']))?;
    Some(&topic[..topic.len() - rest.len() + name.len()])
}

/// The filter as sessions keep it: `$queue/T` is the shared subscription to `T` with the Share Name `$queue`, as in EMQX.
pub fn expand_queue(filter: &str) -> Cow<'_, str> {
    if filter.starts_with("$queue/") { format!("$share/{filter}").into() } else { filter.into() }
}
