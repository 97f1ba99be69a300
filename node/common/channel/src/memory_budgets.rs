//! The sizes that follow a new memory limit of the node.

/// What hub and workers may use from now on. The fields are those of their settings. Unit: bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudgets {
    /// The newest entries of all partitions.
    pub tail_cache_bytes: u64,
    /// The index of retained topics.
    pub retained_index_bytes: u64,
    /// Small retained messages.
    pub retained_cache_bytes: u64,
    /// The newest entries of each worker.
    pub worker_tail_bytes: u64,
    /// Queued QoS 0 messages of the node.
    pub queued_qos0_bytes_max: usize,
    /// Large payloads that the node is writing.
    pub large_outputs_bytes_max: usize,
    /// Its other payloads and its output buffers.
    pub outputs_bytes_max: usize,
    /// Unfinished large packets of each worker.
    pub unfinished_bytes_max: usize,
    /// Unsettled publishes of each worker.
    pub outstanding_bytes_max: usize,
}
