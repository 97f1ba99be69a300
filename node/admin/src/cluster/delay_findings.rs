//! Findings about nodes whose subscribers get their messages late.

use holdfast_node_api::answer::NodeLoad;
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::duration;

use crate::findings::FindingCode;

/// Delays from which on the operator is told. Devices that take turns with large messages wait for a while in any case. Unit: ms.
const DELIVERY_DELAY_MIN: u64 = 1_000;
const OUTPUT_DELAY_MIN: u64 = 10_000;

/// The findings of one node.
pub(super) fn delay_findings(node: u64, load: &NodeLoad) -> impl Iterator<Item = Finding> + use<> {
    let delivery = load.delivery_delay_ms.filter(|ms| *ms >= DELIVERY_DELAY_MIN).map(|ms| {
        let detail = format!("Node {node} delivers messages {} late.", duration(ms / 1_000));
        FindingCode::DeliveryBehind.finding(node, detail)
    });
    let output = load.output_delay_ms.filter(|ms| *ms >= OUTPUT_DELAY_MIN).map(|ms| {
        let detail =
            format!("Large messages on node {node} have waited {} for buffer space.", duration(ms / 1_000));
        FindingCode::OutputsWait.finding(node, detail)
    });
    delivery.into_iter().chain(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_a_finding_from_its_threshold_on() {
        let codes = |delivery_delay_ms, output_delay_ms| {
            let load = NodeLoad { delivery_delay_ms, output_delay_ms, ..NodeLoad::default() };
            delay_findings(2, &load).map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert!(codes(None, None).is_empty() && codes(Some(999), Some(9_999)).is_empty());
        assert_eq!(codes(Some(1_000), Some(10_000)), ["delivery_behind", "outputs_wait"]);
    }
}
