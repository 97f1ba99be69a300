//! Features: the kinds of entry, record and message that earlier versions do not know, and the level of each.
//!
//! A node uses a feature only when the feature level of the cluster allows it. The meta group stores that level, so the level
//! of a released feature never changes.
//!
//! A check of a level lives for one release. When [`PREVIOUS_LEVEL`] reaches the level of a feature, delete its variant, its checks
//! and the writer of the old form. Keep the reader of a stored form, and a check that decides how an old entry is replayed.

/// Highest feature level that this version knows. It rises with each kind of entry, record or message that earlier
/// versions do not know.
pub const LEVEL: u32 = 19;

/// Feature level of the release before this one. Only a cluster at this level upgrades node by node.
pub const PREVIOUS_LEVEL: u32 = 18;

/// Something that nodes know from one feature level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// For replay: the meta group refuses to drain or remove the last member that serves.
    LastServingMember,
    /// For replay: a partition lists the offsets that recoveries have skipped. An earlier release cannot load that row.
    OffsetGaps,
    /// For replay: a node joins with any unused number, so its replica of the meta group may have another id.
    AnyNodeNumber,
    /// The repeat behind a late will names the publisher of the value.
    AuthorOfRepeat,
    /// Dead letters and their retries have a [`crate::message::LetterNote`].
    LetterNotes,
    /// The window of a shared subscription has the time of its last reset, so its next dispatcher can trust what members have finished.
    ResetTimes,
    /// A session names the password file of its listener.
    PasswordFileOfSession,
}

impl Feature {
    /// The lowest feature level that has it.
    #[inline]
    pub const fn level(self) -> u32 {
        match self {
            Self::LastServingMember => 5,
            Self::OffsetGaps => 16,
            Self::AnyNodeNumber => 17,
            Self::AuthorOfRepeat | Self::LetterNotes | Self::ResetTimes | Self::PasswordFileOfSession => 19,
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
            19: AuthorOfRepeat LetterNotes ResetTimes PasswordFileOfSession;
        };
        for (feature, level) in pinned {
            assert_eq!(feature.level(), level, "{feature:?}");
            assert!(level <= LEVEL, "{feature:?}");
            assert!(feature.is_allowed_at(level) && !feature.is_allowed_at(level - 1), "{feature:?}");
        }
    }
}
