//! Load, faults and checks for MQTT brokers.
//!
//! Everything reaches the broker as MQTT bytes, on a socket or (in `sim`) directly in a worker. Encoder and decoder are
//! in `wire` and share no code with the broker, so that they do not share its faults.

pub mod sim;
pub mod fleet;
pub mod storm;
pub mod failover;
pub mod bench;
pub mod kill;
mod audit;
mod workload;
mod report;
pub mod verdict;
pub mod cluster;
mod rows;
pub mod broker;
mod http;
mod http_sink;
pub mod children;
mod wait;
