//! An idle cell with a thousand nodes: the disk writes and CPU usage of its daemons.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::Settings;
use crate::cell::{Cell, Plan};
use crate::history::History;
use crate::table::{Aim, Row};

const NODES: usize = 1000;
/// The cell counts as settled after this long without a write.
const SETTLED: Duration = Duration::from_secs(5);
const SETTLES_WITHIN: Duration = Duration::from_secs(120);

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut cell, ready) = Cell::new(settings, Plan::fake(NODES)).await?;
    let begun = Instant::now();
    cell.nodes_up().await?;
    let up = ready + begun.elapsed();
    settle(&cell).await?;
    let head = head(&cell).await?;
    let ((control, agents), store) = (cell.used()?, cell.store_used()?);
    let begun = Instant::now();
    tokio::time::sleep(Duration::from_secs(settings.idle_seconds)).await;
    let seconds = begun.elapsed().as_secs_f64();
    let (control_after, agents_after) = cell.used()?;
    let (control, agents) = (control_after.since(control), agents_after.since(agents));
    let store = cell.store_used()?.since(store);
    let memory = cell.memory()?;
    let commits = self::head(&cell).await? - head;
    cell.end().await?;
    let written = control.written_bytes + agents.written_bytes + store.written_bytes;
    let share = |ms: f64| ms / 10.0 / seconds;
    let how = format!(
        "{NODES} fake nodes, {seconds:.0} s, write_bytes of control ({}), agents ({}) and store ({}), logs included; up after \
         {:.1} s",
        control.written_bytes,
        agents.written_bytes,
        store.written_bytes,
        up.as_secs_f64()
    );
    Ok(vec![
        Row::new("bytes written by an idle cell", written as f64, "B").aim(Aim::AtMost(0.0)).against(how),
        Row::new("commits of an idle cell", commits as f64, "")
            .aim(Aim::AtMost(0.0))
            .against("revisions of its store meanwhile"),
        Row::new("CPU of an idle cell, control", share(control.cpu_ms), "%").against("of one CPU"),
        Row::new("CPU of an idle cell, agents", share(agents.cpu_ms), "%").against("of one CPU"),
        Row::new("CPU of an idle cell, the store's own process", share(store.cpu_ms), "%")
            .against("etcd; none where the store is embedded"),
        Row::new("memory of an idle cell", memory as f64 / 1e6, "MB").against(format!("PSS, {NODES} fake nodes")),
    ])
}

/// The store's latest revision; on etcd, that of the whole cluster.
async fn head(cell: &Cell) -> anyhow::Result<i64> {
    match cell.etcd() {
        Some(etcd) => History::of(&etcd.endpoints()[0]).await?.now().await,
        None => {
            let status = cell.operator(&["status"]).await?;
            status["revision"].as_i64().with_context(|| format!("no revision in {status}"))
        }
    }
}

async fn settle(cell: &Cell) -> anyhow::Result<()> {
    let begun = Instant::now();
    let written = || -> anyhow::Result<_> {
        let ((control, agents), store) = (cell.used()?, cell.store_used()?);
        Ok((control.written_bytes, agents.written_bytes, store.written_bytes))
    };
    let mut last = written()?;
    loop {
        tokio::time::sleep(SETTLED).await;
        let now = written()?;
        if now == last {
            return Ok(());
        }
        if begun.elapsed() > SETTLES_WITHIN {
            bail!("the cell keeps writing: {last:?} bytes, then {now:?}");
        }
        last = now;
    }
}
