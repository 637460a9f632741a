//! The stored records and their encoding. The operations on each are in the top-level module of the same name.

pub(crate) mod address_group;
pub(crate) mod dhcp;
pub(crate) mod floating;
pub(crate) mod group;
pub(crate) mod network;
pub(crate) mod policy;
pub(crate) mod pool;
pub(crate) mod port;
pub(crate) mod qos;
pub(crate) mod router;
pub(crate) mod scope;
pub(crate) mod subnet;
pub(crate) mod trunk;

use proto::network::state::v1 as pb;
use store::AuditSummary;

/// The name and project of a record, for the audit log.
fn summarize(standard: Option<pb::Standard>) -> AuditSummary {
    standard.map(|standard| AuditSummary::of(standard.name, standard.project)).unwrap_or_default()
}
