//! Capacity of nodes: a counter for each provider and class, and the claims on it.
//!
//! A claim belongs to the boot operation until the handover, and then to the server. If the server's record is removed
//! before its node confirms the deletion, it belongs to the delete operation.
//!
//! The claim for a volume's data belongs to the volume, from its first attachment on.
//!
//! A migration holds its server's claim on the node that the server is not on.
//!
//! Allocations by clients of the placement API are for external consumers. They count like all others, but the
//! existence of their consumers cannot be checked. A server must not have such a claim, and no other consumer may have
//! a server's.

use std::collections::BTreeSet;

use coordinator::OperationId;
use placement::provider::{self, DISK_GB, used_key};
use placement::{Claim, Holder as ClaimHolder, Inventory, ProviderId};
use servers::operation::{BOOT, DELETE, UNDELETE};
use servers::{VmState, migration, reservation};
use store::{Key, Record};
use volumes::VolumeRecord;

use crate::audit::account::{Account, FindingKind, Holder, Ledger};
use crate::audit::snapshot::RecordSnapshot;

pub(crate) fn post_all(snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    for claim in snapshot.claims.values() {
        let holder = match snapshot.reserved_slots.get(claim.consumer.as_uuid()) {
            Some(reservation) => Holder::Consumer(format!("reservation {reservation}")),
            None => holder(claim),
        };
        let record = claim.key();
        for (provider, resources) in &claim.allocations {
            for (class, amount) in resources {
                let account = ledger.post(used_key(*provider, class), holder.clone(), *amount, record.clone());
                account.capacity = capacity(snapshot, *provider, class);
            }
        }
        if let Some((kind, text)) = holder_problem(snapshot, claim) {
            ledger.report(kind, record, text, vec![holder.to_string()]);
        }
    }
    check_parts(snapshot, ledger);
    for missing in snapshot.migration_claims.iter().filter(|claim| !snapshot.claims.contains_key(claim)) {
        let text = "a migration refers to this claim, which does not exist".to_owned();
        ledger.report(
            FindingKind::NotHeld,
            Claim::key_of(&placement::ConsumerId::from_uuid(*missing)),
            text,
            Vec::new(),
        );
    }
    for (id, volume) in &snapshot.volumes {
        if let Some(node) = volume.host().filter(|_| !volume.is_server_disk() && !snapshot.claims.contains_key(id)) {
            let text = format!("its data is on {node} and has no claim there");
            ledger.report(FindingKind::NotHeld, volume.key(), text, Vec::new());
        }
    }
    for (id, server) in &snapshot.servers {
        match (&server.node, snapshot.claims.contains_key(id)) {
            (Some(node), false) => {
                let text = format!("it is on {node} and has no claim there");
                ledger.report(FindingKind::NotHeld, server.key(), text, Vec::new());
            }
            (None, _)
                if snapshot.boot(server).is_none()
                    && ![VmState::Error, VmState::Shelved].contains(&server.state.kind()) =>
            {
                let text = "it is to be built, and no operation builds it".to_owned();
                ledger.report(FindingKind::NoHolder, server.key(), text, vec![format!("the server {}", server.id)]);
            }
            (Some(_), true) | (None, _) => {}
        }
    }
}

/// Checks that each child provider has a parent, and a name that no sibling has.
fn check_parts(snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let mut names = BTreeSet::new();
    for part in snapshot.providers.values() {
        let Some(parent) = part.parent else { continue };
        let text = if !snapshot.providers.contains_key(&parent) {
            format!("its parent provider {parent} does not exist")
        } else if !names.insert((parent, &part.name)) {
            format!("its parent provider {parent} has another child of this name")
        } else {
            continue;
        };
        ledger.report(FindingKind::NoHolder, part.key(), text, Vec::new());
    }
}

/// The holder of a claim.
pub(crate) fn holder(claim: &Claim) -> Holder {
    match &claim.holder {
        ClaimHolder::Operation(operation) => Holder::Operation(OperationId::from_uuid(*operation.as_uuid())),
        ClaimHolder::Consumer if claim.client_updated.is_some() => {
            Holder::Consumer(format!("client's consumer {}", claim.consumer))
        }
        ClaimHolder::Consumer if claim.consumer_type == migration::CONSUMER => {
            Holder::Consumer(format!("migration {}", claim.consumer))
        }
        ClaimHolder::Consumer => Holder::Consumer(format!("server {}", claim.consumer)),
    }
}

fn capacity(snapshot: &RecordSnapshot, provider: ProviderId, class: &str) -> Option<u64> {
    let provider = snapshot.providers.get(&provider)?;
    Some(provider.inventories.get(class).map_or(0, Inventory::granted))
}

/// The problem with a claim's holder, if any.
fn holder_problem(snapshot: &RecordSnapshot, claim: &Claim) -> Option<(FindingKind, String)> {
    let no_holder = |text: String| Some((FindingKind::NoHolder, text));
    if claim.client_updated.is_some() {
        let gone = claim.allocations.keys().find(|provider| !snapshot.providers.contains_key(provider));
        return match (gone, &claim.holder) {
            (Some(gone), _) => no_holder(format!("its provider {gone} does not exist")),
            (None, ClaimHolder::Operation(_)) => {
                no_holder("a placement client created it, and an operation holds it".into())
            }
            (None, ClaimHolder::Consumer) if snapshot.servers.contains_key(claim.consumer.as_uuid()) => {
                no_holder("a placement client created it for a server, which the cell itself manages".into())
            }
            (None, ClaimHolder::Consumer) => None,
        };
    }
    if snapshot.migration_claims.contains(claim.consumer.as_uuid()) {
        return None;
    }
    let Some(node) = snapshot.node_of(claim) else { return no_holder("its provider does not exist".into()) };
    if let Some(volume) = snapshot.volumes.get(claim.consumer.as_uuid()) {
        return of_volume(snapshot, claim, volume, node);
    }
    let server = snapshot.servers.get(claim.consumer.as_uuid());
    match (&claim.holder, server) {
        (ClaimHolder::Consumer, None) if snapshot.reserved_slots.contains_key(claim.consumer.as_uuid()) => None,
        (ClaimHolder::Consumer, None) if claim.consumer_type == reservation::CONSUMER => {
            no_holder(format!("it is reserved on {node}, and no reservation has this slot"))
        }
        (ClaimHolder::Consumer, None) => {
            no_holder(format!("it is allocated on {node} to a server that no longer exists"))
        }
        // An imported server reserves capacity for itself and for its local volumes.
        (ClaimHolder::Consumer, Some(server)) if server.is_in_handover() && server.node.is_none() => None,
        (ClaimHolder::Consumer, Some(server)) if server.node.as_deref() != Some(node) => {
            let on = server.node.as_deref().unwrap_or("no node");
            no_holder(format!("it is allocated on {node}, and its server is on {on}"))
        }
        (ClaimHolder::Operation(operation), server) => {
            let Some(operation) = snapshot.operations.get(&OperationId::from_uuid(*operation.as_uuid())) else {
                return no_holder(format!("it is claimed on {node} by an operation that no longer exists"));
            };
            let builds = [BOOT, UNDELETE].contains(&operation.kind.as_str())
                && server.is_none_or(|server| server.node.is_none());
            let removes = operation.kind == DELETE && server.is_none();
            if operation.subject == claim.consumer.to_string() && (builds || removes) {
                return size(claim, server);
            }
            no_holder(format!(
                "it is claimed on {node} by an operation ({} of {}) that has no use for it",
                operation.kind, operation.subject
            ))
        }
        (ClaimHolder::Consumer, server) => size(claim, server),
    }
}

fn of_volume(
    snapshot: &RecordSnapshot,
    claim: &Claim,
    volume: &VolumeRecord,
    node: &str,
) -> Option<(FindingKind, String)> {
    // The migration of an attached volume moves its claim first.
    if volume.host() != Some(node) && !snapshot.busy_volumes.contains(claim.consumer.as_uuid()) {
        let on = volume.host().unwrap_or("no node");
        return Some((FindingKind::NoHolder, format!("it is allocated on {node}, and the volume's data is on {on}")));
    }
    let claimed = claim.total().get(DISK_GB).copied().unwrap_or_default();
    // An extend updates the volume's size first and its claim afterwards.
    let differs = claimed != volume.gib && !snapshot.busy_volumes.contains(claim.consumer.as_uuid());
    differs.then(|| (FindingKind::NotHeld, format!("{claimed} GiB are claimed for a volume of {} GiB", volume.gib)))
}

fn size(claim: &Claim, server: Option<&servers::Server>) -> Option<(FindingKind, String)> {
    let claimed = claim.ungrouped();
    let other = server.filter(|server| server.resources() != claimed)?;
    let [claimed, needed] = [claimed, other.resources()].map(|amounts| {
        amounts.iter().map(|(class, amount)| format!("{amount} {class}")).collect::<Vec<_>>().join(", ")
    });
    Some((FindingKind::NotHeld, format!("{claimed} are claimed for a server that needs {needed}")))
}

/// Whether a counter only signals changes, and refers to something that exists.
pub(crate) fn is_explained(snapshot: &RecordSnapshot, key: &Key) -> bool {
    let text = key.to_text();
    let provider = text.strip_prefix(provider::GENERATION).and_then(|id| id.parse().ok());
    provider.is_some_and(|id| snapshot.providers.contains_key(&id)) || placement::is_change_counter(key)
}

/// Checks that a reserved name belongs to a provider with that name.
pub(crate) fn check_name(snapshot: &RecordSnapshot, key: &Key, owner: &[u8], ledger: &mut Ledger) {
    if !provider::is_name_key(key) {
        return;
    }
    let owner = String::from_utf8_lossy(owner);
    let found = owner.parse().ok().and_then(|id| snapshot.providers.get(&id));
    if found.is_none_or(|provider| provider::name_key(&provider.name) != *key) {
        let text = "the name is held for a provider that does not have it".to_owned();
        ledger.report(FindingKind::NoHolder, key, text, vec![format!("the provider {owner}")]);
    }
}

/// The account of capacity without claims.
pub(crate) fn empty(snapshot: &RecordSnapshot, key: &Key) -> Option<Account> {
    let text = key.to_text();
    let (id, class) = text.strip_prefix(provider::USED)?.split_once('/')?;
    let capacity = capacity(snapshot, id.parse().ok()?, class)?;
    Some(Account { capacity: Some(capacity), ..Account::empty(key.clone()) })
}
