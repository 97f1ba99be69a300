//! Packets in any order, as the fuzzer chose them (`./just fuzz`): the node answers or closes the connection, and other
//! clients are not affected.

use crate::common::Home;
use crate::common::sequence::{Bystanders, play};

#[test]
fn no_sequence_of_packets_disturbs_other_clients() {
    let home = Home::new();
    home.configure("partitions = 2\nsession_groups = 2\n[mqtt]\nreceive_maximum = 4\n");
    let mut node = home.start();
    let mut bystanders = Bystanders::new(node.mqtt);
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/seeds/sequences");
    let mut files: Vec<_> = std::fs::read_dir(folder).expect("the seeds").flatten().collect();
    files.sort_by_key(std::fs::DirEntry::path);
    assert!(files.len() > 10);
    for file in files {
        play(node.mqtt, &std::fs::read(file.path()).expect("a seed"));
        bystanders.check();
        let text = node.trace.text();
        assert!(node.running() && !text.contains("panicked"), "{}: {text}", file.path().display());
    }
    node.stop();
}
