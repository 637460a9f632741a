//! The operator's choices for a takeover. The journal retains them, so that each phase translates alike.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The input of readers and translations besides the source. It has no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The Ceph pool of Nova's disks, which its API does not show.
    pub nova_pool: Option<String>,
    /// The Ceph pool of each backend of Cinder whose API does not show it, or `copy`.
    pub cinder_pools: BTreeMap<String, String>,
    /// Whether volumes in Ceph are copied, because the cell does not reach that cluster.
    pub copy_disks: bool,
    /// Nova's `dhcp_domain`, which its API does not show either. `None`: its default.
    pub nova_domain: Option<String>,
    /// Nova's `hw_machine_type`, for servers whose image names none. Earlier releases cannot decode it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nova_machine_type: Option<String>,
    /// Whether servers get empty ephemeral disks, and are not refused for them.
    pub discards_ephemeral: bool,
    /// The cell's name for each physical network that has another one in the source.
    pub physnets: BTreeMap<String, String>,
    /// The ids of the resources that stay in the source.
    pub leave: BTreeSet<String>,
}
