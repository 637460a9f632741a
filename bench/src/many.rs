//! Fills a store with as many servers as a large cell has, without creating each of them.
//!
//! One server is created through the API. The store then gets copies of all its records, each with its own ids,
//! addresses and time. Counters are not updated: the copies only exist to be read, and would fail an audit.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, anyhow};
use futures_util::{StreamExt, TryStreamExt, stream};
use networks::{Holder, Mac, Port, PortId, keys};
use placement::{Claim, ConsumerId};
use servers::{Action, Server, ServerId};
use store::{Record, Store, Txn};
use store_etcd::{EtcdStore, Settings};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::cell::Cell;
use crate::serve::world;

/// Copies in one transaction: six records each.
const TOGETHER: usize = 16;
/// Transactions at a time.
const AT_ONCE: usize = 64;
/// The base of the copies' ids, which cannot collide with random ids.
const IDS: u128 = 0xfeed << 112;

/// The records of one server with one NIC.
struct Original {
    server: Server,
    port: Port,
    claim: Claim,
    action: Action,
}

/// Copies the only server of a stopped cell until there are `count`. Returns the id of one of them.
pub async fn multiply(cell: &Cell, count: usize) -> anyhow::Result<String> {
    if let Some(etcd) = cell.etcd() {
        return within(&on_etcd(cell, etcd.endpoints())?, count).await;
    }
    let file = cell.home().join("store/cell.db");
    let store = store_embedded::open(&file, |reason| eprintln!("the store failed: {reason}"))?;
    let one = within(&store, count).await;
    store.close().await;
    one
}

fn on_etcd(cell: &Cell, endpoints: Vec<String>) -> anyhow::Result<EtcdStore> {
    let noted: serde_json::Value = serde_json::from_slice(&std::fs::read(cell.home().join("cell.json"))?)?;
    let prefix = format!("/mainstay/{}/", noted["name"].as_str().context("the cell has a name")?);
    Ok(store_etcd::open(&world(), Settings { endpoints, tls: None, prefix, generation: 0, user: None })?)
}

async fn within(store: &impl Store, count: usize) -> anyhow::Result<String> {
    let original = Original {
        server: only(store).await?,
        port: only(store).await?,
        claim: only(store).await?,
        action: only(store).await?,
    };
    let groups = (1..count).collect::<Vec<_>>();
    let txns = groups.chunks(TOGETHER).map(|numbers| {
        let mut txn = Txn::new();
        numbers.iter().try_for_each(|number| original.copy(*number, &mut txn)).map(|()| txn)
    });
    let commits = txns.map(async |txn| store.commit(txn?).await.map_err(anyhow::Error::from));
    let _revisions: Vec<_> = stream::iter(commits).buffer_unordered(AT_ONCE).try_collect().await?;
    Ok(id(count / 2).to_string())
}

async fn only<R: Record>(store: &impl Store) -> anyhow::Result<R> {
    let page = store.range(&R::all(), 1).await?;
    let (_, entry) = page.entries.first().with_context(|| format!("nothing in {}", R::TABLE))?;
    Ok(R::decode_entry(entry)?.0)
}

fn id(number: usize) -> Uuid {
    Uuid::from_u128(IDS | number as u128)
}

impl Original {
    fn copy(&self, number: usize, txn: &mut Txn) -> anyhow::Result<()> {
        let (id, digits) = (ServerId::from_uuid(id(number)), u32::try_from(number)?);
        let mut port = Port { id: PortId::from_uuid(Uuid::from_u128(!(IDS | number as u128))), ..self.port.clone() };
        let [_, high, middle, low] = digits.to_be_bytes();
        port.mac = Mac::from_bytes([0x02, 0, 0, high, middle, low]);
        let address = IpAddr::V4(Ipv4Addr::new(10, 128 | high, middle, low));
        let fixed = port.fixed_ips.first_mut().ok_or_else(|| anyhow!("the port of the server has no address"))?;
        fixed.address = address;
        let subnet = fixed.subnet;
        if let Holder::Server { server, .. } = &mut port.holder {
            *server = id.guest();
        }
        let created = Wall::from_micros(self.server.created.as_micros() + number as u64);
        let server = Server { id, created, ports: vec![port.id], ..self.server.clone() };
        let named = port.id.to_string();
        if txn.ops.is_empty() {
            // One precondition covers the whole transaction.
            txn.absent(server.key());
        }
        txn.put(server.key(), server.encode());
        txn.put(port.key(), port.encode());
        txn.put(keys::mac(port.network, port.mac), named.clone());
        txn.put(keys::address(subnet, address), named);
        let claim = Claim { consumer: ConsumerId::from_uuid(*id.as_uuid()), ..self.claim.clone() };
        txn.put(claim.key(), claim.encode());
        let action = Action { server: id, ..self.action.clone() };
        txn.put(action.key(), action.encode());
        Ok(())
    }
}
