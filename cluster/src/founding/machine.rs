//! State machine of the founding.

use std::collections::BTreeMap;

use super::message::{Phase, Status, VERSION};
use super::{
    Answer, Effect, FoundingError, FoundingRecord, Input, Now, Promise, Proposal, Question, SEEDS_MAX,
};
use super::{DirectoryState, Setup};
use crate::link::SharedName;

/// Shortest interval between two repetitions of a question to a seed, in milliseconds.
pub(crate) const ASK_INTERVAL_MS: u64 = 500;
/// Interval between two messages for the operator, in milliseconds.
pub(crate) const REPORT_INTERVAL_MS: u64 = 5_000;

/// Progress of this node; see the diagram in the module documentation.
#[derive(Clone, Debug)]
pub(super) enum State {
    Blank,
    Promised(Proposal),
    Founded(String),
    Joining(String),
    Failed,
}

/// The founding, from the view of one node. After it has founded or joined, it keeps answering nodes that have
/// not.
#[derive(Debug)]
pub struct Founding {
    pub(super) setup: Setup,
    pub(super) uuid: String,
    pub(super) state: State,
    /// Address of the seed that is this node. `None` until an own question comes back.
    pub(super) own_seed: Option<String>,
    /// Last answer of each other seed.
    pub(super) answers: BTreeMap<String, Status>,
    /// Statuses that seeds sent with their questions before this node knew its own address. They can reveal a
    /// conflict but not confirm a seed: only an answer proves which node is behind an address.
    pub(super) unverified: BTreeMap<String, Status>,
    pub(super) failures: BTreeMap<String, String>,
    /// Seeds that did not stand for one node when they were last asked.
    pub(super) shared_names: BTreeMap<String, SharedName>,
    pub(super) skew_reported: Vec<String>,
    pub(super) ids_drawn: u64,
    next_ask_ms: u64,
    next_report_ms: Option<u64>,
}

impl Founding {
    /// Starts from the state of the data directory.
    ///
    /// # Errors
    /// [`FoundingError`] if the seed list is empty or too long, or differs from the one that the directory has
    /// promised. The caller must stop the process.
    pub fn new(setup: Setup, start: DirectoryState) -> Result<Self, FoundingError> {
        let found = setup.config.seeds.len();
        let (uuid, state, own_seed) = match start {
            DirectoryState::Founded(cluster) => {
                (cluster.identity.node_uuid, State::Founded(cluster.identity.cluster_id), None)
            }
            _ if !(1..=SEEDS_MAX).contains(&found) => return Err(FoundingError::SeedCount { found }),
            DirectoryState::Blank { uuid } => (uuid, State::Blank, None),
            DirectoryState::Promised(promise) => {
                let own = check_promise(&setup, &promise)?;
                (promise.node_uuid, State::Promised(promise.proposal), Some(own))
            }
        };
        Ok(Self {
            setup,
            uuid,
            state,
            own_seed,
            answers: BTreeMap::new(),
            unverified: BTreeMap::new(),
            failures: BTreeMap::new(),
            shared_names: BTreeMap::new(),
            skew_reported: Vec::new(),
            ids_drawn: 0,
            next_ask_ms: 0,
            next_report_ms: None,
        })
    }

    /// Whether the node belongs to a cluster or is joining one. It only answers questions then.
    pub fn is_settled(&self) -> bool {
        matches!(self.state, State::Founded(_) | State::Joining(_))
    }

    /// Handles one event and appends the resulting actions to `effects`.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        if matches!(self.state, State::Failed) {
            return;
        }
        match input {
            Input::Tick => self.on_tick(now, effects),
            Input::Answer { seed, answer } => self.on_answer(now, seed, answer.status, effects),
            Input::Failed { seed, reason } => {
                self.shared_names.remove(&seed);
                self.failures.insert(seed, reason);
            }
            Input::SharedName { seed, name } => {
                self.answers.remove(&seed);
                self.shared_names.insert(seed, name);
            }
            Input::Question { ticket, question } => {
                self.on_question(now, ticket, &question.status, effects);
            }
        }
    }

    fn on_tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_settled() {
            return;
        }
        if let Some(error) = self.find_seed_of_several_nodes() {
            return self.fail(error, effects);
        }
        self.advance(now, effects);
        if self.is_settled() || matches!(self.state, State::Failed) {
            return;
        }
        if now.ms >= self.next_ask_ms {
            self.ask_seeds(now, effects);
        }
        let next_report_ms = *self.next_report_ms.get_or_insert(now.ms + REPORT_INTERVAL_MS);
        if now.ms >= next_report_ms {
            self.next_report_ms = Some(now.ms + REPORT_INTERVAL_MS);
            effects.push(Effect::Waiting(self.wait_reason()));
        }
    }

    fn on_answer(&mut self, now: Now, seed: String, status: Status, effects: &mut Vec<Effect>) {
        if self.is_settled() || !self.setup.config.seeds.contains(&seed) {
            return;
        }
        self.failures.remove(&seed);
        self.shared_names.remove(&seed);
        self.unverified.remove(&seed);
        if status.nonce == self.setup.nonce {
            match &self.own_seed {
                Some(own) if *own != seed => {
                    let seeds = [own.clone(), seed];
                    return self.fail(FoundingError::SameNode { seeds }, effects);
                }
                _ => {
                    self.answers.remove(&seed);
                    self.own_seed = Some(seed);
                }
            }
        } else {
            self.compare_clocks(now, &seed, &status, effects);
            if let Some(Phase::Founded(cluster_id)) = &status.phase {
                return self.on_cluster_found(now, seed, cluster_id.clone(), effects);
            }
            self.answers.insert(seed, status);
        }
        match self.find_conflict() {
            Some(error) => self.tell_seeds_and_fail(now, error, effects),
            None => self.advance(now, effects),
        }
    }

    fn on_question(&mut self, now: Now, ticket: u64, status: &Status, effects: &mut Vec<Effect>) {
        let from_seed = status.nonce != self.setup.nonce && self.setup.config.seeds.contains(&status.seed);
        match &status.phase {
            Some(Phase::Promised(proposal)) if self.can_promise(status, proposal) => {
                self.promise(proposal.clone(), effects);
            }
            Some(Phase::Founded(cluster_id)) if from_seed && !self.is_settled() => {
                self.on_cluster_found(now, status.seed.clone(), cluster_id.clone(), effects);
            }
            _ => {}
        }
        if matches!(self.state, State::Failed) {
            return;
        }
        effects.push(Effect::Reply { ticket, answer: Answer { status: self.status(now) } });
        if from_seed && !self.is_settled() {
            self.compare_clocks(now, &status.seed, status, effects);
            if self.own_seed.is_none() {
                self.unverified.insert(status.seed.clone(), status.clone());
            } else if let Some(error) = self.conflict_with(&status.seed, status) {
                self.tell_seeds_and_fail(now, error, effects);
            }
        }
    }

    /// Whether this node may promise `proposal` to the sender of `from`. The sender must be its proposer, and this
    /// node a member under its own id. After a promise, only a later round of the same proposer is allowed.
    fn can_promise(&self, from: &Status, proposal: &Proposal) -> bool {
        let proposer = proposal.proposer();
        let own = proposal.member(&self.uuid);
        let free = match &self.state {
            State::Blank => true,
            State::Promised(former) => {
                former.proposer().uuid == proposer.uuid && former.round < proposal.round
            }
            State::Founded(_) | State::Joining(_) | State::Failed => false,
        };
        free && proposer.uuid == from.uuid
            && proposer.uuid != self.uuid
            && proposal.config() == self.setup.config
            && own.is_some_and(|own| self.setup.node_id.is_none_or(|wanted| wanted == own.node))
    }

    pub(super) fn promise(&mut self, proposal: Proposal, effects: &mut Vec<Effect>) {
        let own = proposal.member(&self.uuid).expect("a node promises only what it is a member of");
        self.own_seed = Some(own.address.clone());
        self.answers.remove(&own.address);
        effects.push(Effect::Persist(FoundingRecord::Promise(Promise::new(
            self.uuid.clone(),
            proposal.clone(),
        ))));
        self.state = State::Promised(proposal);
    }

    /// Handles the news that a seed belongs to a cluster: the promised one, or one to join.
    fn on_cluster_found(&mut self, now: Now, seed: String, cluster_id: String, effects: &mut Vec<Effect>) {
        match &self.state {
            State::Promised(proposal) if proposal.cluster_id == cluster_id => {
                self.write_identity(now, effects)
            }
            State::Promised(proposal) => {
                let promised = proposal.cluster_id.clone();
                self.fail(FoundingError::OtherCluster { seed, founded: cluster_id, promised }, effects);
            }
            _ => {
                self.state = State::Joining(cluster_id.clone());
                effects.push(Effect::Join { through: seed, cluster_id, uuid: self.uuid.clone() });
            }
        }
    }

    /// Writes the identity file of the promised cluster and notifies the seeds. A seed that misses it will ask.
    pub(super) fn write_identity(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let State::Promised(proposal) = &self.state else { return };
        let cluster =
            proposal.cluster_record(&self.uuid).expect("a node promises only what it is a member of");
        self.state = State::Founded(proposal.cluster_id.clone());
        effects.push(Effect::Persist(FoundingRecord::Cluster(cluster.clone())));
        effects.push(Effect::Founded(cluster));
        self.ask_seeds(now, effects);
    }

    pub(super) fn ask_seeds(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.next_ask_ms = now.ms + ASK_INTERVAL_MS;
        let question = Question { status: self.status(now) };
        let asks =
            self.other_seeds().map(|seed| Effect::Ask { seed: seed.clone(), question: question.clone() });
        effects.extend(asks);
    }

    /// Sends the own status to all seeds, so that they can detect the conflict too, and fails.
    fn tell_seeds_and_fail(&mut self, now: Now, error: FoundingError, effects: &mut Vec<Effect>) {
        self.ask_seeds(now, effects);
        self.fail(error, effects);
    }

    pub(super) fn fail(&mut self, error: FoundingError, effects: &mut Vec<Effect>) {
        self.state = State::Failed;
        effects.push(Effect::Fatal(error));
    }

    /// All seeds but this node.
    pub(super) fn other_seeds(&self) -> impl Iterator<Item = &String> {
        self.setup.config.seeds.iter().filter(|seed| self.own_seed.as_ref() != Some(seed))
    }

    pub(super) fn phase_of(&self, seed: &str) -> Option<&Phase> {
        self.answers.get(seed).and_then(|status| status.phase.as_ref())
    }

    pub(super) fn status(&self, now: Now) -> Status {
        let phase = match &self.state {
            State::Blank => Phase::Blank(true),
            State::Promised(proposal) => Phase::Promised(proposal.clone()),
            State::Founded(cluster_id) => Phase::Founded(cluster_id.clone()),
            State::Joining(cluster_id) => Phase::Joining(cluster_id.clone()),
            State::Failed => unreachable!("a failed founding sends nothing"),
        };
        Status {
            version: VERSION,
            nonce: self.setup.nonce.clone(),
            uuid: self.uuid.clone(),
            seed: self.own_seed.clone().unwrap_or_default(),
            node_id: self.setup.node_id.unwrap_or_default(),
            config: self.setup.config.clone(),
            wall_ms: now.wall_ms,
            phase: Some(phase),
        }
    }
}

/// Seed address of this node in `promise`. Fails if the settings have changed since.
fn check_promise(setup: &Setup, promise: &Promise) -> Result<String, FoundingError> {
    let differences = setup.config.differences(&promise.proposal.config());
    if !differences.is_empty() {
        return Err(FoundingError::PromisedOtherwise { differences });
    }
    let own = promise.proposal.member(&promise.node_uuid).expect("checked where the promise was read");
    match setup.node_id {
        Some(wanted) if wanted != own.node => {
            Err(FoundingError::PromisedNumber { promised: own.node, wanted })
        }
        _ => Ok(own.address.clone()),
    }
}
