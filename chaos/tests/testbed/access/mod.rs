//! Users, roles, quotas and sessions.
