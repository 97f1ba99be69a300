//! Reads the files of mosquitto, EMQX and TBMQ, and says what is to be stored. It writes nothing.
//!
//! Invariants: no client gets a right that the source did not give. What is not taken is in the [`Report`].

pub mod mosquitto;
pub mod emqx;
pub mod tbmq;
mod plan;
mod patterns;
mod table;
mod source;
mod report;

pub use plan::{AccessPlan, User};
pub use report::{ImportFailed, Outcome, Place, Report};
pub use source::Source;

#[cfg(test)]
mod tests;
