//! Requests of Kafka clients, whole and damaged.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    holdfast_node_kafka::is_request(input);
});
