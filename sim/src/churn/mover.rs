//! Somebody who moves and changes whichever servers there are, and drains nodes, without asking what else is being done to them.
//!
//! Most of it is refused. What is accepted is judged by the invariants.

use std::sync::Arc;

use node_spec::Wish;
use servers::accept::{NewMove, Rebuild, ServerChange};
use servers::migration::Way;
use servers::{AcceptError, Migration, Server, VmState};

use super::{Storm, client, dice};
use crate::cell::{Answer, Control, FLAVOR, IMAGE, LARGER, caller};

/// Between two requests, in microseconds: from the least to the most.
const PAUSE_US: (u64, u64) = (20_000, 600_000);

/// Asks until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut rng = dice(&storm.cell, "mover");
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
        let told = match answer.await {
            Answer::Told(Ok(what)) => what.to_owned(),
            Answer::Told(Err(error)) => error.to_string(),
            Answer::Down | Answer::Broken => "no answer".to_owned(),
        };
        storm.cell.exec.note("mover", "change", &format!("{name}: {told}"));
    }
}

/// Asks for what `draw` says, or for the end of what the server is in. Returns what that was.
async fn ask(
    control: &Control,
    request: &str,
    (id, node): (&str, &str),
    draw: u64,
) -> Result<&'static str, AcceptError> {
    let (cx, caller, servers) = (client::cx(control, request), caller(), &control.servers);
    let (server, _): (Server, _) = servers.visible(&caller, id).await?;
    let moves = async |new: NewMove| servers.move_server(&cx, &caller, id, &new).await.map(|()| new.way.word());
    let changes = async |change: ServerChange| servers.change(&cx, &caller, id, &change).await.map(|_| change.name());
    let open = servers.view().peek(|reader| Migration::open(reader, server.id))?;
    match (server.state, open.filter(|(open, _)| open.way == Way::Live), draw) {
        (_, Some((open, _)), 0..70) => {
            let wish = Wish { abort: draw < 50, force: draw >= 50 };
            servers.steer(&cx, &caller, (id, open.number), wish).await.map(|()| "steer")
        }
        (VmState::Resized, _, 0..50) => changes(ServerChange::ConfirmResize).await,
        (VmState::Resized, ..) => servers.revert_resize(&cx, &caller, id).await.map(|()| "revert"),
        (VmState::Rescued, ..) => changes(ServerChange::Unrescue).await,
        (VmState::Suspended, _, 0..79) => changes(ServerChange::Resume).await,
        (VmState::Shelved, ..) => moves(NewMove::by(Way::Unshelve)).await,
        (_, _, 0..35) => moves(NewMove::by(Way::Live)).await,
        (_, _, 35..48) => moves(NewMove::by(Way::Cold)).await,
        (_, _, 48..61) => {
            let flavor = if server.flavor.id == LARGER { FLAVOR } else { LARGER };
            moves(NewMove { flavor: Some(flavor.to_owned()), ..NewMove::by(Way::Resize) }).await
        }
        (_, _, 61..67) => {
            changes(ServerChange::Rebuild(Box::new(Rebuild { image: IMAGE.to_owned(), ..Rebuild::default() }))).await
        }
        (_, _, 67..73) => changes(ServerChange::Rescue { image: None, admin_password: String::new() }).await,
        (_, _, 73..79) => changes(ServerChange::Suspend).await,
        (_, _, 79..87) => changes(ServerChange::Shelve).await,
        (_, _, 87..91) => servers.drain(&cx, node, 2).await.map(|()| "drain"),
        (..) => servers.undrain(&cx, node, (draw > 96).then_some(2)).await.map(|()| "undrain"),
    }
}
