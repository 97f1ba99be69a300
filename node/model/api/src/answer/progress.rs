//! Threads that are stuck, files that would stop a start, and the resources that limit a node, in the answers of the admin API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A thread that has work, and has finished no step for 30 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StuckThread {
    /// Number of its node.
    pub node: u64,
    /// Name of the thread.
    #[schema(example = "history")]
    pub thread: String,
    /// Time since its last step.
    pub seconds: u64,
}

/// A file with which a running node would not start again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartFault {
    /// Number of the node.
    pub node: u64,
    /// The file, and what is wrong with it.
    pub cause: String,
}

/// A resource that a node has been short of within the last 30 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Bottleneck {
    /// Number of the node.
    pub node: u64,
    /// The resource.
    pub resource: ScarceResource,
    /// For `cpu_quota`: the quota, in thousandths of a core.
    #[schema(required)]
    pub quota_millicores: Option<u64>,
    /// For `thread`: its name.
    #[schema(required)]
    pub thread: Option<String>,
}

/// What a node is short of: its `disk`, the `cpu_quota` of its container, the `cpu` of its machine, or the one core of a `thread`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScarceResource {
    /// Writes or reads wait for the disk.
    Disk,
    /// The control group of the process throttles it.
    CpuQuota,
    /// Threads wait for a core of the machine.
    Cpu,
    /// One thread uses a whole core.
    Thread,
}

impl Bottleneck {
    /// A bottleneck without details.
    pub fn new(node: u64, resource: ScarceResource) -> Self {
        Self { node, resource, quota_millicores: None, thread: None }
    }
}
