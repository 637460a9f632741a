//! Audits load balancers: each has its VIP port until its deletion, an idle one has the ports that it needs on its
//! node, and no member, health record or TLS file outlives its balancer. A port does so only while a node may still use it.
//! Their quota is posted with that of other tables.

use std::collections::{BTreeMap, BTreeSet};

use balancer_workflows::StaleInstance;
use balancers::tls_file::TlsFile;
use balancers::{Balancer, BalancerId, Health, PoolMembers, ProvisioningStatus};
use networks::{BalancerPortRole, Port, SubnetId};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{RecordSnapshot, all};

pub(crate) fn check(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let by_id: BTreeMap<BalancerId, Balancer> = all::<Balancer>(reader).into_iter().map(|it| (it.id, it)).collect();
    let busy: BTreeSet<&str> = snapshot.operations.values().map(|operation| operation.subject.as_str()).collect();
    let stale: BTreeSet<BalancerId> = all::<StaleInstance>(reader).iter().map(|stale| stale.balancer).collect();
    let mut ports: BTreeMap<BalancerId, Vec<&Port>> = BTreeMap::new();
    for port in &snapshot.ports {
        let Some((id, role)) = port.balancer() else { continue };
        ports.entry(id).or_default().push(port);
        let is_held = match by_id.get(&id) {
            Some(balancer) => role == BalancerPortRole::Members || balancer.vip_port == port.id,
            None => stale.contains(&id) || busy.contains(id.to_string().as_str()),
        };
        if !is_held {
            let text = "its load balancer does not exist, or has another VIP port".to_owned();
            ledger.report(FindingKind::NoHolder, port.key(), text, behind(id));
        }
    }
    let mut subnets: BTreeMap<BalancerId, BTreeSet<SubnetId>> = BTreeMap::new();
    for list in all::<PoolMembers>(reader) {
        let named = list.members.iter().filter_map(|member| Some(member.subnet?.id));
        subnets.entry(list.balancer).or_default().extend(named);
        if by_id.get(&list.balancer).and_then(|balancer| balancer.pool(list.pool)).is_none() {
            let text = "the pool of these members does not exist".to_owned();
            ledger.report(FindingKind::NoHolder, list.key(), text, behind(list.balancer));
        }
    }
    for health in all::<Health>(reader).iter().filter(|health| !by_id.contains_key(&health.balancer)) {
        let text = "its load balancer does not exist".to_owned();
        ledger.report(FindingKind::NoHolder, health.key(), text, behind(health.balancer));
    }
    check_tls_files(reader, &by_id, ledger);
    for balancer in by_id.values().filter(|balancer| !balancer.deleting) {
        let ports = ports.remove(&balancer.id).unwrap_or_default();
        let has_vips = |port: &&Port| balancer.vips().all(|vip| port.fixed_ips.contains(vip));
        if !ports.iter().any(|port| port.id == balancer.vip_port && has_vips(port)) {
            let text = format!("it does not hold the port {} with its VIPs", balancer.vip_port);
            ledger.report(FindingKind::NotHeld, balancer.key(), text, behind(balancer.id));
        }
        if balancer.provisioning_status() == ProvisioningStatus::Active && !busy.contains(balancer.id().as_str()) {
            check_idle(balancer, &ports, &subnets.remove(&balancer.id).unwrap_or_default(), ledger);
        }
    }
}

/// An unused file is no finding: a request may have stored it ahead of its change, and the next operation removes it.
fn check_tls_files(reader: &Reader<'_>, by_id: &BTreeMap<BalancerId, Balancer>, ledger: &mut Ledger) {
    for file in all::<TlsFile>(reader).iter().filter(|file| !by_id.contains_key(&file.balancer)) {
        let text = "its load balancer does not exist".to_owned();
        ledger.report(FindingKind::NoHolder, file.key(), text, behind(file.balancer));
    }
    for balancer in by_id.values() {
        for file in balancer.list_tls_files().iter().filter(|file| reader.entry_of::<TlsFile>(file).is_none()) {
            let text = format!("its copy {file} of a certificate does not exist");
            ledger.report(FindingKind::NotHeld, balancer.key(), text, behind(balancer.id));
        }
    }
}

/// Checks the ports of an active balancer without an operation. `subnets` are those of its members.
fn check_idle(balancer: &Balancer, ports: &[&Port], subnets: &BTreeSet<SubnetId>, ledger: &mut Ledger) {
    // A member port without a use is unbound until it can be released.
    let in_use = || ports.iter().filter(|port| port.node().is_some() || port.id == balancer.vip_port);
    for port in in_use().filter(|port| port.node() != balancer.node.as_deref()) {
        let text = format!(
            "it is bound to {}, and its load balancer is on {}",
            port.node().unwrap_or("no node"),
            balancer.node.as_deref().unwrap_or("no node")
        );
        ledger.report(FindingKind::NoHolder, port.key(), text, behind(balancer.id));
    }
    let reached: BTreeSet<SubnetId> = in_use().flat_map(|port| &port.fixed_ips).map(|fixed| fixed.subnet).collect();
    for subnet in subnets.difference(&reached) {
        let text = format!("it has members on the subnet {subnet}, and no port there");
        ledger.report(FindingKind::NotHeld, balancer.key(), text, behind(balancer.id));
    }
}

fn behind(id: BalancerId) -> Vec<String> {
    vec![format!("the load balancer {id}")]
}
