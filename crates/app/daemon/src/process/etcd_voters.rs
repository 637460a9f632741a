//! Follows the voters of a managed etcd, and records them in the home.
//!
//! `cell.json` lists the voters, for commands, backups and joining hosts. If none of them answers, the last known learners and the
//! hosts in `bootstrap.json` are asked. Those may still run the etcd from before a restore, so the cluster's id must match.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use store_etcd::{EtcdStore, Membership};
use world::World;

use crate::home::{Home, StoredAt, write_private};

/// The port of a managed member for clients.
pub const CLIENT_PORT: u16 = 2379;
const FILE: &str = "etcd-cluster.json";
/// etcd has no watch for its membership.
const POLL_EVERY: Duration = Duration::from_secs(5);
/// Limits the searches while calls fail.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

/// The part of the membership that `cell.json` lacks.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct KnownCluster {
    id: u64,
    learners: Vec<String>,
}

impl KnownCluster {
    fn read(home: &Home) -> Option<KnownCluster> {
        serde_json::from_slice(&std::fs::read(home.path(FILE)).ok()?).ok()
    }
}

/// The address in a URL of the form that managed members have.
pub fn parse_url(url: &str) -> Option<SocketAddr> {
    url.strip_prefix("https://")?.parse().ok()
}

/// Whether the members at these client URLs can be managed ones.
pub fn can_be_managed(urls: &[String]) -> bool {
    urls.iter().all(|url| parse_url(url).is_some_and(|address| address.port() == CLIENT_PORT))
}

/// Whether this home has seen a managed etcd.
pub fn is_following(home: &Home) -> bool {
    KnownCluster::read(home).is_some_and(|known| known.id != 0)
}

/// Forgets the etcd that this home has used, before the cell gets another one.
pub fn forget(home: &Home) -> anyhow::Result<()> {
    write_private(&home.path(FILE), &serde_json::to_vec(&KnownCluster::default())?)
}

/// The location of the store with the current voters; `home` has those from the time when it was opened.
pub fn read_location(home: &Home) -> StoredAt {
    Home::open(&home.path("")).map_or_else(|_| home.cell.store.clone(), |current| current.cell.store)
}

/// Finds the current members. `None`: etcd is not managed, or has no quorum.
pub async fn find(world: &World, home: &Home, store: &EtcdStore) -> Option<Membership> {
    let known = KnownCluster::read(home).unwrap_or_default();
    let mut others = known.learners;
    if known.id != 0 {
        for instance in home.bootstrap().unwrap_or_default().liveness {
            let Ok(address) = instance.parse::<SocketAddr>() else { continue };
            others.push(format!("https://{}", SocketAddr::new(address.ip(), CLIENT_PORT)));
        }
    }
    others.sort();
    others.dedup();
    store.discover(world, &others, known.id).await
}

/// Records `found` in the home, unless it is unchanged.
pub fn record(home: &Home, found: &Membership) -> anyhow::Result<()> {
    // Commands and the control process write the same temporary files.
    let _lock = home.lock_pki()?;
    // Opened again, because a process overrides some settings in its own copy.
    let mut home = Home::open(&home.path(""))?;
    let location = StoredAt::Etcd(found.voters.clone());
    if !home.cell.store.is_embedded() && home.cell.store != location {
        home.set_store_location(location)?;
    }
    let known = KnownCluster { id: found.cluster_id, learners: found.learners.clone() };
    if KnownCluster::read(&home).as_ref() != Some(&known) {
        write_private(&home.path(FILE), &serde_json::to_vec(&known)?)?;
    }
    Ok(())
}

/// Makes `store` follow the voters for the lifetime of the process.
pub fn follow(world: &World, home: &Home, store: &EtcdStore) {
    world.spawn("etcd voters", follow_forever(world.clone(), home.clone(), store.clone()));
}

async fn follow_forever(world: World, home: Home, store: EtcdStore) {
    let mut recorded: Option<Membership> = None;
    loop {
        if let Some(found) = find(&world, &home, &store).await
            // Another cluster has other revisions, which only a restarted process can use.
            && recorded.as_ref().is_none_or(|last| last.cluster_id == found.cluster_id && *last != found)
        {
            tracing::info!(voters = found.voters.join(","), "following the voters of etcd");
            store.set_endpoints(&found.voters);
            match record(&home, &found) {
                Ok(()) => recorded = Some(found),
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot record the voters of etcd"),
            }
        }
        let _failed_or_due = world.timeout(POLL_EVERY, store.wait_for_member_failure()).await;
        world.sleep(SEARCH_PAUSE).await;
    }
}
