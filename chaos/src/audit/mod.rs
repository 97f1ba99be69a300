//! The audit of the readers, the same in simulations and storms. It publishes messages of its own, and some of them wait for a
//! session that stays away. At the end it asks each reader of the log, and compares the answer with its record.
//!
//! Its topics begin with `$`, so the other clients do not see them.

mod questions;
mod auditor;
mod site;

pub(crate) use auditor::Auditor;
pub(crate) use questions::Questions;
pub(crate) use site::{Reply, Site};
