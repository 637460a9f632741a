//! Quota usage of projects, users and groups: servers, key pairs, server groups, networks, routers, security groups and
//! rules.
//!
//! A server is charged from the commit that accepts it to the one that removes its record. So are the ports that will
//! be created for it, even before they exist; they are refunded when its boot has failed and is undone, or when the
//! record is removed during an unfinished boot. A delete that waits for an unresponsive node keeps the charge for the
//! ports that it took over, until the node confirms. An idempotent request is charged from its commit until its record
//! is removed.

use keypairs::KEY_PAIRS;
use networks::quota::Resource;
use networks::{BalancerPortRole, Holder as PortHolder, Port};
use placement::{Holder as ClaimHolder, quota};
use servers::GROUP_MEMBERS;
use servers::Server;
use servers::group::SERVER_GROUPS;
use servers::operation::DELETE;
use store::{Key, KeyRange, Reader, Record};
use volumes::volume;

use crate::audit::account::{Account, FindingKind, Holder, Ledger};
use crate::audit::capacity;
use crate::audit::snapshot::RecordSnapshot;

/// Everything that is counted under `quota/used/`, except volumes.
const COUNTED: [&str; 6] = ["instances", "cores", "ram", GROUP_MEMBERS, SERVER_GROUPS, KEY_PAIRS];

pub(crate) fn post_all(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    for (record, account, charge) in &snapshot.idempotency_records {
        let holder = Holder::Consumer(format!("request under {record}"));
        ledger.post(account.clone(), holder, *charge, record.clone());
    }
    for server in snapshot.servers.values() {
        of_server(snapshot, server, ledger);
    }
    // Most tables declare the accounts in which their records are counted.
    for table in crate::tables() {
        let Some(counted) = table.counted else { continue };
        for (key, entry) in reader.range(KeyRange::prefix(table.prefix.as_bytes())) {
            let id = key.to_text().strip_prefix(table.prefix).unwrap_or_default().to_owned();
            let holder = Holder::Consumer(format!("{} {id}", table.name));
            for (account, amount) in entry.record().map(|bytes| counted(bytes)).unwrap_or_default() {
                ledger.post(account, holder.clone(), amount, key.clone());
            }
        }
    }
    for port in &snapshot.ports {
        if let Some(holder) = port_holder(snapshot, port) {
            ledger.post(Resource::Port.use_key(&port.standard.project), holder, 1, port.key());
        }
    }
}

fn of_server(snapshot: &RecordSnapshot, server: &Server, ledger: &mut Ledger) {
    let (holder, record) = (snapshot.holder(server), server.key());
    for (resource, amount) in server.charges() {
        let key = quota::used_key(server.project.as_str(), resource);
        ledger.post(key, holder.clone(), amount, record.clone());
    }
    if let Some(group) = server.counting_group() {
        ledger.post(quota::used_key(group, GROUP_MEMBERS), holder.clone(), 1, record.clone());
    }
    let created = server.created_ports();
    if created > 0 && snapshot.ports_charged(server) {
        ledger.post(Resource::Port.use_key(&server.project), holder, created, record);
    }
}

/// The holder that is charged for a port itself. `None` if the port is charged with the server that it was created for,
/// or not at all because that server was removed during an unfinished boot.
fn port_holder(snapshot: &RecordSnapshot, port: &Port) -> Option<Holder> {
    match &port.holder {
        PortHolder::Server { server, created_for_server: true, .. } => {
            if snapshot.servers.contains_key(server.as_uuid()) {
                return None;
            }
            let claim = snapshot.claims.get(server.as_uuid())?;
            match (&claim.holder, capacity::holder(claim)) {
                (ClaimHolder::Operation(_), Holder::Operation(operation)) => {
                    let deletes = snapshot.operations.get(&operation).is_some_and(|operation| operation.kind == DELETE);
                    deletes.then_some(Holder::Operation(operation))
                }
                (ClaimHolder::Operation(_) | ClaimHolder::Consumer, holder) => Some(holder),
            }
        }
        PortHolder::Balancer { role, .. } => {
            (*role != BalancerPortRole::Members).then(|| Holder::Consumer(format!("port {}", port.id)))
        }
        PortHolder::Server { created_for_server: false, .. }
        | PortHolder::Free { .. }
        | PortHolder::Router(_)
        | PortHolder::Subport(_) => Some(Holder::Consumer(format!("port {}", port.id))),
        // It belongs to no project.
        PortHolder::Gateway(_) | PortHolder::Floating(_) => None,
    }
}

/// The account of an unused quota.
pub(crate) fn empty(key: &Key) -> Option<Account> {
    let counted = quota::parse_used_key(key)
        .is_some_and(|(_, resource)| COUNTED.contains(&resource.as_str()) || volume::is_quota(&resource));
    let is_network_quota = Resource::of_use_key(key).is_some() || balancers::keys::counted_kind(key).is_some();
    let is_other_account = key_manager::quota::is_usage_key(key) || idempotency::is_account(key);
    (counted || is_network_quota || is_other_account).then(|| Account::empty(key.clone()))
}

/// Checks that the sequence counter for aggregates is at least every id in use.
pub(crate) fn check_sequence(snapshot: &RecordSnapshot, created: u64, ledger: &mut Ledger) {
    for aggregate in snapshot.aggregates.iter().filter(|aggregate| aggregate.id > created) {
        let text = format!("{created} aggregates were created, and one has the number {}", aggregate.id);
        let behind = vec![format!("the aggregate {}", aggregate.name)];
        ledger.report(FindingKind::Unbalanced, nodes::aggregate::sequence_key(), text, behind);
    }
}
