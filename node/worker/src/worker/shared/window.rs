//! The number of messages that a member may hold. It grows for a quick member, up to what that acknowledges in one period.
//!
//! So a slow member keeps a small window, and the work still spreads evenly. Pure. Times are monotonic, ms.

/// Time over which the acknowledgements are counted.
const PERIOD: u64 = 100;
/// Messages that all members may hold together by growth. Each commit of the shared subscription lists them.
const GROWN_MAX: u32 = 8_192;

/// The window of one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemberWindow {
    size: u32,
    min: u32,
    max: u32,
    began_at: u64,
    /// Acknowledgements since then.
    acknowledged: u32,
}

impl MemberWindow {
    /// With a `max` at or below `min` it is fixed.
    pub(super) fn new(min: u32, max: u32) -> Self {
        Self { size: min, min, max, ..Self::default() }
    }

    #[inline]
    pub(super) fn size(&self) -> u32 {
        self.size
    }

    /// The member has acknowledged a message. It is one of so many.
    #[inline]
    pub(super) fn count_acknowledgement(&mut self, now: u64, members: usize) {
        self.acknowledged += 1;
        let passed = now.saturating_sub(self.began_at);
        if passed >= PERIOD {
            let in_period = (u64::from(self.acknowledged) * PERIOD / passed) as u32;
            let part = GROWN_MAX / u32::try_from(members).unwrap_or(u32::MAX).max(1);
            self.size = in_period.min(2 * self.size).min(self.max).min(part).max(self.min);
            self.began_at = now;
            self.acknowledged = 0;
        }
    }

    /// A member without messages gets one. After a pause nothing says that it is still quick.
    pub(super) fn begin_work(&mut self, now: u64) {
        if now >= self.began_at + 2 * PERIOD {
            *self = Self { began_at: now, ..Self::new(self.min, self.max) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size after two seconds in which one of `members` acknowledges a message every `micros`.
    fn settled(window: &mut MemberWindow, micros: u64, members: usize) -> u32 {
        let start = window.began_at;
        (1..=2_000_000 / micros)
            .for_each(|nth| window.count_acknowledgement(start + nth * micros / 1_000, members));
        window.size()
    }

    #[test]
    fn the_window_follows_the_speed_of_its_member_within_its_bounds() {
        let mut window = MemberWindow::new(64, 1_024);
        assert_eq!(
            [10_000, 500, 10, 10_000].map(|micros| settled(&mut window, micros, 2)),
            [64, 200, 1_024, 64]
        );
        assert_eq!([16, 1_000].map(|members| settled(&mut window, 10, members)), [512, 64]);
        assert_eq!(settled(&mut MemberWindow::new(64, 0), 10, 2), 64, "the operator has set it");
    }

    #[test]
    fn the_window_is_small_again_after_a_pause() {
        let mut window = MemberWindow::new(64, 1_024);
        settled(&mut window, 10, 2);
        let sizes = [2_050, 2_500].map(|now| {
            window.begin_work(now);
            window.size()
        });
        assert_eq!(sizes, [1_024, 64]);
    }
}
