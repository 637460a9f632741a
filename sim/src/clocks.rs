//! The scenario `clocks`: the clocks of one, some or all hosts are wrong for a while. Then the cell is off for over a year.
//!
//! Nothing is deleted or fenced early, no dead credential returns, a wrong clock is named, and schedules resume. At the end, a
//! fence and an expiry that are due must happen.

mod credentials;
mod services;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use audit_log::Entry;
use backup_schedule::Schedule;
use bytes::Bytes;
use identity::Identity;
use recycle_bin::{BinEntry, EntryKind};
use servers::{NewReservation, Reservation};
use telemetry::Cx;
use tokio::sync::mpsc::UnboundedReceiver;
use volumes::{Change, NewVolume, ResourceKind, VolumeRecord};

use crate::cell::{Answer, Cell, Daemon, FLAVOR, PROJECT, caller, clocks};
use crate::churn::Counts;
use crate::content::records;
use crate::rng::Rng;
use crate::sweep::script::disks;
use credentials::Credentials;
use services::Services;

const ROUNDS: usize = 5;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
/// A backup that was due before a start has ended after this time.
const CATCH_UP: Duration = Duration::from_secs(330);

/// Runs the scenario up to its first violation.
pub(crate) async fn run(cell: Arc<Cell>, exited: UnboundedReceiver<Daemon>) -> (Vec<String>, Counts) {
    cell.supervise(exited);
    let result = async {
        let mut run = Run::prepare(cell).await?;
        for round in 0..ROUNDS {
            run.disturb_and_correct().await.with_context(|| format!("in round {round}"))?;
        }
        run.resume_after_years().await.context("after the long shutdown")
    };
    (Vec::from_iter(result.await.err().map(|error| format!("{error:#}"))), Counts::default())
}

struct Run {
    cell: Arc<Cell>,
    services: Arc<Services>,
    credentials: Credentials,
    /// The ids of all entries that the audit log has shown.
    logged: BTreeSet<Bytes>,
    rng: Rng,
}

async fn start_all(cell: &Arc<Cell>) -> anyhow::Result<()> {
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    cell.outside.sleep(SECOND * 30).await;
    ensure!(cell.absent().is_empty(), "the cell does not start: {:?}", cell.absent());
    Ok(())
}

/// Creates a volume with a backup policy, and a reservation and a bin entry that outlast all rounds.
async fn create_resources(cell: &Cell) -> anyhow::Result<()> {
    disks::create(cell).await;
    let volume = records::<VolumeRecord>(cell).pop().context("no volume was created")?.id.to_string();
    let reservation = NewReservation {
        project: PROJECT.parse().expect("the tenant's project"),
        name: String::new(),
        flavor: FLAVOR.to_owned(),
        count: 1,
        has_local_root: None,
        traits: Vec::new(),
        hardware: <_>::default(),
        zone: None,
        host: None,
        group: None,
        bounds: <_>::default(),
        duration: DAY,
    };
    let answer = cell
        .ask(move |control| {
            Box::pin(async move {
                let policy = [(volumes::backup_policy::KEY.to_owned(), "hourly, keep 3".to_owned())];
                let change =
                    |_: &VolumeRecord| Ok(Change { metadata: Some(policy.clone().into()), ..Change::default() });
                control.volumes.update(&caller(), (ResourceKind::Volumes, &volume), change).await?;
                let cx = Cx::root(&control.ring, None, control.ring.world().now() + MINUTE);
                let deleted = control.volumes.create(&caller(), &NewVolume { gib: 1, ..NewVolume::default() }).await?;
                control.volumes.delete_volume(&cx, &caller(), (ResourceKind::Volumes, &deleted.id.to_string())).await?;
                control.servers.reserve(&cx, &reservation).await
            })
        })
        .await;
    ensure!(matches!(answer, Answer::Received(Ok(_))), "the preparation fails: {answer:?}");
    Ok(())
}

impl Run {
    async fn prepare(cell: Arc<Cell>) -> anyhow::Result<Run> {
        let services = Services::install(&cell);
        start_all(&cell).await?;
        create_resources(&cell).await?;
        let identity = Arc::clone(&services.identities.lock()[&Daemon::Api(0)]);
        let credentials = Credentials::create(&identity).await?;
        Ok(Run { rng: Rng::new(cell.exec.seed(), "clocks"), logged: BTreeSet::new(), cell, services, credentials })
    }

    fn identities(&self) -> Vec<Arc<Identity>> {
        self.services.identities.lock().values().cloned().collect()
    }

    async fn disturb_and_correct(&mut self) -> anyhow::Result<()> {
        self.use_and_check().await?;
        let share = *self.rng.pick(&[1, 2, 4, 4]);
        let common = self.rng.chance(1, 2).then(|| clocks::draw_error(&mut self.rng));
        let boots = self.rng.chance(1, 2);
        let mut far_off = Vec::new();
        for daemon in self.cell.daemons() {
            if !self.rng.chance(share, 4) {
                continue;
            }
            if boots {
                self.power_off(daemon);
            }
            let error = common.unwrap_or_else(|| clocks::draw_error(&mut self.rng));
            clocks::set_error(&self.cell.exec, daemon, error, &mut self.rng);
            // A boot with a somewhat later clock looks like a short shutdown.
            far_off.extend(
                (Duration::from_micros(error.unsigned_abs()) > if boots { DAY } else { MINUTE * 2 }).then_some(daemon),
            );
        }
        start_all(&self.cell).await?;
        self.cell.outside.sleep(CATCH_UP).await;
        self.use_and_check().await?;
        self.isolate_node(SECOND * 40).await;
        let named = self.find_named_clocks();
        far_off.retain(|daemon| self.services.health.lock().contains_key(daemon) && !named.contains(daemon));
        ensure!(far_off.is_empty(), "the wrong clocks of {far_off:?} are not named");

        self.cell.daemons().iter().for_each(|daemon| self.cell.exec.skew_wall(&daemon.to_string(), 0));
        self.cell.outside.sleep(MINUTE).await;
        ensure!(self.find_named_clocks().is_empty(), "a corrected clock is still named");
        self.use_and_check().await?;
        self.credentials.check_new(&self.identities()).await?;
        self.cell.exec.skip(HOUR * 2);
        self.credentials.expire_all();
        self.check_schedule(MINUTE).await
    }

    async fn resume_after_years(&mut self) -> anyhow::Result<()> {
        self.cell.daemons().into_iter().for_each(|daemon| self.power_off(daemon));
        self.cell.exec.skip(DAY * 500);
        start_all(&self.cell).await?;
        self.check_schedule(CATCH_UP).await?;
        self.use_and_check().await?;
        self.credentials.check_new(&self.identities()).await?;

        self.cell.guards.get(Daemon::Coordinator(1)).context("a coordinator has no guard")?.confirm();
        self.isolate_node(MINUTE * 2).await;
        ensure!(self.find_named_clocks().is_empty(), "one confirmation does not suffice");
        ensure!(records::<Reservation>(&self.cell).is_empty(), "the reservation does not expire");
        ensure!(!self.has_deleted_volume(), "the deleted volume does not expire");
        for log in self.read_logs().await? {
            ensure!(log.iter().any(is_fence), "a silent node is not fenced");
            ensure!(
                log.iter().filter(|entry| self.logged.contains(&entry.id)).count() < self.logged.len(),
                "the audit log does not expire"
            );
        }
        Ok(())
    }

    fn power_off(&self, daemon: Daemon) {
        self.cell.kill(daemon);
        self.cell.guards.power_off(daemon);
    }

    async fn isolate_node(&self, span: Duration) {
        let node = self.cell.nodes().remove(0);
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        for other in self.cell.names().iter().filter(|other| **other != node) {
            self.cell.net.cut(&node, other, nanos);
            self.cell.net.cut(other, &node, nanos);
        }
        self.cell.outside.sleep(span + SECOND * 20).await;
    }

    fn find_named_clocks(&self) -> Vec<Daemon> {
        let is_named =
            |health: &rpc::Health| health.answer().problem_kinds.iter().any(|kind| kind.starts_with("clock-"));
        self.services.health.lock().iter().filter(|(_, health)| is_named(health)).map(|(daemon, _)| *daemon).collect()
    }

    async fn use_and_check(&mut self) -> anyhow::Result<()> {
        let identities = self.identities();
        for (issuer, other) in identities.iter().zip(identities.iter().rev()) {
            self.credentials.use_tokens(issuer, other).await?;
        }
        // Only a new block of the audit log expires old ones.
        let changed = self.cell.ask_images(|_, images| {
            Box::pin(async move {
                images.create(&crate::cell::tenant(), images::Project::new(PROJECT), None, Vec::new()).await
            })
        });
        ensure!(matches!(changed.await, Answer::Received(Ok(_))), "a request fails");
        self.cell.outside.sleep(SECOND * 15).await;

        self.credentials.check_dead(&identities).await?;
        for log in self.read_logs().await? {
            ensure!(!log.iter().any(is_fence), "a node was fenced early");
            let ids: BTreeSet<Bytes> = log.into_iter().map(|entry| entry.id).collect();
            ensure!(ids.is_superset(&self.logged), "entries of the audit log have expired early");
            self.logged = ids;
        }
        ensure!(!records::<Reservation>(&self.cell).is_empty(), "the reservation has expired early");
        ensure!(self.has_deleted_volume(), "the deleted volume has expired early");
        Ok(())
    }

    /// The bin also has the backups that the policy has deleted, which expire at other times.
    fn has_deleted_volume(&self) -> bool {
        records::<BinEntry>(&self.cell).iter().any(|entry| entry.id.kind == EntryKind::Volume)
    }

    /// Checks that an overdue backup is taken within `wait`.
    async fn check_schedule(&self, wait: Duration) -> anyhow::Result<()> {
        let newest = || records::<Schedule>(&self.cell).pop()?.backups.pop();
        let before = newest();
        self.cell.outside.sleep(wait).await;
        ensure!(newest() != before, "the schedule does not resume: {:?}", records::<Schedule>(&self.cell));
        Ok(())
    }

    /// The entries in each replica.
    async fn read_logs(&self) -> anyhow::Result<Vec<Vec<Entry>>> {
        let archives: Vec<_> = self.services.archives.lock().values().cloned().collect();
        let mut logs = Vec::new();
        for archive in archives {
            let mut scan = archive.search(audit_archive::Filter::default()).await?;
            let mut log = Vec::new();
            while let Some(entries) = scan.next().await? {
                log.extend(entries);
            }
            logs.push(log);
        }
        Ok(logs)
    }
}

fn is_fence(entry: &Entry) -> bool {
    entry.action == "fence"
}
