//! What a coordinator is asked, on its own node or from another one.

use std::collections::BTreeMap;

use holdfast_node_api::kafka::{ConsumerGroup, ConsumerGroupState};
use holdfast_node_channel::kafka::GroupChange;
use holdfast_node_state::session::consumer_groups::Generation;
use serde::{Deserialize, Serialize};

use super::membership::Joined;
use crate::wire::{CommittedOffset, ErrorCode, JoinRequest, MemberId};

/// Who asks. The node of the connection has checked its rights to views.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Caller {
    /// `None`: an operator.
    pub(crate) subject: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) reads_all_groups: bool,
}

/// Offsets by view.
pub(crate) type Commits = BTreeMap<String, ViewCommits>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ViewCommits {
    /// The version at which the view was created.
    pub(crate) created: u64,
    pub(crate) partitions: BTreeMap<u16, CommittedOffset>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) session_group: u32,
    /// Id of the consumer group; empty for `List` and `Count`.
    pub(crate) group: String,
    pub(crate) caller: Caller,
    pub(crate) question: Question,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    Join(JoinRequest),
    Sync(MemberId, BTreeMap<String, Vec<u8>>),
    Heartbeat(MemberId),
    Leave(Vec<MemberId>),
    Commit(MemberId, Commits),
    Offsets,
    Describe,
    Status,
    Change(GroupChange),
    List { is_fresh: bool },
    Count,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Joined(Joined),
    Assignment(Vec<u8>),
    Left(Vec<Option<ErrorCode>>),
    Offsets(Commits),
    Description(ConsumerGroupState, Generation),
    Groups(Vec<ConsumerGroup>),
    Count(GroupCount),
}

/// Numbers of groups: of all users, and of the caller.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupCount {
    pub(crate) all: usize,
    pub(crate) owned: usize,
}

impl std::ops::Add for GroupCount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { all: self.all + other.all, owned: self.owned + other.owned }
    }
}
