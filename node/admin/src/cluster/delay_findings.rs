//! Findings about nodes whose clients get their answers or their messages late, whatever the cause.

use holdfast_node_api::answer::{Cluster, NodeLoad};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{duration, listed};

use super::bottlenecks::{scarce_for, scarce_on};
use crate::findings::FindingCode;

/// Delays from which on the operator is told. Devices that take turns with large messages wait for a while in any case. Unit: ms.
const DELIVERY_DELAY_MIN: u64 = 1_000;
const OUTPUT_DELAY_MIN: u64 = 10_000;
const CLIENT_WAIT_MIN: u64 = 10_000;

/// The findings of one node about its subscribers.
pub(super) fn delay_findings(
    cluster: &Cluster,
    node: u64,
    load: &NodeLoad,
) -> impl Iterator<Item = Finding> + use<> {
    let delivery = load.delivery_delay_ms.filter(|ms| *ms >= DELIVERY_DELAY_MIN).map(|ms| {
        let detail =
            format!("Node {} delivers messages {} late.", cluster.name_of(node), duration(ms / 1_000));
        let mut finding = FindingCode::DeliveryBehind.finding(node, detail);
        if let Some(scarce) = scarce_on(cluster, node) {
            finding.advice = format!("{scarce} `holdfast topics` shows the busiest publishers.");
        }
        finding
    });
    let output = load.output_delay_ms.filter(|ms| *ms >= OUTPUT_DELAY_MIN).map(|ms| {
        let detail = format!(
            "Large messages on node {} have waited {} for buffer space.",
            cluster.name_of(node),
            duration(ms / 1_000)
        );
        FindingCode::OutputsWait.finding(node, detail)
    });
    delivery.into_iter().chain(output)
}

/// The finding of a node whose clients wait for answers.
pub(super) fn clients_waiting(cluster: &Cluster, node: u64, load: &NodeLoad) -> Option<Finding> {
    let waits = [
        (load.connect_wait_ms, "to connect"),
        (load.subscribe_wait_ms, "to subscribe"),
        (load.publish_wait_ms, "to publish"),
        (load.read_wait_ms, "for stored messages"),
    ];
    let long_waits =
        waits.into_iter().filter_map(|(ms, what)| Some((ms.filter(|ms| *ms >= CLIENT_WAIT_MIN)?, what)));
    let named: Vec<String> =
        long_waits.map(|(ms, what)| format!("{} {what}", duration(ms / 1_000))).collect();
    if named.is_empty() {
        return None;
    }
    let detail = format!("Clients of node {} have waited {}.", cluster.name_of(node), listed(&named));
    let advice = scarce_for(cluster, node);
    let code = FindingCode::ClientsWaiting;
    Some(code.with_advice(node, detail, advice.as_deref().unwrap_or(code.advice())))
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::{Bottleneck, ScarceResource};

    use super::*;

    #[test]
    fn a_delay_is_a_finding_from_its_threshold_on() {
        let codes = |delivery_delay_ms, output_delay_ms| {
            let load = NodeLoad { delivery_delay_ms, output_delay_ms, ..NodeLoad::default() };
            delay_findings(&Cluster::default(), 2, &load).map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert!(codes(None, None).is_empty() && codes(Some(999), Some(9_999)).is_empty());
        assert_eq!(codes(Some(1_000), Some(10_000)), ["delivery_behind", "outputs_wait"]);
    }

    #[test]
    fn waits_of_ten_seconds_are_named_with_what_is_scarce_or_with_the_admission_that_it_is_unknown() {
        let mut cluster = Cluster::default();
        let mut load = NodeLoad { subscribe_wait_ms: Some(9_999), ..NodeLoad::default() };
        assert_eq!(clients_waiting(&cluster, 2, &load), None);
        load.connect_wait_ms = Some(10_000);
        load.publish_wait_ms = Some(28_400);
        let finding = clients_waiting(&cluster, 2, &load).unwrap();
        assert_eq!(finding.detail, "Clients of node 2 have waited 10 s to connect and 28 s to publish.");
        assert!(finding.advice.starts_with("The nodes cannot tell what is scarce"));
        cluster.bottlenecks.push(Bottleneck::new(2, ScarceResource::Cpu));
        assert!(
            clients_waiting(&cluster, 2, &load).unwrap().advice.starts_with("Node 2 is short of CPU time")
        );
    }
}
