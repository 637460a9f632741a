//! Servers that change and move.

use std::sync::Arc;
use std::time::Duration;

use driver_fake::{Latency, Operation};
use node_spec::Wish;
use parking_lot::Mutex;
use servers::accept::{NewMove, Rebuild, ServerAction, ServerChange};
use servers::migration::{Stage, Way};
use servers::{Migration, Server, VmState};

use super::create::{Kind, create_with};
use super::disks::{self, Ask};
use super::{asked, cx, id_of};
use crate::cell::{Cell, IMAGE, LARGER, Who, caller};
use crate::churn::Oracle;
use crate::sweep::trial;

/// Half of what it takes to send a guest whose move is aborted.
const SENDING: Duration = Duration::from_secs(2);
/// How long a host stays off.
const OFF: Duration = Duration::from_secs(90);

/// How a server changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// It moves while it runs.
    Live,
    /// The same with a volume on its host's disk.
    LiveWithVolume,
    /// The same with a volume in a pool.
    LiveInPool,
    /// Such a move is aborted.
    Abort,
    /// It moves while it is stopped, with a volume.
    Cold,
    /// It gets another size.
    Resize,
    /// Its owner confirms a move.
    Confirm,
    /// Its owner reverts one.
    Revert,
    /// Its owner reverts a resize.
    RevertResize,
    /// It begins anew.
    Rebuild,
    /// So does the volume that it boots from.
    RebuildVolume,
    /// It starts from another disk.
    Rescue,
    /// From its own again.
    Unrescue,
    /// Its memory goes to its disk.
    Suspend,
    /// It goes on.
    Resume,
    /// It leaves its host.
    Shelve,
    /// It comes to one.
    Unshelve,
    /// Its host is drained.
    Drain,
    /// Its host, which resumes guests after a boot, is off and fenced; it comes back later.
    Fence,
    /// The same, and the operator asks once more in another way while the host is being emptied.
    FenceAgain,
    /// It is evacuated from a host that is only out of reach, and comes back later.
    Unfenced,
}

/// One request.
#[derive(Clone, Debug)]
enum Request {
    /// `true`: to the node where it is not.
    Move(Way, bool),
    Change(ServerChange),
    Revert,
    Abort,
    Drain,
    /// The node, unless it is that of the server; so many servers leave it at once.
    Fence(Option<String>, u32),
}

impl Change {
    pub(super) const ALL: [Change; 21] = [
        Change::Live,
        Change::LiveWithVolume,
        Change::LiveInPool,
        Change::Abort,
        Change::Cold,
        Change::Resize,
        Change::Confirm,
        Change::Revert,
        Change::RevertResize,
        Change::Rebuild,
        Change::RebuildVolume,
        Change::Rescue,
        Change::Unrescue,
        Change::Suspend,
        Change::Resume,
        Change::Shelve,
        Change::Unshelve,
        Change::Drain,
        Change::Fence,
        Change::FenceAgain,
        Change::Unfenced,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Change::Live => "move-live",
            Change::LiveWithVolume => "move-live-with-volume",
            Change::LiveInPool => "move-live-in-pool",
            Change::Abort => "move-aborted",
            Change::Cold => "move-cold",
            Change::Resize => "resize",
            Change::Confirm => "move-confirmed",
            Change::Revert => "move-reverted",
            Change::RevertResize => "resize-reverted",
            Change::Rebuild => "rebuild",
            Change::RebuildVolume => "rebuild-volume",
            Change::Rescue => "rescue",
            Change::Unrescue => "unrescue",
            Change::Suspend => "suspend",
            Change::Resume => "resume",
            Change::Shelve => "shelve",
            Change::Unshelve => "unshelve",
            Change::Drain => "drain",
            Change::Fence => "fence",
            Change::FenceAgain => "fence-again",
            Change::Unfenced => "evacuate-unfenced",
        }
    }

    /// What is asked for before, and what is swept.
    fn requests(self) -> (Option<Request>, Request) {
        let rebuild = Rebuild { image: IMAGE.to_owned(), replaces_volume: true, ..Rebuild::default() };
        let rescue = Request::Change(ServerChange::Rescue { image: None, admin_password: String::new() });
        let (cold, resize) = (Request::Move(Way::Cold, true), Request::Move(Way::Resize, false));
        match self {
            Change::Live | Change::LiveWithVolume | Change::LiveInPool | Change::Abort => {
                (None, Request::Move(Way::Live, false))
            }
            Change::Cold => (None, cold),
            Change::Resize => (None, resize),
            Change::Confirm => (Some(cold), Request::Change(ServerChange::ConfirmResize)),
            Change::Revert => (Some(cold), Request::Revert),
            Change::RevertResize => (Some(resize), Request::Revert),
            Change::Rebuild | Change::RebuildVolume => {
                (None, Request::Change(ServerChange::Rebuild(Box::new(rebuild))))
            }
            Change::Rescue => (None, rescue),
            Change::Unrescue => (Some(rescue), Request::Change(ServerChange::Unrescue)),
            Change::Suspend => (None, Request::Change(ServerChange::Suspend)),
            Change::Resume => (Some(Request::Change(ServerChange::Suspend)), Request::Change(ServerChange::Resume)),
            Change::Shelve => (None, Request::Change(ServerChange::Shelve)),
            Change::Unshelve => (Some(Request::Change(ServerChange::Shelve)), Request::Move(Way::Unshelve, false)),
            Change::Drain => (None, Request::Drain),
            Change::Fence | Change::FenceAgain => (None, Request::Fence(None, 2)),
            Change::Unfenced => (None, Request::Move(Way::Evacuation, false)),
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        create_with(cell, oracle, "it", if self == Change::RebuildVolume { Kind::OnVolumes } else { Kind::Plain })
            .await;
        let is_in_pool = matches!(self, Change::LiveInPool | Change::Fence);
        if is_in_pool || matches!(self, Change::LiveWithVolume | Change::Cold | Change::Revert | Change::Unshelve) {
            if is_in_pool {
                disks::make_in_pool(cell).await
            } else {
                disks::make(cell).await
            }
            let _checked_at_the_end = trial::ends(cell).await;
            disks::ask(cell, oracle, Ask::Attach).await;
        }
        let _checked_at_the_end = trial::ends(cell).await;
        if self == Change::Cold {
            super::ask(cell, oracle, ServerAction::Stop).await;
        }
        if let (Some(before), _) = self.requests() {
            send(cell, oracle, before).await;
        }
    }

    pub(super) async fn act(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        let host = it(cell).and_then(|server| server.node);
        if self == Change::FenceAgain {
            let starting = Latency { least: SENDING, spread: Duration::ZERO };
            cell.machine.faults(|faults| faults.latency.extend([(Operation::Start, starting)]));
        }
        if matches!(self, Change::Fence | Change::FenceAgain) {
            oracle.lock().resumes = true;
            switch_off(cell);
        } else if self == Change::Unfenced {
            disks::away(cell, Some("it"));
        }
        let sending =
            Latency { least: if self == Change::Abort { 2 * SENDING } else { Duration::ZERO }, spread: Duration::ZERO };
        cell.machine.faults(|faults| faults.latency.extend([(Operation::Send, sending)]));
        send(cell, oracle, self.requests().1).await;
        if self == Change::Abort {
            cell.outside.sleep(SENDING / 2).await;
            send(cell, oracle, Request::Abort).await;
        } else if self == Change::FenceAgain {
            cell.outside.sleep(SENDING).await;
            send(cell, oracle, Request::Fence(host, 1)).await;
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let (state, stage) = match self {
            Change::Live
            | Change::LiveWithVolume
            | Change::LiveInPool
            | Change::Drain
            | Change::Fence
            | Change::FenceAgain
            | Change::Unshelve => (VmState::Active, Some(Stage::Completed)),
            Change::Abort => (VmState::Active, Some(Stage::Cancelled)),
            Change::Unfenced => (VmState::Active, Some(Stage::Failed)),
            Change::Cold | Change::Resize => (VmState::Resized, Some(Stage::Finished)),
            Change::Confirm => (VmState::Active, Some(Stage::Confirmed)),
            Change::Revert | Change::RevertResize => (VmState::Active, Some(Stage::Reverted)),
            Change::Rebuild | Change::RebuildVolume | Change::Unrescue | Change::Resume => (VmState::Active, None),
            Change::Rescue => (VmState::Rescued, None),
            Change::Suspend => (VmState::Suspended, None),
            Change::Shelve => (VmState::Shelved, None),
        };
        let (server, last) = (it(cell)?, disks::all::<Migration>(cell).pop());
        let is_anew = !matches!(self, Change::Rebuild | Change::RebuildVolume | Change::Unrescue) || server.run > 1;
        // Else late news of the run that has received it would show it as running.
        let knows_its_run = self != Change::Cold || server.run > 0;
        let is_so = server.state == state
            && knows_its_run
            && is_anew
            && stage.is_none_or(|stage| last.as_ref().is_some_and(|it| it.stage == stage));
        (!is_so).then(|| format!("the server is {} in run {}, after {last:?}", server.vm_state(), server.run))
    }
}

fn it(cell: &Cell) -> Option<Server> {
    disks::all::<Server>(cell).into_iter().find(|server| server.name == "it")
}

/// The server's host loses power, and gets it back after a while.
fn switch_off(cell: &Arc<Cell>) {
    let Some(host) = it(cell).and_then(|server| server.node) else { return };
    for who in cell.everybody().into_iter().filter(|who| cell.nodes_of(*who).contains(&host)) {
        let Who::Agent(number) = who else { continue };
        cell.resumes_guests(number);
        cell.boot(number);
        let back = Arc::clone(cell);
        cell.outside.spawn("the host comes back", async move {
            back.outside.sleep(OFF).await;
            back.start(who);
        });
    }
}

async fn send(cell: &Cell, oracle: &Mutex<Oracle>, request: Request) {
    let Some(id) = id_of(oracle, "it") else { return };
    let node = it(cell).and_then(|server| server.node).unwrap_or_default();
    let other = cell.nodes().into_iter().find(|other| *other != node);
    let number = disks::all::<Migration>(cell).pop().map_or(0, |last| last.number);
    let what = format!("{request:?}");
    let name = format!("req-{}", cell.exec.now());
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let (cx, caller, servers) = (cx(&control, &name), caller(), &control.servers);
            match request {
                Request::Move(way, is_named) => {
                    let flavor = (way == Way::Resize).then(|| LARGER.to_owned());
                    let new = NewMove { flavor, host: other.filter(|_| is_named), ..NewMove::by(way) };
                    servers.move_server(&cx, &caller, &id, &new).await
                }
                Request::Change(change) => servers.change(&cx, &caller, &id, &change).await.map(drop),
                Request::Revert => servers.revert_resize(&cx, &caller, &id).await,
                Request::Abort => servers.steer(&cx, &caller, (&id, number), Wish { abort: true, force: false }).await,
                Request::Drain => servers.drain(&cx, &node, 2).await,
                Request::Fence(named, at_once) => {
                    servers.fence(&cx, &named.unwrap_or(node), Some("an operator"), (true, at_once)).await
                }
            }
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "change", &format!("{what}: {:?}", asked(&answer)));
}
