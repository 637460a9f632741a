//! The ledger of the cell, proven from one state of the store, and the nodes beside it.
//!
//! The store is one state at one revision; a node is looked at a moment earlier. So what differs on a node is looked at a
//! second time, and only what is found twice is told: no work leaves the same difference behind two times.

use std::collections::BTreeMap;

use audit::{Comparison, Finding};
use driver::{Found, GuestId, NetworkId, Observed, PortId, Run, Stock, VolumeId};
use futures_util::{StreamExt, stream};
use ids::uuid::Uuid;
use proto::agent::v1 as agent;
use proto::operator::v1 as wire;
use store::{DecodeError, Reader, Record};
use tonic::Status;

use super::trace::ASKED_AT_ONCE_MAX;
use super::{Inner, unavailable};

/// The largest report of a node.
const STOCK_BYTES_MAX: usize = 64 << 20;

/// How many findings of the last audit the status has.
const REMEMBERED_MAX: usize = 10;

/// What one look at everything comes to.
struct Look {
    revision: u64,
    accounts: usize,
    entries: usize,
    balance: Vec<Finding>,
    nodes: BTreeMap<String, Comparison>,
    silent: BTreeMap<String, String>,
}

pub(super) async fn hold(inner: &Inner) -> Result<wire::AuditResponse, Status> {
    let (look, content) = futures_util::future::join(confirmed(inner), super::content::audit(inner)).await;
    let mut look = look?;
    look.balance.extend(content?);
    let held = told(look);
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    *inner.last_audit.lock() = Some(wire::LastAudit {
        at_us: inner.ring.world().wall().as_micros(),
        found: count(held.findings.len()),
        findings: held.findings.iter().take(REMEMBERED_MAX).cloned().collect(),
        silent: count(held.silent.len()),
    });
    Ok(held)
}

async fn confirmed(inner: &Inner) -> Result<Look, Status> {
    let first = look(inner).await?;
    if first.nodes.values().all(|node| node.findings.is_empty()) {
        return Ok(first);
    }
    let mut second = look(inner).await?;
    for (name, node) in &mut second.nodes {
        let before = first.nodes.get(name);
        node.findings.retain(|finding| before.is_some_and(|before| before.findings.contains(finding)));
    }
    // Of a node that has answered only the second time nothing was seen twice: that is no proof that all is well there.
    for (name, reason) in first.silent {
        if second.nodes.remove(&name).is_some() {
            second.silent.insert(name, reason);
        }
    }
    Ok(second)
}

async fn look(inner: &Inner) -> Result<Look, Status> {
    let known = inner.view.read_skipping_unreadable(|reader| {
        let nodes = reader.range(placement::Node::all()).map(|(key, _)| key.to_text());
        let names = nodes.filter_map(|key| key.strip_prefix(placement::Node::TABLE).map(str::to_owned));
        names.filter(|name| !is_over(reader, name)).collect::<Vec<_>>()
    });
    let asked = known.await.map_err(unavailable)?.into_iter().map(|node| async move {
        let stock = stock_of(inner, &node).await;
        (node, stock)
    });
    let stocks: Vec<_> = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE_MAX).collect().await;
    let (mut there, mut silent) = (BTreeMap::new(), BTreeMap::new());
    for (node, stock) in stocks {
        match stock {
            Ok(stock) => drop(there.insert(node, stock)),
            Err(reason) => drop(silent.insert(node, reason)),
        }
    }
    let mut pools = BTreeMap::new();
    for (pool, nodes) in inner.view.read_skipping_unreadable(servers::reach::pools).await.map_err(unavailable)? {
        let node = nodes.into_iter().find(|node| there.contains_key(node));
        match pool_stock(inner, &pool, node).await {
            Ok(volumes) => drop(pools.insert(pool, volumes)),
            Err(reason) => drop(silent.insert(format!("pool {pool}"), reason)),
        }
    }
    let read = inner.view.read_skipping_unreadable(|reader| {
        let accounts = audit::accounts(reader);
        let compared = there.iter().map(|(node, stock)| Ok((node.clone(), audit::compare(reader, node, stock)?)));
        let pools =
            pools.iter().map(|(pool, there)| Ok((format!("pool {pool}"), audit::compare_pool(reader, pool, there)?)));
        let nodes = compared.chain(pools).collect::<Result<BTreeMap<_, _>, DecodeError>>();
        Look {
            revision: reader.revision().as_u64(),
            entries: accounts.iter().map(|account| account.entries.len()).sum(),
            accounts: accounts.len(),
            balance: audit::balance(reader),
            // A record that cannot be read is a finding of the balance; the nodes were not compared then.
            nodes: nodes.unwrap_or_default(),
            silent: BTreeMap::new(),
        }
    });
    let mut look = read.await.map_err(unavailable)?;
    for node in there.into_keys().filter(|node| !look.nodes.contains_key(node)) {
        silent.insert(node, "a record cannot be read".to_owned());
    }
    look.silent = silent;
    Ok(look)
}

/// Whether a node was removed and nothing is placed there: what it would say is of no concern.
fn is_over(reader: &Reader<'_>, node: &str) -> bool {
    let retired = reader.get::<placement::Node>(&node).ok().flatten().is_some_and(|(node, _)| node.is_retired());
    retired && !servers::location::has_servers(reader, node)
}

fn told(look: Look) -> wire::AuditResponse {
    let compared = look.nodes.keys().cloned().collect();
    let (mut findings, mut under_way) = (look.balance, Vec::new());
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
    }
}

/// What is on a node; the reason if nobody can tell.
async fn stock_of(inner: &Inner, node: &str) -> Result<Stock, String> {
    let mut client = inner.agent(node)?.max_decoding_message_size(STOCK_BYTES_MAX);
    let told = client
        .take_stock(agent::TakeStockRequest::default())
        .await
        .map_err(|status| rpc::Error::from(status).reason)?;
    stock(told.into_inner()).ok_or_else(|| "its answer makes no sense to this release".to_owned())
}

/// The volumes in a pool, as a node sees them that reaches it.
async fn pool_stock(inner: &Inner, pool: &str, node: Option<String>) -> Result<Vec<VolumeId>, String> {
    let node = node.ok_or("no node that reaches it is there")?;
    let mut client = inner.agent(&node)?.max_decoding_message_size(STOCK_BYTES_MAX);
    let told = client.take_stock(agent::TakeStockRequest { pools: vec![pool.to_owned()] }).await;
    let told = told.map_err(|status| rpc::Error::from(status).reason)?.into_inner().pools.pop();
    let told = told.ok_or_else(|| format!("the agent of {node} is of a release that does not look into pools"))?;
    if !told.error.is_empty() {
        return Err(told.error);
    }
    Ok(told.volumes.iter().filter_map(|id| Uuid::from_slice(id).ok()).map(VolumeId::from_uuid).collect())
}

fn stock(told: agent::TakeStockResponse) -> Option<Stock> {
    let id = |bytes: &bytes::Bytes| Uuid::from_slice(bytes).ok();
    let guest = |guest: &agent::StockedGuest| {
        let run = Run(guest.run);
        let observed = match guest.state() {
            agent::GuestState::Running => Observed::Running(run),
            agent::GuestState::Paused => Observed::Paused(run),
            agent::GuestState::Stopped => Observed::Stopped,
            agent::GuestState::Absent | agent::GuestState::Unspecified => return None,
        };
        Some(Found { guest: GuestId::from_uuid(id(&guest.guest)?), observed })
    };
    let taps = told.taps.iter().map(|port| id(port).map(PortId::from_uuid)).collect::<Option<_>>()?;
    Some(Stock {
        guests: told.guests.iter().map(guest).collect::<Option<_>>()?,
        disks: told.disks.iter().map(|guest| id(guest).map(GuestId::from_uuid)).collect::<Option<_>>()?,
        taps: told.has_taps.then_some(taps),
        networks: told.networks.iter().map(|network| id(network).map(NetworkId::from_uuid)).collect::<Option<_>>()?,
        volumes: told.volumes.iter().map(|volume| id(volume).map(VolumeId::from_uuid)).collect::<Option<_>>()?,
    })
}
