//! Settings of a Kafka target, and the format of its records.

pub mod settings;
pub mod records;
mod partitioner;
pub mod record_batch;
pub mod sasl;
