//! One measurement of a node and its guests.

use driver::GuestSpec;
use driver::stats::{GuestStats, NodeStats};
use world::Mono;

/// One measurement of a node.
pub(super) struct Sample {
    pub(super) node: String,
    pub(super) begun: Mono,
    pub(super) ended: Mono,
    pub(super) host: NodeStats,
    pub(super) guests: Vec<GuestSample>,
}

/// One measurement of a guest, with its owner and size.
pub(super) struct GuestSample {
    /// The id of its project; empty if its metadata has none.
    pub(super) project: String,
    pub(super) vcpus: u32,
    pub(super) memory_bytes: u64,
    pub(super) stats: GuestStats,
}

impl GuestSample {
    pub(super) fn new(spec: &GuestSpec, stats: GuestStats) -> GuestSample {
        let metadata: serde_json::Value = serde_json::from_str(&spec.meta_data).unwrap_or_default();
        let project = metadata["project_id"].as_str().unwrap_or_default().to_owned();
        GuestSample { project, vcpus: spec.vcpus, memory_bytes: spec.memory_mib.saturating_mul(1 << 20), stats }
    }
}
