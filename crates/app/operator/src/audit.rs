//! Audits the cell: checks the ledger at one revision of the store, and compares the nodes and the processes'
//! [views] with it.
//!
//! The store is read at one revision, and nodes are inspected slightly earlier. So a node with differences is inspected
//! again, and only findings from both passes are reported: no running operation causes the same difference twice.

mod views;

use std::collections::BTreeMap;

use driver::{FoundGuest, GuestId, Inventory, NetworkId, ObservedState, PortId, Run, VolumeId};
use futures_util::{StreamExt, stream};
use proto::agent::v1 as agent;
use proto::operator::v1 as wire;
use records::audit::{Comparison, Finding, FindingKind};
use servers::recovery::impact::{self, DownNodes};
use store::{DecodeError, Reader, Record};
use telemetry::Cx;
use tonic::Status;
use world::ids::uuid::Uuid;

use crate::context::{CONCURRENT_QUERIES_MAX, Context, unavailable};

/// The maximum size of a node's inventory.
const INVENTORY_BYTES_MAX: usize = 64 << 20;

/// How many findings of the last audit the status includes.
const REMEMBERED_MAX: usize = 10;

/// The result of one audit pass.
struct AuditPass {
    revision: u64,
    accounts: usize,
    entries: usize,
    balance: Vec<Finding>,
    reservations: Vec<String>,
    nodes: BTreeMap<String, Comparison>,
    silent: BTreeMap<String, String>,
}

pub(crate) async fn run(context: &Context, cx: &Cx) -> Result<wire::AuditResponse, Status> {
    // First, because the other checks read this process's view.
    let views = Box::pin(views::compare_all(context, cx)).await;
    let (look, content) = futures_util::future::join(confirmed(context), crate::content::audit(context)).await;
    let mut look = look?;
    look.balance.extend(content?);
    let mut response = to_response(look);
    if !response.findings.is_empty() {
        context.view.peek(|reader| use_fixes_of_status(reader, &mut response.findings));
    }
    views::report(views, &mut response);
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    *context.last_audit.lock() = Some(wire::LastAudit {
        at_us: context.ring.world().wall().as_micros(),
        found: count(response.findings.len()),
        findings: response.findings.iter().take(REMEMBERED_MAX).cloned().collect(),
        silent: count(response.silent.len()),
    });
    Ok(response)
}

async fn confirmed(context: &Context) -> Result<AuditPass, Status> {
    let first = look(context).await?;
    if first.nodes.values().all(|node| node.findings.is_empty()) {
        return Ok(first);
    }
    let mut second = look(context).await?;
    for (name, node) in &mut second.nodes {
        let before = first.nodes.get(name);
        node.findings.retain(|finding| before.is_some_and(|before| before.findings.contains(finding)));
    }
    // A node that responded only in the second pass has no confirmed findings, which does not prove that it is
    // consistent.
    for (name, reason) in first.silent {
        if second.nodes.remove(&name).is_some() {
            second.silent.insert(name, reason);
        }
    }
    Ok(second)
}

async fn look(context: &Context) -> Result<AuditPass, Status> {
    let known = context.view.read_skipping_unreadable(|reader| {
        let nodes = reader.range(placement::Node::all()).map(|(key, _)| key.to_text());
        let names = nodes.filter_map(|key| key.strip_prefix(placement::Node::TABLE).map(str::to_owned));
        names.filter(|name| !is_retired_and_empty(reader, name)).collect::<Vec<_>>()
    });
    let requests = known.await.map_err(unavailable)?.into_iter().map(|node| async move {
        let inventory = inventory_of(context, &node).await;
        (node, inventory)
    });
    let inventories: Vec<_> = stream::iter(requests).buffer_unordered(CONCURRENT_QUERIES_MAX).collect().await;
    let (mut reported, mut silent) = (BTreeMap::new(), BTreeMap::new());
    for (node, inventory) in inventories {
        match inventory {
            Ok(inventory) => drop(reported.insert(node, inventory)),
            Err(reason) => drop(silent.insert(node, reason)),
        }
    }
    let mut pools = BTreeMap::new();
    for (pool, nodes) in context.view.read_skipping_unreadable(volumes::reach::pools).await.map_err(unavailable)? {
        let node = nodes.into_iter().find(|node| reported.contains_key(node));
        match pool_inventory(context, &pool, node).await {
            Ok(volumes) => drop(pools.insert(pool, volumes)),
            Err(reason) => drop(silent.insert(format!("pool {pool}"), reason)),
        }
    }
    let read = context.view.read_skipping_unreadable(|reader| {
        let accounts = records::audit::accounts(reader);
        let compared = reported
            .iter()
            .map(|(node, inventory)| Ok((node.clone(), records::audit::compare(reader, node, inventory)?)));
        let pools = pools.iter().map(|(pool, reported)| {
            Ok((format!("pool {pool}"), records::audit::compare_pool(reader, pool, reported)?))
        });
        let nodes = compared.chain(pools).collect::<Result<BTreeMap<_, _>, DecodeError>>();
        AuditPass {
            revision: reader.revision().as_u64(),
            entries: accounts.iter().map(|account| account.entries.len()).sum(),
            accounts: accounts.len(),
            balance: records::audit::balance(reader),
            reservations: records::audit::incomplete_reservations(reader),
            // An unreadable record is a finding of the balance check, and the nodes are then not compared.
            nodes: nodes.unwrap_or_default(),
            silent: BTreeMap::new(),
        }
    });
    let mut look = read.await.map_err(unavailable)?;
    for node in reported.into_keys().filter(|node| !look.nodes.contains_key(node)) {
        silent.insert(node, "a record cannot be read".to_owned());
    }
    look.silent = silent;
    Ok(look)
}

/// Whether a node was removed and has no servers, so that its inventory is irrelevant.
fn is_retired_and_empty(reader: &Reader<'_>, node: &str) -> bool {
    let retired = reader.get::<placement::Node>(node).ok().flatten().is_some_and(|(node, _)| node.is_retired());
    retired && !servers::location::has_servers(reader, node)
}

/// Gives the findings about lost servers and volumes the advice that `status` prints for those.
fn use_fixes_of_status(reader: &Reader<'_>, findings: &mut [wire::Finding]) {
    let nodes: Vec<_> = reader.all::<placement::Node>().flatten().map(|(node, _)| node).collect();
    let down = DownNodes::new();
    let impacts = impact::of_servers(reader, &down).into_iter().chain(impact::of_volumes(reader, &nodes, &down));
    let fixes: BTreeMap<String, String> = impacts.map(|impact| (impact.id, impact.fix)).collect();
    let losses = [FindingKind::Missing.name(), FindingKind::NoContent.name()];
    for finding in findings.iter_mut().filter(|finding| losses.contains(&finding.kind.as_str())) {
        // It is `NOUN ID`, or `NOUN "NAME" (ID) of project "NAME"`. A name has no bare quote, so it cannot supply another id.
        let head = finding.about.split(") of project \"").next().unwrap_or_default();
        if let Some(fix) = head.rsplit([' ', '(']).next().and_then(|id| fixes.get(id)) {
            finding.next.clone_from(fix);
        }
    }
}

fn to_response(look: AuditPass) -> wire::AuditResponse {
    let compared = look.nodes.keys().cloned().collect();
    let (mut findings, mut under_way) = (look.balance, look.reservations);
    for node in look.nodes.into_values() {
        findings.extend(node.findings);
        under_way.extend(node.under_way);
    }
    let finding = |finding: Finding| wire::Finding {
        kind: finding.kind.name().to_owned(),
        next: finding.kind.next().to_owned(),
        about: finding.about,
        text: finding.text,
        behind: finding.behind,
    };
    wire::AuditResponse {
        revision: look.revision,
        accounts: look.accounts as u64,
        entries: look.entries as u64,
        compared,
        silent: look.silent.into_iter().map(|(node, reason)| wire::SilentNode { node, reason }).collect(),
        findings: findings.into_iter().map(finding).collect(),
        under_way,
        views: Vec::new(),
        skipped_views: Vec::new(),
    }
}

/// A node's inventory, or the reason why it is unavailable.
async fn inventory_of(context: &Context, node: &str) -> Result<Inventory, String> {
    let mut client = context.agent(node)?.max_decoding_message_size(INVENTORY_BYTES_MAX);
    let response = client
        .take_stock(agent::TakeStockRequest::default())
        .await
        .map_err(|status| rpc::Error::from(status).reason)?;
    decode_inventory(response.into_inner()).ok_or_else(|| "this release cannot decode its answer".to_owned())
}

/// The volumes in a pool, as seen by a node with access to it.
async fn pool_inventory(context: &Context, pool: &str, node: Option<String>) -> Result<Vec<VolumeId>, String> {
    let node = node.ok_or("no node with access to it is reachable")?;
    let mut client = context.agent(&node)?.max_decoding_message_size(INVENTORY_BYTES_MAX);
    let response = client.take_stock(agent::TakeStockRequest { pools: vec![pool.to_owned()] }).await;
    let response = response.map_err(|status| rpc::Error::from(status).reason)?.into_inner().pools.pop();
    let response = response.ok_or_else(|| format!("the agent of {node} runs a release that cannot list pools"))?;
    if !response.error.is_empty() {
        return Err(response.error);
    }
    Ok(response.volumes.iter().filter_map(|id| Uuid::from_slice(id).ok()).map(VolumeId::from_uuid).collect())
}

fn decode_inventory(response: agent::TakeStockResponse) -> Option<Inventory> {
    let id = |bytes: &bytes::Bytes| Uuid::from_slice(bytes).ok();
    let guest = |guest: &agent::InventoryGuest| {
        let run = Run(guest.run);
        let observed = match guest.state() {
            agent::GuestState::Running => ObservedState::Running(run),
            agent::GuestState::Paused => ObservedState::Paused(run),
            agent::GuestState::Stopped => ObservedState::Stopped,
            agent::GuestState::Absent | agent::GuestState::Unspecified => return None,
        };
        Some(FoundGuest { guest: GuestId::from_uuid(id(&guest.guest)?), observed })
    };
    let taps = response.taps.iter().map(|port| id(port).map(PortId::from_uuid)).collect::<Option<_>>()?;
    Some(Inventory {
        guests: response.guests.iter().map(guest).collect::<Option<_>>()?,
        disks: response.disks.iter().map(|guest| id(guest).map(GuestId::from_uuid)).collect::<Option<_>>()?,
        retained: response.retained.iter().map(|guest| id(guest).map(GuestId::from_uuid)).collect::<Option<_>>()?,
        // An audit does not compare it.
        suspended: Vec::new(),
        taps: response.has_taps.then_some(taps),
        networks: response
            .networks
            .iter()
            .map(|network| id(network).map(NetworkId::from_uuid))
            .collect::<Option<_>>()?,
        volumes: response.volumes.iter().map(|volume| id(volume).map(VolumeId::from_uuid)).collect::<Option<_>>()?,
    })
}
