//! A tenant that deletes and restores at random, and an operator under whose short retentions, purges and full disks
//! the same entries are released.
//!
//! The invariants for the recycle bin and for content judge the result.

use std::sync::Arc;
use std::time::Duration;

use recycle_bin::GIB;
use servers::{NewServer, Server, VolumeRequest, VolumeSource};

use super::requests::plain_server;
use super::{Acceptance, Storm, client, rng_for};
use crate::cell::{Answer, caller};
use crate::content::{self, records};
use crate::recycling;
use crate::rng::Rng;

/// The ranges of the pauses between two requests, in microseconds.
const TENANT_PAUSE_US: (u64, u64) = (10_000, 600_000);
const OPERATOR_PAUSE_US: (u64, u64) = (100_000, 3_000_000);
/// Entries with this retention outlast the storm, so that the invariants see them.
pub(super) const RETENTION_LONG: Duration = Duration::from_secs(3 * 3600);
/// Few, so that requests meet on the same server.
const SERVERS_MAX: usize = 4;

/// Changes the retention and releases entries until the storm is over.
pub(super) async fn run_operator(storm: Arc<Storm>) {
    let cell = &storm.cell;
    let mut rng = rng_for(cell, "bin operator");
    while !storm.is_over() {
        let entries = recycling::list_entries(cell);
        let node = rng.pick(&cell.nodes()).clone();
        match rng.below(4) {
            0 if !entries.is_empty() => recycling::purge(cell, vec![rng.pick(&entries).clone()]).await,
            1 => cell.machine.set_disk_shortfall(&node, GIB),
            _ => {
                let short = Duration::from_secs(rng.below(4) * storm.stretch.min(60));
                recycling::set_retention(cell, if rng.chance(1, 2) { short } else { RETENTION_LONG }).await;
            }
        }
        cell.exec
            .sleep(cell.outside_process, rng.span_nanos(OPERATOR_PAUSE_US.0, OPERATOR_PAUSE_US.1) * storm.stretch)
            .await;
        cell.machine.set_disk_shortfall(&node, 0);
    }
}

/// Creates, deletes and restores until the storm is over. `keeps_disks`: no other client replaces a root disk.
pub(super) async fn run_tenant(storm: Arc<Storm>, number: usize, keeps_disks: bool) {
    let cell = &storm.cell;
    let mut rng = rng_for(cell, &format!("undoing tenant {number}"));
    while !storm.is_over() {
        content::write(cell);
        if keeps_disks {
            recycling::write_root_disks(cell, &storm.oracle);
        }
        let servers = records::<Server>(cell);
        let entries = recycling::list_entries(cell);
        let is_accepted = match rng.below(10) {
            0..2 if !servers.is_empty() => delete(&storm, rng.pick(&servers)).await,
            2..7 if !entries.is_empty() => {
                let only = rng.chance(2, 3).then(|| rng.pick(&entries).clone());
                matches!(recycling::request_undo(cell, &storm.oracle, only.as_ref()).await, Answer::Received(Ok(_)))
            }
            _ => servers.len() < SERVERS_MAX && Box::pin(create(&storm, &mut rng)).await,
        };
        storm.count(|counts| counts.accepted += u64::from(is_accepted));
        cell.exec
            .sleep(cell.outside_process, rng.span_nanos(TENANT_PAUSE_US.0, TENANT_PAUSE_US.1) * storm.stretch)
            .await;
    }
}

/// Returns whether the request was accepted.
async fn create(storm: &Storm, rng: &mut Rng) -> bool {
    let name = format!("s{}", storm.oracle.lock().servers.len());
    let volume = VolumeRequest {
        source: VolumeSource::New { image: None, gib: 1, volume_type: None },
        is_root: false,
        is_cdrom: false,
        boot_index: None,
        delete_on_termination: rng.chance(2, 3),
        tag: None,
        device: None,
        bus: None,
    };
    let new = NewServer { volumes: vec![volume; rng.index(3)], ..plain_server(&name) };
    storm.oracle.lock().creating(&name);
    let answer = storm.cell.ask(move |control| {
        Box::pin(async move { control.servers.create(&client::cx(&control, "req-create"), &caller(), &new).await })
    });
    let Answer::Received(Ok(created)) = answer.await else { return false };
    let id = created[0].id.to_string();
    storm.cell.exec.note("client", "create", &format!("{name}: {id}"));
    storm.oracle.lock().created(&name, Acceptance::Yes, Some(id));
    true
}

/// Returns whether the request was accepted.
async fn delete(storm: &Storm, server: &Server) -> bool {
    let id = server.id.to_string();
    // It may return, so the other clients continue to use it.
    storm.oracle.lock().deleting(&server.name, Acceptance::Maybe);
    let answer = storm.cell.ask(move |control| {
        Box::pin(async move { control.servers.delete(&client::cx(&control, "req-delete"), &caller(), &id).await })
    });
    let is_accepted = matches!(answer.await, Answer::Received(Ok(_)));
    storm.cell.exec.note("client", "delete", &format!("{}, accepted: {is_accepted}", server.name));
    is_accepted
}
