//! Access control and quotas: changes, queries, and the policy in force.

mod changes;
pub(crate) mod control;
pub(crate) mod queries;
pub(crate) mod quotas;
