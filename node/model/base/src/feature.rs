//! Features: the kinds of entry, record and message that earlier versions do not know, and the level of each.
//!
//! A node uses a feature only when the feature level of the cluster allows it. The meta group stores that level, so the level
//! of a released feature never changes.
//!
//! A check of a level lives for one release. When [`PREVIOUS_LEVEL`] reaches the level of a feature, delete its variant, its checks
//! and the writer of the old form. Keep the reader of a stored form, and a check that decides how an old entry is replayed.

/// Highest feature level that this version knows. It rises with each kind of entry, record or message that earlier
/// versions do not know.
pub const LEVEL: u32 = 18;

/// Feature level of the release before this one. Only a cluster at this level upgrades node by node.
pub const PREVIOUS_LEVEL: u32 = 17;

/// Something that nodes know from one feature level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// For replay: the meta group refuses to drain or remove the last member that serves.
    LastServingMember,
    /// For replay: a partition lists the offsets that recoveries have skipped. An earlier release cannot load that row.
    OffsetGaps,
    /// For replay: a node joins with any unused number, so its replica of the meta group may have another id.
    AnyNodeNumber,
    /// The stored fields that closed defaults of access need, such as the permission to replay.
    ClosedDefaults,
    /// The stored fields and entries that keep an owed message until it has an end.
    OwedMessages,
    /// The times and notes by which a partition tells that a will is late.
    LateWills,
    /// A flight has its Subscription Identifier, so a session can get a copy of a message for each one.
    CopyPerIdentifier,
    /// A batch of a feed has the records of several entries, and names the proposals that it has passed.
    MergedPieces,
    /// An audit record names the fields that a change has changed.
    AuditedFields,
    /// A node tests an integration for another node.
    RemoteTests,
}

impl Feature {
    /// The lowest feature level that has it.
    #[inline]
    pub const fn level(self) -> u32 {
        match self {
            Self::LastServingMember => 5,
            Self::OffsetGaps => 16,
            Self::AnyNodeNumber => 17,
            Self::ClosedDefaults
            | Self::OwedMessages
            | Self::LateWills
            | Self::CopyPerIdentifier
            | Self::MergedPieces
            | Self::AuditedFields
            | Self::RemoteTests => 18,
        }
    }

    /// Whether a cluster or a node of this feature level has it.
    #[inline]
    pub const fn is_allowed_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each feature with its level. The `match` does not compile if the list lacks a variant.
    macro_rules! pinned {
        ($($level:literal: $($feature:ident)+;)+) => {
            [$($(Feature::$feature,)+)+].map(|feature| match feature {
                $($(Feature::$feature)|+ => (feature, $level),)+
            })
        };
    }

    #[test]
    fn each_feature_keeps_its_level_and_this_version_knows_it() {
        let pinned = pinned! {
            5: LastServingMember;
            16: OffsetGaps;
            17: AnyNodeNumber;
            18: ClosedDefaults OwedMessages LateWills CopyPerIdentifier MergedPieces AuditedFields RemoteTests;
        };
        for (feature, level) in pinned {
            assert_eq!(feature.level(), level, "{feature:?}");
            assert!(level <= LEVEL, "{feature:?}");
            assert!(feature.is_allowed_at(level) && !feature.is_allowed_at(level - 1), "{feature:?}");
        }
    }
}
