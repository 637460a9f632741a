//! The faults and their timing, drawn from the seed.

use std::sync::Arc;
use std::time::Duration;

use driver::StopCause;
use driver_fake::{DriverCall, Fault as DriverFault};
use store::conformance::Fault as StoreFault;

use super::{Storm, rng_for};
use crate::cell::Daemon;
use crate::cell::clocks;
use crate::disk::DiskFault;
use crate::net::faults::Quirk;
use crate::rng::Rng;
use crate::store::etcd::EtcdFault;
use crate::store::unsure::Doubt;

/// Operations of the driver that are made to fail.
const OPERATIONS: [DriverCall; 12] = [
    DriverCall::Find,
    DriverCall::Network,
    DriverCall::Prepare,
    DriverCall::Start,
    DriverCall::Stop,
    DriverCall::Pause,
    DriverCall::Absent,
    DriverCall::Export,
    DriverCall::Capture,
    DriverCall::BackUp,
    DriverCall::Balancer,
    DriverCall::NoBalancer,
];
/// The range of a killed process's downtime, in microseconds.
const DOWNTIME_US: (u64, u64) = (1_000, 800_000);
/// How long messages are stalled.
const STALL_US: (u64, u64) = (100_000, 8_000_000);
/// How long a process is paused or a link is cut: mostly shorter than keepalives, and occasionally longer than any
/// timeout.
const PAUSE_US: (u64, u64) = (50_000, 12_000_000);
const LONG_PAUSE_US: (u64, u64) = (60_000_000, 1_200_000_000);
/// How long a stale process survives the takeover of its name before it is killed.
const STALE_US: (u64, u64) = (10_000_000, 60_000_000);
/// One in this many faults hits a coordinator, if there are others to take over.
const OF_COORDINATORS: u64 = 8;
/// How long it is silent: longer than keepalives, and than the time to be found unreachable.
const PARTITION_US: (u64, u64) = (10_000_000, 25_000_000);
/// The delay of a late message.
const LATE_US: (u64, u64) = (1_000, 20_000_000);
/// The same for messages that must be harmless however late they arrive: days.
const VERY_LATE_US: (u64, u64) = (1_000, 3 * 24 * 3600 * 1_000_000);
/// How long a disk is slow.
const SLOW_US: (u64, u64) = (100_000, 5_000_000);
/// How long a hypervisor is broken: mostly long enough for its node to be excluded from scheduling.
const BROKEN_US: (u64, u64) = (500_000, 8_000_000);

/// Injects faults until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut rng = rng_for(&storm.cell, "faults");
    let control = storm.cell.size.control.processes();
    let agents: Vec<Daemon> = (0..storm.cell.size.agents).map(Daemon::Agent).collect();
    let coordinators = storm.cell.size.control.players(pki::Role::Coordinator);
    loop {
        let pause = rng.span_nanos(5_000, 1_200_000) * storm.stretch;
        storm.cell.exec.sleep(storm.cell.outside_process, pause).await;
        if storm.is_over() {
            return;
        }
        if coordinators.len() > 1 && rng.chance(1, OF_COORDINATORS) {
            let daemon = *rng.pick(&coordinators);
            // The loss of a whole control host leaves its image replicas to the operator.
            if rng.chance(1, 3) && storm.cell.size.control.is_apart() {
                lose(&storm, daemon)
            } else {
                partition(&storm, &mut rng, daemon)
            }
            continue;
        }
        let among = if rng.chance(1, 2) { &control } else { &agents };
        let daemon = *rng.pick(among);
        match rng.below(100) {
            // In place of some kills, the store's disk, and wrong clocks, which would add idle weeks to the run.
            30..40 | 53..58 | 94..96 if let Some(etcd) = &storm.cell.etcd => {
                let fault = *rng.pick(&EtcdFault::ALL);
                let client = rng.pick(&control).to_string();
                etcd.inject(fault, &client, &mut rng);
                storm.count(|counts| counts.faults += 1);
            }
            0..40 => kill(&storm, &mut rng, daemon),
            40..44 => boot(&storm, &mut rng, agents.len()),
            44..53 => pause_one(&storm, &mut rng, daemon),
            53..58 => store(&storm, &mut rng),
            58..64 => doubt(&storm, &mut rng),
            64..70 => stall(&storm, &mut rng),
            70..75 => cut(&storm, &mut rng),
            75..83 => quirk(&storm, &mut rng),
            83..89 => driver(&storm, &mut rng),
            89 => break_hypervisor(&storm, &mut rng),
            90..94 => disk(&storm, &mut rng, agents.len()),
            94..96 => skew(&storm, &mut rng),
            _ => end_guest(&storm, &mut rng),
        }
    }
}

fn kill(storm: &Arc<Storm>, rng: &mut Rng, daemon: Daemon) {
    if storm.cell.kill(daemon) {
        storm.count(|counts| counts.kills += 1);
        start_later(storm, rng, daemon);
    }
}

/// Kills a coordinator permanently, so that another must take over its operations. At least one stays.
fn lose(storm: &Storm, daemon: Daemon) {
    if storm.cell.gone().is_empty() {
        storm.cell.keep_down(daemon);
        storm.count(|counts| counts.kills += u64::from(storm.cell.kill(daemon)));
    }
}

/// Silences a coordinator for a while, so that its operations are taken over: its host is paused, or it is partitioned
/// from everything but the store. Then it returns, under its own name.
fn partition(storm: &Arc<Storm>, rng: &mut Rng, daemon: Daemon) {
    let (span, own) = (rng.span_nanos(PARTITION_US.0, PARTITION_US.1), daemon.to_string());
    let paused = rng.chance(1, 2) && storm.cell.pause(daemon, span);
    storm.count(|counts| counts.pauses += u64::from(paused));
    let how = if paused { "and it is paused" } else { "except towards the store" };
    note(storm, &own, &format!("it is partitioned for {} ms, {how}", span / 1_000_000));
    let store = Daemon::Store.to_string();
    for other in storm.cell.names().into_iter().filter(|other| *other != own && (paused || *other != store)) {
        storm.cell.net.cut(&own, &other, span);
        storm.cell.net.cut(&other, &own, span);
    }
}

fn start_later(storm: &Arc<Storm>, rng: &mut Rng, daemon: Daemon) {
    let (cell, span) = (Arc::clone(&storm.cell), rng.span_nanos(DOWNTIME_US.0, DOWNTIME_US.1));
    storm.cell.outside.spawn("restart", async move {
        cell.outside.sleep(Duration::from_nanos(span)).await;
        cell.start(daemon);
    });
}

fn boot(storm: &Arc<Storm>, rng: &mut Rng, agents: usize) {
    let number = rng.index(agents);
    storm.cell.boot(number);
    storm.count(|counts| counts.kills += 1);
    start_later(storm, rng, Daemon::Agent(number));
}

fn pause_span(rng: &mut Rng) -> u64 {
    let (least, most) = if rng.chance(1, 6) { LONG_PAUSE_US } else { PAUSE_US };
    rng.span_nanos(least, most)
}

/// Pauses a process. Occasionally another takes over its name meanwhile, and it resumes as a stale owner.
fn pause_one(storm: &Arc<Storm>, rng: &mut Rng, daemon: Daemon) {
    let span = pause_span(rng);
    if !storm.cell.pause(daemon, span) {
        return;
    }
    storm.count(|counts| counts.pauses += 1);
    if rng.chance(1, 2) && storm.cell.replace(daemon) {
        storm.count(|counts| counts.replaced += 1);
        let (cell, stale) = (Arc::clone(&storm.cell), rng.span_nanos(STALE_US.0, STALE_US.1));
        storm.cell.outside.spawn("end the stale", async move {
            cell.outside.sleep(Duration::from_nanos(span.saturating_add(stale))).await;
            cell.end_strays();
        });
    }
}

fn note(storm: &Storm, target: &str, description: &str) {
    storm.count(|counts| counts.faults += 1);
    storm.cell.exec.note(target, "fault", description);
}

fn store(storm: &Storm, rng: &mut Rng) {
    let disk = &storm.cell.store;
    match rng.below(8) {
        0..3 => {
            note(storm, "store", "the next write is refused");
            disk.fail_next(StoreFault::Refused);
        }
        3..6 => {
            note(storm, "store", "the next write fails with an unknown outcome");
            disk.fail_next(StoreFault::Unknown);
        }
        6 => {
            note(storm, "store", "the disk cannot be read when it is opened next");
            disk.unreadable_next();
        }
        _ => {
            note(storm, "store", "the disk is slow");
            disk.slow_until(storm.cell.exec.now() + rng.span_nanos(SLOW_US.0, SLOW_US.1));
        }
    }
}

fn doubt(storm: &Storm, rng: &mut Rng) {
    let doubt = match rng.below(3) {
        0 => Doubt::Happened,
        1 => Doubt::Lost,
        _ => Doubt::Late(rng.span_nanos(LATE_US.0, LATE_US.1)),
    };
    note(storm, "store", &format!("the response to the next commit is lost: {doubt:?}"));
    storm.cell.doubts.next(doubt);
}

fn stall(storm: &Storm, rng: &mut Rng) {
    let name = rng.pick(&storm.cell.names()).clone();
    let span = rng.span_nanos(STALL_US.0, STALL_US.1);
    note(storm, &name, &format!("messages are stalled for {} ms", span / 1_000_000));
    storm.cell.net.stall(&name, span);
}

fn cut(storm: &Storm, rng: &mut Rng) {
    let names = storm.cell.names();
    let (from, to) = (rng.pick(&names).clone(), rng.pick(&names).clone());
    let (span, both) = (pause_span(rng), rng.chance(1, 2));
    let arrow = if both { "<->" } else { "->" };
    note(storm, &from, &format!("nothing gets through {arrow} {to} for {} ms", span / 1_000_000));
    storm.cell.net.cut(&from, &to, span);
    if both {
        storm.cell.net.cut(&to, &from, span);
    }
}

fn quirk(storm: &Storm, rng: &mut Rng) {
    let to = rng.pick(&storm.cell.names()).clone();
    // A late commit is still a commit: it must arrive before the end of the run, to be accounted for.
    let is_node = storm.cell.nodes().contains(&to);
    let (least, most) = if is_node { VERY_LATE_US } else { LATE_US };
    let late = rng.span_nanos(least, most);
    let quirk = match rng.below(4) {
        0 => Quirk::LoseRequest,
        1 => Quirk::LoseAnswer,
        2 => Quirk::Late(late),
        _ => Quirk::Again(rng.span_nanos(VERY_LATE_US.0, VERY_LATE_US.1)),
    };
    note(storm, &to, &format!("the next call to it: {quirk:?}"));
    storm.cell.net.quirk(&to, quirk);
}

fn driver(storm: &Storm, rng: &mut Rng) {
    let operation = *rng.pick(&OPERATIONS);
    let reason = "simulated".to_owned();
    let (fault, times) = match rng.below(3) {
        0 => (DriverFault::Failed(reason.into()), 1 + rng.index(3)),
        // Only once: if a stop or a pause takes effect but keeps failing until the node gives up, the node does not
        // detect that.
        1 => (DriverFault::DoneButFailed(reason.into()), 1),
        _ => (DriverFault::Refused(reason.into()), 1 + rng.index(3)),
    };
    note(storm, "machine", &format!("{operation:?} × {times}: {fault:?}"));
    storm.cell.machine.faults(|faults| faults.fail(operation, fault, times));
}

/// Makes every start and self-check on one node fail for a while.
fn break_hypervisor(storm: &Storm, rng: &mut Rng) {
    let (node, span) = (rng.pick(&storm.cell.nodes()).clone(), rng.span_nanos(BROKEN_US.0, BROKEN_US.1));
    note(storm, &node, &format!("its hypervisor is broken for {} ms", span / 1_000_000));
    storm.cell.machine.faults(|faults| drop(faults.broken.insert(node.clone(), "simulated".into())));
    let cell = Arc::clone(&storm.cell);
    storm.cell.outside.spawn("repair", async move {
        cell.outside.sleep(Duration::from_nanos(span)).await;
        cell.machine.faults(|faults| drop(faults.broken.remove(&node)));
    });
}

fn disk(storm: &Storm, rng: &mut Rng, agents: usize) {
    let number = rng.index(agents);
    let (disk, target) = (storm.cell.disk(number), Daemon::Agent(number).to_string());
    match rng.below(6) {
        0 | 1 => {
            note(storm, &target, "no space for the next append");
            disk.fail_next(DiskFault::Full);
        }
        2 => {
            note(storm, &target, "the next append fails");
            disk.fail_next(DiskFault::Failed);
        }
        3 => {
            note(storm, &target, "the log cannot be read when it is opened next");
            disk.fail_next(DiskFault::Unreadable);
        }
        4 => {
            let fault = if rng.chance(1, 2) { DiskFault::Full } else { DiskFault::Failed };
            note(storm, "images", &format!("the next change of the directory of images: {fault:?}"));
            storm.cell.blobs.fail_next(fault);
        }
        _ => {
            note(storm, &target, "the disk is slow");
            disk.slow_until(storm.cell.exec.now() + rng.span_nanos(SLOW_US.0, SLOW_US.1));
        }
    }
}

fn skew(storm: &Storm, rng: &mut Rng) {
    let daemon = *rng.pick(&storm.cell.daemons());
    clocks::set_error(&storm.cell.exec, daemon, clocks::draw_error(rng), rng);
}

fn end_guest(storm: &Storm, rng: &mut Rng) {
    let node = rng.pick(&storm.cell.nodes()).clone();
    let guests: Vec<_> = storm.cell.machine.guests(&node).into_keys().collect();
    if guests.is_empty() {
        return;
    }
    let guest = *rng.pick(&guests);
    let cause = if rng.chance(1, 2) { StopCause::PoweredOff } else { StopCause::Died("simulated".into()) };
    if storm.cell.machine.end(&node, guest, cause) {
        note(storm, &node, &format!("guest {guest} ends by itself"));
    }
}
