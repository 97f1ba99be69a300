//! A cluster behind a proxy that gives its links a bandwidth, a round trip and loss.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_chaos_net::proxy::{Bandwidth, Proxy, Rule, Traffic};
use holdfast_chaos_net::seed::Seed;

use crate::cluster::{Cluster, ClusterConfig, Node, wait_for_preferred_leaders};

/// Time that the nodes have to serve, and to place their leaders.
pub(super) const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The links of all nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    /// `None`: no limit.
    pub(super) bandwidth: Option<Bandwidth>,
    pub(super) round_trip: Duration,
    /// Lost datagrams in each direction.
    pub(super) loss_per_thousand: u32,
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bandwidth {
            Some(bandwidth) => write!(f, "{} Mbit/s", bandwidth.bits_per_second.get() / 1_000_000)?,
            None => write!(f, "no limit")?,
        }
        if !self.round_trip.is_zero() {
            write!(f, ", {} ms", self.round_trip.as_millis())?;
        }
        if self.loss_per_thousand > 0 {
            write!(f, ", {} % loss", f64::from(self.loss_per_thousand) / 10.0)?;
        }
        Ok(())
    }
}

/// Running nodes on a [`Network`].
pub(super) struct ProxiedCluster {
    cluster: Cluster,
    pub(super) network: Network,
}

impl ProxiedCluster {
    /// Starts the nodes, and waits until their leaders are placed.
    ///
    /// Bandwidth and round trip apply from the first datagram, because a congestion controller remembers the best that it has
    /// seen. Loss begins at the end.
    pub(super) fn start(config: &ClusterConfig, network: Network) -> io::Result<ProxiedCluster> {
        let proxied = ProxiedCluster { cluster: Cluster::local(config, &mut Seed::new(1))?, network };
        proxied.proxy().set_ethernet_mtu();
        proxied.set_bandwidth(network.bandwidth);
        proxied.add_rule(Rule { delay: network.round_trip / 2, ..Rule::default() });
        proxied.cluster.start_all(SETUP_TIMEOUT)?;
        wait_for_preferred_leaders(&proxied.nodes(), SETUP_TIMEOUT)?;
        proxied.add_rule(Rule { loss: network.loss_per_thousand, ..Rule::default() });
        Ok(proxied)
    }

    pub(super) fn nodes(&self) -> Vec<&Node> {
        self.cluster.nodes().iter().collect()
    }

    /// Keeps the directory with data and logs, and returns its path.
    pub(super) fn keep(&mut self) -> Option<PathBuf> {
        self.cluster.keep()
    }

    pub(super) fn set_bandwidth(&self, bandwidth: Option<Bandwidth>) {
        (0..self.cluster.founders()).for_each(|node| self.proxy().set_bandwidth(node, bandwidth));
    }

    /// Sum of one figure over all links that lead to this node.
    pub(super) fn traffic_to(&self, node: usize, figure: fn(Traffic) -> u64) -> u64 {
        (0..self.cluster.founders()).map(|from| figure(self.proxy().traffic(from, node))).sum()
    }

    /// Sum of one figure over all links.
    pub(super) fn traffic(&self, figure: fn(Traffic) -> u64) -> u64 {
        (0..self.cluster.founders()).map(|to| self.traffic_to(to, figure)).sum()
    }

    fn add_rule(&self, rule: Rule) {
        let nodes = self.cluster.founders();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            self.proxy().add_rule(from, to, rule);
        }
    }

    fn proxy(&self) -> &Proxy {
        self.cluster.proxy().expect("the cluster is configured with a proxy")
    }
}
