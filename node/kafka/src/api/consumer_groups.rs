//! The requests of group members and admin clients, between the wire and a coordinator.

use std::collections::BTreeSet;

use holdfast_node_access::RefusalCode;
use holdfast_node_api::kafka::ConsumerGroupState;
use holdfast_node_channel::kafka::GroupChange;
use holdfast_node_state::session::consumer_groups::Generation;
use prost::Message;

use super::broker::Broker;
use super::budget::ANSWER_BYTES_MAX;
use crate::clients::Client;
use crate::groups::{Answer, Commits, Joined, Question, metadata};
use crate::wire::{CommittedOffset, Encoder, ErrorCode, GroupRequest, JoinRequest, MemberId, Topics};

const METADATA_BYTES_MAX: usize = 256;

/// A client and the group that it asks about.
#[derive(Clone, Copy)]
pub(super) struct GroupClient<'a> {
    pub(super) broker: &'a Broker,
    pub(super) client: &'a Client,
    pub(super) id: &'a str,
}

impl GroupClient<'_> {
    async fn ask(self, question: Question) -> Result<Answer, ErrorCode> {
        let only_reads = matches!(question, Question::Offsets | Question::Describe);
        let is_member = !only_reads && !matches!(question, Question::Change(_));
        let answer = self.broker.groups.ask(self.id, self.client.caller(only_reads)?, question).await;
        match answer {
            Err(ErrorCode::GroupIdNotFound) if is_member => return Err(ErrorCode::UnknownMemberId),
            Err(ErrorCode::GroupAuthorizationFailed) => self.client.report(
                RefusalCode::KafkaGroup.about("group", self.id),
                format!("the group {} belongs to another user (holdfast group release)", self.id),
            ),
            Err(ErrorCode::PolicyViolation) => self.client.report(
                RefusalCode::KafkaGroup,
                "a user may have at most 100 groups, and a cluster 1,000 (holdfast group remove)",
            ),
            _ => {}
        }
        // Its rights may have changed during the wait.
        self.client.caller(only_reads).and(answer)
    }

    pub(super) async fn answer(self, request: GroupRequest, out: &mut Encoder) {
        match request {
            GroupRequest::Join(request) => self.join(request, out).await,
            GroupRequest::Sync(from, assignments) => {
                out.since(1).no_throttle();
                match self.ask(Question::Sync(from, assignments)).await {
                    Ok(Answer::Assignment(bytes)) => out.error(None).bytes(&bytes),
                    other => out.error(other.err()).bytes(&[]),
                };
            }
            GroupRequest::Heartbeat(from) => {
                out.since(1).no_throttle().error(self.ask(Question::Heartbeat(from)).await.err());
            }
            GroupRequest::Leave(members) => self.leave(members, out).await,
            GroupRequest::OffsetCommit(from, topics) => self.commit(from, topics, out).await,
            GroupRequest::OffsetFetch(topics) => self.fetch_offsets(topics, out).await,
        }
    }

    async fn join(self, mut request: JoinRequest, out: &mut Encoder) {
        let member = &mut request.member;
        (member.client_id, member.address) =
            (self.client.id().to_string(), self.client.address.get().to_string());
        let claimed = member.id.clone();
        let (error, member_id, generation) = match self.ask(Question::Join(request)).await {
            Ok(Answer::Joined(Joined { member_id, generation })) => {
                (generation.is_none().then_some(ErrorCode::MemberIdRequired), member_id, generation)
            }
            other => (other.err(), claimed, None),
        };
        let Generation { number, protocol, leader, members, .. } =
            generation.unwrap_or(Generation { number: -1, ..Generation::default() });
        out.since(2)
            .no_throttle()
            .error(error)
            .i32(number)
            .string(&protocol)
            .string(&leader)
            .string(&member_id);
        out.array(members, |out, member| {
            out.string(&member.id)
                .since(5)
                .nullable_string(member.instance.as_deref())
                .bytes(metadata(&member, &protocol).unwrap_or_default())
        });
    }

    async fn leave(self, members: Vec<MemberId>, out: &mut Encoder) {
        let (error, errors) = match self.ask(Question::Leave(members.clone())).await {
            Ok(Answer::Left(errors)) => (None, errors),
            other => (other.err(), Vec::new()),
        };
        out.since(1).no_throttle();
        if out.version < 3 {
            out.error(error.or(errors.into_iter().flatten().next()));
        } else {
            out.error(error).array(members.into_iter().zip(errors), |out, (member, error)| {
                out.string(&member.id).nullable_string(member.instance.as_deref()).error(error)
            });
        }
    }

    async fn commit(self, from: MemberId, topics: Topics<CommittedOffset>, out: &mut Encoder) {
        let (mut commits, mut errors) = (Commits::new(), Topics::new());
        for (name, partitions) in topics {
            let view = self.client.view(&name).map(|view| view.created);
            let mut add = |number, commit: CommittedOffset| {
                let (created, partition) =
                    (view?, self.broker.context.partition(number).ok_or(ErrorCode::UnknownTopicOrPartition)?);
                if commit.metadata.len() > METADATA_BYTES_MAX {
                    return Err(ErrorCode::OffsetMetadataTooLarge);
                }
                let of_view = commits.entry(name.clone()).or_default();
                of_view.created = created;
                of_view.partitions.insert(partition.get(), commit);
                Ok(())
            };
            let refused =
                partitions.into_iter().map(|(number, commit)| (number, add(number, commit).err())).collect();
            errors.insert(name, refused);
        }
        let of_group =
            if commits.is_empty() { None } else { self.ask(Question::Commit(from, commits)).await.err() };
        out.since(3).no_throttle().topics(errors, |out, error| out.error(error.or(of_group)));
    }

    async fn fetch_offsets(self, wanted: Option<Topics<()>>, out: &mut Encoder) {
        let (mut error, mut commits) = match self.ask(Question::Offsets).await {
            Ok(Answer::Offsets(commits)) => (None, commits),
            other => (other.err(), Commits::new()),
        };
        let (context, reads_all) =
            (&self.broker.context, self.client.caller(true).is_ok_and(|caller| caller.reads_all_groups));
        if commits.values().any(|commits| commits.created > context.views_version.get()) {
            // This node has not heard of the view yet. With "no offset" the client would reset its position.
            error = Some(ErrorCode::CoordinatorNotAvailable);
        }
        let refusal = |name: &str| {
            self.client
                .view(name)
                .err()
                .filter(|error| !reads_all && *error == ErrorCode::TopicAuthorizationFailed)
        };
        commits.retain(|name, commits| {
            refusal(name).is_none() && context.view(name).is_some_and(|view| view.created == commits.created)
        });
        let all = || {
            commits
                .iter()
                .map(|(name, commits)| {
                    (name.clone(), commits.partitions.keys().map(|number| ((*number).into(), ())).collect())
                })
                .collect()
        };
        out.since(3).no_throttle().array(wanted.unwrap_or_else(all), |out, (name, partitions)| {
            let error = error.or_else(|| refusal(&name));
            out.string(&name).array(partitions.into_keys(), |out, number| {
                let found =
                    commits.get(&name).and_then(|commits| commits.partitions.get(&number.try_into().ok()?));
                let CommittedOffset { offset, metadata } = found.cloned().unwrap_or_default();
                out.i32(number).offset(offset).since(5).no_epoch().string(&metadata).error(error)
            })
        });
        out.since(2).error(error);
    }
}

/// A client asks all nodes, so each lists the groups for which it would be named as the coordinator.
pub(super) async fn list_groups(broker: &Broker, client: &Client, out: &mut Encoder) {
    let (config, endpoints) = (&broker.context.config, broker.endpoints(client));
    let own =
        config.route.all_session_groups().filter(|group| broker.node_for(*group, &endpoints) == config.node);
    let groups = match client.caller(true) {
        Ok(caller) => broker.groups.list(own.collect(), &caller, false).await,
        Err(_) => Ok(Vec::new()),
    };
    out.since(1).no_throttle().error(groups.is_err().then_some(ErrorCode::CoordinatorNotAvailable));
    out.array(groups.unwrap_or_default(), |out, group| out.string(&group.id).string(&group.protocol_type));
}

pub(super) async fn describe_groups(
    broker: &Broker,
    client: &Client,
    ids: BTreeSet<String>,
    out: &mut Encoder,
) {
    out.since(1).no_throttle().i32(ids.len() as i32);
    let mut bytes = 0;
    for id in &ids {
        // The client asks again for the groups that find no room.
        let answer = if bytes > broker.memory.room().min(ANSWER_BYTES_MAX) {
            Err(ErrorCode::CoordinatorNotAvailable)
        } else {
            GroupClient { broker, client, id }.ask(Question::Describe).await
        };
        let (error, state, generation) = match answer {
            Ok(Answer::Description(state, generation)) => (None, state_name(state), generation),
            other => (
                other.err().filter(|error| *error != ErrorCode::GroupIdNotFound),
                "Dead",
                Generation::default(),
            ),
        };
        bytes += generation.encoded_len() as u64;
        out.error(error)
            .string(id)
            .string(state)
            .string(&generation.protocol_type)
            .string(&generation.protocol);
        out.array(generation.members, |out, member| {
            out.string(&member.id)
                .since(4)
                .nullable_string(member.instance.as_deref())
                .string(&member.client_id)
                .string(&format!("/{}", member.address));
            out.bytes(metadata(&member, &generation.protocol).unwrap_or_default()).bytes(&member.assignment)
        });
        out.since(3).no_operations();
    }
}

fn state_name(state: ConsumerGroupState) -> &'static str {
    match state {
        ConsumerGroupState::Empty => "Empty",
        ConsumerGroupState::PreparingRebalance => "PreparingRebalance",
        ConsumerGroupState::CompletingRebalance => "CompletingRebalance",
        ConsumerGroupState::Stable => "Stable",
    }
}

pub(super) async fn delete_groups(
    broker: &Broker,
    client: &Client,
    ids: BTreeSet<String>,
    out: &mut Encoder,
) {
    out.no_throttle().i32(ids.len() as i32);
    for id in &ids {
        out.string(id)
            .error(GroupClient { broker, client, id }.ask(Question::Change(GroupChange::Delete)).await.err());
    }
}
