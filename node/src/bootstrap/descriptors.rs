//! File descriptors: raises their limit, and divides it among the parts of a node.
//!
//! A node that cannot open a file of its store cannot write, and ends. So the sockets get only the rest.

use std::sync::Arc;

use holdfast_node_channel::sockets::Sockets;

use super::NodeError;

/// Descriptors for threads, the cluster link, write-ahead logs and log files, and the same number for files that are
/// open for a moment.
const REST: usize = 192;
/// The same, if the limit is low.
const REST_MIN: usize = 64;
/// Descriptors for the runtime of a worker.
const PER_WORKER: usize = 4;
/// Minimum number of table files that the store keeps open.
const STORE_FILES_MIN: usize = 48;
/// Maximum number of table files that the store keeps open: 4 TiB of log in files of 64 MiB.
const STORE_FILES_MAX: usize = 65_536;
/// Maximum number of HTTP connections.
const HTTP_MAX: usize = 256;
/// Up to this limit the store keeps at most [`STORE_FILES_SCARCE`] files open. It opens others when it reads them.
const SCARCE_BELOW: usize = 20_000;
const STORE_FILES_SCARCE: usize = 384;
/// Sockets that connected clients leave free, so that further ones can be told of their refusal.
const REFUSALS_MAX: usize = 64;
/// Minimum number of sockets of a useful node.
const SOCKETS_MIN: usize = 32;

/// Maximum number of open descriptors of each part of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DescriptorShares {
    /// Table files of the store.
    pub(super) store_files: usize,
    /// Sockets of the MQTT listener, with and without CONNECT.
    pub(super) mqtt: usize,
    /// Sockets of the HTTP listener.
    pub(super) http: usize,
}

/// Raises the limit of this process as far as possible, and divides it.
///
/// # Errors
/// [`NodeError::FewFiles`] if the limit is too low, or [`NodeError::Files`] if it cannot be read. The caller ends the
/// process.
pub(super) fn share(workers: usize) -> Result<DescriptorShares, NodeError> {
    let limit = match rlimit::increase_nofile_limit(u64::MAX) {
        Ok(limit) => limit,
        Err(error) => {
            tracing::warn!(%error, "cannot raise the open file limit");
            rlimit::Resource::NOFILE.get_soft().map_err(NodeError::Files)?
        }
    };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    DescriptorShares::of(limit, workers).ok_or(NodeError::FewFiles { limit, least: least(workers) })
}

/// Lowest limit with which a node starts.
fn least(workers: usize) -> usize {
    REST_MIN + workers * PER_WORKER + STORE_FILES_MIN + SOCKETS_MIN
}

impl DescriptorShares {
    /// Clients that may be connected.
    pub(super) fn clients(self) -> usize {
        self.mqtt - REFUSALS_MAX.min(self.mqtt / 8)
    }

    /// Counts the sockets of all listeners. A quarter of them may have sent no CONNECT.
    pub(super) fn mqtt_sockets(self) -> Arc<Sockets> {
        Sockets::new(self.mqtt, self.mqtt / 4)
    }

    fn of(limit: usize, workers: usize) -> Option<Self> {
        if limit < least(workers) {
            return None;
        }
        let free = limit - workers * PER_WORKER;
        let rest = (free / 4).clamp(REST_MIN, REST);
        let spare = free.saturating_sub(SCARCE_BELOW) / 8;
        let store_files =
            ((free / 4).clamp(STORE_FILES_MIN, STORE_FILES_SCARCE) + spare).min(STORE_FILES_MAX);
        let sockets = free - rest - store_files;
        let http = (sockets / 8).min(HTTP_MAX);
        Some(Self { store_files, mqtt: sockets - http, http })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_shares_together_stay_below_the_limit() {
        for workers in [1, 2, 16, 128] {
            for limit in least(workers)..5_000 {
                let shares = DescriptorShares::of(limit, workers).expect("it is enough");
                let sum = shares.store_files + shares.mqtt + shares.http + REST_MIN + workers * PER_WORKER;
                assert!(sum <= limit, "{limit} {workers}: {shares:?}");
            }
            assert_eq!(DescriptorShares::of(least(workers) - 1, workers), None);
        }
    }

    #[test]
    fn a_high_limit_goes_to_clients() {
        let shares = DescriptorShares::of(1 << 20, 8).expect("it is enough");
        assert!(shares.mqtt > 900_000, "{shares:?}");
        assert_eq!((shares.store_files, shares.http), (STORE_FILES_MAX, HTTP_MAX));
    }

    #[test]
    fn twenty_thousand_descriptors_admit_nineteen_thousand_clients() {
        let shares = DescriptorShares::of(20_000, 16).expect("it is enough");
        assert!((19_000..shares.mqtt).contains(&shares.clients()), "{shares:?}");
    }
}
