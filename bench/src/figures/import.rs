//! The cell's side of a takeover. Each server has a port, and a root disk and a volume in Ceph.
//!
//! All servers are in one project and one network, which is the worst case for conflicts and for costs that grow.

use std::path::Path;
use std::time::Instant;

use anyhow::{bail, ensure};
use cell_tests::importing::{begin, collect_documents, connect};
use harness::source_project::{POOL, SourceProject};
use importer::{Action, ItemKind};
use takeover::cell::{Cell as _, Phase};
use takeover::manifest::{Failure, Manifest};
use takeover::options::Options;

use crate::Settings;
use crate::cell::{Cell, Plan};
use crate::table::{Aim, Row};

const NODES: usize = 100;
/// A minute for 10,000 servers.
const SECONDS_PER_SERVER_MAX: f64 = 0.006;

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes.unwrap_or(NODES))).await?;
    cell.operator(&["config", "set", "volume.openstack_pools", POOL]).await?;
    let project = SourceProject { servers: settings.servers.try_into()?, ..SourceProject::default() };
    let home = cell.home().to_owned();
    // The client blocks on a runtime of its own.
    let (done, rows) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || drop(done.send(import(&home, project))));
    let rows = rows.await??;
    cell.end().await?;
    Ok(rows)
}

fn import(home: &Path, project: SourceProject) -> anyhow::Result<Vec<Row>> {
    let inventory = collect_documents([project]);
    let options = Options::default();
    let client = connect(home);

    let begun = Instant::now();
    let manifest = Manifest::new(&inventory, &options);
    let run = begin(&client, Phase::Cutover)?;
    client.save_documents(&run, "original", &inventory)?;
    let created = manifest.apply(&client, &run, Action::Create, &|_, _| {})?;
    let row = finish_row(&format!("import the records of {} servers", project.servers), begun, &created)?;
    let row = row.against(format!("{} items, translated and journaled", manifest.entries().len()));
    let mut rows = vec![row.aim(Aim::AtMost(f64::from(project.servers) * SECONDS_PER_SERVER_MAX))];
    let stored = client.list_owned(&project.id())?.iter().filter(|key| key.kind == ItemKind::Server).count();
    ensure!(stored == project.servers as usize, "the cell has {stored} servers");

    let begun = Instant::now();
    rows.push(finish_row("rehearse that import", begun, &takeover::scratch::rehearse(&manifest)?)?);
    let steps = [
        (Action::Verify, "reserve their capacity, and probe their disks"),
        (Action::Adopt, "adopt their disks on fake nodes"),
        (Action::Activate, "start them on fake nodes"),
    ];
    for (action, title) in steps {
        let begun = Instant::now();
        rows.push(finish_row(title, begun, &manifest.apply(&client, &run, action, &|_, _| {})?)?);
    }
    Ok(rows)
}

fn finish_row(title: &str, begun: Instant, failures: &[Failure]) -> anyhow::Result<Row> {
    if let Some(first) = failures.first() {
        bail!("{title}: {} items have failed, first {first}", failures.len());
    }
    Ok(Row::new(title, begun.elapsed().as_secs_f64(), "s").printed())
}
