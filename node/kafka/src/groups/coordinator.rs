//! The coordinator of the consumer groups of one session group, on the node that leads it.
//!
//! It takes the rows over, changes its copy, and writes what has changed. Invariant: a client learns of a stored fact only after a
//! later write has counted. That also proves that no other coordinator has taken over.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use holdfast_log::GroupId;
use holdfast_node_channel::kafka::KafkaRequest;
use holdfast_node_state::session::consumer_groups::ConsumerGroupsOp;
use prost::Message;
use tokio::sync::{Notify, oneshot};

use super::table::GroupTable;
use crate::context::Context;
use crate::timers::unless;
use crate::wire::ErrorCode;

/// Time from one write to the next, ms. All commits of that time share an entry.
const WRITE_INTERVAL: u64 = 10;
/// Bytes after which an operation takes no further row.
const WRITE_BYTES: usize = 128 << 10;

/// Tasks that wait for the next round of a loop.
#[derive(Default)]
pub(super) struct Rounds {
    pub(super) wanted: Notify,
    waiting: RefCell<Vec<oneshot::Sender<()>>>,
}

impl Rounds {
    /// Waits for the end of a round that begins after this call.
    pub(super) async fn next(&self) -> Result<(), ErrorCode> {
        let (reply, done) = oneshot::channel();
        self.waiting.borrow_mut().push(reply);
        self.wanted.notify_one();
        done.await.map_err(|_| ErrorCode::NotCoordinator)
    }

    /// Runs a round. Returns whether it has succeeded.
    pub(super) async fn run(&self, round: impl AsyncFnOnce(bool) -> bool) -> bool {
        let waiting = self.waiting.take();
        let is_done = round(!waiting.is_empty()).await;
        waiting.into_iter().filter(|_| is_done).for_each(|reply| reply.send(()).unwrap_or_default());
        is_done
    }
}

pub(super) struct Coordinator {
    pub(super) context: Rc<Context>,
    pub(super) session_group: GroupId,
    token: u64,
    pub(super) table: RefCell<GroupTable>,
    pub(super) writes: Rounds,
    pub(super) searches: Rounds,
    /// Is told when it no longer coordinates.
    pub(super) ended: Notify,
}

impl Coordinator {
    pub(super) async fn take_over(context: Rc<Context>, session_group: GroupId) -> Option<Self> {
        let token = context.new_token();
        let op = ConsumerGroupsOp { coordinator: token, takes_over: true, changes: Vec::new() };
        let stored = context.ask_hub(|reply| KafkaRequest::Write(session_group, op, reply)).await?;
        let mut table = GroupTable::load(stored, context.timers.now());
        table.remove_members_before(context.config.log.shared.recovered_at.load(Ordering::Acquire));
        Some(Self {
            context,
            session_group,
            token,
            table: table.into(),
            writes: Rounds::default(),
            searches: Rounds::default(),
            ended: Notify::new(),
        })
    }

    /// Ends silent members and writes changes, until a write does not count.
    pub(super) async fn run(&self) {
        let timers = &self.context.timers;
        loop {
            let deadline =
                self.table.borrow().groups.values().filter_map(|group| group.members.next_deadline()).min();
            unless(self.writes.wanted.notified(), timers.sleep_until(deadline.unwrap_or(u64::MAX))).await;
            let began_at = timers.now();
            self.table.borrow_mut().groups.values_mut().for_each(|group| group.members.expire(began_at));
            if !self.writes.run(async |is_awaited| self.write_changes(is_awaited).await).await {
                return;
            }
            timers.sleep_until(began_at + WRITE_INTERVAL).await;
        }
    }

    async fn write_changes(&self, mut is_awaited: bool) -> bool {
        let mut changes = self.table.borrow_mut().take_changes(self.context.group_time()).into_iter();
        while std::mem::take(&mut is_awaited) || changes.len() > 0 {
            let (mut op, mut bytes) =
                (ConsumerGroupsOp { coordinator: self.token, ..ConsumerGroupsOp::default() }, 0);
            while bytes < WRITE_BYTES
                && let Some(change) = changes.next()
            {
                bytes += change.encoded_len();
                op.changes.push(change);
            }
            if self
                .context
                .ask_hub(|reply| KafkaRequest::Write(self.session_group, op, reply))
                .await
                .is_none()
            {
                return false;
            }
        }
        true
    }
}
