//! An act under way: where it stands, and which stage follows which.
//!
//! ```text
//!   build, start   Logging ▶            Networks ▶ Prepare ▶ Run ▶ Recording
//!   reboot         Logging ▶ Halt     ▶ Networks ▶ Prepare ▶ Run ▶ Recording
//!   stop           Logging ▶ Halt     ▶ Recording        where it failed: Look ▶ Recording
//!   pause, unpause Logging ▶ Hold     ▶ Recording        where it failed: Look ▶ Recording
//!   refit          Logging ▶ Halt ▶ Remake ▶ Networks ▶ Prepare ▶ Run, if it starts ▶ Recording
//!   suspend        Logging ▶ Suspend  ▶ Recording        where it failed: Look ▶ Recording
//!   send           Logging ▶ Move     ▶ Recording        undo: Move ▶ Look ▶ Recording
//!   take           Logging ▶ Networks ▶ Move ▶ Look ▶ Recording          keep, confirm: the same without Networks
//!   snapshot       Logging ▶ Snapshot ▶ Recording
//!   attach         Logging ▶ Attach   ▶ Recording
//!   grow           Logging ▶ Grow     ▶ Recording
//!   copy, upload   Logging ▶ Copy     ▶ Recording        undo of copy             Erase ▶ Recording
//!   lend           Logging ▶ Lend     ▶ Recording
//!   detach         Logging ▶ Detach   ▶ Erase ▶ Recording
//!   erase          Logging ▶            Erase ▶ Recording
//!   plug           Logging ▶ Networks ▶ Plug  ▶ Recording
//!   unplug         Logging ▶ Card     ▶ Unplug ▶ Recording
//!   destroy        Logging ▶ Absent   ▶ Erase ▶ Unplug ▶ Recording
//!   undo of build            Absent   ▶ Erase ▶ Unplug ▶ Recording      undo of start, reboot    Halt ▶ Recording
//!   undo of attach           Detach   ▶ Erase ▶ Recording                undo of plug             Card ▶ Unplug ▶ Recording
//! ```
//!
//! `Erase` removes the data of volumes one by one. Where there is none to remove, it is passed at once; so is `Unplug`.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::{GuestSpec, Move, NetworkId, Nic, PortId, Run, StopCause};

use crate::core::{Then, Ticket};
use crate::entry::{Begun, Entry};
use crate::order::{Act, ImageId, Life, Outcome, Reached, Step, WorkId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The log is to say that it begins, or under which number it starts the guest.
    Logging,
    Halt,
    Networks,
    Prepare,
    Run,
    Hold,
    Suspend,
    /// The disk is changed for what the guest is to be.
    Remake,
    /// The guest is sent, taken or kept.
    Move,
    /// What failed may have been done all the same: how the guest stands is looked at.
    Look,
    Snapshot,
    Attach,
    Detach,
    Grow,
    /// A volume is copied, on this node or into an image.
    Copy,
    /// A volume is lent to a guest of another node, or not any more.
    Lend,
    /// The guest gets a network card.
    Plug,
    /// It loses one.
    Card,
    Absent,
    /// The data of volumes goes.
    Erase,
    /// Networks go.
    Unplug,
    /// The log is to say how it ended.
    Recording,
}

/// Why a guest is acted on.
#[derive(Clone, Debug)]
pub(crate) enum Cause {
    /// An order, which the log knows.
    Order(Begun),
    /// The machine was booted: the guest is to run as before.
    Boot { run: Run },
}

/// An act under way.
#[derive(Clone, Debug)]
pub(crate) struct Doing {
    pub(crate) cause: Cause,
    pub(crate) tickets: Vec<Ticket>,
    pub(crate) stage: Stage,
    /// Failures of this stage in a row.
    pub(crate) tries: u32,
    /// Whether it pauses after a failure.
    pub(crate) resting: bool,
    /// Why it is being undone.
    pub(crate) undoing: Option<String>,
    /// An end of the run that came while the act was under way.
    pub(crate) news: Option<(Run, StopCause)>,
    /// Versions of its networks that it waits for: what was wanted when it came to wait, so that a stream of newer
    /// descriptions does not hold it up for ever.
    pub(crate) needs: BTreeMap<NetworkId, u64>,
    /// Whether an earlier run may still be there and must end first.
    pub(crate) halt_first: bool,
    /// How the guest was seen to stand after the act had failed.
    pub(crate) seen: Option<Life>,
    /// An append that found the disk full, to be made again.
    pub(crate) owed: Option<(Vec<Entry>, Then)>,
    /// How many of the volumes whose data goes with this act have gone.
    pub(crate) erased: usize,
}

impl Doing {
    pub(crate) fn new(begun: Begun, tickets: Vec<Ticket>) -> Doing {
        Doing::of(Cause::Order(begun), tickets)
    }

    pub(crate) fn after_boot(run: Run) -> Doing {
        Doing::of(Cause::Boot { run }, Vec::new())
    }

    fn of(cause: Cause, tickets: Vec<Ticket>) -> Doing {
        let stage = Stage::Logging;
        Doing {
            cause,
            tickets,
            stage,
            tries: 0,
            resting: false,
            undoing: None,
            news: None,
            needs: BTreeMap::new(),
            halt_first: false,
            seen: None,
            owed: None,
            erased: 0,
        }
    }

    /// What is done; `None`: nobody ordered it.
    pub(crate) fn act(&self) -> Option<&Act> {
        match &self.cause {
            Cause::Order(begun) => Some(&begun.act),
            Cause::Boot { .. } => None,
        }
    }

    pub(crate) fn is_step(&self, work: WorkId, step: Step) -> bool {
        match &self.cause {
            Cause::Order(begun) => begun.work == work && begun.step == step,
            Cause::Boot { .. } => false,
        }
    }

    pub(crate) fn is_of(&self, work: WorkId) -> bool {
        match &self.cause {
            Cause::Order(begun) => begun.work == work,
            Cause::Boot { .. } => false,
        }
    }

    pub(crate) fn run(&self) -> Run {
        match &self.cause {
            Cause::Order(begun) => begun.run,
            Cause::Boot { run, .. } => *run,
        }
    }

    pub(crate) fn raise(&mut self, to: Run) {
        match &mut self.cause {
            Cause::Order(begun) => begun.run = to,
            Cause::Boot { run, .. } => *run = to,
        }
    }

    pub(crate) fn removes(&self) -> bool {
        self.act().is_some_and(Act::removes)
    }

    pub(crate) fn insists(&self) -> bool {
        self.act().is_some_and(Act::insists)
    }

    fn first(&self) -> Stage {
        match &self.cause {
            Cause::Boot { .. } | Cause::Order(_) if self.halt_first => Stage::Halt,
            Cause::Boot { .. } => Stage::Networks,
            Cause::Order(begun) => match &begun.act {
                Act::Build(_) | Act::Start => Stage::Networks,
                Act::Reboot(_) | Act::Stop(_) | Act::Refit(_) => Stage::Halt,
                Act::Suspend => Stage::Suspend,
                Act::Move(Move::Take { .. }) => Stage::Networks,
                Act::Move(_) => Stage::Move,
                Act::Pause | Act::Unpause => Stage::Hold,
                Act::Snapshot(_) => Stage::Snapshot,
                Act::Attach(_) => Stage::Attach,
                Act::Detach { .. } => Stage::Detach,
                Act::Grow { .. } => Stage::Grow,
                Act::Copy { .. } | Act::Upload { .. } => Stage::Copy,
                Act::Lend(_) => Stage::Lend,
                Act::Destroy { .. } => Stage::Absent,
                Act::Erase { .. } => Stage::Erase,
                Act::Plug(_) => Stage::Networks,
                Act::Unplug { .. } => Stage::Card,
            },
        }
    }

    /// The stage after the present one.
    pub(crate) fn following(&self) -> Stage {
        let starts = match &self.cause {
            Cause::Boot { .. } => true,
            Cause::Order(begun) => begun.act.starts(),
        };
        match self.stage {
            Stage::Logging => self.first(),
            Stage::Halt if matches!(self.act(), Some(Act::Refit(_))) && self.undoing.is_none() => Stage::Remake,
            Stage::Halt if starts && self.undoing.is_none() => Stage::Networks,
            Stage::Remake => Stage::Networks,
            Stage::Networks if matches!(self.act(), Some(Act::Move(_))) => Stage::Move,
            // The guest is held until its end is in the log: nothing comes in between.
            Stage::Move if matches!(self.act(), Some(Act::Move(Move::Send(_)))) && self.undoing.is_none() => {
                Stage::Recording
            }
            Stage::Move => Stage::Look,
            Stage::Networks if matches!(self.act(), Some(Act::Plug(_))) => Stage::Plug,
            Stage::Networks => Stage::Prepare,
            Stage::Prepare if starts => Stage::Run,
            Stage::Absent | Stage::Detach => Stage::Erase,
            Stage::Erase | Stage::Card => Stage::Unplug,
            Stage::Halt
            | Stage::Prepare
            | Stage::Suspend
            | Stage::Run
            | Stage::Hold
            | Stage::Look
            | Stage::Snapshot
            | Stage::Attach
            | Stage::Grow
            | Stage::Copy
            | Stage::Lend
            | Stage::Plug
            | Stage::Unplug
            | Stage::Recording => Stage::Recording,
        }
    }

    /// How to undo it, if there is anything to undo; else how to find out what became of it.
    pub(crate) fn undo(&self) -> Stage {
        match &self.cause {
            Cause::Boot { .. } => Stage::Halt,
            Cause::Order(begun) => match &begun.act {
                Act::Build(_) => Stage::Absent,
                Act::Start | Act::Reboot(_) | Act::Refit(_) => Stage::Halt,
                Act::Stop(_) | Act::Pause | Act::Unpause | Act::Suspend => Stage::Look,
                Act::Move(_) => Stage::Move,
                Act::Attach(_) => Stage::Detach,
                Act::Plug(_) => Stage::Card,
                Act::Copy { .. } => Stage::Erase,
                // A guest that was asked to let go of something still has it, and what has grown is not made smaller.
                Act::Detach { .. }
                | Act::Unplug { .. }
                | Act::Grow { .. }
                | Act::Snapshot(_)
                | Act::Upload { .. }
                | Act::Lend(_)
                | Act::Destroy { .. }
                | Act::Erase { .. } => Stage::Recording,
            },
        }
    }

    /// Whether the log is told that it is undone: else the next process does it anew, which comes to the same.
    pub(crate) fn logs_its_undoing(&self) -> bool {
        match &self.cause {
            Cause::Order(_) => {
                matches!(
                    self.undo(),
                    Stage::Absent | Stage::Halt | Stage::Detach | Stage::Card | Stage::Erase | Stage::Move
                )
            }
            Cause::Boot { .. } => false,
        }
    }

    /// How the guest must stand for the act to have been done, where that can be seen of it.
    fn wished(&self) -> Option<Life> {
        match &self.cause {
            Cause::Order(begun) => match &begun.act {
                Act::Stop(_) => Some(Life::Stopped),
                Act::Pause => Some(Life::Paused),
                Act::Unpause => Some(Life::Running),
                Act::Build(_)
                | Act::Refit(_)
                | Act::Suspend
                | Act::Move(_)
                | Act::Start
                | Act::Reboot(_)
                | Act::Snapshot(_)
                | Act::Attach(_)
                | Act::Detach { .. }
                | Act::Grow { .. }
                | Act::Plug(_)
                | Act::Unplug { .. }
                | Act::Copy { .. }
                | Act::Upload { .. }
                | Act::Lend(_)
                | Act::Destroy { .. }
                | Act::Erase { .. } => None,
            },
            Cause::Boot { .. } => None,
        }
    }

    /// Networks that its end may leave without a guest: those that an order to remove names, or, where a build or a new card is
    /// undone, those that it named.
    pub(crate) fn unplugged(&self) -> Vec<NetworkId> {
        match &self.cause {
            Cause::Order(Begun { act: Act::Destroy { networks, .. }, .. }) => networks.clone(),
            Cause::Order(Begun { act: Act::Build(spec), .. }) => spec.nics.iter().map(|nic| nic.network).collect(),
            Cause::Order(Begun { act: Act::Plug(nic), .. }) => vec![nic.network],
            Cause::Order(Begun { act: Act::Unplug { network, .. }, .. }) => vec![*network],
            Cause::Order(_) | Cause::Boot { .. } => Vec::new(),
        }
    }

    /// Whether nothing of the guest is left when this act has ended.
    pub(crate) fn leaves(&self) -> bool {
        self.removes() || (self.undoing.is_some() && self.builds().is_some())
    }

    /// The port whose card the guest does not have any more when this act has ended.
    pub(crate) fn leaving_card(&self) -> Option<PortId> {
        match (self.act(), &self.undoing) {
            (Some(Act::Unplug { port, .. }), None) => Some(*port),
            (Some(Act::Plug(nic)), Some(_)) => Some(nic.port),
            (Some(_) | None, _) => None,
        }
    }

    /// Whether the guest does not have `nic` any more when this act has ended.
    pub(crate) fn lets_go_of(&self, nic: &Nic) -> bool {
        self.leaves() || self.leaving_card() == Some(nic.port)
    }

    /// Whether it is to bring a card on `network`.
    pub(crate) fn brings(&self, network: NetworkId) -> bool {
        match self.act() {
            Some(Act::Build(spec)) => spec.nics.iter().any(|nic| nic.network == network),
            Some(Act::Plug(nic)) => nic.network == network,
            Some(_) | None => false,
        }
    }

    pub(crate) fn builds(&self) -> Option<&GuestSpec> {
        match &self.cause {
            Cause::Order(Begun { act: Act::Build(spec), .. }) => Some(spec),
            Cause::Order(_) | Cause::Boot { .. } => None,
        }
    }

    pub(crate) fn grace(&self) -> Option<Duration> {
        match &self.cause {
            Cause::Order(Begun { act: Act::Stop(grace) | Act::Reboot(grace), .. }) => *grace,
            Cause::Order(Begun { act: Act::Detach { grace, erase: false, .. }, .. }) => *grace,
            Cause::Order(Begun { act: Act::Unplug { grace, .. }, .. }) => *grace,
            Cause::Order(Begun { act: Act::Refit(refit), .. }) => refit.grace,
            Cause::Order(_) | Cause::Boot { .. } => None,
        }
    }

    /// Whether the processors are to be held; else released.
    pub(crate) fn holds(&self) -> bool {
        match &self.cause {
            Cause::Order(begun) => begun.act == Act::Pause,
            Cause::Boot { .. } => false,
        }
    }

    pub(crate) fn image(&self) -> Option<ImageId> {
        match &self.cause {
            Cause::Order(Begun { act: Act::Snapshot(image), .. }) => Some(*image),
            Cause::Order(_) | Cause::Boot { .. } => None,
        }
    }

    /// How it ends, now that no stage is left. `stood`: how the log has the guest.
    pub(crate) fn outcome(&self, stood: Life) -> Outcome {
        let reached = |life: Life| Outcome::Done(Reached { life, run: if life.is_up() { self.run() } else { Run(0) } });
        if let (Some(seen), Some(_)) = (self.seen, &self.undoing)
            && self.wished() == Some(seen)
        {
            return reached(seen);
        }
        match (&self.cause, &self.undoing) {
            (Cause::Boot { .. }, None) => reached(Life::Running),
            (Cause::Boot { .. }, Some(reason)) => Outcome::Refused { reason: reason.clone(), left: Life::Stopped },
            (Cause::Order(begun), Some(reason)) => {
                let left = match &begun.act {
                    Act::Build(_) => Life::Absent,
                    Act::Start | Act::Reboot(_) | Act::Refit(_) => Life::Stopped,
                    Act::Stop(_) | Act::Pause | Act::Unpause | Act::Suspend | Act::Move(_) => {
                        self.seen.unwrap_or(stood)
                    }
                    Act::Snapshot(_)
                    | Act::Attach(_)
                    | Act::Detach { .. }
                    | Act::Grow { .. }
                    | Act::Plug(_)
                    | Act::Unplug { .. }
                    | Act::Copy { .. }
                    | Act::Upload { .. }
                    | Act::Lend(_)
                    | Act::Destroy { .. }
                    | Act::Erase { .. } => stood,
                };
                Outcome::Refused { reason: reason.clone(), left }
            }
            (Cause::Order(begun), None) => reached(match &begun.act {
                Act::Build(spec) if stood == Life::Paused || spec.arrival().is_some() => Life::Paused,
                Act::Refit(refit) if refit.starts => Life::Running,
                Act::Move(Move::Send(_)) if stood.is_up() => Life::Paused,
                Act::Move(_) => self.seen.unwrap_or(stood),
                Act::Build(_) | Act::Start | Act::Reboot(_) | Act::Unpause => Life::Running,
                Act::Stop(_) | Act::Suspend | Act::Refit(_) => Life::Stopped,
                Act::Pause => Life::Paused,
                Act::Snapshot(_)
                | Act::Attach(_)
                | Act::Detach { .. }
                | Act::Grow { .. }
                | Act::Plug(_)
                | Act::Copy { .. }
                | Act::Upload { .. }
                | Act::Lend(_)
                | Act::Unplug { .. } => stood,
                Act::Destroy { .. } | Act::Erase { .. } => Life::Absent,
            }),
        }
    }
}
