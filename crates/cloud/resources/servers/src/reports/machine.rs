//! Stores the machine that a node reports with its server, and so with the server's backups and its entry in the bin.

use prost::Message;
use proto::agent::v1::GuestReport;
use store::{Reader, Record, Txn, View};

use crate::accept::error::AcceptError;
use crate::location;
use crate::migration::Migration;
use crate::server::{Server, ServerId};

/// A guest with 250 volumes needs half of this. Nodes are not trusted to fill the store.
const BYTES_MAX: usize = 32 * 1024;

/// A subset of `mainstay.compute.state.v1.Server`. A node that connects reports all its guests, nearly all unchanged.
#[derive(Message)]
struct MachineField {
    #[prost(string, tag = "69")]
    machine: String,
}

/// Commits the machines in `reports` that are new.
pub(super) async fn record(view: &View, node: &str, reports: &[GuestReport]) -> Result<(), AcceptError> {
    let described: Vec<_> = reports.iter().filter(|it| (1..=BYTES_MAX).contains(&it.machine.len())).collect();
    for batch in described.chunks(super::REPORTS_PER_READ) {
        let changed = view.read(|reader| Vec::from_iter(batch.iter().filter(|it| plan(reader, node, it).is_some())));
        for report in changed.await? {
            let decided = view.decide(|reader, txn| {
                *txn = plan(reader, node, report).unwrap_or_default();
                Ok::<_, AcceptError>(())
            });
            decided.await?;
        }
    }
    Ok(())
}

fn plan(reader: &Reader<'_>, node: &str, report: &GuestReport) -> Option<Txn> {
    // The node's other guests do not depend on this record.
    reader.skip_unreadable();
    let id = ServerId::from_uuid(store::fields::uuid(&report.guest).ok()?);
    // The first byte is the record's version.
    let stored = MachineField::decode(reader.entry_of::<Server>(&id)?.record()?.get(1..)?).ok()?;
    if stored.machine == report.machine {
        return None;
    }
    let (server, revision) = reader.get::<Server>(&id).ok()??;
    // A destination starts the guest before the record names it.
    let is_destination = Migration::open(reader, id).ok()?.is_some_and(|(it, _)| it.other_node() == Some(node));
    let is_host = is_destination || location::node_of(reader, &server).as_deref() == Some(node);
    if !is_host || report.run < server.run {
        return None;
    }
    let mut txn = Txn::new();
    txn.replace(server.key(), revision, Server { machine: report.machine.clone(), ..server }.encode());
    Some(txn)
}
