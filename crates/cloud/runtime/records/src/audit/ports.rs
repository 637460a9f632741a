//! Audits ports: each IP and MAC address is held by exactly one port, each network's port count is correct, and a
//! server has its ports from the step that claims its node to the one that releases it.

use std::collections::BTreeMap;

use bytes::Bytes;
use networks::{Holder as PortHolder, Port, keys, port};
use store::{Key, Record};
use world::ids::uuid::Uuid;

use crate::audit::account::{Account, FindingKind, Holder, Ledger};
use crate::audit::capacity;
use crate::audit::snapshot::RecordSnapshot;

pub(crate) fn post_all(snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    for network in snapshot.networks.values() {
        let key = keys::network_use(network.id);
        ledger.accounts.entry(key).or_insert_with_key(|key| Account::empty(key.clone()));
    }
    let mut of_servers: BTreeMap<Uuid, usize> = BTreeMap::new();
    for port in &snapshot.ports {
        let (holder, record) = (holder(snapshot, port), port.key());
        if let Some(server) = port.server() {
            *of_servers.entry(*server.as_uuid()).or_default() += 1;
            check_binding(snapshot, port, *server.as_uuid(), ledger);
        }
        ledger.post(keys::network_use(port.network), holder.clone(), 1, record.clone());
        if !snapshot.networks.contains_key(&port.network) {
            let text = format!("its network {} does not exist", port.network);
            ledger.report(FindingKind::NoHolder, port.key(), text, vec![holder.to_string()]);
        }
        for key in port::claimed_keys(port, |subnet| snapshot.subnets.get(&subnet)) {
            ledger.post(key, holder.clone(), 1, record.clone());
        }
        for fixed in port.fixed_ips.iter().filter(|fixed| !snapshot.subnets.contains_key(&fixed.subnet)) {
            let text = format!("it has {} of the subnet {}, which does not exist", fixed.address, fixed.subnet);
            ledger.report(FindingKind::NoHolder, port.key(), text, vec![holder.to_string()]);
        }
    }
    for (id, claim) in &snapshot.claims {
        let (has, server) = (of_servers.get(id).copied().unwrap_or(0), snapshot.servers.get(id));
        let partial = snapshot.is_partial(claim);
        let wrong = |server: &&servers::Server| has > server.nics.len() || (has < server.nics.len() && !partial);
        if let Some(server) = server.filter(wrong) {
            let text = format!("its claim is there and {has} of its {} ports", server.nics.len());
            ledger.report(FindingKind::NotHeld, server.key(), text, vec![capacity::holder(claim).to_string()]);
        }
    }
}

/// The holder of a port.
fn holder(snapshot: &RecordSnapshot, port: &Port) -> Holder {
    match &port.holder {
        PortHolder::Free { .. } => Holder::Consumer(format!("port {}", port.id)),
        PortHolder::Subport(subport) => Holder::Consumer(format!("trunk {}", subport.trunk)),
        PortHolder::Floating(ip) => Holder::Consumer(format!("floating IP {ip}")),
        PortHolder::Balancer { balancer, .. } => Holder::Consumer(format!("load balancer {balancer}")),
        PortHolder::Router(router) | PortHolder::Gateway(router) => Holder::Consumer(format!("router {router}")),
        PortHolder::Server { server, .. } => match snapshot.claims.get(server.as_uuid()) {
            Some(claim) => capacity::holder(claim),
            None => Holder::Consumer(format!("server {server}")),
        },
    }
}

/// Checks that a server's port is bound to the node of the server's claim.
fn check_binding(snapshot: &RecordSnapshot, port: &Port, server: Uuid, ledger: &mut Ledger) {
    let behind = || vec![holder(snapshot, port).to_string()];
    let is_shelved =
        snapshot.servers.get(&server).is_some_and(|server| server.state.kind() == servers::VmState::Shelved);
    if snapshot.migrating.contains(&server) || (is_shelved && port.node().is_none()) {
        return;
    }
    match snapshot.claims.get(&server) {
        None => {
            let text = "it belongs to a server that has no claim on any node".to_owned();
            ledger.report(FindingKind::NoHolder, port.key(), text, behind());
        }
        Some(claim) if snapshot.node_of(claim) != port.node() => {
            let text = format!(
                "it is bound to {}, and its server's claim to {}",
                port.node().unwrap_or("no node"),
                snapshot.node_of(claim).unwrap_or("no node")
            );
            ledger.report(FindingKind::NoHolder, port.key(), text, behind());
        }
        Some(_) => {}
    }
}

/// Counts the claim of an address, and checks the port that the claim names.
pub(crate) fn count(key: &Key, owner: &Bytes, ledger: &mut Ledger) {
    let claims = [keys::ADDRESSES, keys::MACS];
    if !claims.iter().any(|prefix| key.as_bytes().starts_with(prefix.as_bytes())) {
        return;
    }
    let port = Uuid::from_slice(owner).map(|port| Port::key_of(&networks::PortId::from_uuid(port)));
    let account = ledger.accounts.get_mut(key);
    let known = account.is_some_and(|account| {
        account.count = 1;
        account.entries.iter().any(|entry| port.as_ref() == Ok(&entry.record))
    });
    if !known {
        let named = port.map_or_else(|_| "no port".to_owned(), |port| port.to_string());
        ledger.report(FindingKind::NoHolder, key, "it is claimed for a port that does not have it".into(), vec![named]);
    }
}

/// Every network gets an account even without ports, so a counter without an account has no network.
pub(crate) fn empty(snapshot: &RecordSnapshot, key: &Key) -> Option<Account> {
    let text = key.to_text();
    let network = text.strip_prefix(keys::NETWORK_USES)?.parse().ok()?;
    snapshot.networks.contains_key(&network).then(|| Account::empty(key.clone()))
}
