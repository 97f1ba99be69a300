//! Routes about administrators, API tokens, logins and the audit log.

pub(crate) mod administrators;
pub(crate) mod tokens;
pub(crate) mod login;
pub(crate) mod audit;
pub(crate) mod first_admin;
