//! The feature levels that the crate `holdfast-node` exports as constants. The broker itself asks for a [`Feature`].

use holdfast_node_base::feature::Feature;

/// Feature level from which rows of access control exist.
pub const ACCESS_LEVEL: u32 = Feature::Access.level();

/// Feature level from which integrations, extension blocks and lifecycle events exist.
pub const INTEGRATIONS_LEVEL: u32 = Feature::Integrations.level();

/// Feature level from which operators change subscriptions, and their actions on clients have audit records.
pub const CLIENT_ACTIONS_LEVEL: u32 = Feature::ClientActions.level();

/// Feature level from which the placement table exists.
pub const PLACEMENT_LEVEL: u32 = Feature::Placement.level();

/// Feature level from which idle groups hibernate.
pub const HIBERNATION_LEVEL: u32 = Feature::Hibernation.level();
