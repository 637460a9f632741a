//! What is swept: for each workflow the requests that bring it about, and the cases that meet.

mod cards;
mod cases;
mod changes;
mod contents;
mod create;
mod data;
mod disks;

use std::sync::Arc;

pub use cases::Script;
pub use changes::Change;
use contents::{has_own_image, import, snapshot};
use create::{Kind, create, create_bound, create_together, create_wide, create_with};
pub use data::Data;
use disks::Ask;
use driver::Posted;
use parking_lot::Mutex;
use servers::accept::ServerAction;
use servers::{AcceptError, Server};
use store::{KeyRange, Record};
use telemetry::Cx;

use super::trial;
use crate::cell::{Answer, Cell, Control, caller};
use crate::churn::{Asked, Oracle};

/// How long a request may take.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(30);
/// What a guest posts, how often, and how long it waits in between.
const PASSWORD: &str = "encrypted";
const POSTS: usize = 20;
/// After that a volume is free that is elsewhere and whose host is away, while that stays away for longer.
const FREED: std::time::Duration = std::time::Duration::from_secs(50);
const POST_PAUSE: std::time::Duration = std::time::Duration::from_secs(5);
/// Servers that fill both nodes of the cell.
const FULL: usize = 8;

impl Script {
    /// What must be there before.
    pub(super) async fn prepare(self, cell: &Cell, others: usize, oracle: &Mutex<Oracle>) {
        let others = if self == Script::BootWithoutRoom { FULL } else { others };
        for number in 0..others {
            create(cell, oracle, &format!("other-{number}")).await;
        }
        match self {
            Script::Boot
            | Script::BootTogether
            | Script::BootWide
            | Script::BootBound
            | Script::DeleteDuringBoot
            | Script::BootFromVolume
            | Script::DeleteDuringBootFromVolume
            | Script::BootWithoutRoom
            | Script::Import
            | Script::ImportStaged => {}
            Script::Change(change) => change.prepare(cell, oracle).await,
            Script::Data(data) => data.prepare(cell, oracle).await,
            Script::DeleteWide => create_wide(cell, oracle).await,
            Script::Delete
            | Script::PostPassword
            | Script::Stop
            | Script::Reboot
            | Script::RebootHard
            | Script::Pause
            | Script::DeleteDuringStop
            | Script::Snapshot
            | Script::DeleteDuringSnapshot => create(cell, oracle, "it").await,
            Script::Plug | Script::DeleteDuringPlug => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::ends(cell).await;
            }
            Script::Unplug | Script::DeleteDuringUnplug => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::ends(cell).await;
                cards::plug(cell, oracle).await;
                let _checked_at_the_end = trial::ends(cell).await;
            }
            Script::Revert => {
                create(cell, oracle, "it").await;
                disks::make(cell).await;
                for first in [Ask::Attach, Ask::Snapshot, Ask::Detach] {
                    let _checked_at_the_end = trial::ends(cell).await;
                    disks::ask(cell, oracle, first).await;
                }
            }
            Script::Attach | Script::DeleteDuringAttach | Script::UploadUnmade => {
                create(cell, oracle, "it").await;
                disks::make(cell).await;
                let _checked_at_the_end = trial::ends(cell).await;
            }
            Script::BootFromSnapshot | Script::DeleteDuringBootFromSnapshot => {
                create(cell, oracle, "first").await;
                disks::make(cell).await;
                let _checked_at_the_end = trial::ends(cell).await;
                for first in [Ask::Attach, Ask::Snapshot] {
                    disks::ask_of(cell, oracle, "first", first).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
            }
            Script::AttachElsewhere
            | Script::Borrow
            | Script::ExtendBorrowed
            | Script::DeleteWithBorrowed
            | Script::AttachFromBorrower => {
                create_bound(cell, oracle).await;
                if self == Script::AttachElsewhere {
                    disks::make_in_pool(cell).await
                } else {
                    disks::make(cell).await
                }
                let _checked_at_the_end = trial::ends(cell).await;
                for first in [Ask::Attach, Ask::Detach] {
                    disks::ask_of(cell, oracle, "first", first).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
                if !matches!(self, Script::AttachElsewhere | Script::Borrow) {
                    let goes_too = self == Script::DeleteWithBorrowed;
                    disks::ask(cell, oracle, if goes_too { Ask::AttachForGood } else { Ask::Attach }).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
            }
            Script::AttachFromAway => {
                create_bound(cell, oracle).await;
                disks::make_in_pool(cell).await;
                let _checked_at_the_end = trial::ends(cell).await;
                disks::ask_of(cell, oracle, "first", Ask::Attach).await;
                let _checked_at_the_end = trial::ends(cell).await;
            }
            Script::MoveToPool | Script::MoveToDisk | Script::MoveToFullDisk => {
                create(cell, oracle, "it").await;
                disks::make_to_move(cell, self != Script::MoveToPool).await;
                let _checked_at_the_end = trial::ends(cell).await;
                for first in [Ask::Attach, Ask::Detach] {
                    disks::ask(cell, oracle, first).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
            }
            Script::DetachFromAway => {
                create(cell, oracle, "it").await;
                disks::make_in_pool(cell).await;
                let _checked_at_the_end = trial::ends(cell).await;
                disks::ask(cell, oracle, Ask::Attach).await;
                let _checked_at_the_end = trial::ends(cell).await;
            }
            Script::AttachAgain
            | Script::CutOff
            | Script::Detach
            | Script::Extend
            | Script::DeleteVolume
            | Script::DeleteWithVolume
            | Script::DeleteDuringExtend
            | Script::Copy
            | Script::DeleteDuringCopy
            | Script::CopyAlone
            | Script::Upload
            | Script::BackUp
            | Script::Restore
            | Script::DeleteDuringDetach => {
                create(cell, oracle, "it").await;
                disks::make(cell).await;
                let _checked_at_the_end = trial::ends(cell).await;
                let goes_with_server = matches!(
                    self,
                    Script::DeleteWithVolume
                        | Script::DeleteDuringExtend
                        | Script::DeleteDuringDetach
                        | Script::DeleteDuringCopy
                );
                let first = if goes_with_server { Ask::AttachForGood } else { Ask::Attach };
                disks::ask(cell, oracle, first).await;
                let _checked_at_the_end = trial::ends(cell).await;
                let is_alone = matches!(
                    self,
                    Script::AttachAgain | Script::DeleteVolume | Script::CopyAlone | Script::Upload | Script::Restore
                );
                if is_alone {
                    disks::ask(cell, oracle, Ask::Detach).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
                // A backup is incremental: it is made over an earlier one.
                if matches!(self, Script::Restore | Script::BackUp) {
                    disks::ask(cell, oracle, Ask::BackUp).await;
                    let _checked_at_the_end = trial::ends(cell).await;
                }
            }
            Script::Start | Script::Unpause => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::ends(cell).await;
                ask(cell, oracle, if self == Script::Start { ServerAction::Stop } else { ServerAction::Pause }).await;
            }
        }
    }

    /// What the script was to bring about and did not, though nobody harmed it. States of servers are checked elsewhere.
    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        match self {
            Script::Change(change) => change.missed(cell),
            Script::Data(data) => data.missed(cell),
            Script::Snapshot if !has_own_image(cell) => Some("the disk was not uploaded".to_owned()),
            Script::PostPassword if !has_password(cell) => Some("the password was not kept".to_owned()),
            Script::BootBound if !servers(cell).iter().all(|server| server.node.is_some()) => {
                Some("a server has no host, though there is one for each".to_owned())
            }
            Script::Import | Script::ImportStaged if !has_own_image(cell) => Some("no data was imported".to_owned()),
            Script::Attach
            | Script::AttachAgain
            | Script::AttachElsewhere
            | Script::AttachFromAway
            | Script::Borrow
            | Script::AttachFromBorrower
                if !disks::is_so(cell, Ask::Attach) =>
            {
                Some("the server does not have the volume".to_owned())
            }
            Script::DeleteDuringDetach if !disks::is_so(cell, Ask::Detach) => {
                Some("the volume has gone with the server".to_owned())
            }
            Script::Revert if !disks::is_so(cell, Ask::Revert) => Some("the volume was not reverted".to_owned()),
            Script::Detach | Script::DetachFromAway | Script::CutOff if !disks::is_so(cell, Ask::Detach) => {
                Some("the server has the volume".to_owned())
            }
            Script::Extend | Script::ExtendBorrowed if !disks::is_so(cell, Ask::Extend) => {
                Some("the volume has not grown".to_owned())
            }
            Script::BootFromVolume if !disks::is_so(cell, Ask::Attach) => {
                Some("the server does not have its volumes".to_owned())
            }
            Script::BootFromSnapshot if !disks::has_copied(cell) => Some("the server has no copy".to_owned()),
            Script::DeleteVolume
            | Script::DeleteWithVolume
            | Script::DeleteWithBorrowed
            | Script::DeleteDuringExtend
                if !disks::is_so(cell, Ask::Delete) =>
            {
                Some("the volume is there".to_owned())
            }
            Script::MoveToPool | Script::MoveToDisk if !disks::is_so(cell, Ask::Move) => {
                Some("the volume is where it was".to_owned())
            }
            Script::MoveToFullDisk if !disks::has_stayed(cell) => Some("the volume was not turned away".to_owned()),
            Script::Copy if !disks::is_so(cell, Ask::Snapshot) => Some("there is no snapshot".to_owned()),
            Script::CopyAlone if !disks::is_so(cell, Ask::Clone) => Some("there is no copy".to_owned()),
            Script::Upload | Script::UploadUnmade if !has_own_image(cell) => {
                Some("the volume was not uploaded".to_owned())
            }
            Script::BackUp if !disks::is_so(cell, Ask::BackUp) => Some("there is no backup".to_owned()),
            Script::Restore if !disks::is_so(cell, Ask::Restore) => Some("the volume was not restored".to_owned()),
            Script::Plug if cards::count(cell) != 2 => Some("the server does not have the card".to_owned()),
            Script::Unplug if cards::count(cell) != 1 => Some("the server has the card".to_owned()),
            Script::Copy
            | Script::UploadUnmade
            | Script::Revert
            | Script::CutOff
            | Script::DeleteDuringCopy
            | Script::CopyAlone
            | Script::Upload
            | Script::BackUp
            | Script::Restore
            | Script::Plug
            | Script::Unplug
            | Script::DeleteDuringPlug
            | Script::DeleteDuringUnplug
            | Script::Import
            | Script::ImportStaged
            | Script::Snapshot
            | Script::PostPassword
            | Script::Boot
            | Script::BootTogether
            | Script::BootWide
            | Script::BootBound
            | Script::BootWithoutRoom
            | Script::Delete
            | Script::DeleteWide
            | Script::DeleteDuringBoot
            | Script::Stop
            | Script::Start
            | Script::Reboot
            | Script::RebootHard
            | Script::Pause
            | Script::Unpause
            | Script::DeleteDuringStop
            | Script::DeleteDuringSnapshot
            | Script::DeleteDuringAttach
            | Script::DeleteDuringExtend
            | Script::DeleteDuringDetach
            | Script::BootFromVolume
            | Script::DeleteDuringBootFromVolume
            | Script::BootFromSnapshot
            | Script::DeleteDuringBootFromSnapshot
            | Script::AttachElsewhere
            | Script::DetachFromAway
            | Script::AttachFromAway
            | Script::Borrow
            | Script::ExtendBorrowed
            | Script::DeleteWithBorrowed
            | Script::AttachFromBorrower
            | Script::MoveToPool
            | Script::MoveToDisk
            | Script::MoveToFullDisk
            | Script::Attach
            | Script::AttachAgain
            | Script::Detach
            | Script::Extend
            | Script::DeleteVolume
            | Script::DeleteWithVolume => None,
        }
    }

    /// What is swept.
    pub(super) async fn act(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            Script::Boot | Script::BootWithoutRoom => create(cell, oracle, "it").await,
            Script::Change(change) => change.act(cell, oracle).await,
            Script::Data(data) => data.act(cell, oracle).await,
            Script::BootTogether => create_together(cell, oracle).await,
            Script::BootWide => create_wide(cell, oracle).await,
            Script::BootBound => create_bound(cell, oracle).await,
            Script::Delete | Script::DeleteWide | Script::DeleteWithVolume | Script::DeleteWithBorrowed => {
                delete(cell, oracle).await;
            }
            Script::Attach | Script::AttachAgain | Script::AttachElsewhere | Script::Borrow => {
                disks::ask(cell, oracle, Ask::Attach).await;
            }
            Script::DetachFromAway => {
                disks::away(cell, None);
                disks::ask(cell, oracle, Ask::Detach).await;
            }
            Script::AttachFromAway => {
                disks::away(cell, Some("first"));
                disks::ask_of(cell, oracle, "first", Ask::Detach).await;
                // By then it is free without its host, unless something else has gone wrong.
                cell.outside.sleep(FREED).await;
                disks::ask(cell, oracle, Ask::Attach).await;
            }
            Script::AttachFromBorrower => {
                disks::away(cell, Some("it"));
                disks::ask(cell, oracle, Ask::Detach).await;
                cell.outside.sleep(FREED).await;
                disks::ask_of(cell, oracle, "first", Ask::Attach).await;
            }
            Script::MoveToPool | Script::MoveToDisk => disks::ask(cell, oracle, Ask::Move).await,
            Script::MoveToFullDisk => disks::move_and_fill(cell, oracle).await,
            Script::Detach => disks::ask(cell, oracle, Ask::Detach).await,
            Script::Extend | Script::ExtendBorrowed => disks::ask(cell, oracle, Ask::Extend).await,
            Script::DeleteVolume => disks::ask(cell, oracle, Ask::Delete).await,
            Script::Copy => disks::ask(cell, oracle, Ask::Snapshot).await,
            Script::CopyAlone => disks::ask(cell, oracle, Ask::Clone).await,
            Script::Upload | Script::UploadUnmade => disks::upload(cell).await,
            Script::Revert => disks::ask(cell, oracle, Ask::Revert).await,
            Script::CutOff => disks::ask(cell, oracle, Ask::CutOff).await,
            Script::BackUp => disks::ask(cell, oracle, Ask::BackUp).await,
            Script::Restore => disks::ask(cell, oracle, Ask::Restore).await,
            Script::DeleteDuringCopy => {
                disks::ask(cell, oracle, Ask::Snapshot).await;
                delete(cell, oracle).await;
            }
            Script::BootFromVolume => create_with(cell, oracle, "it", Kind::OnVolumes).await,
            Script::DeleteDuringBootFromVolume => {
                create_with(cell, oracle, "it", Kind::OnVolumes).await;
                delete(cell, oracle).await;
            }
            Script::BootFromSnapshot => create_with(cell, oracle, "it", Kind::OnSnapshot).await,
            Script::DeleteDuringBootFromSnapshot => {
                create_with(cell, oracle, "it", Kind::OnSnapshot).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringExtend => {
                disks::ask(cell, oracle, Ask::Extend).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringDetach => {
                disks::ask(cell, oracle, Ask::Detach).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringAttach => {
                disks::ask(cell, oracle, Ask::Attach).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringBoot => {
                create(cell, oracle, "it").await;
                delete(cell, oracle).await;
            }
            Script::Plug => cards::plug(cell, oracle).await,
            Script::Unplug => cards::unplug(cell, oracle).await,
            Script::DeleteDuringPlug => {
                cards::plug(cell, oracle).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringUnplug => {
                cards::unplug(cell, oracle).await;
                delete(cell, oracle).await;
            }
            Script::Stop => ask(cell, oracle, ServerAction::Stop).await,
            Script::Start => ask(cell, oracle, ServerAction::Start).await,
            Script::Reboot => ask(cell, oracle, ServerAction::Reboot { hard: false }).await,
            Script::RebootHard => ask(cell, oracle, ServerAction::Reboot { hard: true }).await,
            Script::Pause => ask(cell, oracle, ServerAction::Pause).await,
            Script::Unpause => ask(cell, oracle, ServerAction::Unpause).await,
            Script::DeleteDuringStop => {
                ask(cell, oracle, ServerAction::Stop).await;
                delete(cell, oracle).await;
            }
            Script::Snapshot => snapshot(cell, oracle).await,
            Script::PostPassword => post_password(cell, oracle).await,
            Script::Import => import(cell, false).await,
            Script::ImportStaged => import(cell, true).await,
            Script::DeleteDuringSnapshot => {
                snapshot(cell, oracle).await;
                delete(cell, oracle).await;
            }
        }
    }
}

fn servers(cell: &Cell) -> Vec<Server> {
    let page = cell.store.durable().range(&KeyRange::prefix(Server::TABLE.as_bytes()), usize::MAX);
    page.entries.iter().filter_map(|(_, entry)| Some(Server::decode_entry(entry).ok()?.0)).collect()
}

fn has_password(cell: &Cell) -> bool {
    servers(cell).iter().any(|server| server.password == PASSWORD)
}

/// Every workflow that a coordinator of the product runs: each must be brought about by some script.
pub fn workflows() -> Vec<coordinator::Workflow> {
    let scheduler = rpc::Target { role: pki::Role::Scheduler, name: String::new(), endpoint: String::new() };
    let attendance = nodes::Attendance::new();
    servers::workflow::all(&servers::workflow::Context {
        attendance,
        scheduler,
        picks: networks::Picks::default(),
        vault: identity::Vault::new(|| Err("nothing is run here".to_owned())),
        fencer: Arc::new(crate::cell::NoFencer),
    })
}

fn cx(control: &Control, request: &str) -> Cx {
    let deadline = control.ring.world().now() + DEADLINE;
    Cx::root(&control.ring, Some(request.into()), deadline)
}

/// What its client may rely on.
fn asked<T>(answer: &Answer<Result<T, AcceptError>>) -> Asked {
    match answer {
        Answer::Down => Asked::No,
        Answer::Broken => Asked::Maybe,
        Answer::Told(Ok(_)) => Asked::Yes,
        Answer::Told(Err(AcceptError::Busy(_) | AcceptError::Network(networks::NetError::Busy(_)))) => Asked::Maybe,
        Answer::Told(Err(_)) => Asked::No,
    }
}

fn id_of(oracle: &Mutex<Oracle>, name: &str) -> Option<String> {
    let known = oracle.lock().known(false);
    known.into_iter().find(|(known, _)| known == name).map(|(_, id)| id)
}

pub(super) async fn delete(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(id) = id_of(oracle, "it") else { return };
    oracle.lock().deleting("it", Asked::Maybe);
    let answer = cell
        .ask(move |control| {
            Box::pin(async move { control.servers.delete(&cx(&control, "req-delete"), &caller(), &id).await })
        })
        .await;
    cell.exec.note("client", "delete", &format!("{:?}", asked(&answer)));
    oracle.lock().deleting("it", asked(&answer));
}

async fn ask(cell: &Cell, oracle: &Mutex<Oracle>, ask: ServerAction) {
    let Some(id) = id_of(oracle, "it") else { return };
    let what = ask.name();
    let request = format!("req-{what}");
    let answer = cell
        .ask(move |control| {
            Box::pin(async move { control.servers.ask(&cx(&control, &request), &caller(), &id, &ask).await })
        })
        .await;
    cell.exec.note("client", what, &format!("{:?}", asked(&answer)));
}

/// As a guest does: until it is answered, for a while.
async fn post_password(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(id) = id_of(oracle, "it").and_then(|id| id.parse().ok()) else { return };
    for _ in 0..POSTS {
        let answer = match cell.machine.post(id, PASSWORD) {
            Some(posting) => cell.outside.timeout(DEADLINE, posting).await.unwrap_or(Posted::NotNow),
            None => Posted::NotNow,
        };
        cell.exec.note("guest", "password", &format!("{answer:?}"));
        match answer {
            Posted::Kept => {
                let is_kept = has_password(cell) || oracle.lock().may_be_gone("it");
                return assert!(is_kept, "a password that is said to be kept is not");
            }
            Posted::Taken => panic!("there was no other password"),
            Posted::Refused | Posted::NotNow => cell.outside.sleep(POST_PAUSE).await,
        }
    }
}
