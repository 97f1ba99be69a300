//! Bounds the CONNECTs that a worker has at the hub, so that the excess of a storm waits unread, where it costs least.
//!
//! A worker may have as many as were answered in the last half second, and a few more. So a CONNECT waits about that long where the
//! hub is the limit. Elsewhere the window doubles with each commit. Times are monotonic, in ms.

/// CONNECTs that may be open whatever was answered.
const OPEN_MIN: usize = 32;
const SLOT_MS: u64 = 250;
/// Slots in which answers count.
const ANSWERED_SLOTS: u64 = 2;
/// Slots in which an open CONNECT counts. A session group without a leader must not keep the clients of the others out.
const OPEN_SLOTS: u64 = 8;

/// The recent CONNECTs of one worker.
#[derive(Debug, Default)]
pub(crate) struct ConnectWindow {
    slots: [Slot; OPEN_SLOTS as usize],
    /// Whether the disk is the limit. It takes a large write as quickly as a small one, so then answers count in all slots.
    pub(crate) is_disk_slow: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    /// Its time in units of [`SLOT_MS`].
    number: u64,
    /// CONNECTs that were sent in it, and have not ended.
    open: usize,
    answered: usize,
}

impl ConnectWindow {
    /// Notes a CONNECT that goes to the hub.
    pub(crate) fn sent(&mut self, now: u64) {
        self.current(now).open += 1;
    }

    /// Notes the commit of a CONNECT.
    pub(crate) fn committed(&mut self, sent_at: u64, now: u64) {
        self.ended(sent_at);
        self.current(now).answered += 1;
    }

    /// Notes a CONNECT that no longer waits for the hub.
    pub(crate) fn ended(&mut self, sent_at: u64) {
        if let Some(slot) = self.slots.iter_mut().find(|slot| slot.number == sent_at / SLOT_MS) {
            slot.open = slot.open.saturating_sub(1);
        }
    }

    /// Number of further CONNECTs that may be read now.
    pub(crate) fn room(&self, now: u64) -> usize {
        let recent = |slots: u64| self.slots.iter().filter(move |slot| slot.number + slots > now / SLOT_MS);
        let answered_slots = if self.is_disk_slow { OPEN_SLOTS } else { ANSWERED_SLOTS };
        let answered: usize = recent(answered_slots).map(|slot| slot.answered).sum();
        let open: usize = recent(OPEN_SLOTS).map(|slot| slot.open).sum();
        (OPEN_MIN + answered).saturating_sub(open)
    }

    fn current(&mut self, now: u64) -> &mut Slot {
        let number = now / SLOT_MS;
        let slot = &mut self.slots[(number % OPEN_SLOTS) as usize];
        if slot.number != number {
            *slot = Slot { number, ..Slot::default() };
        }
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    fn fill(window: &mut ConnectWindow, now: u64) -> usize {
        let room = window.room(now);
        (0..room).for_each(|_| window.sent(now));
        room
    }

    #[test]
    fn the_window_doubles_with_each_commit() {
        let mut window = ConnectWindow::default();
        let rounds = [10, 20, 30, 40].map(|now| {
            let sent = fill(&mut window, now);
            (0..sent).for_each(|_| window.committed(now, now + 10));
            sent
        });
        assert_eq!(rounds, [32, 64, 128, 256]);
    }

    #[test]
    fn the_window_also_grows_on_a_disk_that_takes_a_second_for_a_commit() {
        let mut window = ConnectWindow { is_disk_slow: true, ..ConnectWindow::default() };
        let mut sent = 0;
        for now in (1_000..=5_000).step_by(1_000) {
            (0..sent).for_each(|_| window.committed(now - 1_000, now));
            sent = fill(&mut window, now);
        }
        assert_eq!(sent, 384);
    }

    #[test]
    fn a_hub_at_its_limit_is_never_idle_and_keeps_no_connect_for_a_second() {
        let mut window = ConnectWindow::default();
        let mut at_hub = VecDeque::new();
        for now in (0..30_000).step_by(10) {
            at_hub.extend(std::iter::repeat_n(now, fill(&mut window, now)));
            for _ in 0..5 {
                let sent_at = at_hub.pop_front().expect("the hub has work");
                assert!(now - sent_at < 1_000, "{sent_at} {now}");
                window.committed(sent_at, now);
            }
        }
    }

    #[test]
    fn connects_that_get_no_answer_give_their_places_up() {
        let mut window = ConnectWindow::default();
        assert_eq!([0, 1_999, 2_000].map(|now| fill(&mut window, now)), [32, 0, 32]);
        window.ended(0);
        assert_eq!(window.room(2_000), 0, "it has given its place up already");
        window.ended(2_000);
        assert_eq!(window.room(2_000), 1);
    }
}
