//! The faults of the product that the oracles find, and that are not mended yet.
//!
//! An oracle diagnoses a violation as one of these kinds from what the clients and the operator saw. A known kind is counted, and
//! any other violation fails. So a kind has to be narrow, or it hides other faults. `chaos/tests/sim/crossings.rs` has a seed for
//! each, and fails when a mended fault is still listed here.

/// A kind of violation whose cause is a known fault of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownFinding {
    /// A delayed message is dropped because its publisher lacks the permission when it is due, and nobody was asked.
    SlipLosesDelayed,
    /// A shared subscription without a policy drops a QoS 2 message whose member has lost the permission.
    ShareDropsDenied,
    /// A shared subscription without a policy drops a QoS 2 message whose clean member has lost its connection.
    ShareDropsWithCleanMember,
    /// A shared subscription without a policy drops a message that is too large for one of its members.
    ShareDropsTooLarge,
    /// A bridge with MQTT 3.1.1 is disconnected for a forbidden message again and again, and no message behind that arrives.
    BridgeStuckAtForbidden,
    /// The planned move of a dispatcher delivers messages to its shared subscription again.
    MoveRepeatsInShare,
    /// The dead letters of a share come twice if they are retried at two nodes at once.
    RetryAtTwoNodesRepeats,
    /// After a restore, a message gets a Packet Identifier of QoS 2 that its subscriber still holds.
    RestoreReusesIdentifier,
}

impl KnownFinding {
    /// Each kind with its name in the output.
    pub const ALL: &[(Self, &str)] = &[
        (Self::SlipLosesDelayed, "slip-loses-delayed"),
        (Self::ShareDropsDenied, "share-drops-denied"),
        (Self::ShareDropsWithCleanMember, "share-drops-with-clean-member"),
        (Self::ShareDropsTooLarge, "share-drops-too-large"),
        (Self::BridgeStuckAtForbidden, "bridge-stuck-at-forbidden"),
        (Self::MoveRepeatsInShare, "move-repeats-in-share"),
        (Self::RetryAtTwoNodesRepeats, "retry-at-two-nodes-repeats"),
        (Self::RestoreReusesIdentifier, "restore-reuses-identifier"),
    ];

    /// Its name in the output.
    pub fn name(self) -> &'static str {
        let listed = Self::ALL.iter().find(|(kind, _)| *kind == self);
        listed.expect("each kind is listed").1
    }
}

/// A violation that an oracle has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// What shows it, in words.
    pub(super) witness: String,
    /// `None`: no known fault explains it, so the simulation fails.
    pub(super) kind: Option<KnownFinding>,
}

impl Finding {
    pub(super) fn unknown(witness: String) -> Self {
        Self { witness, kind: None }
    }
}
