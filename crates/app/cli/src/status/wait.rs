//! `mainstay status --wait`: repeats a check of the cell until it passes, or until a deadline.
//!
//! A check is a status, an audit, and a second status. The second one shows that the first is still true after the
//! audit, and that no process was about to restart.

use std::time::Duration;

use anyhow::{Context, anyhow};
use proto::operator::v1 as wire;
use serde_json::json;
use telemetry::problems::printable;

use super::{NoAnswer, Snapshot, add_diagnosis, readiness};
use crate::args::StatusArgs;
use crate::client::choice::Choice;
use crate::client::{Cell, Connection};
use crate::remote::Unreachable;
use crate::{ask, stdout};

/// The pause between two statuses.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// An audit reads the whole store, so a failed one is repeated after its own duration, and at least this time.
const AUDIT_PAUSE_MIN: Duration = Duration::from_secs(2);
/// The most blockers that are printed at once.
const BLOCKERS_SHOWN_MAX: usize = 10;

/// The latest results. They outlive a check that the deadline cancels.
struct Progress {
    is_strict: bool,
    status: anyhow::Result<Snapshot>,
    /// The blockers that the latest status shows.
    status_blockers: Vec<String>,
    /// The blockers that the latest audit, or the comparison of two statuses, has found.
    audit_blockers: Vec<String>,
    printed: Vec<String>,
}

/// Waits, and prints the last status. `false`: the cell answers, but is not ready in time.
pub fn run(args: &StatusArgs, timeout: Duration) -> anyhow::Result<bool> {
    let start = steps::now();
    let remaining = || timeout.saturating_sub(start.elapsed());
    let choice = Choice::resolve(&args.ask).context(NoAnswer)?;
    let mut latest: Option<Cell> = None;
    let mut progress = Progress {
        is_strict: args.check,
        status: Err(anyhow!("no coordinator has answered")),
        status_blockers: Vec::new(),
        audit_blockers: vec!["the check has not finished: allow more time".to_owned()],
        printed: Vec::new(),
    };
    while !remaining().is_zero() {
        // A login is reused. A home is opened for each check: a starting process may still create it, or change its addresses.
        let opened =
            latest.take().filter(|cell| matches!(cell, Cell::Remote(_))).map_or_else(|| Cell::open(&choice), Ok);
        let checked = match opened {
            Ok(cell) => {
                latest.insert(cell).run_within(remaining(), async |connection| progress.check(connection).await)
            }
            // Repeating a wrong password would lock the account.
            Err(error) if matches!(choice, Choice::Remote(_)) && !error.is::<Unreachable>() => {
                return Err(error.context(NoAnswer));
            }
            Err(error) => Err(error),
        };
        match checked {
            Ok(Some(true) | None) => break,
            Ok(Some(false)) => {}
            Err(error) => {
                progress.print(vec![format!("{error:#}")]);
                progress.status = Err(error);
            }
        }
        #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
        std::thread::sleep(POLL_PAUSE.min(remaining()));
    }
    let snapshot = progress.status.map_err(|error| match &latest {
        Some(cell) => add_diagnosis(cell, error).context(NoAnswer),
        None => error.context(NoAnswer),
    })?;
    let blockers = if progress.status_blockers.is_empty() { progress.audit_blockers } else { progress.status_blockers };
    let mut value = ask::status::to_json(&snapshot.status);
    value["waiting_for"] = json!(blockers);
    stdout::print(args.ask.output, &snapshot.to_text(), &value)?;
    if !blockers.is_empty() {
        eprintln!(
            "mainstay: the cell is not ready after {} s:\n  {}",
            timeout.as_secs(),
            abridge(&blockers).join("\n  ")
        );
    }
    Ok(blockers.is_empty())
}

impl Progress {
    /// Returns whether the cell is ready. An error means that it has sent no status.
    async fn check(&mut self, connection: &Connection) -> anyhow::Result<bool> {
        let Some(before) = self.fetch_ready_status(connection).await? else { return Ok(false) };
        let world = connection.world();
        let start = world.now();
        let findings = match Box::pin(ask::fetch_audit(connection)).await {
            Ok(audit) => readiness::find_audit_blockers(&audit),
            Err(error) => vec![format!("the audit has failed: {error:#}")],
        };
        if !findings.is_empty() {
            self.audit_blockers.clone_from(&findings);
            self.print(findings);
            world.sleep(world.now().since(start).max(AUDIT_PAUSE_MIN)).await;
            return Ok(false);
        }
        world.sleep_until(start + POLL_PAUSE).await;
        let gap = world.now().since(start);
        let Some(after) = self.fetch_ready_status(connection).await? else { return Ok(false) };
        // Only a complete check may empty this list, because the exit code follows from it.
        self.audit_blockers = readiness::find_restarts(&before, &after, gap);
        self.print(self.audit_blockers.clone());
        Ok(self.audit_blockers.is_empty())
    }

    /// Records the current status, and returns it unless it has blockers.
    async fn fetch_ready_status(&mut self, connection: &Connection) -> anyhow::Result<Option<wire::GetStatusResponse>> {
        let snapshot = Snapshot::fetch(connection).await?;
        let status = snapshot.status.clone();
        self.status = Ok(snapshot);
        self.status_blockers = readiness::find_blockers(&status, self.is_strict);
        if self.status_blockers.is_empty() {
            return Ok(Some(status));
        }
        self.print(self.status_blockers.clone());
        Ok(None)
    }

    /// Prints the blockers that are new.
    fn print(&mut self, blockers: Vec<String>) {
        let lines = abridge(&blockers);
        for line in lines.iter().filter(|line| !self.printed.contains(line)) {
            eprintln!("waiting: {line}");
        }
        self.printed = lines;
    }
}

fn abridge(blockers: &[String]) -> Vec<String> {
    let mut lines: Vec<String> = blockers.iter().take(BLOCKERS_SHOWN_MAX).map(|blocker| printable(blocker)).collect();
    if blockers.len() > lines.len() {
        lines.push(format!("and {} more", blockers.len() - lines.len()));
    }
    lines
}
