//! `mainstay status`, and its exit code with `--check` and `--wait`.

mod readiness;
mod wait;

use anyhow::Context;
use daemon::home::StoredAt;
use daemon::process::{clock_comparison, etcd_store, missing_quorum};
use proto::operator::v1::GetStatusResponse;
use telemetry::problems::Severity;
use world::Wall;
use world::os::OsHost;

use super::args::StatusArgs;
use super::client::{Cell, Connection};
use super::colours::Colours;
use super::{ask, stdout};

/// The context of an error with which `status --check` or `--wait` got no answer.
#[derive(Debug, thiserror::Error)]
#[error("the status is unknown")]
pub struct NoAnswer;

impl NoAnswer {
    /// 1 means that there are problems, and 2 that the command line is invalid.
    pub const EXIT_CODE: u8 = 3;
}

/// Prints the status. `false`: `--check` was given, and there is a problem, or `--wait` has timed out.
pub fn run(args: &StatusArgs) -> anyhow::Result<bool> {
    if let Some(timeout) = args.wait {
        return wait::run(args, timeout);
    }
    let answer =
        Cell::select(&args.ask).and_then(|cell| cell.run(Snapshot::fetch).map_err(|error| add_diagnosis(&cell, error)));
    let snapshot = if args.check { answer.context(NoAnswer)? } else { answer? };
    stdout::print(args.ask.output, &snapshot.to_text(), &ask::status::to_json(&snapshot.status))?;
    Ok(!args.check || snapshot.status.problems.iter().all(|problem| problem.severity == Severity::Notice.name()))
}

/// A status, with the time of its arrival.
struct Snapshot {
    status: GetStatusResponse,
    received: Wall,
}

impl Snapshot {
    async fn fetch(connection: &Connection) -> anyhow::Result<Snapshot> {
        let status = Box::pin(ask::status::fetch(connection)).await?;
        Ok(Snapshot { status, received: connection.world().wall() })
    }

    fn to_text(&self) -> String {
        ask::status::to_text(&self.status, self.received, Colours::of_stdout())
    }
}

/// Control processes do not start without a quorum, and a wrong clock prevents the connection to them. So they can
/// report neither.
fn add_diagnosis(cell: &Cell, error: anyhow::Error) -> anyhow::Error {
    let Some(home) = cell.home() else { return error };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return error };
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    if let Some(diagnosis) = runtime.block_on(clock_comparison::diagnose(&world, home)) {
        return error.context(diagnosis);
    }
    let StoredAt::Etcd(members) = &home.cell.store else { return error };
    let diagnosis = runtime.block_on(missing_quorum::describe(&world, members));
    diagnosis.or_else(|| runtime.block_on(etcd_store::diagnose_dates(&world, home))).map_or(error, anyhow::Error::msg)
}
