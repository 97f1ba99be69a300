//! Joining an existing cluster: the node asks the seeds in turn until one confirms that the meta group has added
//! it, and with which number.
//!
//! Requests can be repeated. The cluster knows a node by the UUID of its directory, which is on disk before the
//! first request.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bytes::Bytes;
use prost::Message as _;

use super::FoundingRecord;
use super::record::write_join_identity;
use crate::link::{Frame, Incoming, Link};
use crate::shape::SealedPartitions;
use crate::{ClusterRecord, FORMAT, Identity, IdentityError, Member};

/// Version of the join messages.
const VERSION: u32 = 1;
/// Interval between two requests, in milliseconds.
const ASK_INTERVAL_MS: u64 = 500;
/// Interval between two messages for the operator, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 5_000;

/// Request of a node to join the cluster. Its protobuf tags differ from those of a founding question, so the two
/// cannot be confused.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JoinRequest {
    #[prost(uint32, tag = "20")]
    version: u32,
    /// UUID of the directory.
    #[prost(string, tag = "21")]
    pub uuid: String,
    /// Requested node number. 0 lets the cluster choose.
    #[prost(uint64, tag = "22")]
    pub node: u64,
    /// `HOST:PORT` of the node's cluster link.
    #[prost(string, tag = "23")]
    pub address: String,
    /// Set in each real request. A node of 0.7.0 first asks without it, and joins only if that is refused.
    #[prost(bool, tag = "24")]
    pub reads_replica_ids: bool,
}

/// Answer of a member to a [`JoinRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JoinAnswer {
    #[prost(uint32, tag = "20")]
    version: u32,
    /// The decision. `None` if a later version sent one that is unknown here.
    #[prost(oneof = "JoinOutcome", tags = "21, 22, 23")]
    pub outcome: Option<JoinOutcome>,
}

/// Decision about a join request.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum JoinOutcome {
    /// The cluster has added the node.
    #[prost(message, tag = "21")]
    Joined(JoinGrant),
    /// Not yet, with the reason. The node asks again.
    #[prost(string, tag = "22")]
    Wait(String),
    /// Never, with the reason.
    #[prost(string, tag = "23")]
    Refused(String),
}

/// Data of the cluster for a node that was added.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JoinGrant {
    /// UUID of the cluster.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Number of the new node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// Number of partitions.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Number of session groups.
    #[prost(uint32, tag = "4")]
    pub session_groups: u32,
    /// Replicas per group that the founding asked for.
    #[prost(uint32, tag = "5")]
    pub replicas: u32,
    /// All members, the new node included.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<Member>,
    /// Routing rules, sorted.
    #[prost(string, repeated, tag = "7")]
    pub routing_rules: Vec<String>,
    /// UUIDs of the cluster before each recovery, oldest first.
    #[prost(string, repeated, tag = "8")]
    pub former_cluster_ids: Vec<String>,
    /// The partitions that reshapes have sealed. `partitions` counts them too.
    #[prost(message, repeated, tag = "9")]
    pub sealed: Vec<SealedPartitions>,
}

/// Reasons why joining failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster has refused the node.
    #[error("cluster {cluster_id} refused this node: {reason}")]
    Refused {
        /// UUID of the cluster.
        cluster_id: String,
        /// Reason given by the cluster.
        reason: String,
    },
    /// The directory cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl JoinRequest {
    /// Creates the request of the node with directory `uuid` and link `address`, for number `node` if one is set.
    pub fn new(uuid: String, node: Option<u64>, address: String) -> Self {
        Self { version: VERSION, uuid, node: node.unwrap_or_default(), address, reads_replica_ids: true }
    }

    /// Encodes the message for the link.
    pub fn encode(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes a request. `None` if the bytes are not a request of this version.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let request = <Self as prost::Message>::decode(&**bytes).ok()?;
        let sound = request.version == VERSION && !request.uuid.is_empty() && !request.address.is_empty();
        sound.then_some(request)
    }
}

impl JoinAnswer {
    /// The decision in an encoded answer; `None` if it cannot be decoded.
    pub fn outcome_of(bytes: &Bytes) -> Option<JoinOutcome> {
        <Self as prost::Message>::decode(&**bytes).ok()?.outcome
    }

    /// Creates an answer of this version.
    pub fn new(outcome: JoinOutcome) -> Self {
        Self { version: VERSION, outcome: Some(outcome) }
    }

    /// Encodes the message for the link.
    pub fn encode(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// Client side of joining: asks the seeds until one admits this node.
pub struct JoinClient {
    cluster_id: String,
    request: JoinRequest,
    /// Node numbers to request after a refusal, lowest first.
    spare_numbers: BTreeSet<u64>,
    seeds: Vec<String>,
    dir: PathBuf,
    next: usize,
    /// Tokens of questions without an answer, and the token of the last question.
    unanswered: BTreeSet<u64>,
    last_token: Option<u64>,
    next_ask_ms: u64,
    next_report_ms: Option<u64>,
    /// Reason why the node has not joined yet, from the last answer.
    last_reason: String,
}

impl JoinClient {
    /// Prepares to ask `seeds`, beginning with `through`. Writes the UUID of the request to `dir`.
    ///
    /// # Errors
    /// [`JoinError::Identity`] if the directory cannot be written. The caller must stop the node.
    pub fn new(
        cluster_id: String,
        request: JoinRequest,
        seeds: Vec<String>,
        through: &str,
        dir: PathBuf,
    ) -> Result<Self, JoinError> {
        write_join_identity(&dir, &request.uuid)?;
        let next = seeds.iter().position(|seed| seed == through).unwrap_or_default();
        let last_reason = "no answer yet".to_owned();
        Ok(Self {
            cluster_id,
            request,
            spare_numbers: BTreeSet::new(),
            seeds,
            dir,
            next,
            unanswered: BTreeSet::new(),
            last_token: None,
            next_ask_ms: 0,
            next_report_ms: None,
            last_reason,
        })
    }

    /// Lets the node request the next higher of `numbers` whenever the cluster refuses one.
    #[must_use]
    pub fn with_spare_numbers(mut self, numbers: impl IntoIterator<Item = u64>) -> Self {
        self.spare_numbers = numbers.into_iter().filter(|number| *number > self.request.node).collect();
        self
    }

    /// Handles answers and sends the next request. To be called about ten times a second until it returns the
    /// record, which is on disk by then. `report` receives a line for the operator every few seconds.
    ///
    /// # Errors
    /// [`JoinError`] if the cluster refused the node or the directory cannot be written. The caller must stop the
    /// node.
    pub fn step(
        &mut self,
        link: &Link,
        now_ms: u64,
        report: &mut dyn FnMut(String),
    ) -> Result<Option<ClusterRecord>, JoinError> {
        let mut incoming = Vec::new();
        link.take(&mut incoming);
        for one in incoming {
            let Incoming::Answer { token, answer, .. } = one else { continue };
            if let Some(grant) = self.on_answer(token, answer)? {
                return self.write_identity(grant).map(Some);
            }
        }
        if now_ms >= self.next_ask_ms {
            self.next_ask_ms = now_ms + ASK_INTERVAL_MS;
            let seed = self.next_seed().to_owned();
            if link.is_asking(&seed) {
                self.skip_seed();
            } else {
                self.on_asked(link.ask(seed, Frame::App(self.request.encode())));
            }
        }
        let next_report_ms = *self.next_report_ms.get_or_insert(now_ms + REPORT_INTERVAL_MS);
        if now_ms >= next_report_ms {
            self.next_report_ms = Some(now_ms + REPORT_INTERVAL_MS);
            report(format!("joining cluster {}: {}", self.cluster_id, self.last_reason));
        }
        Ok(None)
    }

    /// The seed to ask next. Moves on if the last question has no answer yet, so that a frozen seed does not block
    /// joining.
    fn next_seed(&mut self) -> &str {
        if self.last_token.is_some_and(|last| self.unanswered.contains(&last)) {
            self.next += 1;
        }
        &self.seeds[self.next % self.seeds.len()]
    }

    /// Moves on from a seed that has not answered its last question yet.
    fn skip_seed(&mut self) {
        self.next += 1;
        self.last_token = None;
    }

    fn on_asked(&mut self, token: u64) {
        self.unanswered.insert(token);
        self.last_token = Some(token);
    }

    /// Handles an answer. A late one does not change which seed is next.
    fn on_answer(
        &mut self,
        token: u64,
        answer: Result<Frame, String>,
    ) -> Result<Option<JoinGrant>, JoinError> {
        if !self.unanswered.remove(&token) {
            return Ok(None);
        }
        let next = self.next;
        let joined = self.read_answer(answer)?;
        if self.last_token != Some(token) {
            self.next = next;
        }
        Ok(joined)
    }

    fn read_answer(&mut self, answer: Result<Frame, String>) -> Result<Option<JoinGrant>, JoinError> {
        let answer = match answer {
            Ok(Frame::App(bytes)) => {
                JoinAnswer::decode(bytes).ok().filter(|answer| answer.version == VERSION)
            }
            Ok(_) => None,
            Err(why) => {
                self.last_reason = why;
                self.next += 1;
                return Ok(None);
            }
        };
        match answer.and_then(|answer| answer.outcome) {
            Some(JoinOutcome::Joined(joined)) if joined.cluster_id == self.cluster_id => {
                return Ok(Some(joined));
            }
            Some(JoinOutcome::Refused(reason)) => {
                let Some(spare) = self.spare_numbers.pop_first() else {
                    return Err(JoinError::Refused { cluster_id: self.cluster_id.clone(), reason });
                };
                self.request.node = spare;
                self.last_reason = format!("asking for the spare node id {spare}");
                // A late refusal of the old number must not use up another one.
                self.unanswered.clear();
                self.next_ask_ms = 0;
            }
            // Ask another seed next: a drained node, for example, never serves again by itself.
            Some(JoinOutcome::Wait(why)) => {
                self.last_reason = why;
                self.next += 1;
            }
            Some(JoinOutcome::Joined(_)) | None => {
                "a seed sent an unexpected response".clone_into(&mut self.last_reason);
                self.next += 1;
            }
        }
        Ok(None)
    }

    /// Writes the identity file: the directory belongs to this cluster from now on.
    fn write_identity(&self, grant: JoinGrant) -> Result<ClusterRecord, JoinError> {
        let invalid = |what: &str| JoinError::Refused {
            cluster_id: self.cluster_id.clone(),
            reason: format!("its response has an invalid {what}"),
        };
        let narrow = |number: u32, what| u16::try_from(number).map_err(|_| invalid(what));
        let identity = Identity {
            format: FORMAT,
            cluster_id: grant.cluster_id,
            node_id: grant.node,
            node_uuid: self.request.uuid.clone(),
            partitions: narrow(grant.partitions, "number of partitions")?,
            session_groups: narrow(grant.session_groups, "number of session groups")?,
            routing_rules: grant.routing_rules,
            former_cluster_ids: grant.former_cluster_ids,
            lost_nodes: Vec::new(),
            sealed: grant.sealed,
        };
        if !grant.members.iter().any(|member| member.node == grant.node) {
            return Err(invalid("member list"));
        }
        let replicas = narrow(grant.replicas, "number of replicas")?;
        let cluster = ClusterRecord { identity, replicas, members: grant.members, joined: true };
        FoundingRecord::Cluster(cluster.clone()).write(&self.dir)?;
        Ok(cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::founding::{DirectoryState, Question};

    #[test]
    fn a_join_request_round_trips_and_is_no_founding_question() {
        let request = JoinRequest::new("u".to_owned(), None, "a:1".to_owned());
        let bytes = request.encode();
        assert_eq!(JoinRequest::decode(&bytes), Some(request));
        assert!(Question::decode(&bytes).is_err());
        assert_eq!(JoinRequest::decode(&Bytes::from_static(b"\xff\xff")), None);
    }

    #[test]
    fn the_next_seed_is_asked_after_one_that_cannot_admit_the_node() {
        let dir = tempfile::tempdir().expect("a folder");
        let request = JoinRequest::new("kelp".to_owned(), None, "a:9".to_owned());
        let seeds = ["a:1", "a:2", "a:3"].map(str::to_owned).to_vec();
        let dir = dir.path().join("data");
        let mut client = JoinClient::new("reef".to_owned(), request, seeds, "a:2", dir).expect("written");
        let answer = |outcome| Ok(Frame::App(JoinAnswer::new(outcome).encode()));
        assert_eq!(client.next, 1, "it begins with the given seed");
        let wait = client.read_answer(answer(JoinOutcome::Wait("drained".to_owned()))).expect("no refusal");
        assert_eq!((wait, client.next, client.last_reason.as_str()), (None, 2, "drained"));
        client.read_answer(Err("away".to_owned())).expect("no refusal");
        assert_eq!(client.next, 3);
        let no = client.read_answer(answer(JoinOutcome::Refused("taken".to_owned()))).expect_err("a refusal");
        assert!(no.to_string().contains("reef") && no.to_string().contains("taken"), "{no}");
    }

    #[test]
    fn every_seed_is_asked_in_turn_despite_silent_and_late_ones() {
        let dir = tempfile::tempdir().expect("a folder");
        let request = JoinRequest::new("kelp".to_owned(), None, "a:9".to_owned());
        let seeds = ["frozen", "drained", "late", "well"].map(str::to_owned).to_vec();
        let data = dir.path().join("data");
        let mut client =
            JoinClient::new("reef".to_owned(), request, seeds, "drained", data).expect("written");
        let wait = || Ok(Frame::App(JoinAnswer::new(JoinOutcome::Wait("wait".to_owned())).encode()));
        let (mut asked, mut late) = (Vec::new(), None);
        for token in 0..8 {
            asked.push(client.next_seed().to_owned());
            client.on_asked(token);
            if let Some(late) = late.take() {
                client.on_answer(late, wait()).expect("no refusal");
            }
            match asked.last().map(String::as_str) {
                Some("drained" | "well") => drop(client.on_answer(token, wait()).expect("no refusal")),
                Some("late") => late = Some(token),
                _ => {}
            }
        }
        assert_eq!(asked, ["drained", "late", "well", "frozen", "drained", "late", "well", "frozen"]);
        assert_eq!(client.unanswered, BTreeSet::from([3, 7]), "the frozen one has not answered");
    }

    #[test]
    fn each_refused_number_is_followed_by_one_spare_number_until_none_is_left() {
        let dir = tempfile::tempdir().expect("a folder");
        let request = JoinRequest::new("kelp".to_owned(), Some(2), "a:9".to_owned());
        let client = JoinClient::new(
            "reef".to_owned(),
            request,
            vec!["a:1".to_owned()],
            "a:1",
            dir.path().join("data"),
        );
        let mut client = client.expect("written").with_spare_numbers([202, 2, 102]);
        let refusal = || Ok(Frame::App(JoinAnswer::new(JoinOutcome::Refused("taken".to_owned())).encode()));
        for (token, spare) in [(0, 102), (2, 202)] {
            client.on_asked(token);
            client.on_asked(token + 1);
            client.on_answer(token, refusal()).expect("a spare number");
            client.on_answer(token + 1, refusal()).expect("a late answer");
            assert_eq!(client.request.node, spare);
        }
        client.on_asked(4);
        client.on_answer(4, refusal()).expect_err("no number is left");
    }

    #[test]
    fn a_restarted_node_asks_to_join_with_the_same_uuid() {
        let dir = tempfile::tempdir().expect("a folder");
        let dir = dir.path().join("data");
        write_join_identity(&dir, "kelp").expect("written");
        assert_eq!(
            DirectoryState::read(&dir).expect("read"),
            DirectoryState::Blank { uuid: "kelp".to_owned() }
        );
    }
}
