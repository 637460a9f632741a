//! The requirements of a migration on its destination, which the planner predicts and the claim enforces.

use std::collections::BTreeMap;

use node_spec::cpu_model::VENDOR_FACT;
use node_spec::{Failure, failure};
use placement::Node;
use placement::provider::DISK_GB;
use proto::scheduler::v1::SelectRequest;
use servers::{Server, step};
use store::{DecodeError, Reader};
use volumes::VolumeRecord;

/// The volumes of a server.
pub(crate) fn volumes_of(reader: &Reader<'_>, server: &Server) -> Result<Vec<VolumeRecord>, DecodeError> {
    let attached = step::attached(reader, server.id)?.into_iter();
    attached
        .filter_map(|(it, _)| reader.get::<VolumeRecord>(&it.volume).transpose())
        .map(|found| Ok(found?.0))
        .collect()
}

/// Adds to `request` the space for those of its `volumes` that migrate with `server`.
pub(crate) fn add_local_volumes(request: &mut SelectRequest, server: &Server, volumes: &[VolumeRecord]) {
    let local = volumes.iter().filter(|volume| volume.host() == server.node.as_deref() && !volume.is_server_disk());
    let gib: u64 = local.map(|volume| volume.gib).sum();
    if gib > 0 {
        *request.resources.entry(DISK_GB.to_owned()).or_default() += gib;
    }
}

/// Why a server with these volumes cannot migrate live to `node`, if that exports one of them.
pub(crate) fn find_export(volumes: &[VolumeRecord], node: &str) -> Option<Failure> {
    let volume = volumes.iter().find(|volume| volume.host() == Some(node))?;
    Some(failure!(
        HostIncompatible,
        "{node} exports the volume {} to the server: only a cold migration to that host is possible",
        volume.id
    ))
}

/// Why a guest cannot migrate live to `node` from a host with the facts `source`, if so.
pub(crate) fn compare_cpus(source: &BTreeMap<String, String>, node: &Node) -> Option<Failure> {
    // A guest with host CPU passthrough needs the same CPU model.
    let has_passthrough = source.get("processor").is_some_and(|processor| processor == "host");
    // Release 0.1.0 reports no vendor.
    let vendor = Some(VENDOR_FACT).filter(|fact| source.contains_key(*fact) && node.facts.contains_key(*fact));
    let mut compared = ["acceleration"].into_iter().chain(vendor).chain(has_passthrough.then_some("cpu_model"));
    let fact = compared.find(|fact| source.get(*fact) != node.facts.get(*fact))?;
    Some(failure!(HostIncompatible, "{} has a different {fact} than the server's host", node.name))
}
