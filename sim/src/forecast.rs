//! The scenario `forecast`: in a random cell, the forecast for each node equals the result of fencing it.
//!
//! Each node in turn is powered off and fenced, and returns. Then one is drained, and the cell is rebalanced; those plans
//! must come true as well. There are no other faults: a plan promises nothing about a cell that changes meanwhile.

mod population;
pub mod scale;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::Operation;
use migration::node_plan::Reason;
use migration::planner::{PlannedServer, Planner};
use servers::{Server, ServerId};

use self::population::{ask, settle};
use crate::cell::{Cell, Daemon};
use crate::churn::Counts;
use crate::content::records;
use crate::rng::Rng;

/// The seconds in which an evacuation has to end.
const EVACUATION_SECONDS_MAX: usize = 600;

/// The node of each server.
type Locations = BTreeMap<ServerId, String>;

/// Runs the scenario to its end, and returns the violations. Planned migrations count as accepted, and servers without
/// a destination as refused.
pub async fn run(cell: Arc<Cell>) -> (Vec<String>, Counts) {
    let rng = Rng::new(cell.exec.seed(), "forecast");
    let mut scene = Scene { cell, rng, counts: Counts::default() };
    let complaints = Box::pin(scene.play()).await.err().into_iter().collect();
    (complaints, Counts { commits: scene.cell.store.revision().as_u64(), ..scene.counts })
}

struct Scene {
    cell: Arc<Cell>,
    rng: Rng,
    counts: Counts,
}

impl Scene {
    async fn play(&mut self) -> Result<(), String> {
        population::start(&self.cell).await?;
        population::fill(&self.cell, &mut self.rng).await?;
        for agent in 0..self.cell.size.agents {
            self.fence(agent).await?;
        }
        self.drain().await?;
        self.rebalance().await
    }

    async fn fence(&mut self, agent: usize) -> Result<(), String> {
        let node = self.cell.nodes_of(Daemon::Agent(agent)).remove(0);
        let up = BTreeSet::from_iter(self.cell.nodes());
        let lost = BTreeSet::from([node.clone()]);
        let (each, planned) = ask(&self.cell, |control, cx| async move {
            let view = &control.migrations.view().complete().await;
            let each = migration::forecast::lose_each(cx.world(), view, &up).await?;
            Ok((each, migration::forecast::lose(cx.world(), view, &up, &lost).await?))
        })
        .await?;
        let counted = each.iter().find(|it| it.node.name == node).map(|it| it.evacuated);
        let listed = planned.iter().filter_map(PlannedServer::host).count() as u64;
        if counted != Some(listed) {
            return Err(format!("the status counts {counted:?} evacuations from {node}, and its forecast {listed}"));
        }
        let expected = self.predict(&planned);

        self.cell.switch_off(agent);
        self.counts.kills += 1;
        let concurrency = *self.rng.pick(&[1, 2, 8]);
        let name = node.clone();
        ask(&self.cell, |control, cx| async move {
            Ok(control.migrations.fence(&cx, &name, Some("an operator"), (false, concurrency)).await?)
        })
        .await?;
        self.await_evacuation().await?;
        self.cell.switch_on(agent);
        self.compare(&format!("the fence of {node}"), &expected).await
    }

    /// The cell does not become idle meanwhile: the deletion of stale copies waits for the node.
    async fn await_evacuation(&self) -> Result<(), String> {
        for _ in 0..EVACUATION_SECONDS_MAX {
            if records::<Operation>(&self.cell).iter().all(|operation| operation.kind != migration::NODE_FENCE) {
                return Ok(());
            }
            self.cell.outside.sleep(Duration::from_secs(1)).await;
        }
        Err("the evacuation does not end".to_owned())
    }

    async fn drain(&mut self) -> Result<(), String> {
        let node = self.rng.pick(&self.cell.nodes()).clone();
        let up = BTreeSet::from_iter(self.cell.nodes());
        let name = node.clone();
        let planned = ask(&self.cell, |control, cx| async move {
            let view = &control.migrations.view().complete().await;
            let mut planner = Planner::load(view, &up);
            let mut planned =
                view.peek(|reader| planner.describe(reader, &name, Reason::Drain, reader.revision().as_u64()))?;
            planner.assign(&mut planned);
            control.migrations.drain(&cx, &name, 2).await?;
            Ok(planned)
        })
        .await?;
        let expected = self.predict(&planned);
        self.compare(&format!("the drain of {node}"), &expected).await?;
        ask(&self.cell, |control, cx| async move { Ok(control.migrations.undrain(&cx, &node, None).await?) }).await?;
        settle(&self.cell).await
    }

    async fn rebalance(&mut self) -> Result<(), String> {
        let up = BTreeSet::from_iter(self.cell.nodes());
        let limit = 1 + self.rng.index(6);
        let planned = ask(&self.cell, |control, cx| async move {
            let proposal =
                migration::rebalance::propose(cx.world(), &control.migrations.view().complete().await, &up, limit)
                    .await?;
            control.migrations.rebalance(&cx, &proposal, 2).await?;
            Ok([proposal.from_spares, proposal.from_full_nodes].concat())
        })
        .await?;
        if planned.len() > limit {
            return Err(format!("a rebalance of at most {limit} migrations has {}", planned.len()));
        }
        let expected = self.predict(&planned);
        self.compare("the rebalance", &expected).await
    }

    fn locate(&self) -> Locations {
        records::<Server>(&self.cell).into_iter().filter_map(|server| Some((server.id, server.node?))).collect()
    }

    /// The locations of all servers after `plan`.
    fn predict(&mut self, plan: &[PlannedServer]) -> Locations {
        let mut locations = self.locate();
        for planned in plan {
            let Server { id, name, node, .. } = &planned.server;
            self.cell.exec.note("operator", "plan", &format!("{id} {name}: {:?} {:?}", planned.plan, planned.host()));
            self.counts.accepted += u64::from(planned.host().is_some());
            self.counts.refused += u64::from(planned.host().is_none());
            locations.extend(planned.host().or(node.as_deref()).map(|host| (*id, host.to_owned())));
        }
        locations
    }

    async fn compare(&self, action: &str, expected: &Locations) -> Result<(), String> {
        settle(&self.cell).await?;
        let actual = self.locate();
        for (id, host) in expected {
            if actual.get(id) != Some(host) || !self.cell.machine.guests(host).contains_key(&id.guest()) {
                return Err(format!(
                    "after {action}, {id} is on {:?}, but the plan has its guest on {host}",
                    actual.get(id)
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::run::{self, Scenario};

    #[test]
    fn forecast_equals_the_result_of_fencing() {
        let report = run::scenario(Scenario::Forecast, 1, None, false);
        assert_eq!(report.complaints, [""; 0]);
        assert!(report.counts.accepted > 0 && report.counts.refused > 0, "{:?}", report.counts);
    }
}
