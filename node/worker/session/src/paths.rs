//! The paths on which a connection has published. From its second one on, its records need numbers.

use holdfast_node_base::message::{Awaits, PathMasks};

/// The path of a message, by its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsedPath {
    /// The log of this partition.
    Log(u16),
    /// The router of this partition.
    Route(u16),
    /// A route, with a copy in the log.
    CopiedRoute(u16),
}

/// Times are monotonic seconds.
#[derive(Debug, Default)]
pub struct ConnectionPaths {
    last: Option<UsedPath>,
    /// Time of the last message or acknowledgement.
    active_at: u32,
    /// Most connections have one path.
    several: Option<Box<RecentPaths>>,
}

#[derive(Debug, Default)]
struct RecentPaths {
    /// Empty while only the last path is recent.
    masks: PathMasks,
    /// Logs with copies of QoS 0. Only stored records wait for them.
    copies: u64,
    changed_at: u32,
    /// Bytes that the worker had left to its hub with the last QoS 0 message of this connection.
    routed_through: u64,
}

impl RecentPaths {
    fn include(&mut self, path: UsedPath) {
        match path {
            UsedPath::Log(partition) => self.masks.logs |= PathMasks::bit(partition),
            UsedPath::Route(partition) => self.masks.routes |= PathMasks::bit(partition),
            UsedPath::CopiedRoute(partition) => {
                self.masks.routes |= PathMasks::bit(partition);
                self.copies |= PathMasks::bit(partition);
            }
        }
    }
}

impl ConnectionPaths {
    /// Notes a message. Returns what it waits for; `None`: it needs no number.
    #[inline]
    pub fn note(&mut self, path: UsedPath, follows_unsettled: bool, now: u32) -> Option<Awaits> {
        let (last, active_at) =
            (self.last.replace(path).unwrap_or(path), std::mem::replace(&mut self.active_at, now));
        if last == path && self.several.is_none() {
            return None;
        }
        let recent = self.several.get_or_insert_default();
        if !follows_unsettled
            && now > PathMasks::IDLE_SECONDS + if last == path { recent.changed_at } else { active_at }
        {
            (recent.masks, recent.copies) = Default::default();
        } else if last != path {
            recent.include(last);
            recent.changed_at = now;
        }
        let follows_copies = recent.copies != 0 && matches!(path, UsedPath::Log(_));
        Some(match recent.masks {
            _ if follows_copies => Awaits::Proposed,
            PathMasks { logs: 0, routes: 0 } => Awaits::Nothing,
            PathMasks { logs: 0, .. } => Awaits::Routers,
            _ if follows_unsettled => Awaits::Proposed,
            _ => Awaits::Committed,
        })
    }

    /// A stored message is settled.
    pub fn settled(&mut self, now: u32) {
        self.active_at = now;
    }

    /// The paths that the last message depends on.
    #[inline]
    pub fn masks(&self, is_stored: bool) -> PathMasks {
        let Some(recent) = &self.several else { return PathMasks::default() };
        PathMasks { logs: recent.masks.logs | if is_stored { recent.copies } else { 0 }, ..recent.masks }
    }

    /// The paths that a will depends on.
    pub fn of_will(&self, follows_unsettled: bool, now: u32) -> PathMasks {
        let Some(last) =
            self.last.filter(|_| follows_unsettled || now <= self.active_at + PathMasks::IDLE_SECONDS)
        else {
            return PathMasks::default();
        };
        let mut all = RecentPaths { masks: self.masks(true), ..RecentPaths::default() };
        all.include(last);
        PathMasks { logs: all.masks.logs | all.copies, ..all.masks }
    }

    /// See [`RecentPaths::routed_through`].
    pub fn routed_through(&mut self) -> &mut u64 {
        &mut self.several.get_or_insert_default().routed_through
    }
}

#[cfg(test)]
mod tests {
    use UsedPath::{Log, Route};

    use super::*;

    #[test]
    fn numbers_begin_with_the_second_path_and_dependencies_end_when_the_others_are_idle() {
        let mut paths = ConnectionPaths::default();
        let steps = [
            (Route(0), false, 100, None),
            (Route(0), false, 100, None),
            (Log(1), false, 101, Some(Awaits::Routers)),
            (Log(2), true, 130, Some(Awaits::Proposed)),
            (Log(2), false, 140, Some(Awaits::Committed)),
            (Log(2), false, 141, Some(Awaits::Nothing)),
            (Log(3), false, 160, Some(Awaits::Nothing)),
            (Route(0), false, 160, Some(Awaits::Committed)),
        ];
        for (path, follows_unsettled, now, awaits) in steps {
            assert_eq!(paths.note(path, follows_unsettled, now), awaits, "{path:?} at {now}");
        }
        assert_eq!(
            [170, 171].map(|now| paths.of_will(false, now)),
            [PathMasks { logs: 8, routes: 1 }, PathMasks::default()]
        );
    }
}
