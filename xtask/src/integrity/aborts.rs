//! The scenario `aborts`: live migrations that are aborted at random moments leave the guest running and able to migrate.

use std::time::Duration;

use anyhow::{Context, ensure};
use harness::{SeededRng, Signal};
use serde_json::{Value, json};

use super::api::{Refusal, wait_for};
use super::disk::{Disk, Geometry};
use super::server::{Guest, Server};
use super::site::{NODES, Site, find_qemus};
use super::tally::Category;
use crate::run;

const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// A migration connects once for each of the two disks, once for the memory, and once for each multifd channel.
const CONNECTIONS_MAX: usize = 7;
/// One in this many migrations loses packets.
const LOSS_ODDS: usize = 3;
/// The longest loss after the abort. It includes TCP's first retransmission.
const LOSS_MILLISECONDS_MAX: usize = 1500;
/// Covers the start of the destination, and the first second of the transfer.
const STALL_MILLISECONDS_MAX: usize = 1500;
/// Ends a run in which aborts have no effect.
const MISSES_IN_A_ROW_MAX: usize = 30;

pub(super) fn run(site: &Site, seed: u64, count: usize) -> anyhow::Result<()> {
    let guest = Guest::boot(&site.api, NODES[0], seed, WRITE_INTERVAL)?;
    guest.attach(&Disk::empty(&site.api.create("volume", json!({ "size": 1 }))?, Geometry::SMALL))?;
    let server = &guest.server;
    // The first migration also downloads the image.
    migrate(site, &guest)?;
    let mut result = Ok(());
    let duration = harness::timed(|| result = migrate(site, &guest));
    result?;
    let mut aborter =
        Aborter { site, server, rng: SeededRng::new(seed), window: duration, connections: CONNECTIONS_MAX };
    for number in (1..=count).take_while(|_| !site.tally.is_out_of_time()) {
        let mut misses = 0;
        while !aborter.try_abort().with_context(|| format!("abort {number}"))? {
            guest.lock().verify_all()?;
            misses += 1;
            ensure!(misses < MISSES_IN_A_ROW_MAX, "{misses} migrations in a row have completed despite an abort");
        }
        guest.lock().verify_all()?;
    }
    migrate(site, &guest)?;
    site.await_clean_audit()
}

fn migrate(site: &Site, guest: &Guest<'_>) -> anyhow::Result<()> {
    guest.server.migrate_live(guest.server.list_other_nodes()?[0])?;
    site.tally.record(Category::Operation, "live migration", "");
    guest.lock().verify_all()
}

struct Aborter<'a> {
    site: &'a Site,
    server: &'a Server<'a>,
    rng: SeededRng,
    /// The longest delay of an abort. It follows the duration of migrations, which depends on the machine's load.
    window: Duration,
    /// An upper bound on the connections of a migration. There are fewer without multifd.
    connections: usize,
}

impl Aborter<'_> {
    /// Returns whether the abort came in time.
    fn try_abort(&mut self) -> anyhow::Result<bool> {
        let destination = self.server.list_other_nodes()?[0];
        let has_loss = self.rng.below(LOSS_ODDS) == 0;
        let moment = if has_loss { self.abort_in_setup(destination)? } else { self.abort_after_delay(destination)? };
        self.server.expect_status("ACTIVE")?;
        let migration = wait_for("the migration ends with one QEMU", || {
            let migration = self.server.show_last_migration()?;
            let processes = find_qemus(&self.server.id);
            ensure!(has_ended(&migration) && processes.len() == 1, "processes {processes:?}, {migration}");
            Ok(migration)
        })?;
        let is_aborted = migration["status"] == "cancelled";
        if is_aborted {
            self.site.tally.record(Category::Fault, &format!("abort {moment}"), "");
        } else {
            ensure!(migration["status"] == "completed", "the migration has failed: {}", self.server.explain()?);
            self.site.tally.record(Category::Skip, "migration completed before its abort", "");
        }
        if !has_loss {
            // About one abort in eight then comes too late, so the last moments are covered.
            self.window = self.window.mul_f64(if is_aborted { 1.03 } else { 0.8 });
        }
        Ok(is_aborted)
    }

    fn abort_after_delay(&mut self, destination: &str) -> anyhow::Result<String> {
        let percent = self.rng.below(100) as u32;
        let stall = Duration::from_millis(self.rng.below(STALL_MILLISECONDS_MAX) as u64);
        let source = find_qemus(&self.server.id).pop_first().context("the guest has no QEMU")?;
        self.server.begin_live_migration(destination)?;
        wait_for("the destination's QEMU starts", || {
            ensure!(find_qemus(&self.server.id).iter().any(|pid| *pid != source), "only the source runs");
            Ok(())
        })?;
        std::thread::scope(|scope| {
            // A coordinator forwards an abort at whole seconds of the transfer. The stall shifts QEMU's phases against those.
            scope.spawn(|| {
                harness::signal(source, Signal::STOP);
                harness::pause(stall);
                harness::signal(source, Signal::CONT);
            });
            harness::pause(self.window * percent / 100);
            self.request_abort()
        })?;
        Ok("after a random delay".to_owned())
    }

    /// Lets some connections succeed, and aborts while the next ones lose their SYN packets.
    fn abort_in_setup(&mut self, destination: &str) -> anyhow::Result<String> {
        let established = self.rng.below(self.connections);
        let rule = format!("tcp dport 10809-14808 tcp flags == syn numgen inc mod 65536 >= {established} counter drop");
        run_nft(&format!("table inet aborts {{\nchain input {{\ntype filter hook input priority 0\n{rule}\n}}\n}}"))?;
        self.server.begin_live_migration(destination)?;
        let has_dropped = wait_for("a packet is dropped, or the migration ends", || {
            let has_dropped = !run_nft("list table inet aborts")?.contains("counter packets 0 ");
            ensure!(has_dropped || has_ended(&self.server.show_last_migration()?), "neither");
            Ok(has_dropped)
        })?;
        if has_dropped {
            self.request_abort()?;
            harness::pause(Duration::from_millis(self.rng.below(LOSS_MILLISECONDS_MAX) as u64));
        } else {
            self.connections = established.max(1);
        }
        run_nft("delete table inet aborts")?;
        Ok(format!("while connection {} loses packets", established + 1))
    }

    fn request_abort(&self) -> anyhow::Result<()> {
        let path = format!("{}/migrations/{}", self.server.path, self.server.show_last_migration()?["id"]);
        match self.site.api.request("DELETE", &path, None) {
            // The guest has already left its source.
            Err(error) if error.is::<Refusal>() => Ok(()),
            result => result.map(drop),
        }
    }
}

fn has_ended(migration: &Value) -> bool {
    matches!(migration["status"].as_str(), Some("completed" | "cancelled" | "error" | "failed"))
}

fn run_nft(script: &str) -> anyhow::Result<String> {
    run::output(run::command("nft").arg(script))
}
