//! Opens the store of a process: embedded in it, served by another process, or on etcd.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use pki::Role;
use rpc::Target;
use store::Store;
use store::engine::Engine;
use store_admin::space::Backend;
use store_etcd::HistoryBreak;

use super::base::Base;
use crate::home::StoredAt;
use crate::process::clock_comparison::{ClockComparison, RejoinClient};
use crate::process::space::{EtcdBackend, LocalBackend, RemoteBackend};
use crate::process::{etcd_store, logs, metrics};

/// The file of the embedded store, in the home.
pub(super) const FILE: &str = "store/cell.db";
const CLOCK_POLL: Duration = Duration::from_secs(5);
/// After a correction, certificates are replaced and sessions resume within this many polls.
const POLLS_AFTER_CORRECTION: u32 = 4;

/// An open store.
pub(super) struct OpenStore {
    pub(super) store: Arc<dyn Store>,
    /// The engine, if this process serves the store to others.
    pub(super) engine: Option<Engine>,
    /// The same store, if it is on etcd.
    pub(super) etcd: Option<store_etcd::EtcdStore>,
    /// Measures its capacity.
    pub(super) backend: Arc<dyn Backend>,
    /// Whether this process publishes the configuration. Several may, because publishing is idempotent.
    pub(super) publishes: bool,
}

/// Opens the store at its configured location.
pub(super) async fn open(base: &Base) -> anyhow::Result<OpenStore> {
    let Base { world, plan, .. } = base;
    match &plan.home.cell.store {
        StoredAt::Embedded if plan.has(Role::Store) => {
            let path = plan.home.path(FILE);
            let observer = metrics::StoreWrites::new(world, &base.metrics);
            let engine =
                store_embedded::open_with(&path, exit_on_store_failure, observer, store_embedded::Settings::default())
                    .context("cannot open the store")?;
            Ok(OpenStore {
                store: Arc::new(engine.clone()),
                engine: Some(engine),
                etcd: None,
                backend: Arc::new(LocalBackend(path)),
                publishes: true,
            })
        }
        StoredAt::Embedded => {
            let peers = Arc::clone(&base.membership.peers);
            let store = store_remote::RemoteStore::new(peers, Target::any(Role::Store), &base.ring);
            if plan.home.cell.joined.is_some() {
                Box::pin(wait_for_clocks(base, &store)).await;
            }
            Ok(OpenStore {
                store: Arc::new(store.clone()),
                engine: None,
                etcd: None,
                backend: Arc::new(RemoteBackend(store)),
                publishes: false,
            })
        }
        StoredAt::Etcd(_) if plan.roles.contains(&Role::Store) => {
            bail!("the store of this cell is {}: no process plays the role store", plan.home.cell.store)
        }
        StoredAt::Etcd(members) => {
            let (role, process) = (plan.certificate_role(), Some((&base.certificates, &base.health)));
            let store = etcd_store::open_following(world, &plan.home, members, role, process).await?;
            let guarded = store.clone();
            world
                .spawn("history of etcd", async move { exit_on_history_break(guarded.wait_for_history_break().await) });
            // On etcd, only coordinators change the configuration.
            let publishes = plan.has(Role::Coordinator);
            let backend = Arc::new(EtcdBackend::new(world, &plan.home, &store));
            Ok(OpenStore { store: Arc::new(store.clone()), engine: None, etcd: Some(store), backend, publishes })
        }
    }
}

/// Waits while a wrong clock keeps this host from the store. Each comparison lets the other hosts report that.
async fn wait_for_clocks(base: &Base, store: &dyn Store) {
    let client = RejoinClient {
        ring: Arc::clone(&base.ring),
        cell: base.plan.home.cell.name.clone(),
        credentials: base.credentials.clone(),
    };
    let endpoints: BTreeSet<String> = base.plan.bootstrap.iter().map(|target| target.endpoint.clone()).collect();
    let mut polls_left = 0;
    while store_format::mark::check(store).await.is_err() {
        let answers = client.compare_all(&endpoints).await;
        match answers.iter().find(|it| it.skew() >= pki::CLOCK_SKEW_MAX).and_then(ClockComparison::describe_skew) {
            Some(skew) => {
                tracing::error!("waiting for the store: {skew}; check NTP with `timedatectl`");
                polls_left = POLLS_AFTER_CORRECTION;
            }
            // The caller's own check reports any other cause.
            None if polls_left == 0 => return,
            None => polls_left -= 1,
        }
        base.world.sleep(CLOCK_POLL).await;
    }
}

/// Exits because the view, and everything derived from it, may be of another history than the store.
fn exit_on_history_break(fault: HistoryBreak) {
    match fault {
        // A restart would serve the older state, with rights that were removed since. That is the operator's decision.
        HistoryBreak::SetBack(_) | HistoryBreak::OtherCluster => {
            logs::fatal(&format!(
                "{fault}. This process stops: see docs/operator/recovery.md#recover-from-the-loss-of-etcd"
            ));
            std::process::exit(super::NO_RESTART);
        }
        HistoryBreak::Unproven(_) => {
            logs::fatal(&format!("{fault}; the process ends, start it again"));
            std::process::exit(70);
        }
    }
}

/// Exits because the state of the disk is unknown until the store is reopened.
fn exit_on_store_failure(reason: String) {
    logs::fatal(&format!("the store failed ({reason}); the process ends, start it again"));
    std::process::exit(70);
}
