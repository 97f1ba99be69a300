//! Whether regular expressions match all topics of a Topic Filter, as a shared subscription needs it.
//!
//! A wildcard counts as levels of printable characters that are not empty, so `a/.*` covers `a/#` without matching `a`. Each message
//! is still checked before it is delivered.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::{Anchored, Input, MatchKind};

/// Answers that are remembered. Beyond that all are forgotten.
const ANSWERS_MAX: usize = 256;
/// Transitions of one search. Beyond that the answer is no.
const STEPS_MAX: usize = 10_000;
/// They stand for the characters of two, three and four bytes.
const WIDE_CHARACTERS: [char; 3] = ['\u{e4}', '\u{6d77}', '\u{1f30a}'];

#[derive(Debug)]
pub(crate) struct PatternCover {
    automaton: DFA,
    answers: Mutex<HashMap<Box<str>, bool>>,
}

impl PatternCover {
    pub(crate) fn new(patterns: &[String]) -> Option<Self> {
        // A search fails rather than clear its cache, which would invalidate its states.
        let config = DFA::config().match_kind(MatchKind::All).minimum_cache_clear_count(Some(0));
        Some(Self {
            automaton: DFA::builder().configure(config).build_many(patterns).ok()?,
            answers: Mutex::default(),
        })
    }

    pub(crate) fn includes(&self, filter: &str) -> bool {
        let lock = || self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = lock().get(filter) {
            return *known;
        }
        let automaton = &self.automaton;
        let answer = Search { automaton, cache: automaton.create_cache(), steps_left: STEPS_MAX }.run(filter)
            == Some(true);
        let mut answers = lock();
        if answers.len() >= ANSWERS_MAX {
            answers.clear();
        }
        answers.insert(filter.into(), answer);
        answer
    }
}

type States = BTreeSet<LazyStateID>;

/// Follows all topics of a filter through the automaton. `None` means that one of them cannot match any more.
struct Search<'a> {
    automaton: &'a DFA,
    cache: Cache,
    steps_left: usize,
}

impl Search<'_> {
    fn run(&mut self, filter: &str) -> Option<bool> {
        let start =
            self.automaton.start_state_forward(&mut self.cache, &Input::new("").anchored(Anchored::Yes));
        let mut states = States::from([start.ok()?]);
        for character in filter.chars() {
            states = match character {
                '+' | '#' => self.after_wildcard(&states, character == '#')?,
                _ => states.into_iter().map(|state| self.step(state, character)).collect::<Option<_>>()?,
            };
        }
        Some(states.into_iter().all(|state| {
            self.automaton.next_eoi_state(&mut self.cache, state).is_ok_and(|end| end.is_match())
        }))
    }

    fn after_wildcard(&mut self, before: &States, has_many_levels: bool) -> Option<States> {
        let (mut reached, mut open) = (States::new(), Vec::from_iter(before.iter().copied()));
        while let Some(state) = open.pop() {
            for character in
                (' '..='~').filter(|character| !"+#/".contains(*character)).chain(WIDE_CHARACTERS)
            {
                let next = self.step(state, character)?;
                if reached.insert(next) {
                    open.push(next);
                    if has_many_levels {
                        open.push(self.step(next, '/')?);
                    }
                }
            }
        }
        Some(reached)
    }

    fn step(&mut self, state: LazyStateID, character: char) -> Option<LazyStateID> {
        self.steps_left = self.steps_left.checked_sub(1)?;
        character.encode_utf8(&mut [0; 4]).bytes().try_fold(state, |state, byte| {
            self.automaton
                .next_state(&mut self.cache, state, byte)
                .ok()
                .filter(|next| !next.is_dead() && !next.is_quit())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_a_filter_only_with_all_its_topics() {
        for (pattern, filter, expected) in [
            (".*", "x/#", true),
            ("(x|y)/.+", "x/#", true),
            ("x/[^/]+/t", "x/+/t", true),
            ("x/[0-9]+", "x/17", true),
            ("x/[^/]+", "x/#", false),
            ("x/.", "x/+", false),
            ("x/.{1,40}", "x/#", false),
            ("x/(.|[^s].*|s[^e].*)", "x/#", false),
            ("x/[ -~]*", "x/#", false),
        ] {
            assert_eq!(
                PatternCover::new(&[format!("^(?:{pattern})$")]).unwrap().includes(filter),
                expected,
                "{pattern}"
            );
        }
    }
}
