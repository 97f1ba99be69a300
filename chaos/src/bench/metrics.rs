//! Figures from the metrics of the broker: messages per disk sync, and sums over nodes.

use std::io;
use std::time::Duration;

use holdfast_node_cli::client::ApiArgs;

use super::TIMEOUT;
use crate::cluster::Node;
use crate::http;

/// Time after which the gauges of a node show what has happened before.
const GAUGE_DELAY: Duration = Duration::from_millis(1_500);

/// Published messages of QoS 1 and 2 for each synced write since the broker started. `None` if it has no such counters,
/// or nothing was published that needs a sync.
pub(super) fn messages_per_sync(api: &ApiArgs) -> io::Result<Option<f64>> {
    let (_, text) = http::get(api, "/metrics", Duration::from_secs(5))?;
    Ok(ratio(&text))
}

/// The value of a series without labels.
///
/// # Errors
/// [`io::Error`] if the node does not answer. The caller reports it.
pub(super) fn metric(api: &ApiArgs, name: &str) -> io::Result<f64> {
    let (_, text) = http::get(api, "/metrics", Duration::from_secs(5))?;
    Ok(sum(&text, |series| series == name))
}

/// Sum of the wanted series over these nodes, as of their last update. Errors as for [`metric`].
pub(super) fn total(nodes: &[Node], wanted: fn(&str) -> bool) -> io::Result<f64> {
    let apis = nodes.iter().filter_map(Node::api);
    apis.map(|api| Ok(sum(&http::get(api, "/metrics", TIMEOUT)?.1, wanted))).sum()
}

/// Several sums as of [`total`], with one request to each node.
pub(super) fn totals<const N: usize>(nodes: &[Node], wanted: [fn(&str) -> bool; N]) -> io::Result<[f64; N]> {
    let read = |api| Ok(http::get(api, "/metrics", TIMEOUT)?.1);
    let texts: Vec<String> = nodes.iter().filter_map(Node::api).map(read).collect::<io::Result<_>>()?;
    Ok(wanted.map(|wanted| texts.iter().map(|text| sum(text, wanted)).sum()))
}

/// As [`total`], after the next update of the gauges.
pub(super) fn updated_total(nodes: &[Node], wanted: fn(&str) -> bool) -> io::Result<f64> {
    std::thread::sleep(GAUGE_DELAY);
    total(nodes, wanted)
}

fn ratio(metrics: &str) -> Option<f64> {
    let syncs = sum(metrics, |name| name == "holdfast_fsync_seconds_count");
    let published = |name: &str| {
        name.starts_with("holdfast_messages_total{")
            && name.contains("direction=\"in\"")
            && !name.contains("qos=\"0\"")
    };
    let messages = sum(metrics, published);
    (syncs > 0.0 && messages > 0.0).then(|| messages / syncs)
}

/// Sum of the wanted series in the text of `/metrics`.
fn sum(metrics: &str, wanted: impl Fn(&str) -> bool) -> f64 {
    let rows = metrics.lines().filter_map(|line| line.trim().rsplit_once(' '));
    rows.filter(|(name, _)| wanted(name))
        .filter_map(|(_, value)| value.parse::<f64>().ok())
        .filter(|value| !value.is_nan())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_qos_1_and_2_from_clients_count_as_synced_messages() {
        let text = "holdfast_fsync_seconds_count 10\n\
            holdfast_messages_total{qos=\"0\",direction=\"in\"} 7\n\
            holdfast_messages_total{qos=\"1\",direction=\"in\"} 600\n\
            holdfast_messages_total{qos=\"2\",direction=\"in\"} 50\n\
            holdfast_messages_total{qos=\"1\",direction=\"out\"} 99\n";
        assert_eq!(ratio(text), Some(65.0));
        assert_eq!(ratio("holdfast_fsync_seconds_count 0"), None);
    }
}
