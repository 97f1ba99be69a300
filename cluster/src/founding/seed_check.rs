//! Check of the seeds by the node of a cluster of one, before other nodes can join it.
//!
//! The node learns which seed it is itself, and that no other seed belongs to another cluster: two clusters cannot
//! become one. Meanwhile it tells the others of its cluster, so that they found none.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::driver::Driver;
use super::machine::ASK_INTERVAL_MS;
use super::message::{Phase, Question, Status};
use super::{Answer, Now};
use crate::link::{Frame, Incoming, Link};

/// A seed belongs to another cluster, or is another node of the same one: then this is an old directory or a copy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{seed} belongs to cluster {cluster_id}")]
pub struct OtherClusterError {
    /// The seed.
    pub seed: String,
    /// UUID of its cluster.
    pub cluster_id: String,
}

/// The check, which runs until this node is found among the seeds, and every other seed has answered or is not there.
pub struct SeedCheck {
    /// Answers the questions of others. It knows the cluster of this node.
    driver: Driver,
    seeds: Vec<String>,
    /// Address of this node.
    own: Option<String>,
    /// Seed of each pending question, by the token of [`Link::ask`].
    pending: BTreeMap<u64, String>,
    /// Seeds that have answered or cannot be reached.
    checked: BTreeSet<String>,
    next_ask_ms: u64,
}

impl SeedCheck {
    /// Prepares the check of `seeds`. `driver` belongs to a founded cluster. `own` is the address of this node, if the
    /// operator has set it.
    pub fn new(driver: Driver, seeds: Vec<String>, own: Option<String>) -> Self {
        let (pending, checked) = (BTreeMap::new(), BTreeSet::new());
        Self { driver, seeds, own, pending, checked, next_ask_ms: 0 }
    }

    /// Handles answers, and asks again. To be called about ten times a second until it returns the address of this node.
    ///
    /// # Errors
    /// [`OtherClusterError`] if a seed belongs to another cluster. The caller must stop the node.
    pub fn step(&mut self, link: &Link, now: Now) -> Result<Option<String>, OtherClusterError> {
        let mut incoming = Vec::new();
        link.take(&mut incoming);
        for one in incoming {
            match one {
                Incoming::Ask { frame: Frame::App(question), reply, .. } => {
                    if let Some(answer) = self.driver.answer(now, &question) {
                        reply.send(Frame::App(answer));
                    }
                }
                Incoming::Answer { token, answer, .. } => self.receive_answer(now, token, answer)?,
                _ => {}
            }
        }
        if self.own.is_some() && self.seeds.iter().all(|seed| self.checked.contains(seed)) {
            return Ok(self.own.clone());
        }
        if now.ms >= self.next_ask_ms {
            self.next_ask_ms = now.ms + ASK_INTERVAL_MS;
            let question = Bytes::from(Question { status: self.driver.status(now) }.encode());
            for seed in self.seeds.iter().filter(|seed| !link.is_asking(seed)) {
                self.pending.insert(link.ask(seed.clone(), Frame::App(question.clone())), seed.clone());
            }
        }
        Ok(None)
    }

    fn receive_answer(
        &mut self,
        now: Now,
        token: u64,
        answer: Result<Frame, String>,
    ) -> Result<(), OtherClusterError> {
        let Some(seed) = self.pending.remove(&token) else { return Ok(()) };
        if let Ok(Frame::App(bytes)) = answer
            && let Ok(answer) = Answer::decode(&bytes)
        {
            let own = self.driver.status(now);
            if answer.status.nonce == own.nonce {
                self.own.get_or_insert(seed.clone());
            } else if let Some(cluster_id) = other_cluster(&answer.status, &own) {
                return Err(OtherClusterError { seed, cluster_id });
            }
        }
        self.checked.insert(seed);
        Ok(())
    }
}

/// The cluster of another node, unless that only joins the own one.
fn other_cluster(status: &Status, own: &Status) -> Option<String> {
    match (&status.phase, &own.phase) {
        // This cluster has one node, so nobody else can belong to it.
        (Some(Phase::Founded(theirs)), Some(Phase::Founded(_))) => Some(theirs.clone()),
        (Some(Phase::Joining(theirs)), Some(Phase::Founded(ours))) if theirs != ours => Some(theirs.clone()),
        _ => None,
    }
}
