//! The pools that are configured for this node, and its reports about them.
//!
//! Each pool is measured periodically by its own task. A report changes only significantly, since each change is a write
//! to the store. Reports are also stored locally, so that a restarted agent still knows the marker of each share.
//!
//! `waiting` has the calls that wait for space in a pool.

mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::VolumeId;
use driver::known_bugs::Version;
use driver::pool::{PoolKind, PoolReport, PoolSpace, capabilities, display_name, is_shared_with_openstack};
use parking_lot::Mutex;
use qemu::files::{self, off_thread};
use qemu::{Result, failed, refused};
use tokio::sync::watch;
use world::World;
use world::blocking;

pub use self::waiting::PoolWrite;
use crate::ceph::Ceph;
use crate::layout::Layout;
use crate::nfs::Share;

const REPORTS: &str = "pools.json";
const NFS_INTERVAL: Duration = Duration::from_secs(15);
/// Each measurement starts a tool, and is a request to the monitors.
const CEPH_INTERVAL: Duration = Duration::from_secs(60);
/// The interval for a pool that cannot be used, as when its hosts boot later than this one.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The interval for a pool in which the recycle bin is releasing volumes, or a call is waiting.
const SHORTFALL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the versions of the OSDs are read.
const VERSION_INTERVAL: Duration = Duration::from_secs(900);
/// The time after which an NFS server counts as hung.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a command waits for the configuration after the agent has started.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(20);
const HUNG: &str = "the NFS server does not respond";

/// The pools of a node by their ids, each NFS pool with its directory.
pub type PoolConfig = BTreeMap<String, Option<PathBuf>>;

/// The pools of this node.
pub struct Pools {
    world: World,
    file: PathBuf,
    /// `None` until the configuration has arrived.
    config: watch::Sender<Option<PoolConfig>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reports: BTreeMap<String, PoolReport>,
    /// The pools that have a task.
    monitored: BTreeSet<String>,
    /// The pools whose current measurement is overdue.
    hung: BTreeSet<String>,
    /// The pools in which this node has erased a volume since their last measurement.
    erased: BTreeSet<String>,
    /// The pools in which a call has waited since their last measurement, each with the largest demand for free space.
    awaited: BTreeMap<String, u64>,
    /// Whether the pools may belong to another cell, of which this node's cell is a restored copy.
    is_withheld: bool,
    on_change: Option<Arc<dyn Fn() + Send + Sync>>,
}

struct Measurement {
    space: Option<PoolSpace>,
    marker: Option<String>,
    bad_version: Option<Version>,
}

impl Pools {
    pub(crate) fn open(world: &World, layout: &Layout) -> Pools {
        let file = layout.root().join(REPORTS);
        let facts: BTreeMap<String, String> = files::read(&file).ok().flatten().unwrap_or_default();
        let reports = PoolReport::all(&facts).map(|(pool, report)| (pool.to_owned(), report)).collect();
        let state = Mutex::new(State { reports, ..State::default() });
        Pools { world: world.clone(), file, config: watch::Sender::new(None), state }
    }

    /// Sets whether the cell is known to own its pools. It applies to the next [`Pools::configure`].
    pub fn set_cell_owns_pools(&self, owns_pools: bool) {
        let mut state = self.state.lock();
        // A node with reports has served the original, and its running guests need their volumes.
        state.is_withheld = !owns_pools && state.reports.is_empty();
    }

    /// Fails if any use of a pool could fence the guests of another cell, or erase their volumes.
    pub(crate) fn check_permitted(&self) -> Result<()> {
        if !self.state.lock().is_withheld {
            return Ok(());
        }
        let cannot = "this node cannot use pools";
        Err(if self.config.borrow().is_none() {
            failed!(StorageBackendFailed, "{cannot}: it has not received its configuration yet")
        } else {
            refused!(StorageBackendFailed, "{cannot}: its cell is a restored copy. See `mainstay status`")
        })
    }

    /// Uses and measures these pools from now on. `on_change` is called whenever [`Pools::facts`] have changed.
    pub fn configure(
        self: &Arc<Self>,
        mut config: PoolConfig,
        ceph: Option<&Ceph>,
        on_change: impl Fn() + Send + Sync + 'static,
    ) {
        let is_permitted = self.check_permitted().is_ok();
        config.retain(|pool, _| match PoolKind::of(pool) {
            PoolKind::Ceph => is_permitted && ceph.is_some(),
            PoolKind::Nfs => is_permitted,
            PoolKind::Unknown => false,
        });
        if self.config.borrow().as_ref() == Some(&config) {
            return;
        }
        self.update(|state| {
            state.on_change = Some(Arc::new(on_change));
            state.reports.retain(|pool, _| config.contains_key(pool));
            self.config.send_replace(Some(config.clone()));
            for pool in config.into_keys().filter(|pool| state.monitored.insert(pool.clone())) {
                self.world.spawn("pool monitor", monitor(Arc::downgrade(self), pool, ceph.cloned()));
            }
        });
    }

    /// The reports, as facts of the node.
    pub fn facts(&self) -> BTreeMap<String, String> {
        self.state.lock().facts()
    }

    /// The volumes in an NFS pool.
    pub async fn nfs_volumes(&self, pool: &str) -> Result<Vec<VolumeId>> {
        self.configured().await;
        blocking::call(|| self.share(pool)?.volumes())
    }

    /// Waits for the first configuration, for a limited time.
    pub(crate) async fn configured(&self) {
        let mut config = self.config.subscribe();
        let arrived = async { config.wait_for(Option::is_some).await.is_ok() };
        let _reported_by_share = self.world.timeout(CONFIG_TIMEOUT, arrived).await;
    }

    /// Opens the share of an NFS pool. Blocks if its server has just begun to hang.
    pub(crate) fn share(&self, pool: &str) -> Result<Share> {
        self.check_permitted()?;
        let name = display_name(pool);
        let cannot = format!("this node cannot use the pool {name}");
        if self.config.borrow().is_none() {
            return Err(failed!(StorageBackendFailed, "{cannot}: it has not received its configuration yet"));
        }
        if self.state.lock().hung.contains(pool) {
            return Err(failed!(StorageBackendFailed, "{cannot}: {HUNG}"));
        }
        let path = self
            .directory(pool)
            .ok_or_else(|| refused!(StorageBackendFailed, "{cannot}: it is not in volume.nfs_pools"))?;
        Share::open(name, &path, self.marker(pool).as_deref(), None)
            .map_err(|error| refused!(StorageBackendFailed, "{cannot}: {error}"))
    }

    fn directory(&self, pool: &str) -> Option<PathBuf> {
        self.config.borrow().as_ref()?.get(pool)?.clone()
    }

    fn is_configured(&self, pool: &str) -> bool {
        self.config.borrow().as_ref().is_some_and(|config| config.contains_key(pool))
    }

    fn marker(&self, pool: &str) -> Option<String> {
        self.state.lock().reports.get(pool)?.marker.clone()
    }

    /// A hung server blocks one thread, until it responds.
    async fn measure_share(&self, pool: &str, path: PathBuf) {
        let (name, known) = (display_name(pool).to_owned(), self.marker(pool));
        let new = format!("{:020}-{:016x}", self.world.wall().as_micros(), u64::from_le_bytes(self.world.random()));
        let mut measurement = pin!(off_thread("measure a pool", move || {
            let share = Share::open(&name, &path, known.as_deref(), Some(&new))?;
            Ok(Measurement { space: Some(share.space()?), marker: Some(share.marker), bad_version: None })
        }));
        let measured = if let Ok(measured) = self.world.timeout(RESPONSE_TIMEOUT, &mut measurement).await {
            measured
        } else {
            self.state.lock().hung.insert(pool.to_owned());
            self.record(pool, Err(failed!("{HUNG}")));
            let measured = measurement.await;
            self.state.lock().hung.remove(pool);
            measured
        };
        self.record(pool, measured);
    }

    fn record(&self, pool: &str, measured: Result<Measurement>) {
        self.update(|state| {
            let mut before = state.reports.get(pool).cloned().unwrap_or_default();
            if state.erased.remove(pool) && is_short(&before) {
                // The recycle bin acts on each report once, and a thin volume may have freed almost nothing.
                before.space = None;
            }
            let demand_bytes = state.awaited.remove(pool).unwrap_or(0);
            if demand_bytes > 0 || before.demand_bytes > 0 {
                // Only the latest report of all nodes counts, so a demand is repeated until it is withdrawn.
                before.space = None;
            }
            let is_mounted = capabilities(pool).is_mounted;
            if let Some(report) = next_report(&before, measured, is_mounted).filter(|_| self.is_configured(pool)) {
                if let Some(error) = &report.error {
                    tracing::warn!(pool, error, "this node cannot use a pool");
                }
                let measured_us = self.world.wall().as_micros();
                state.reports.insert(pool.to_owned(), PoolReport { measured_us, demand_bytes, ..report });
            }
        });
    }

    /// Applies `change`, and stores and announces the reports if it has changed them.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = state.reports.clone();
        change(&mut state);
        if state.reports == before {
            return;
        }
        if let Err(error) = files::write(&self.file, &state.facts()) {
            tracing::warn!(%error, "cannot store the reports about pools");
        }
        let on_change = state.on_change.clone();
        drop(state);
        if let Some(on_change) = on_change {
            on_change();
        }
    }

    /// Whether a pool's task continues.
    fn stays_monitored(&self, pool: &str) -> bool {
        let mut state = self.state.lock();
        let stays = self.is_configured(pool);
        if !stays {
            state.monitored.remove(pool);
        }
        stays
    }
}

impl State {
    fn facts(&self) -> BTreeMap<String, String> {
        self.reports.iter().map(|(pool, report)| report.to_fact(pool)).collect()
    }
}

fn is_short(report: &PoolReport) -> bool {
    report.shortfall_bytes() > 0 || report.demand_bytes > 0
}

/// The report that replaces `before`, without its time; `None` if the difference is insignificant. Ceph's errors contain
/// times, so they are not `is_stable`, and only the first is reported.
fn next_report(before: &PoolReport, measured: Result<Measurement>, is_stable: bool) -> Option<PoolReport> {
    match measured {
        Ok(Measurement { space, marker, bad_version }) => {
            let differs =
                space.zip(before.space).map_or(space != before.space, |(now, before)| now.differs_from(before));
            let has_changed =
                differs || marker != before.marker || bad_version != before.bad_version || before.error.is_some();
            has_changed.then(|| PoolReport { space, marker, bad_version, ..PoolReport::default() })
        }
        Err(error) => {
            let error = error.to_string();
            let has_changed = before.error.as_ref().is_none_or(|before| is_stable && *before != error);
            has_changed.then(|| PoolReport {
                error: Some(error),
                marker: before.marker.clone(),
                ..PoolReport::default()
            })
        }
    }
}

/// Measures a pool as long as it is configured.
async fn monitor(weak: Weak<Pools>, pool: String, ceph: Option<Ceph>) {
    let mut bad_version = None;
    let mut versions_read = None;
    // Merely configuring a pool of OpenStack must not change it.
    let mut needs_trash = !is_shared_with_openstack(&pool);
    while let Some(pools) = weak.upgrade() {
        let (world, mut config) = (pools.world.clone(), pools.config.subscribe());
        if !pools.stays_monitored(&pool) {
            return;
        }
        if let Some(path) = pools.directory(&pool) {
            pools.measure_share(&pool, path).await;
        } else if let Some(ceph) = ceph.as_ref().filter(|_| PoolKind::of(&pool) == PoolKind::Ceph) {
            // A cluster without statistics is usable.
            let measured = ceph.capacity(&pool).await;
            if measured.is_ok() && versions_read.is_none_or(|at| world.now().since(at) >= VERSION_INTERVAL) {
                versions_read = Some(world.now());
                bad_version = ceph.find_bad_osd_version().await.unwrap_or(bad_version);
            }
            let has_space = matches!(&measured, Ok(Some(space)) if !space.is_full());
            pools.record(&pool, measured.map(|space| Measurement { space, marker: None, bad_version }));
            if needs_trash && has_space {
                needs_trash = ceph.ensure_trash(&pool).await.is_err();
            }
        }
        let report = pools.state.lock().reports.get(&pool).cloned().unwrap_or_default();
        drop(pools);
        let interval = if report.error.is_some() {
            RETRY_INTERVAL
        } else if is_short(&report) {
            SHORTFALL_INTERVAL
        } else if capabilities(&pool).is_mounted {
            NFS_INTERVAL
        } else {
            CEPH_INTERVAL
        };
        let due = world.now() + interval;
        while world.timeout(SHORTFALL_INTERVAL, config.changed()).await.is_err() {
            if world.now() >= due || weak.upgrade().is_none_or(|pools| pools.state.lock().awaited.contains_key(&pool)) {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;

    #[tokio::test]
    async fn restored_copy_gives_pools_only_to_their_former_nodes() {
        let home = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), home.path());
        let layout = Layout::create(home.path()).unwrap();
        let pool = driver::pool::nfs_id("shared");
        let start_node = |owns_pools| {
            let pools = Arc::new(Pools::open(&world, &layout));
            pools.set_cell_owns_pools(owns_pools);
            pools.configure([(pool.clone(), Some(home.path().join("share")))].into(), None, || {});
            pools
        };
        let in_copy = start_node(false);
        assert!(!in_copy.is_configured(&pool));
        assert!(in_copy.share(&pool).is_err_and(|error| error.to_string().contains("restored copy")));

        start_node(true).record(&pool, Err(failed!("down")));
        let survivor = start_node(false);
        assert!(survivor.is_configured(&pool) && survivor.check_permitted().is_ok());
    }

    #[test]
    fn unchanged_pool_causes_no_report() {
        let measured = |free_bytes| {
            Ok(Measurement {
                space: Some(PoolSpace { total_bytes: 10_000, free_bytes }),
                marker: Some("1-a".into()),
                bad_version: None,
            })
        };
        let first = next_report(&PoolReport::default(), measured(5000), true).unwrap();
        assert_eq!(next_report(&first, measured(4950), true), None);

        let down = next_report(&first, Err(failed!("down")), true).unwrap();
        assert_eq!((down.space, &down.marker), (None, &first.marker));
        assert_eq!(next_report(&down, Err(failed!("down")), true), None);
        assert_eq!(next_report(&down, Err(failed!("down at 12:01")), false), None);
        assert_eq!(next_report(&down, measured(5000), true), Some(first));
    }
}
