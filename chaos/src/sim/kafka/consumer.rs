//! A member of a consumer group. It speaks through the crate `kafka-protocol`, so the listener is not its own witness.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest,
    JoinGroupResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
    RequestHeader, SyncGroupRequest, SyncGroupResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use kafka_protocol::records::RecordBatchDecoder;
use tokio::sync::oneshot::{Receiver, Sender, channel};

use super::checker::{Checker, Commit, Records};

pub(super) const VIEW: &str = "view";
const SESSION_MS: i32 = 6_000;
const PAUSE_MICROS: u64 = 200_000;

/// A request, and the place for the channel of its answer.
pub(super) type Outgoing = (Vec<u8>, Sender<Receiver<Vec<u8>>>);

/// What the consumers share with the simulation, which polls them without wakers.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) now: Cell<u64>,
    pub(super) requests: RefCell<Vec<Outgoing>>,
    pub(super) checker: RefCell<Checker>,
}

pub(super) struct Consumer<'a> {
    shared: &'a Shared,
    group: &'static str,
    member_id: StrBytes,
    generation: i32,
    /// Number of partitions when it joined.
    known_partitions: usize,
    positions: BTreeMap<i32, u64>,
    /// The offsets behind its last records. As many clients do, it commits no marker.
    uncommitted: BTreeMap<i32, u64>,
}

fn view() -> TopicName {
    TopicName(VIEW.into())
}

impl<'a> Consumer<'a> {
    pub(super) fn new(shared: &'a Shared, group: &'static str) -> Self {
        Self {
            shared,
            group,
            member_id: StrBytes::new(),
            generation: -1,
            known_partitions: 0,
            positions: BTreeMap::new(),
            uncommitted: BTreeMap::new(),
        }
    }

    fn group_id(&self) -> GroupId {
        GroupId(self.group.into())
    }

    async fn pause(&self) {
        let until = self.shared.now.get() + PAUSE_MICROS;
        poll_fn(|_| if self.shared.now.get() < until { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    /// Asks any node. `None`: the connection has ended.
    async fn call<R: Decodable>(&self, key: ApiKey, version: i16, request: impl Encodable) -> Option<R> {
        let (mut frame, (sent, answer)) = (Vec::new(), channel());
        let header =
            RequestHeader::default().with_request_api_key(key as i16).with_request_api_version(version);
        header
            .encode(&mut frame, 1)
            .and_then(|()| request.encode(&mut frame, version))
            .expect("the version has these fields");
        self.shared.requests.borrow_mut().push((frame, sent));
        let mut body = Bytes::from(answer.await.ok()?.await.ok()?).slice(8..);
        Some(
            R::decode(&mut body, version).ok().filter(|_| body.is_empty()).expect("an answer has its layout"),
        )
    }

    /// Commits the start of the first partition only. From then on the group must lose nothing in any partition.
    pub(super) async fn register(self) {
        while self.commit(-1, &[(0, 0)].into()).await != Some(0) {
            self.pause().await;
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            if self.join().await.is_some() && self.fetch_offsets().await.is_some() {
                self.consume().await;
            }
            self.pause().await;
        }
    }

    async fn join(&mut self) -> Option<()> {
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.member_id.clone())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(SESSION_MS)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("roundrobin".into())]);
        let joined = self.call::<JoinGroupResponse>(ApiKey::JoinGroup, 5, request).await?;
        self.member_id = if joined.error_code == ResponseError::UnknownMemberId.code() {
            StrBytes::new()
        } else {
            joined.member_id
        };
        self.generation = (joined.error_code == 0).then_some(joined.generation_id)?;
        self.known_partitions = self.shared.checker.borrow().logs.len();
        let partitions = self.known_partitions as u8;
        let assignments = (0..).zip(&joined.members).map(|(first, member)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment((first..partitions).step_by(joined.members.len()).collect())
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.member_id.clone())
            .with_generation_id(self.generation)
            .with_assignments(assignments.collect());
        let synced = self
            .call::<SyncGroupResponse>(ApiKey::SyncGroup, 3, request)
            .await
            .filter(|synced| synced.error_code == 0)?;
        self.positions = synced.assignment.iter().map(|partition| ((*partition).into(), 0)).collect();
        self.uncommitted.clear();
        if self.commit(self.generation - 1, &[(0, 0)].into()).await == Some(0) {
            self.shared
                .checker
                .borrow_mut()
                .failures
                .push(format!("a commit of an old generation counts in {}", self.group));
        }
        Some(())
    }

    async fn fetch_offsets(&mut self) -> Option<()> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(view())
            .with_partition_indexes(self.positions.keys().copied().collect());
        let (asked_at, request) = (
            self.shared.now.get(),
            OffsetFetchRequest::default().with_group_id(self.group_id()).with_topics(Some(vec![topic])),
        );
        for found in &self
            .call::<OffsetFetchResponse>(ApiKey::OffsetFetch, 5, request)
            .await
            .filter(|answer| answer.error_code == 0)?
            .topics[0]
            .partitions
        {
            let offset = found.committed_offset.try_into().ok();
            self.shared.checker.borrow_mut().check_offset(
                (self.group, found.partition_index),
                offset,
                asked_at,
            );
            self.positions.insert(found.partition_index, offset.unwrap_or(0));
        }
        Some(())
    }

    /// Reads until the next rebalance.
    async fn consume(&mut self) {
        let ends = [
            ResponseError::RebalanceInProgress,
            ResponseError::IllegalGeneration,
            ResponseError::UnknownMemberId,
        ]
        .map(|error| error.code());
        let shared = self.shared;
        let partitions = || shared.checker.borrow().logs.len();
        // A consumer joins again when it finds more partitions.
        while partitions() == self.known_partitions {
            // The second fetch may meet a replica that is behind the first.
            if self.fetch().await.and(self.fetch().await).is_none() {
                self.pause().await;
            }
            if !self.uncommitted.is_empty()
                && self.commit(self.generation, &self.uncommitted).await == Some(0)
            {
                self.uncommitted.clear();
            }
            let request = HeartbeatRequest::default()
                .with_group_id(self.group_id())
                .with_member_id(self.member_id.clone())
                .with_generation_id(self.generation);
            if self
                .call::<HeartbeatResponse>(ApiKey::Heartbeat, 3, request)
                .await
                .is_some_and(|answer| ends.contains(&answer.error_code))
            {
                return;
            }
        }
    }

    async fn fetch(&mut self) -> Option<()> {
        let bytes_max = [1, 700, 1 << 20][self.shared.now.get() as usize % 3];
        let partitions = self.positions.iter().map(|(partition, offset)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(offset.cast_signed())
                .with_partition_max_bytes(bytes_max)
        });
        let topics = vec![FetchTopic::default().with_topic(view()).with_partitions(partitions.collect())];
        let mut answer = self
            .call::<FetchResponse>(
                ApiKey::Fetch,
                11,
                FetchRequest::default().with_max_wait_ms(400).with_min_bytes(1).with_topics(topics),
            )
            .await?;
        let mut checker = self.shared.checker.borrow_mut();
        for found in answer.responses.pop()?.partitions {
            let (partition, mut got) = (found.partition_index, Records::new());
            let position = self.positions.get_mut(&partition)?;
            let from = *position;
            if found.error_code == ResponseError::OffsetOutOfRange.code() {
                checker.failures.push(format!("a position is reset: {from} of partition {partition}"));
            }
            let batches = RecordBatchDecoder::decode_all(&mut found.records?).expect("batches are whole");
            for record in batches.into_iter().flat_map(|batch| batch.records) {
                *position = record.offset.cast_unsigned() + 1;
                if !record.control {
                    got.insert(
                        *position - 1,
                        (record.key.unwrap_or_default(), record.value.unwrap_or_default()),
                    );
                    self.uncommitted.insert(partition, *position);
                }
            }
            checker.check_fetch(partition, from..*position, &got);
        }
        Some(())
    }

    /// Returns the error code.
    async fn commit(&self, generation: i32, offsets: &BTreeMap<i32, u64>) -> Option<i16> {
        let (Shared { checker, now, .. }, mut noted, mut partitions) = (self.shared, Vec::new(), Vec::new());
        for (&partition, &offset) in offsets {
            partitions.push(
                OffsetCommitRequestPartition::default()
                    .with_partition_index(partition)
                    .with_committed_offset(offset.cast_signed()),
            );
            if generation == self.generation {
                let mut checker = checker.borrow_mut();
                let commits = checker.commits.entry((self.group, partition)).or_default();
                noted.push((partition, commits.len()));
                commits.push(Commit { offset, generation, sent_at: now.get(), acknowledged_at: None });
            }
        }
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.member_id.clone())
            .with_generation_id_or_member_epoch(generation)
            .with_topics(vec![
                OffsetCommitRequestTopic::default().with_name(view()).with_partitions(partitions),
            ]);
        let error = self.call::<OffsetCommitResponse>(ApiKey::OffsetCommit, 7, request).await?.topics[0]
            .partitions[0]
            .error_code;
        for (partition, at) in noted.into_iter().filter(|_| error == 0) {
            checker.borrow_mut().commits.get_mut(&(self.group, partition))?[at].acknowledged_at =
                Some(now.get());
        }
        Some(error)
    }
}
