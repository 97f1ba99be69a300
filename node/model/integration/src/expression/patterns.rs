//! The patterns of `matches`. They are constant, so each is compiled once.

use std::collections::BTreeMap;

use regex::{Error, Regex, RegexBuilder};

/// Size of a compiled pattern, of which an expression may have any number.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// Size of a larger one. Each repetition of `\w` takes 50 kB, so this is enough for `\w{1,255}`.
const LARGE_BYTES_MAX: usize = 16 << 20;
/// Larger ones in one expression.
const LARGE_MAX: usize = 8;

const TOO_LARGE: &str =
    "its patterns are too large; write [A-Za-z0-9_] for \\w, or check a length with size()";

#[derive(Default)]
pub(super) struct Patterns {
    by_source: BTreeMap<String, Regex>,
    large: usize,
}

impl Patterns {
    pub(super) fn add(&mut self, source: &str) -> Result<(), String> {
        if self.by_source.contains_key(source) {
            return Ok(());
        }
        let compile = |bytes_max| RegexBuilder::new(source).size_limit(bytes_max).build();
        let compiled = match compile(SMALL_BYTES_MAX) {
            Err(Error::CompiledTooBig(_)) if self.large < LARGE_MAX => {
                self.large += 1;
                compile(LARGE_BYTES_MAX)
            }
            other => other,
        };
        let regex = compiled.map_err(|error| match error {
            Error::CompiledTooBig(_) => TOO_LARGE.to_owned(),
            other => other.to_string(),
        })?;
        self.by_source.insert(source.to_owned(), regex);
        Ok(())
    }

    pub(super) fn is_match(&self, source: &str, text: &str) -> bool {
        self.by_source.get(source).is_some_and(|regex| regex.is_match(text))
    }

    /// A sentence for each class that matches more here than in RE2, whose syntax the language definition names.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &'static str> {
        let classes = [
            ('d', "\\d matches the digits of all scripts, also Arabic ones; write [0-9] for ASCII digits"),
            (
                'w',
                "\\w matches the letters and digits of all scripts; write [A-Za-z0-9_] for ASCII, and [0-9] for its digits",
            ),
        ];
        let is_used = |class: char| self.by_source.keys().any(|source| has_unicode_class(source, class));
        classes.into_iter().filter(move |(class, _)| is_used(*class)).map(|(_, warning)| warning)
    }
}

/// Whether a pattern has a class such as `\d`, or its opposite.
fn has_unicode_class(source: &str, class: char) -> bool {
    let mut characters = source.chars();
    while characters.any(|character| character == '\\') {
        if characters.next().is_some_and(|escaped| escaped.eq_ignore_ascii_case(&class)) {
            return !source.starts_with("(?-u)");
        }
    }
    false
}
