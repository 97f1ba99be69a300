//! Runs the founding over the link: asks seeds, answers other nodes, and writes the records. It keeps answering
//! after the founding.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;

use bytes::Bytes;

use super::message::Status;
use super::{
    Answer, DirectoryState, Effect, Founding, FoundingError, Input, Now, Question, Setup, WaitReason,
};
use crate::link::{Frame, Incoming, Link, Reply, SharedName};
use crate::{ClusterRecord, IdentityError};

/// The founding of one node, with its data directory.
pub struct Driver {
    founding: Founding,
    dir: PathBuf,
    /// Seed of each pending question, by the token of [`Link::ask`].
    pending_questions: BTreeMap<u64, String>,
    /// Destination of each pending answer, by ticket.
    replies: BTreeMap<u64, AnswerTarget>,
    ticket: u64,
    effects: VecDeque<Effect>,
}

/// Destination of an answer.
enum AnswerTarget {
    Reply(Reply),
    /// The caller of [`Driver::answer`].
    Caller(Option<Bytes>),
}

/// Result of the founding.
#[derive(Debug)]
pub enum FoundingOutcome {
    /// The node is a member of a cluster.
    Founded(ClusterRecord),
    /// Another cluster exists, and the node has to join it.
    Joining {
        /// A seed that belongs to the cluster.
        through: String,
        /// UUID of the cluster.
        cluster_id: String,
        /// UUID of this node.
        uuid: String,
    },
}

/// A message for the operator.
#[derive(Debug)]
pub enum Notice {
    /// Reason why the founding waits. Repeated until it continues.
    Waiting(WaitReason),
    /// The clock of a seed differs: milliseconds that it is ahead of this node, negative if it is behind.
    Skewed(String, i64),
}

/// Reasons why the founding failed.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The founding cannot succeed with these settings.
    #[error(transparent)]
    Founding(#[from] FoundingError),
    /// The directory cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl Driver {
    /// Starts the founding from the state of `dir`.
    ///
    /// # Errors
    /// [`DriverError::Founding`] if the seed list is invalid or contradicts an earlier promise. The caller must
    /// stop the node.
    pub fn new(setup: Setup, start: DirectoryState, dir: PathBuf) -> Result<Self, DriverError> {
        Ok(Self {
            founding: Founding::new(setup, start)?,
            dir,
            pending_questions: BTreeMap::new(),
            replies: BTreeMap::new(),
            ticket: 0,
            effects: VecDeque::new(),
        })
    }

    /// Handles the messages of the link and the passage of time. To be called about ten times a second until it
    /// returns the result.
    ///
    /// # Errors
    /// [`DriverError`] if the founding failed or the directory cannot be written. The caller must stop the node,
    /// but keep the link open for a moment: the other founders may still have to learn the reason.
    pub fn step(
        &mut self,
        link: &Link,
        now: Now,
        notices: &mut Vec<Notice>,
    ) -> Result<Option<FoundingOutcome>, DriverError> {
        let mut incoming = Vec::new();
        link.take(&mut incoming);
        self.handle(now, Input::Tick);
        // A tick repeats the questions. News, such as a proposal or a conflict, follows from the inputs below and does not wait.
        self.effects.retain(|effect| !matches!(effect, Effect::Ask { seed, .. } if link.is_asking(seed)));
        let mut outcome = self.perform(Some(link), notices)?;
        for one in incoming {
            match one {
                Incoming::Ask { frame: Frame::App(question), reply, .. } => {
                    self.on_question(now, &question, AnswerTarget::Reply(reply));
                }
                Incoming::Answer { token, answer, shared_name } => {
                    self.on_answer(now, token, answer, shared_name)
                }
                Incoming::Ask { .. }
                | Incoming::Frame { .. }
                | Incoming::Up { .. }
                | Incoming::Down { .. } => {}
            }
            outcome = outcome.or(self.perform(Some(link), notices)?);
        }
        Ok(outcome)
    }

    /// Answers the founding question of another node, once this node is a member. `None` if `question` is not one.
    pub fn answer(&mut self, now: Now, question: &Bytes) -> Option<Bytes> {
        let ticket = self.on_question(now, question, AnswerTarget::Caller(None))?;
        // A member only answers: it writes nothing, so nothing can fail.
        let _nothing = self.perform(None, &mut Vec::new());
        match self.replies.remove(&ticket) {
            Some(AnswerTarget::Caller(answer)) => answer,
            _ => None,
        }
    }

    /// Status of this node, as it tells it to others.
    pub(super) fn status(&self, now: Now) -> Status {
        self.founding.status(now)
    }

    fn on_question(&mut self, now: Now, question: &Bytes, target: AnswerTarget) -> Option<u64> {
        let question = Question::decode(question).ok()?;
        self.ticket += 1;
        self.replies.insert(self.ticket, target);
        self.handle(now, Input::Question { ticket: self.ticket, question });
        Some(self.ticket)
    }

    fn on_answer(
        &mut self,
        now: Now,
        token: u64,
        answer: Result<Frame, String>,
        shared_name: Option<SharedName>,
    ) {
        let Some(seed) = self.pending_questions.remove(&token) else { return };
        // With other seeds, their promises keep a silent machine from founding a second cluster.
        let is_only_seed = self.founding.setup.config.seeds.len() == 1;
        if let Some(name) = shared_name.filter(|name| name.has_several_nodes || is_only_seed) {
            return self.handle(now, Input::SharedName { seed, name });
        }
        let input = match answer {
            Ok(Frame::App(bytes)) => match Answer::decode(&bytes) {
                Ok(answer) => Input::Answer { seed, answer },
                Err(error) => Input::Failed { seed, reason: error.to_string() },
            },
            Ok(_) => Input::Failed { seed, reason: "unexpected answer".to_owned() },
            Err(reason) => Input::Failed { seed, reason },
        };
        self.handle(now, input);
    }

    fn handle(&mut self, now: Now, input: Input) {
        let mut effects = Vec::new();
        self.founding.handle(now, input, &mut effects);
        self.effects.extend(effects);
    }

    fn perform(
        &mut self,
        link: Option<&Link>,
        notices: &mut Vec<Notice>,
    ) -> Result<Option<FoundingOutcome>, DriverError> {
        let mut outcome = None;
        while let Some(effect) = self.effects.pop_front() {
            match effect {
                Effect::Persist(record) => record.write(&self.dir)?,
                Effect::Ask { seed, question } => self.ask(link, seed, &question),
                Effect::Reply { ticket, answer } => self.reply(ticket, Bytes::from(answer.encode())),
                Effect::Founded(cluster) => outcome = Some(FoundingOutcome::Founded(cluster)),
                Effect::Join { through, cluster_id, uuid } => {
                    outcome = Some(FoundingOutcome::Joining { through, cluster_id, uuid });
                }
                Effect::Waiting(waiting) => notices.push(Notice::Waiting(waiting)),
                Effect::Skewed { seed, ahead_ms } => notices.push(Notice::Skewed(seed, ahead_ms)),
                Effect::Fatal(error) => return Err(error.into()),
            }
        }
        Ok(outcome)
    }

    fn ask(&mut self, link: Option<&Link>, seed: String, question: &Question) {
        let Some(link) = link else { return };
        let token = link.ask(seed.clone(), Frame::App(Bytes::from(question.encode())));
        self.pending_questions.insert(token, seed);
    }

    fn reply(&mut self, ticket: u64, answer: Bytes) {
        match self.replies.remove(&ticket) {
            Some(AnswerTarget::Reply(reply)) => reply.send(Frame::App(answer)),
            Some(AnswerTarget::Caller(_)) => {
                drop(self.replies.insert(ticket, AnswerTarget::Caller(Some(answer))))
            }
            None => {}
        }
    }
}
