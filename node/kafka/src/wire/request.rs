//! The requests that a listener takes. Comments name the fields that it passes over.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use holdfast_node_state::session::consumer_groups::{MemberRow, Protocol};
use serde::{Deserialize, Serialize};

use super::decoder::{Decoder, Malformed, Topics};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const JOIN_GROUP: i16 = 11;
const HEARTBEAT: i16 = 12;
const LEAVE_GROUP: i16 = 13;
const SYNC_GROUP: i16 = 14;
const DESCRIBE_GROUPS: i16 = 15;
const LIST_GROUPS: i16 = 16;
const SASL_HANDSHAKE: i16 = 17;
const API_VERSIONS: i16 = 18;
const INIT_PRODUCER_ID: i16 = 22;
const DESCRIBE_CONFIGS: i16 = 32;
const SASL_AUTHENTICATE: i16 = 36;
const DELETE_GROUPS: i16 = 42;

/// API keys and their versions. Without Produce, librdkafka does not use record format 2.
pub(crate) const VERSIONS: [(i16, RangeInclusive<i16>); 19] = [
    (PRODUCE, 3..=8),
    (FETCH, 4..=11),
    (LIST_OFFSETS, 1..=5),
    (METADATA, 0..=8),
    (OFFSET_COMMIT, 2..=7),
    (OFFSET_FETCH, 1..=5),
    (FIND_COORDINATOR, 0..=2),
    (JOIN_GROUP, 0..=5),
    (HEARTBEAT, 0..=3),
    (LEAVE_GROUP, 0..=3),
    (SYNC_GROUP, 0..=3),
    (DESCRIBE_GROUPS, 0..=4),
    (LIST_GROUPS, 0..=2),
    (SASL_HANDSHAKE, 0..=1),
    (API_VERSIONS, 0..=3),
    (INIT_PRODUCER_ID, 0..=1),
    (DESCRIBE_CONFIGS, 1..=3),
    (SASL_AUTHENTICATE, 0..=1),
    (DELETE_GROUPS, 0..=1),
];
/// Groups that one request may name.
const GROUPS_MAX: usize = 1_000;

pub(crate) struct Header {
    pub(crate) version: i16,
    pub(crate) correlation: i32,
    pub(crate) client_id: String,
}

pub(crate) enum Request {
    ApiVersions,
    SaslHandshake(String),
    SaslAuthenticate(Vec<u8>),
    /// `None`: all topics.
    Metadata(Option<BTreeSet<String>>),
    /// `None`: of a transaction.
    FindCoordinator(Option<String>),
    /// The keys of each type and name. `None`: all.
    DescribeConfigs(BTreeMap<(i8, String), Option<Vec<String>>>),
    InitProducerId {
        is_transactional: bool,
    },
    Produce {
        acks: i16,
        topics: Topics<()>,
    },
    Fetch(FetchRequest),
    ListOffsets(Topics<i64>),
    ListGroups,
    DescribeGroups(BTreeSet<String>),
    DeleteGroups(BTreeSet<String>),
    Group(String, GroupRequest),
}

/// A request about one group.
pub(crate) enum GroupRequest {
    Join(JoinRequest),
    Sync(MemberId, BTreeMap<String, Vec<u8>>),
    Heartbeat(MemberId),
    Leave(Vec<MemberId>),
    OffsetCommit(MemberId, Topics<CommittedOffset>),
    /// `None`: all topics.
    OffsetFetch(Option<Topics<()>>),
}

pub(crate) struct FetchRequest {
    pub(crate) wait_ms: u64,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: u64,
    /// Offset and limit of bytes.
    pub(crate) topics: Topics<(i64, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) member: MemberRow,
    pub(crate) protocol_type: String,
    /// Whether the client can ask again with the id that it is given (KIP-394).
    pub(crate) takes_id_first: bool,
}

/// Who a client claims to be in its group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberId {
    /// Below 0: it has none.
    pub(crate) generation: i32,
    pub(crate) id: String,
    pub(crate) instance: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CommittedOffset {
    pub(crate) offset: Option<u64>,
    pub(crate) metadata: String,
}

/// Decodes a request without its length.
pub(crate) fn decode(frame: &[u8]) -> Result<(Header, Request), Malformed> {
    let input = &mut Decoder::new(frame);
    let (key, version) = (input.i16()?, input.i16()?);
    let header = Header {
        version,
        correlation: input.i32()?,
        client_id: input.nullable_string()?.unwrap_or_default(),
    };
    input.version = version;
    // Its body has only the name of the software, and each version gets an answer.
    if key == API_VERSIONS {
        return Ok((header, Request::ApiVersions));
    }
    match VERSIONS.iter().find(|(known, _)| *known == key) {
        Some((_, versions)) if versions.contains(&version) => Ok((header, body(key, input)?)),
        Some(_) => Err(Malformed::Version { key, version }),
        None => Err(Malformed::Unsupported { key, version }),
    }
}

fn body(key: i16, input: &mut Decoder<'_>) -> Result<Request, Malformed> {
    Ok(match key {
        SASL_HANDSHAKE => Request::SaslHandshake(input.string()?),
        SASL_AUTHENTICATE => Request::SaslAuthenticate(input.bytes()?),
        METADATA => {
            let topics: Option<BTreeSet<_>> = input.nullable_array(Decoder::string)?;
            input.skip_since(4, 1)?; // allow_auto_topic_creation
            input.skip_since(8, 2)?; // include_authorized_operations
            Request::Metadata(topics.filter(|topics| input.version > 0 || !topics.is_empty()))
        }
        FIND_COORDINATOR => {
            let name = input.string()?;
            Request::FindCoordinator((input.since(1, Decoder::i8)? == 0).then_some(name))
        }
        DESCRIBE_CONFIGS => {
            let resources = input.array(|input| {
                Ok(((input.i8()?, input.string()?), input.nullable_array(Decoder::string)?))
            })?;
            input.take(1)?; // include_synonyms
            input.skip_since(3, 1)?; // include_documentation
            Request::DescribeConfigs(resources)
        }
        INIT_PRODUCER_ID => {
            let is_transactional = input.nullable_string()?.is_some_and(|id| !id.is_empty());
            input.take(4)?; // transaction_timeout_ms
            Request::InitProducerId { is_transactional }
        }
        PRODUCE => {
            let (_transaction, acks, _timeout) = (input.nullable_string()?, input.i16()?, input.i32()?);
            Request::Produce { acks, topics: input.topics(|input| input.bytes().map(drop))? }
        }
        FETCH => Request::Fetch(fetch(input)?),
        LIST_OFFSETS => {
            input.take(4)?; // replica_id
            input.skip_since(2, 1)?; // isolation_level
            Request::ListOffsets(input.topics(|input| {
                input.skip_since(4, 4)?; // current_leader_epoch
                input.i64()
            })?)
        }
        LIST_GROUPS => Request::ListGroups,
        DESCRIBE_GROUPS => {
            let groups = group_ids(input)?;
            input.skip_since(3, 1)?; // include_authorized_operations
            Request::DescribeGroups(groups)
        }
        DELETE_GROUPS => Request::DeleteGroups(group_ids(input)?),
        _ => Request::Group(input.string()?, group_request(key, input)?),
    })
}

fn group_ids(input: &mut Decoder<'_>) -> Result<BTreeSet<String>, Malformed> {
    let ids: BTreeSet<_> = input.array(Decoder::string)?;
    if ids.len() > GROUPS_MAX { Err(Malformed::TooMany) } else { Ok(ids) }
}

fn fetch(input: &mut Decoder<'_>) -> Result<FetchRequest, Malformed> {
    input.take(4)?; // replica_id
    let (wait_ms, bytes_min, bytes_max) = (input.amount()?, input.amount()?, input.amount()?);
    input.take(1)?; // isolation_level
    input.skip_since(7, 8)?; // session_id, session_epoch
    let topics = input.topics(|input| {
        input.skip_since(9, 4)?; // current_leader_epoch
        let offset = input.i64()?;
        input.skip_since(5, 8)?; // log_start_offset
        Ok((offset, input.amount()?))
    })?;
    input.since(7, |input| input.topics(|_| Ok(())))?; // forgotten_topics_data
    input.since(11, Decoder::nullable_string)?; // rack_id
    Ok(FetchRequest { wait_ms, bytes_min, bytes_max, topics })
}

fn member_id(input: &mut Decoder<'_>, instance_since: i16) -> Result<MemberId, Malformed> {
    let generation = input.i32()?;
    Ok(MemberId { generation, ..member_names(input, instance_since)? })
}

fn member_names(input: &mut Decoder<'_>, instance_since: i16) -> Result<MemberId, Malformed> {
    let id = input.nullable_string()?.unwrap_or_default();
    let instance = input.since(instance_since, Decoder::nullable_string)?.filter(|name| !name.is_empty());
    Ok(MemberId { generation: -1, id, instance })
}

fn group_request(key: i16, input: &mut Decoder<'_>) -> Result<GroupRequest, Malformed> {
    Ok(match key {
        JOIN_GROUP => {
            let session_timeout = input.amount()?;
            let rebalance_timeout = if input.version > 0 { input.amount()? } else { session_timeout };
            let (MemberId { id, instance, .. }, protocol_type) = (member_names(input, 5)?, input.string()?);
            let protocols =
                input.array(|input| Ok(Protocol { name: input.string()?, metadata: input.bytes()? }))?;
            let member = MemberRow {
                id,
                instance,
                session_timeout,
                rebalance_timeout,
                protocols,
                ..MemberRow::default()
            };
            GroupRequest::Join(JoinRequest { member, protocol_type, takes_id_first: input.version >= 4 })
        }
        SYNC_GROUP => GroupRequest::Sync(
            member_id(input, 3)?,
            input.array(|input| Ok((input.string()?, input.bytes()?)))?,
        ),
        HEARTBEAT => GroupRequest::Heartbeat(member_id(input, 3)?),
        LEAVE_GROUP if input.version < 3 => GroupRequest::Leave(vec![member_names(input, 3)?]),
        LEAVE_GROUP => GroupRequest::Leave(input.array(|input| member_names(input, 3))?),
        OFFSET_COMMIT => {
            let member = member_id(input, 7)?;
            input.take(if input.version <= 4 { 8 } else { 0 })?; // retention_time_ms
            let topics = input.topics(|input| {
                let offset = input.i64()?.try_into().ok();
                input.skip_since(6, 4)?; // committed_leader_epoch
                Ok(CommittedOffset { offset, metadata: input.nullable_string()?.unwrap_or_default() })
            })?;
            GroupRequest::OffsetCommit(member, topics)
        }
        OFFSET_FETCH => GroupRequest::OffsetFetch(input.nullable_topics(|_| Ok(()))?),
        _ => return Err(Malformed::Unsupported { key, version: input.version }),
    })
}
