//! The admission of new messages: limits, reserved topics, characters, the permission with its flags, and topic rules.
//!
//! ```text
//! Record -- check --> Checked -- topic rules --> Admitted --> the log
//! ```
//! It does no I/O. An entrance decides only what [`Rejected`] means: a Reason Code, an HTTP status, a dead letter or a counted drop.

mod admission;
mod origin;
mod limits;
mod rejected;
mod admitted;

#[cfg(test)]
mod tests;

pub use admission::{Checked, check, check_due, new_record};
pub use admitted::{Admitted, AdmittedEntry, AdmittedRecords};
pub use limits::MessageLimits;
pub use origin::{Entrance, Origin, Permission};
pub use rejected::Rejected;
