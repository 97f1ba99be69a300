//! Messages are delivered again within a bounded time after the death of a leader.

use holdfast_chaos::failover::FailoverArgs;

use crate::binary;

#[test]
fn messages_are_delivered_again_after_the_leader_was_killed() {
    let measure = FailoverArgs {
        holdfast: Some(binary::holdfast()),
        nodes: 3,
        kills: 2,
        rate: 50,
        seed: 1,
        // Generous, for busy machines. `holdfast-chaos failover` measures the times of an idle one.
        patience: 60,
        dir: None,
        json: None,
    };
    let report = measure.run(&mut std::io::stderr()).expect("messages are delivered again");
    assert_eq!(report.acknowledged_ms.each.len(), 2);
    assert!(
        report.acknowledged_ms.each.iter().chain(&report.delivered_ms.each).all(|ms| *ms > 0.0),
        "{report:?}"
    );
}
