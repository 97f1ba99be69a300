//! Databases of mosquitto, whole and damaged.
#![no_main]

use holdfast_node_import::mosquitto::database::Database;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| drop(Database::read(input)));
