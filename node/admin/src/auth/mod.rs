//! Who sends a request, and what that requester may read and change.

pub(crate) mod routes;
pub(crate) mod admission;
pub(crate) mod scrapers;
pub(crate) mod changes;
pub(crate) mod requester;
pub(crate) mod topic_access;
pub(crate) mod sso_identity;
