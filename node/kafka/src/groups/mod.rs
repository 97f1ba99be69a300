//! Consumer groups: the coordinators of this node, and calls to those of any node.

mod answers;
mod commits;
mod lag;
mod coordinator;
mod table;
mod call;
mod offsets;
mod membership;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use holdfast_log::GroupId;
use holdfast_node_api::kafka::ConsumerGroup;
use holdfast_node_channel::kafka::{CallMessage, KafkaRequest};

use crate::context::Context;
use crate::reads::Reads;
use crate::timers::{OnDrop, unless};
use crate::wire::ErrorCode;
use call::{Call, GroupCount};
use coordinator::Coordinator;

pub(crate) use call::{Answer, Caller, Commits, Question};
pub(crate) use membership::{Joined, metadata};

const ID_BYTES_MAX: usize = 255;
/// Time for which a call waits until its group has a coordinator, and between two attempts. Unit: ms.
const ELECTION_WAIT: u64 = 3_000;
const RETRY_PAUSE: u64 = 100;
/// Time after which a call to another node counts as lost, and that time for one that waits for a rebalance. Unit: ms.
const CALL_TIMEOUT: u64 = 5_000;
const REBALANCE_CALL_TIMEOUT: u64 = 60_000;
/// Time for which a new group waits for the counts of the other coordinators, ms.
const COUNT_WAIT: u64 = 500;

pub(crate) struct Groups {
    context: Rc<Context>,
    coordinators: RefCell<BTreeMap<GroupId, Rc<Coordinator>>>,
}

impl Groups {
    pub(crate) fn start(context: &Rc<Context>, reads: &Rc<Reads>) -> Rc<Self> {
        let groups = Rc::new(Self { context: Rc::clone(context), coordinators: RefCell::default() });
        for session_group in context.config.route.all_session_groups() {
            context.spawn(Rc::clone(&groups).follow_leadership(session_group, Rc::clone(reads)));
        }
        groups
    }

    /// Has a coordinator for each term in which this node leads a session group and serves.
    async fn follow_leadership(self: Rc<Self>, session_group: GroupId, reads: Rc<Reads>) {
        let context = &self.context;
        let term = || {
            context
                .topology
                .borrow()
                .coordinated
                .get(&session_group)
                .map(|term| (*term, context.boot.get()))
                .filter(|(_, boot)| *boot != 0)
        };
        loop {
            context.wait_until(|| term().is_some()).await;
            let began_in = term();
            unless(context.wait_until(|| term() != began_in), self.coordinate(session_group, &reads)).await;
            context.timers.sleep(RETRY_PAUSE).await;
        }
    }

    async fn coordinate(&self, session_group: GroupId, reads: &Reads) {
        let Some(coordinator) =
            Coordinator::take_over(Rc::clone(&self.context), session_group).await.map(Rc::new)
        else {
            return;
        };
        self.coordinators.borrow_mut().insert(session_group, Rc::clone(&coordinator));
        let _end = OnDrop(|| {
            self.coordinators.borrow_mut().remove(&session_group);
            coordinator.ended.notify_waiters();
        });
        unless(lag::follow(&coordinator, reads), coordinator.run()).await;
    }

    /// Asks the coordinator of a consumer group.
    pub(crate) async fn ask(
        &self,
        id: &str,
        caller: Caller,
        question: Question,
    ) -> Result<Answer, ErrorCode> {
        if !(1..=ID_BYTES_MAX).contains(&id.len()) || id.contains(char::is_control) {
            return Err(ErrorCode::InvalidGroupId);
        }
        self.call(Call {
            session_group: self.context.session_group(id).get(),
            group: id.to_owned(),
            caller,
            question,
        })
        .await
    }

    /// The groups in some session groups that a caller may see, by id.
    pub(crate) async fn list(
        &self,
        session_groups: Vec<GroupId>,
        caller: &Caller,
        is_fresh: bool,
    ) -> Result<Vec<ConsumerGroup>, ErrorCode> {
        let mut all = Vec::new();
        for answer in join_all(
            session_groups
                .into_iter()
                .map(|group| self.ask_session_group(group, caller, Question::List { is_fresh })),
        )
        .await
        {
            if let Answer::Groups(groups) = answer? {
                all.extend(groups);
            }
        }
        all.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(all)
    }

    async fn ask_session_group(
        &self,
        group: GroupId,
        caller: &Caller,
        question: Question,
    ) -> Result<Answer, ErrorCode> {
        self.call(Call { session_group: group.get(), group: String::new(), caller: caller.clone(), question })
            .await
    }

    async fn call(&self, call: Call) -> Result<Answer, ErrorCode> {
        let Context { timers, config, .. } = &*self.context;
        let deadline = timers.now() + ELECTION_WAIT;
        loop {
            let answer = match self.context.leader(GroupId::new(call.session_group)) {
                Some(leader) if leader != config.node => self.call_node(leader, &call).await,
                _ => Box::pin(self.answer(call.clone())).await,
            };
            if !matches!(answer, Err(ErrorCode::NotCoordinator)) || timers.now() >= deadline {
                return answer;
            }
            timers.sleep(RETRY_PAUSE).await;
        }
    }

    async fn call_node(&self, node: u64, call: &Call) -> Result<Answer, ErrorCode> {
        let context = &self.context;
        let timeout = if matches!(call.question, Question::Join(_) | Question::Sync(..)) {
            REBALANCE_CALL_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        let is_replaced = || context.leader(GroupId::new(call.session_group)) != Some(node);
        let lost = unless(context.timers.sleep(timeout), context.wait_until(is_replaced));
        let answer =
            unless(lost, context.ask_node(|number| self.send(node, number, false, call))).await.flatten();
        answer.and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    fn send(&self, node: u64, number: u64, is_answer: bool, body: &impl serde::Serialize) {
        let body = serde_json::to_vec(body).expect("a call is plain data").into();
        self.context.send(KafkaRequest::Call(node, CallMessage { number, is_answer, body }));
    }

    /// Answers the call of another node.
    pub(crate) async fn answer_node(self: Rc<Self>, node: u64, message: CallMessage) {
        let answer = match serde_json::from_slice(&message.body) {
            Ok(call) => self.answer(call).await,
            Err(_) => Err(ErrorCode::CoordinatorNotAvailable),
        };
        self.send(node, message.number, true, &answer);
    }

    async fn answer(&self, call: Call) -> Result<Answer, ErrorCode> {
        let session_group = GroupId::new(call.session_group);
        let Some(coordinator) = self.coordinators.borrow().get(&session_group).cloned() else {
            return self.answer_without_coordinator(session_group, &call.question);
        };
        let creates = match &call.question {
            Question::Join(request) => request.member.id.is_empty(),
            Question::Commit(from, _) => from.generation < 0,
            _ => false,
        };
        let work = async {
            if creates && !coordinator.table.borrow().groups.contains_key(&call.group) {
                let elsewhere = self.count_elsewhere(coordinator.session_group, &call.caller).await;
                coordinator.table.borrow_mut().create(
                    &call.group,
                    &call.caller,
                    elsewhere,
                    self.context.group_time(),
                )?;
            }
            answers::answer(&coordinator, call).await
        };
        unless(coordinator.ended.notified(), work).await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// A leader starts no coordinator while there is neither a view nor a group.
    fn answer_without_coordinator(
        &self,
        session_group: GroupId,
        question: &Question,
    ) -> Result<Answer, ErrorCode> {
        let context = &self.context;
        let is_unused = context.leader(session_group) == Some(context.config.node)
            && !context.topology.borrow().coordinated.contains_key(&session_group);
        match question {
            Question::List { .. } if is_unused => Ok(Answer::Groups(Vec::new())),
            Question::Status | Question::Describe | Question::Change(_) if is_unused => {
                Err(ErrorCode::GroupIdNotFound)
            }
            _ => Err(ErrorCode::NotCoordinator),
        }
    }

    /// The groups of the other coordinators that answer in time.
    async fn count_elsewhere(&self, own: GroupId, caller: &Caller) -> GroupCount {
        let others = self.context.config.route.all_session_groups().filter(|group| *group != own);
        let counts = others.map(async |group| {
            match unless(
                self.context.timers.sleep(COUNT_WAIT),
                self.ask_session_group(group, caller, Question::Count),
            )
            .await
            {
                Some(Ok(Answer::Count(count))) => count,
                _ => GroupCount::default(),
            }
        });
        join_all(counts).await.into_iter().fold(GroupCount::default(), |sum, count| sum + count)
    }
}
