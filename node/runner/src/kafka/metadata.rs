//! The brokers of a Kafka cluster, and the leaders of the partitions that the producer writes to.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::failure::{Failure, FailureKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use tokio::time::Instant;

use super::errors::check_code;

/// Different topics of one producer, at most.
const TOPICS_MAX: usize = 1_000;
/// A topic without messages for this time no longer counts.
const IDLE_MAX: Duration = Duration::from_secs(3_600);
/// Metadata is read again after this time, to find new partitions.
const AGE_MAX: Duration = Duration::from_secs(300);
/// Time for Kafka to create a topic that a message has chosen. After it the message is refused.
pub(super) const CREATION_TIME: Duration = Duration::from_secs(5);

struct TopicLeaders {
    /// By partition; at least one.
    leaders: Vec<Option<BrokerId>>,
    read_at: Instant,
    /// Whether a request has failed since.
    is_expired: bool,
}

/// The producer's copy of the cluster's metadata.
#[derive(Default)]
pub(super) struct Metadata {
    /// Whether messages choose their topics.
    topic_varies: bool,
    brokers: BTreeMap<BrokerId, Server>,
    topics: HashMap<String, TopicLeaders>,
    /// Topics that Kafka does not know, and the time at which it first said so.
    unknown_since: HashMap<String, Instant>,
}

impl Metadata {
    pub(super) fn new(topic_varies: bool) -> Self {
        Self { topic_varies, ..Self::default() }
    }

    pub(super) fn servers(&self) -> Vec<Server> {
        self.brokers.values().cloned().collect()
    }

    /// The request for those of the topics whose leaders are missing or old. `None`: there are none.
    pub(super) fn request<'a>(
        &self,
        topics: impl Iterator<Item = &'a String>,
    ) -> Result<Option<MetadataRequest>, Failure> {
        let read_at =
            |name: &str| self.topics.get(name).filter(|topic| !topic.is_expired).map(|topic| topic.read_at);
        let wanted: Vec<_> =
            topics.filter(|name| read_at(name).is_none_or(|at| at.elapsed() > AGE_MAX)).collect();
        if self.topics.len() + wanted.iter().filter(|name| !self.topics.contains_key(**name)).count()
            > TOPICS_MAX
        {
            return Err(Failure::refused(format!(
                "an integration writes to {TOPICS_MAX} Kafka topics at most"
            )));
        }
        Ok((!wanted.is_empty()).then(|| metadata_request(wanted)))
    }

    /// Takes the answer to a request. Fails if one of its topics cannot be used.
    pub(super) fn update(
        &mut self,
        request: &MetadataRequest,
        answer: &MetadataResponse,
    ) -> Result<(), Failure> {
        let brokers = answer.brokers.iter().filter_map(|broker| {
            let host = broker.host.trim_matches(['[', ']']);
            let is_name = host.len() <= 255 && host.bytes().all(|byte| byte.is_ascii_graphic());
            let server = Server { host: host.to_owned(), port: broker.port.try_into().ok()? };
            is_name.then_some((broker.node_id, server))
        });
        self.brokers = brokers.collect();
        let answers: HashMap<_, _> = answer.topics.iter().map(|topic| (topic.name.as_ref(), topic)).collect();
        let mut result = Ok(());
        for name in request.topics.iter().flatten().flat_map(|topic| &topic.name) {
            let topic = answers.get(&Some(name)).ok_or_else(|| no_partitions(name));
            result = result.and(topic.and_then(|topic| self.update_topic(name, topic)));
        }
        result
    }

    fn update_topic(&mut self, name: &str, topic: &MetadataResponseTopic) -> Result<(), Failure> {
        if let Err(failure) = check_code(topic.error_code, format_args!("the topic {name}")) {
            let kind = match ResponseError::try_from_code(topic.error_code) {
                Some(ResponseError::UnknownTopicOrPartition) => self.note_unknown_topic(name),
                Some(ResponseError::InvalidTopicException) if self.topic_varies => {
                    // Each such name is the fault of its own message.
                    return Err(Failure { kind: FailureKind::Refused, code: None, ..failure });
                }
                // Only the messages for this topic wait.
                _ if self.topic_varies && !self.topics.contains_key(name) => FailureKind::Unclear,
                _ => self.confined(failure.kind),
            };
            return Err(Failure { kind, ..failure });
        }
        if topic.partitions.is_empty() {
            return Err(no_partitions(name));
        }
        let mut leaders = vec![None; topic.partitions.len()];
        for partition in &topic.partitions {
            if let Some(leader) = leaders.get_mut(partition.partition_index as usize) {
                *leader = Some(partition.leader_id);
            }
        }
        self.unknown_since.remove(name);
        self.topics
            .insert(name.to_owned(), TopicLeaders { leaders, read_at: Instant::now(), is_expired: false });
        Ok(())
    }

    /// Returns the class of the failure. A publisher that names a topic that does not exist must not stop all others.
    fn note_unknown_topic(&mut self, name: &str) -> FailureKind {
        if !self.topic_varies || self.topics.contains_key(name) {
            return self.confined(FailureKind::Misconfigured);
        }
        if self.unknown_since.len() > 100 * TOPICS_MAX {
            self.unknown_since.clear();
        }
        let since = self.unknown_since.entry(name.to_owned()).or_insert_with(Instant::now);
        if since.elapsed() < CREATION_TIME { FailureKind::Unclear } else { FailureKind::Refused }
    }

    /// The class of a failure of one topic. If messages choose their topics, it holds back no other.
    pub(super) fn confined(&self, kind: FailureKind) -> FailureKind {
        if self.topic_varies && kind == FailureKind::Misconfigured { FailureKind::Unclear } else { kind }
    }

    /// Forgets idle topics if there is no room for another one, and returns their names.
    pub(super) fn make_room(&mut self) -> Vec<String> {
        if self.topics.len() < TOPICS_MAX {
            return Vec::new();
        }
        let now = Instant::now();
        self.topics.extract_if(|_, topic| now - topic.read_at > IDLE_MAX).map(|(name, _)| name).collect()
    }

    /// Marks all leaders as old.
    pub(super) fn expire(&mut self) {
        self.topics.values_mut().for_each(|topic| topic.is_expired = true);
    }

    /// The number of partitions of a topic; at least one.
    pub(super) fn partition_count(&self, topic: &str) -> Result<usize, Failure> {
        self.topics.get(topic).map(|topic| topic.leaders.len()).ok_or_else(|| no_partitions(topic))
    }

    pub(super) fn leader(&self, topic: &str, partition: i32) -> Result<&Server, Failure> {
        let id = self.topics.get(topic).and_then(|topic| *topic.leaders.get(partition as usize)?);
        let missing =
            || without_leader(format!("partition {partition} of the Kafka topic {topic} has no leader"));
        id.and_then(|id| self.brokers.get(&id)).ok_or_else(missing)
    }
}

/// The request for these topics. Kafka creates missing ones if it is set to.
pub(super) fn metadata_request<'a>(topics: impl IntoIterator<Item = &'a String>) -> MetadataRequest {
    let topic =
        |name: &String| MetadataRequestTopic::default().with_name(Some(TopicName(name.clone().into())));
    MetadataRequest::default()
        .with_topics(Some(topics.into_iter().map(topic).collect()))
        .with_allow_auto_topic_creation(true)
}

fn no_partitions(topic: &str) -> Failure {
    without_leader(format!("Kafka reports no partitions for the topic {topic}"))
}

/// A topic that Kafka has just created is in this state for a moment.
fn without_leader(reason: String) -> Failure {
    Failure { code: Some("no Kafka leader".to_owned()), ..Failure::unavailable(reason) }
}
