//! A client that migrates and changes random servers, and drains nodes, regardless of other activity on them.
//!
//! Most requests are refused. The invariants judge the accepted ones.

use std::sync::Arc;

use migration::NewMigration;
use node_spec::MigrationControl;
use servers::migration::MigrationType;
use servers::{AcceptError, Migration, Rebuild, Server, ServerChange, VmState};

use super::{Storm, client, rng_for};
use crate::cell::{Answer, Control, FLAVOR, IMAGE, LARGER, caller};

/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (20_000, 600_000);

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut rng = rng_for(&storm.cell, "mover");
    loop {
        let pause = rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch;
        storm.cell.exec.sleep(storm.cell.outside_process, pause).await;
        if storm.is_over() {
            return;
        }
        let known = storm.oracle.lock().known(true);
        if known.is_empty() {
            continue;
        }
        let (name, id) = rng.pick(&known).clone();
        let (draw, request, node) =
            (rng.below(100), client::request_id(&mut rng), rng.pick(&storm.cell.nodes()).clone());
        let answer =
            storm.cell.ask(move |control| Box::pin(async move { ask(&control, &request, (&id, &node), draw).await }));
        let outcome = match answer.await {
            Answer::Received(Ok(action)) => action.to_owned(),
            Answer::Received(Err(error)) => error.to_string(),
            Answer::Down | Answer::Broken => "no answer".to_owned(),
        };
        storm.cell.exec.note("mover", "change", &format!("{name}: {outcome}"));
    }
}

/// Sends the request that `draw` selects, or the one that ends the server's current state. Returns its name.
async fn ask(
    control: &Control,
    request: &str,
    (id, node): (&str, &str),
    draw: u64,
) -> Result<&'static str, AcceptError> {
    let (cx, caller, servers) = (client::cx(control, request), caller(), &control.servers);
    let (server, _): (Server, _) = servers.visible(&caller, id).await?;
    let migrates = async |new: NewMigration| {
        control.migrations.migrate_server(&cx, &caller, id, &new).await.map(|()| new.migration_type.as_str())
    };
    let changes = async |change: ServerChange| servers.change(&cx, &caller, id, &change).await.map(|_| change.name());
    let open = servers.view().peek_or_fetch(|reader| Migration::open(reader, server.id)).await??;
    match (server.state.kind(), open.filter(|(open, _)| open.migration_type == MigrationType::Live), draw) {
        (_, Some((open, _)), 0..70) => {
            let request_flags = MigrationControl { abort: draw < 50, force: draw >= 50 };
            control.migrations.control_migration(&cx, &caller, (id, open.number), request_flags).await.map(|()| "steer")
        }
        (VmState::Resized, _, 0..50) => changes(ServerChange::ConfirmResize).await,
        (VmState::Resized, ..) => control.migrations.revert_resize(&cx, &caller, id).await.map(|()| "revert"),
        (VmState::Rescued, ..) => changes(ServerChange::Unrescue).await,
        (VmState::Suspended, _, 0..79) => changes(ServerChange::Resume).await,
        (VmState::Shelved, ..) => migrates(NewMigration::of_type(MigrationType::Unshelve)).await,
        (_, _, 0..35) => migrates(NewMigration::of_type(MigrationType::Live)).await,
        (_, _, 35..48) => migrates(NewMigration::of_type(MigrationType::Cold)).await,
        (_, _, 48..61) => {
            let flavor = if server.flavor.id == LARGER { FLAVOR } else { LARGER };
            migrates(NewMigration { flavor: Some(flavor.to_owned()), ..NewMigration::of_type(MigrationType::Resize) })
                .await
        }
        (_, _, 61..67) => {
            changes(ServerChange::Rebuild(Box::new(Rebuild { image: IMAGE.to_owned(), ..Rebuild::default() }))).await
        }
        (_, _, 67..73) => changes(ServerChange::Rescue { image: None, admin_password: String::new() }).await,
        (_, _, 73..79) => changes(ServerChange::Suspend).await,
        (_, _, 79..87) => changes(ServerChange::Shelve).await,
        (_, _, 87..91) => control.migrations.drain(&cx, node, 2).await.map(|()| "drain"),
        (..) => control.migrations.undrain(&cx, node, (draw > 96).then_some(2)).await.map(|()| "undrain"),
    }
}
