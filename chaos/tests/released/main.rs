//! What a release has offered stays in every later one. A release adds its names to these lists; no change removes any.

mod first_release;
mod interface;
mod rust_paths;

#[path = "../process/binary/mod.rs"]
mod binary;
