//! Access control and quotas: changes, queries, and the policy in force.

pub(crate) mod control;
pub(crate) mod queries;
pub(crate) mod quotas;
