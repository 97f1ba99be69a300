//! Sessions that lag. They read the log from their position on, first from the worker's tail and then from the disk, as
//! far as they have room.

use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_backlog::turn_records;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_channel::{ConnectionKey, ReadAnswer, RetainedPage};
use holdfast_node_context::close::Close;

use super::Delivery;
use super::backlogs::read_lags;
use super::broadcasts::{self};
use super::integration_queue::count_lost;
use super::resend::send_resends;
use super::retained_replay::{replay_retained, retained_page};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::add_drops;
use crate::worker::reports::{drop_samples, refusals};

/// Bytes of shared payloads after which a turn ends.
const TURN_COMPARED_BYTES: u64 = 16 << 20;
/// Bytes of them that take as long as the copy of a small message.
const BYTES_PER_WORK: u64 = 512;

/// A record of an entry, by its offset and the bytes from it on.
#[derive(Debug)]
pub(super) struct RecordPlace {
    pub(super) entry: Arc<Entry>,
    pub(super) offset: u64,
    pub(super) rest_bytes: usize,
}

/// Sessions that catch up, and assigned messages that wait for their entries.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// Slots of connections with assigned messages whose entries have not arrived here.
    pub(super) awaiting_entries: Vec<u32>,
    /// The place of the last assigned message of this turn. The next one mostly lies a little further in the same entry.
    pub(super) last_assigned: Option<RecordPlace>,
}

impl CatchUp {
    /// Whether an assigned message waits for its entry.
    pub(crate) fn awaits_entries(&self) -> bool {
        !self.awaiting_entries.is_empty()
    }

    /// End of turn: every listed session reads on. Those that have more to read are listed again.
    pub(crate) fn end_turn(&mut self, conns: &mut Connections, delivery: &mut Delivery) {
        self.last_assigned = None;
        let looked_max = delivery.tails.looked() + turn_records(&conns.env);
        let compared_max = delivery.large.compared_bytes + TURN_COMPARED_BYTES;
        for _ in 0..conns.catching_up().min(conns.env.step.div_ceil(2)) {
            if delivery.tails.looked() >= looked_max || delivery.large.compared_bytes >= compared_max {
                return;
            }
            let Some(slot) = conns.next_catching_up() else { return };
            broadcasts::deliver_pending(conns, delivery, slot);
            self.catch_up(conns, delivery, slot);
        }
    }

    /// As [`log_read`]. The session reads on at once, so that its page does not wait in memory.
    pub(crate) fn log_read(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        answer: &ReadAnswer,
    ) -> Result<(), Close> {
        log_read(conns, delivery, key, answer)?;
        self.catch_up(conns, delivery, key.slot);
        Ok(())
    }

    /// As [`retained_page`]. A large message is sent or set aside at once, because the hub then reads the next one.
    pub(crate) fn retained_page(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        mut page: RetainedPage,
    ) {
        let key = page.connection;
        let charge = page.charge.take();
        let compared_before = delivery.large.compared_bytes;
        retained_page(conns, delivery, page);
        if charge.is_some() && conns.session(key).is_some() {
            self.catch_up(conns, delivery, key.slot);
            delivery.events.work +=
                ((delivery.large.compared_bytes - compared_before) / BYTES_PER_WORK) as usize;
        }
    }

    fn catch_up(&mut self, conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
        let Some(session) = conns.session_at(slot) else { return };
        let (is_held, is_ordered) = (session.is_held(), session.ordered_replays().next().is_some());
        // It sends nothing, so nothing can pass the flights that it keeps.
        let is_forbidden = session.client.is_forbidden;
        let has_resent = send_resends(conns, delivery, slot) || is_forbidden;
        if is_held {
            if has_resent && !is_ordered {
                read_lags(conns, delivery, slot);
            }
            // Also without room: a replay that has no messages ends, and holds nothing up.
            replay_retained(conns, delivery, slot);
            if has_resent {
                self.send_assigned(conns, delivery, slot);
            }
        } else if has_resent
            && self.send_assigned(conns, delivery, slot)
            && (is_ordered || read_lags(conns, delivery, slot))
        {
            replay_retained(conns, delivery, slot);
        }
    }
}

/// Entries for a session that lags came from the log.
///
/// # Errors
/// The reason to close the connection if messages were truncated that its session had not read, and the session is not
/// durable.
fn log_read(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    answer: &ReadAnswer,
) -> Result<(), Close> {
    let (partition, session) = (answer.partition.get(), conns.open_session(key));
    let durable = session.durable();
    // Without a claim, a cleaned range is a gap.
    let with_gap = (answer.cleaned_below > answer.truncated && !durable).then(|| ReadAnswer {
        truncated: answer.cleaned_below,
        entries: answer.entries.clone(),
        missing: Vec::new(),
        ..*answer
    });
    let answer = with_gap.as_ref().unwrap_or(answer);
    let lost = delivery.backlogs.add_page(
        key.slot,
        &mut session.outbound.waiting_mut().lags,
        &delivery.tails,
        answer,
    );
    if with_gap.is_none() {
        delivery.shared_reads.note_gap(partition, lost.clone());
    }
    let missed = messages_between(partition, lost.start, lost.end);
    if missed > 0 {
        count_lost(conns, key.slot, partition, lost);
        if let Some(mut open) = conns.open_at(key.slot) {
            add_drops(&mut open, Dropped::RetentionGap, missed);
            drop_samples::note(&mut open, Dropped::RetentionGap, "", false);
        }
        if !durable {
            // The hard limit of retention applies. The client notices the gap, because its session ends.
            return Err(refusals::overtaken_by_retention(conns, key));
        }
        tracing::warn!(missed, %answer.partition, "a session lost messages that the log no longer has");
    }

    delivery.holds.advanced(key.slot, conns.env.now.monotonic);
    Ok(())
}
