//! How far a worker has got each path, and who waits for more.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;

use foldhash::fast::FixedState;
use holdfast_node_base::message::{Awaits, Dependency, Path, PathPoint};

/// The number of dependencies that some records still wait for.
#[derive(Clone, Debug, Default)]
pub struct Wait(Option<Rc<Cell<u32>>>);

impl Wait {
    /// Whether all its dependencies are met or given up.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.0.as_ref().is_none_or(|open| open.get() == 0)
    }
}

/// All paths that a worker knows. Times are monotonic, ms.
#[derive(Debug, Default)]
pub struct Progress {
    paths: HashMap<Path, PathState, FixedState>,
    /// Paths with points that the hub has not been told.
    unasked: Vec<Path>,
    /// No wait has begun before this time. `None`: there is none.
    oldest: Option<u64>,
}

#[derive(Debug, Default)]
struct PathState {
    reached: PathPoint,
    wanted: PathPoint,
    is_unasked: bool,
    /// Whether a wait was given up. Nobody waits until the path advances.
    is_stalled: bool,
    /// The oldest first.
    waiters: Vec<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    point: PathPoint,
    since: u64,
    open: Rc<Cell<u32>>,
}

impl Waiter {
    /// Returns whether that has ended its wait.
    fn finish(self) -> bool {
        self.open.replace(self.open.get() - 1) == 1
    }
}

impl Progress {
    /// Begins to wait. Also returns whether a dependency was passed over, because its path is stalled.
    pub fn wait(&mut self, all: impl Iterator<Item = Dependency>, awaits: Awaits, now: u64) -> (Wait, bool) {
        let (mut wait, mut is_given_up) = (Wait::default(), false);
        for (path, point) in all.filter_map(|one| Some((one.path, one.needed(awaits)?))) {
            let state = self.paths.entry(path).or_default();
            if point <= state.reached {
                continue;
            }
            if point > state.wanted {
                state.wanted = point;
                self.unasked.extend((!std::mem::replace(&mut state.is_unasked, true)).then_some(path));
            }
            is_given_up |= state.is_stalled;
            if !state.is_stalled {
                let open = wait.0.get_or_insert_default();
                open.set(open.get() + 1);
                state.waiters.push(Waiter { point, since: now, open: Rc::clone(open) });
                self.oldest.get_or_insert(now);
            }
        }
        (wait, is_given_up)
    }

    /// All records of a path up to a point have come. Returns whether a wait is over.
    pub fn advance(&mut self, path: Path, point: PathPoint) -> bool {
        let state = self.paths.entry(path).or_default();
        if point <= state.reached {
            return false;
        }
        (state.reached, state.is_stalled) = (point, false);
        state
            .waiters
            .extract_if(.., |waiter| waiter.point <= point)
            .fold(false, |any, waiter| waiter.finish() | any)
    }

    /// The points that are still missing, and that the hub does not know.
    pub fn take_questions(&mut self) -> Vec<(Path, PathPoint)> {
        let question = |path: Path| {
            let state = self.paths.get_mut(&path)?;
            state.is_unasked = false;
            (state.wanted > state.reached).then_some((path, state.wanted))
        };
        self.unasked.drain(..).filter_map(question).collect()
    }

    /// The time at which the oldest open wait began.
    pub fn oldest(&self) -> Option<u64> {
        self.oldest
    }

    /// Gives up the paths that were awaited at `time` already. Returns the number of their waiters.
    pub fn give_up(&mut self, time: u64) -> usize {
        let mut count = 0;
        for state in self
            .paths
            .values_mut()
            .filter(|state| state.waiters.first().is_some_and(|first| first.since <= time))
        {
            (state.is_stalled, count) = (true, count + state.waiters.len());
            for waiter in std::mem::take(&mut state.waiters) {
                waiter.finish();
            }
        }
        self.oldest = self.paths.values().filter_map(|state| Some(state.waiters.first()?.since)).min();
        count
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::Via;

    use super::*;

    fn on(partition: u16, sequence: u64) -> Dependency {
        Dependency {
            path: Path { sender: 1, via: Via::Log(partition) },
            committed: PathPoint { boot: 1, sequence },
            pending: 0,
        }
    }

    #[test]
    fn a_wait_ends_with_its_last_path_and_a_later_boot_passes_all_points() {
        let (mut progress, [first, second]) = (Progress::default(), [on(0, 5), on(1, 7)]);
        let (wait, _) = progress.wait([first, second].into_iter(), Awaits::Committed, 0);
        assert!(!progress.advance(first.path, first.committed) && !wait.is_over());
        assert_eq!(progress.take_questions(), [(second.path, second.committed)]);
        assert!(progress.advance(second.path, PathPoint { boot: 2, sequence: 1 }) && wait.is_over());
    }

    #[test]
    fn a_path_that_was_given_up_holds_nothing_up_until_it_advances() {
        let mut progress = Progress::default();
        let wait =
            |progress: &mut Progress, one, now| progress.wait([one].into_iter(), Awaits::Committed, now).0;
        let (old, young) = (wait(&mut progress, on(0, 5), 10), wait(&mut progress, on(1, 5), 20));
        assert_eq!(
            (progress.give_up(15), old.is_over(), young.is_over(), progress.oldest()),
            (1, true, false, Some(20))
        );
        assert!(wait(&mut progress, on(0, 6), 30).is_over());
        progress.advance(on(0, 5).path, on(0, 5).committed);
        assert!(!wait(&mut progress, on(0, 6), 40).is_over());
    }
}
