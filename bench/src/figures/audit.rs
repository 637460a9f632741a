//! An audit log of a million entries on the real disk: archiving, queries and verification.
//!
//! The store is in memory, and signatures are keyed hashes: there is only one for each block of 3,000 entries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use audit_archive::{Archive, Context, Filter};
use audit_log::{Actor, Entry, Resource, StoredEntry};
use pki::{Identity, Role};
use store::{Record, Store, Txn, View};
use telemetry::{Cx, Ring};
use world::World;
use world::os::OsHost;

use crate::Settings;
use crate::stats::median;
use crate::table::{Aim, Row};

const ENTRIES: u64 = 1_000_000;
/// Entries that are written before the archive gets time to empty the store.
const WAVE: u64 = 100_000;
const PER_COMMIT: u64 = 50;
const ROUNDS: usize = 5;
/// The default limit of the command.
const LIMIT: usize = 1000;

/// The directory is empty, so no channel is requested.
struct NoPeers;

impl rpc::Peers for NoPeers {
    fn channel(&self, target: &rpc::Target, _: &Cx) -> rpc::Channel {
        unreachable!("{target} is not in the directory")
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
    let view = View::open(&world, store, Vec::new()).await?;
    let own = Identity { cell: "bench".into(), role: Role::Coordinator, name: "main".into() };
    let archive = audit_archive::start(Context {
        folder: dir.path().join("audit"),
        view: view.complete().await,
        ring: Ring::new(&world, own.to_string()),
        peers: Arc::new(NoPeers),
        directory: names::Directory::new(),
        settings: config::Settings::defaults(),
        signer: signing::simulated::signer(&world, own.clone()),
        verifier: signing::simulated::verifier(),
        buckets: Arc::new(images::S3::new(&world)),
        project_ids: |_, _| Vec::new(),
        own,
    });
    let begun = Instant::now();
    fill(&world, &view).await?;
    let rate = ENTRIES as f64 / begun.elapsed().as_secs_f64();
    let mut rows = vec![Row::new("audit entries archived", rate, "/s").aim(Aim::AtLeast(3000.0))];

    let one = |text: &str| vec![text.to_owned()];
    for (what, filter, matches) in [
        ("one resource", Filter { resources: one("server-777"), ..Filter::default() }, 2),
        ("one user", Filter { users: one("user-7"), ..Filter::default() }, LIMIT),
        // Both occur in every segment but never together, so no index helps.
        ("the worst filter", Filter { users: one("user-7"), projects: one("project-8"), ..Filter::default() }, 0),
    ] {
        let millis = query_millis(&archive, &filter, matches).await?;
        rows.push(
            Row::new(format!("audit log query of a million entries, {what}"), millis, "ms").aim(Aim::AtMost(1000.0)),
        );
    }
    let begun = Instant::now();
    let reports = archive.verify().await;
    ensure!(reports.iter().all(|report| report.findings.is_empty() && report.entries == ENTRIES), "{reports:?}");
    rows.push(Row::new("audit log verification of a million entries", begun.elapsed().as_secs_f64(), "s"));
    Ok(rows)
}

/// An entry of the usual size. Each server has two.
fn entry(world: &World, number: u64) -> Entry {
    let (server, tenant) = (number / 2, number / 2 % 200);
    let project_id = format!("{tenant:032x}");
    Entry {
        id: u128::from(number).to_be_bytes().to_vec().into(),
        at_us: world.wall().as_micros(),
        process: "control/main".into(),
        actor: Some(Actor {
            id: format!("{tenant:031x}f"),
            name: format!("user-{tenant}"),
            domain: "Default".into(),
            project_id: project_id.clone(),
            project_name: format!("project-{tenant}"),
            credential: format!("token {number:022}"),
            ..Actor::default()
        }),
        client: "192.0.2.7".into(),
        request_id: format!("req-{number:036}"),
        action: "DELETE /compute/v2.1/servers/{id}".into(),
        resources: vec![Resource {
            r#type: "server".into(),
            id: format!("{server:036}"),
            name: format!("server-{server}"),
            project_id,
            ..Resource::default()
        }],
        ..Entry::default()
    }
}

/// Commits all entries, and waits until they have left the store.
async fn fill(world: &World, view: &Arc<View>) -> anyhow::Result<()> {
    for first in (0..ENTRIES).step_by(PER_COMMIT as usize) {
        let mut txn = Txn::new();
        for entry in (first..first + PER_COMMIT).map(|number| StoredEntry(entry(world, number))) {
            txn.create(entry.key(), entry.encode());
        }
        let revision = view.store().commit(txn).await?;
        if (first + PER_COMMIT).is_multiple_of(WAVE) {
            view.reach(revision).await?;
            let deadline = world.now() + Duration::from_secs(120);
            while view.complete().await.peek(|reader| reader.range(StoredEntry::all()).next().is_some()) {
                ensure!(world.now() < deadline, "the entries stay in the store");
                world.sleep(Duration::from_millis(20)).await;
            }
        }
    }
    Ok(())
}

async fn query_millis(archive: &Arc<Archive>, filter: &Filter, matches: usize) -> anyhow::Result<f64> {
    let mut millis = Vec::new();
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let mut scan = archive.search(filter.clone()).await?;
        let (found, _) = scan.newest(LIMIT).await?;
        millis.push(begun.elapsed().as_secs_f64() * 1000.0);
        ensure!(found.len() == matches && scan.warnings().is_empty(), "{} matches, {:?}", found.len(), scan.warnings());
    }
    Ok(median(&millis))
}
