//! The Kafka listener: consumers read views of the log, and keep their offsets in consumer groups.
//!
//! Every node runs a [`Service`], because it may lead the session group of a consumer group or have a replica that another
//! node reads. Only `driver` has sockets and threads. The rest takes its time from a clock, so simulations run it unchanged.

mod driver;
mod service;
mod api;
mod clients;
mod groups;
mod removals;
mod reads;
mod context;
mod timers;
mod wire;

pub use clients::ListenerConfig;
pub use context::ServiceConfig;
pub use driver::KafkaThreads;
pub use service::Service;
pub use wire::is_request;
