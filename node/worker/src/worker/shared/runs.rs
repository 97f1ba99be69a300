//! Joins the assignments of a turn to one run for each member, and the acknowledgements of a member to one run for its dispatcher.
//!
//! A run is the event or request that will leave at the end of the turn. So it keeps the place of its first message among the others.

use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_base::routing::dispatcher;
use holdfast_node_channel::share_runs::{
    AssignRun, EncodedRun, RunPositions, RunTerms, ShareAssignRun, ShareDoneRun,
};
use holdfast_node_channel::{AssignedMessage, ConnectionKey, Event, Request, ShareMessageKind};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::origin::LogPosition;

/// Bytes after which a run ends. A message keeps those of its whole run in memory until it is sent.
const RUN_BYTES: usize = 32 << 10;

/// The member and the subscription of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunHeader<'a> {
    pub(super) to: Owner,
    pub(super) share: &'a Arc<str>,
    pub(super) group: GroupId,
    pub(super) terms: RunTerms,
}

/// The run to which the next message is added.
pub(super) enum OpenRun<'a> {
    Stored(&'a mut Vec<AssignedMessage>),
    Encoded(&'a mut EncodedRun),
}

impl RunHeader<'_> {
    /// Continues the member's last run if that has not left and is of the same kind, or begins one. `last` is its index in the
    /// batch of this turn. `None`: the message has to leave alone.
    #[inline]
    pub(super) fn open<'e>(self, env: &'e mut Environment, last: &mut usize) -> Option<OpenRun<'e>> {
        if self.to.node == env.context.node {
            let run = self.open_for_worker(env.out.peers.get_mut(self.to.worker as usize)?, last)?;
            return Some(if self.terms.is_qos0 {
                OpenRun::Encoded(&mut run.encoded)
            } else {
                OpenRun::Stored(&mut run.stored)
            });
        }
        Some(OpenRun::Encoded(&mut self.open_for_node(&mut env.out.requests, last)?.encoded))
    }

    fn open_for_worker<'e>(self, events: &'e mut Vec<Event>, last: &mut usize) -> Option<&'e mut AssignRun> {
        let Self { to, share, group, terms } = self;
        let connection = ConnectionKey::from_number(to.connection);
        let is_open = matches!(events.get(*last), Some(Event::AssignRun(run))
            if run.connection == connection && Arc::ptr_eq(&run.share, share) && run.terms == terms && run.encoded.bytes() < RUN_BYTES);
        if !is_open {
            *last = events.len();
            let share = Arc::clone(share);
            let run = AssignRun {
                connection,
                share,
                group,
                terms,
                stored: Vec::new(),
                encoded: EncodedRun::default(),
            };
            events.push(Event::AssignRun(Box::new(run)));
        }
        if let Event::AssignRun(run) = &mut events[*last] { Some(run) } else { None }
    }

    fn open_for_node<'e>(
        self,
        requests: &'e mut Vec<Request>,
        last: &mut usize,
    ) -> Option<&'e mut ShareAssignRun> {
        let Self { to, share, terms, .. } = self;
        let is_open = matches!(requests.get_mut(*last).and_then(share_message), Some((_, ShareMessageKind::AssignRun(run)))
            if run.owner == to && *run.share == **share && run.terms == terms && run.encoded.bytes() < RUN_BYTES);
        if !is_open {
            *last = requests.len();
            let run =
                ShareAssignRun { owner: to, share: share.to_string(), terms, encoded: EncodedRun::default() };
            requests.push(Request::ShareMessage {
                to: to.node,
                message: Box::new(ShareMessageKind::AssignRun(run)),
            });
        }
        if let (_, ShareMessageKind::AssignRun(run)) = share_message(&mut requests[*last])? {
            Some(run)
        } else {
            None
        }
    }
}

/// The node and the content of a message about a shared subscription.
fn share_message(request: &mut Request) -> Option<(u64, &mut ShareMessageKind)> {
    if let Request::ShareMessage { to, message } = request { Some((*to, message)) } else { None }
}

/// A member has acknowledged a message of QoS 1. Those of one read follow each other, so only the last run is continued.
#[derive(Clone, Copy, Debug)]
pub(super) struct Done<'a> {
    pub(super) share: &'a str,
    pub(super) client_id: &'a str,
    pub(super) term: u64,
    pub(super) position: LogPosition,
}

impl Done<'_> {
    fn continues(self, run: &ShareDoneRun) -> bool {
        run.term == self.term && run.client_id == self.client_id && run.share == self.share
    }

    fn new_run(self) -> ShareDoneRun {
        let mut positions = RunPositions::default();
        positions.push(self.position.into());
        ShareDoneRun {
            share: self.share.to_owned(),
            client_id: self.client_id.to_owned(),
            term: self.term,
            positions,
        }
    }

    /// Sends it to a dispatcher of this node.
    pub(super) fn send_to_worker(self, env: &mut Environment) {
        let events = &mut env.out.peers[dispatcher(self.share, env.context.workers as usize) as usize];
        match events.last_mut() {
            Some(Event::ShareDoneRun(run)) if self.continues(run) => run.positions.push(self.position.into()),
            _ => events.push(Event::ShareDoneRun(Box::new(self.new_run()))),
        }
    }

    /// Sends it through the hub.
    pub(super) fn send_to_node(self, env: &mut Environment, node: u64) {
        let requests = &mut env.out.requests;
        match requests.last_mut().and_then(share_message) {
            Some((to, ShareMessageKind::DoneRun(run))) if to == node && self.continues(run) => {
                run.positions.push(self.position.into())
            }
            _ => requests.push(Request::ShareMessage {
                to: node,
                message: Box::new(ShareMessageKind::DoneRun(self.new_run())),
            }),
        }
    }
}
