//! Binds all addresses of a node. It waits a while for a port that is in use, and for an address that is not up yet.

use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_node_access::hosts::Hosts;
use holdfast_node_config::Config;

use super::listeners::Reserved;
use super::{NodeError, chain};

const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The bound addresses.
pub(super) struct Ports {
    pub(super) mqtt: Reserved,
    pub(super) http: TcpListener,
    pub(super) cluster: UdpSocket,
}

impl Ports {
    /// Binds all or none. Setting `stopping` ends the wait.
    pub(super) fn bind(config: &Config, hosts: &Hosts, stopping: &AtomicBool) -> Result<Self, NodeError> {
        let (end, mut logged) = (Instant::now() + WAIT_MAX, String::new());
        while !stopping.load(Ordering::Acquire) {
            let cause = match Self::try_bind(config, hosts) {
                Err(error) if is_temporary(&error) && Instant::now() < end => chain(&error),
                result => return result,
            };
            if cause != logged {
                tracing::warn!("{cause}; trying again for up to {} s", WAIT_MAX.as_secs());
                logged = cause;
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
        Err(NodeError::Stopped)
    }

    fn try_bind(config: &Config, hosts: &Hosts) -> Result<Self, NodeError> {
        let failed_at = |listener, address| move |source| NodeError::Listen { listener, address, source };
        let (http, cluster) = (config.listeners.http, config.listeners.cluster);
        let ports = Self {
            mqtt: Reserved::new(config, hosts)?,
            http: TcpListener::bind(http).map_err(failed_at("http", http))?,
            cluster: UdpSocket::bind(cluster).map_err(failed_at("cluster", cluster))?,
        };
        crate::listener::limit_unsent(&(&ports.http).into());
        Ok(ports)
    }
}

fn is_temporary(error: &NodeError) -> bool {
    let NodeError::Listen { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable)
}
