//! The error codes of the Kafka protocol that a listener sends.

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum ErrorCode {
    OffsetOutOfRange = 1,
    UnknownTopicOrPartition = 3,
    LeaderNotAvailable = 5,
    NotLeaderOrFollower = 6,
    OffsetMetadataTooLarge = 12,
    CoordinatorNotAvailable = 15,
    NotCoordinator = 16,
    IllegalGeneration = 22,
    InconsistentGroupProtocol = 23,
    InvalidGroupId = 24,
    UnknownMemberId = 25,
    InvalidSessionTimeout = 26,
    RebalanceInProgress = 27,
    TopicAuthorizationFailed = 29,
    GroupAuthorizationFailed = 30,
    UnsupportedSaslMechanism = 33,
    IllegalSaslState = 34,
    UnsupportedVersion = 35,
    PolicyViolation = 44,
    TransactionalIdAuthorizationFailed = 53,
    SaslAuthenticationFailed = 58,
    NonEmptyGroup = 68,
    GroupIdNotFound = 69,
    MemberIdRequired = 79,
    GroupMaxSizeReached = 81,
    FencedInstanceId = 82,
}

impl ErrorCode {
    /// The label of its metric.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::OffsetOutOfRange => "offset_out_of_range",
            Self::UnknownTopicOrPartition => "unknown_topic_or_partition",
            Self::LeaderNotAvailable => "leader_not_available",
            Self::NotLeaderOrFollower => "not_leader_or_follower",
            Self::OffsetMetadataTooLarge => "offset_metadata_too_large",
            Self::CoordinatorNotAvailable => "coordinator_not_available",
            Self::NotCoordinator => "not_coordinator",
            Self::IllegalGeneration => "illegal_generation",
            Self::InconsistentGroupProtocol => "inconsistent_group_protocol",
            Self::InvalidGroupId => "invalid_group_id",
            Self::UnknownMemberId => "unknown_member_id",
            Self::InvalidSessionTimeout => "invalid_session_timeout",
            Self::RebalanceInProgress => "rebalance_in_progress",
            Self::TopicAuthorizationFailed => "topic_authorization_failed",
            Self::GroupAuthorizationFailed => "group_authorization_failed",
            Self::UnsupportedSaslMechanism => "unsupported_sasl_mechanism",
            Self::IllegalSaslState => "illegal_sasl_state",
            Self::UnsupportedVersion => "unsupported_version",
            Self::PolicyViolation => "policy_violation",
            Self::TransactionalIdAuthorizationFailed => "transactional_id_authorization_failed",
            Self::SaslAuthenticationFailed => "sasl_authentication_failed",
            Self::NonEmptyGroup => "non_empty_group",
            Self::GroupIdNotFound => "group_id_not_found",
            Self::MemberIdRequired => "member_id_required",
            Self::GroupMaxSizeReached => "group_max_size_reached",
            Self::FencedInstanceId => "fenced_instance_id",
        }
    }
}
