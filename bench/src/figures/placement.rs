//! Placement: allocation candidates, allocations, and how they scale.
//!
//! [`candidate_queries`] and [`allocations`] call a cell over HTTPS, with a thousand and with ten thousand providers.
//! [`growth`] calls the engine in this process, for more cell shapes than can be deployed. To benchmark another part of
//! placement, add a file here and a line below.

mod allocations;
mod candidate_queries;
mod growth;

use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use http::HeaderValue;
use placement::{Inventory, Provider, ProviderId};
use store::{Record, Store, Txn};
use world::ids::uuid::Uuid;

use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::http_client::{Connection, Endpoint};
use crate::load;
use crate::table::Row;

/// The provider counts, in order.
const PROVIDERS: [usize; 2] = [1_000, 10_000];
/// Providers in one transaction.
const TOGETHER: usize = 50;
/// Transactions at a time.
const AT_ONCE: usize = 16;
/// Traits of each, as a node has them.
const TRAITS: usize = 50;
/// The resource classes in queries and allocations.
const CLASSES: [(&str, u64); 3] = [("VCPU", 1 << 20), ("MEMORY_MB", 1 << 30), ("DISK_GB", 1 << 30)];
/// The microversion in use.
const VERSION: &str = "placement 1.39";

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let mut rows = growth::measure(settings)?;
    let mut cell = Cell::settled(settings, Plan::fake(1)).await?;
    let mut existing = 0;
    for count in PROVIDERS {
        cell.kill().await?;
        fill(cell.home(), existing..count).await?;
        existing = count;
        cell.start().await?;
        let admin = Admin::of(&cell).await?;
        rows.extend(candidate_queries::measure(&admin, count).await?);
        rows.extend(allocations::measure(settings, &admin, count).await?);
    }
    cell.end().await?;
    Ok(rows)
}

/// Connections that use the latest microversion.
async fn connect(endpoint: &Endpoint, token: &str, clients: usize) -> anyhow::Result<Vec<Connection>> {
    let mut connections = load::connect(endpoint, Some(token), clients).await?;
    connections.iter_mut().for_each(|one| one.set_header("openstack-api-version", HeaderValue::from_static(VERSION)));
    Ok(connections)
}

/// The id of a provider; it cannot collide with random ids.
fn id(number: usize) -> ProviderId {
    ProviderId::from_uuid(Uuid::from_u128(0xbeef << 112 | number as u128))
}

/// A provider like a node, with plenty of everything.
fn provider(number: usize) -> Provider {
    let inventories = CLASSES.iter().map(|(class, total)| ((*class).to_owned(), Inventory::plain(*total, 1000)));
    Provider {
        inventories: inventories.collect(),
        traits: placement::catalog::CatalogKind::Trait
            .standard()
            .iter()
            .take(TRAITS)
            .map(|name| (*name).to_owned())
            .collect(),
        ..Provider::new(id(number), format!("bench-{number}"))
    }
}

/// Writes providers into the store of a stopped cell.
async fn fill(home: &Path, numbers: std::ops::Range<usize>) -> anyhow::Result<()> {
    let store = store_embedded::open(&home.join("store/cell.db"), |reason| eprintln!("the store failed: {reason}"))?;
    let numbers: Vec<usize> = numbers.collect();
    let commits = numbers.chunks(TOGETHER).map(async |numbers| {
        let mut txn = Txn::new();
        for provider in numbers.iter().map(|number| provider(*number)) {
            txn.create(provider.key(), provider.encode());
        }
        store.commit(txn).await.map_err(anyhow::Error::from)
    });
    let _revisions: Vec<_> = stream::iter(commits).buffer_unordered(AT_ONCE).try_collect().await?;
    store.close().await;
    Ok(())
}
