//! Real `holdfast` processes, and clients that send hand-written bytes.

mod delivery;
mod operation;
mod replication;
mod security;
mod storage;

#[path = "../common/mod.rs"]
mod common;
#[path = "../common/layers.rs"]
mod layers;
