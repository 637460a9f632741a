//! Crashes at every boundary between effects. The invariants: resent commands converge, no run is started twice, no
//! guest is lost, and answers do not change.

use std::time::Duration;

use driver::Volume;

use proptest::prelude::*;

use super::model::{World, command, destroy, disk, guest, nic, spec, volume};
use crate::{Action, Answer, Command, GuestAction, PortAction, PowerState, Refusal, VolumeAction};

#[derive(Clone, Copy, Debug)]
pub(super) enum Crash {
    /// The agent dies; the next append has not begun.
    Kill,
    /// The agent dies, and of the next append the first entry is durable.
    Torn,
    /// The host loses power.
    Power,
}

/// Sends `commands` in sequence, retrying each until it has a final answer, and crashes after each effect whose number
/// is in `crashes` (counted over the whole run). Returns the answers.
pub(super) fn play(world: &mut World, commands: &[Command], crashes: &[usize], kind: Crash) -> Vec<Answer> {
    let mut crashes = crashes.iter().copied().peekable();
    let mut answers = Vec::new();
    for sent in commands {
        let mut ticket = world.send(sent.clone());
        let answer = loop {
            let more = world.step();
            if crashes.next_if(|at| world.steps >= *at).is_some() {
                match kind {
                    Crash::Kill => world.crash(),
                    Crash::Torn => {
                        world.tear();
                        world.crash();
                    }
                    Crash::Power => world.power_cut(),
                }
                ticket = world.send(sent.clone());
                continue;
            }
            match world.answers.get(&ticket) {
                Some(Err(Refusal::NotNow(_) | Refusal::Unknown(_))) => ticket = world.send(sent.clone()),
                Some(answer) => break answer.clone(),
                None => assert!(more, "a command is answered: {sent:?}"),
            }
        };
        answers.push(answer);
    }
    world.settle();
    answers
}

fn scenario() -> Vec<Command> {
    let build = |number| Action::Guest(GuestAction::Build(spec(number)));
    vec![
        command(1, 1, 1, 11, build(11)),
        command(2, 1, 2, 12, build(12)),
        command(3, 1, 1, 11, Action::Guest(GuestAction::Stop(None))),
        command(4, 1, 1, 11, Action::Guest(GuestAction::Start)),
        command(5, 1, 1, 12, Action::Guest(GuestAction::Reboot(None))),
        command(6, 1, 1, 12, Action::Guest(GuestAction::Pause)),
        command(7, 1, 1, 11, destroy(11, &[])),
    ]
}

pub(super) fn power_states(answers: &[Answer]) -> Vec<PowerState> {
    answers.iter().map(|answer| answer.as_ref().map_or(PowerState::Absent, |reached| reached.power_state)).collect()
}

#[test]
fn crash_between_any_two_effects_changes_no_answer() {
    let mut baseline = World::new();
    let expected = power_states(&play(&mut baseline, &scenario(), &[], Crash::Kill));
    let total = baseline.steps;
    assert!(total > 30, "the scenario has {total} boundaries");
    for (at, kind) in (1..=total).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn)]) {
        let mut world = World::new();
        let answers = play(&mut world, &scenario(), &[at], kind);
        assert_eq!(power_states(&answers), expected, "crash at {at}, {kind:?}");
        assert_eq!(world.machine.ran_twice, [], "crash at {at}, {kind:?}");
        assert_eq!(world.machine.guests.keys().collect::<Vec<_>>(), [&guest(12)], "crash at {at}, {kind:?}");
        assert!(
            matches!(world.machine.guests[&guest(12)], driver::ObservedState::Paused(_)),
            "crash at {at}, {kind:?}"
        );
        assert_eq!(world.machine.networks.len(), 1, "crash at {at}, {kind:?}");
        assert!(world.core.is_idle(), "crash at {at}, {kind:?}");
    }
}

#[test]
fn an_undone_build_leaves_nothing_wherever_it_crashes() {
    for (at, kind) in (1..40).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn), (at, Crash::Power)]) {
        let mut world = World::new();
        world.replays = true;
        let refused = driver::DriverError::Refused("no such image".into());
        world.machine.faults.insert("prepare", std::iter::repeat_n(refused, 3).collect());
        let answers =
            play(&mut world, &[command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11))))], &[at], kind);
        assert_eq!(answers, [Err(Refusal::No("no such image".into()))], "crash at {at}, {kind:?}");
        assert!(world.machine.guests.is_empty() && world.machine.networks.is_empty(), "crash at {at}, {kind:?}");
    }
}

fn attach(number: u128, fresh: bool) -> Action {
    Action::Volume(VolumeAction::Attach(disk(number, fresh).into()))
}

fn detach(number: u128, erase: bool) -> Action {
    Action::Volume(VolumeAction::Detach {
        volume: volume(number),
        grace: (!erase).then_some(Duration::from_secs(1)),
        erase,
        attachment_epoch: 0,
    })
}

fn copy(from: u128, to: u128) -> Action {
    Action::Volume(VolumeAction::Copy { from: disk(from, true).location(), to: disk(to, true).into() })
}

/// Volume 7 changes guests and stays, 8 is deleted with its guest, 9 is deleted. 5 and 6 are copies of 7.
fn volume_scenario() -> Vec<Command> {
    vec![
        command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))),
        command(2, 1, 2, 12, Action::Guest(GuestAction::Build(spec(12)))),
        command(3, 1, 1, 11, attach(7, true)),
        command(4, 1, 1, 11, Action::Volume(VolumeAction::Grow { volume: disk(7, true).location(), gib: 5 })),
        command(5, 1, 1, 11, attach(9, true)),
        command(14, 1, 1, 11, copy(7, 5)),
        command(6, 1, 1, 11, detach(7, false)),
        command(15, 1, 1, 7, copy(7, 6)),
        command(7, 1, 1, 12, attach(7, false)),
        command(8, 1, 1, 12, attach(8, true)),
        command(9, 1, 1, 12, Action::Guest(GuestAction::Reboot(None))),
        command(10, 1, 1, 11, detach(9, false)),
        command(11, 1, 1, 9, Action::Volume(VolumeAction::Erase(disk(9, true).location()))),
        command(12, 1, 1, 12, destroy(12, &[8])),
        command(13, 1, 1, 11, attach(7, false)),
    ]
}

#[test]
fn volume_attachments_survive_any_crash() {
    let mut baseline = World::new();
    let answers = play(&mut baseline, &volume_scenario(), &[], Crash::Kill);
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    for (at, kind) in (1..=baseline.steps).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn), (at, Crash::Power)]) {
        let mut world = World::new();
        let answers = play(&mut world, &volume_scenario(), &[at], kind);
        assert!(answers.iter().all(Result::is_ok), "crash at {at}, {kind:?}: {answers:?}");
        let left = [(volume(5), 1), (volume(6), 1), (volume(7), 5)].into();
        assert_eq!(world.machine.volumes, left, "crash at {at}, {kind:?}");
        assert_eq!(world.machine.writers, [(volume(7), guest(11))].into(), "crash at {at}, {kind:?}");
        assert_eq!(world.attachments(), world.machine.writers, "crash at {at}, {kind:?}");
        assert!(world.core.is_idle(), "crash at {at}, {kind:?}");
    }
}

/// A pool volume attached to a local guest is acquired by another local guest with a higher attachment epoch.
#[test]
fn pool_volume_follows_its_epoch_after_any_crash() {
    let attach = |attachment_epoch, fresh| {
        Action::Volume(VolumeAction::Attach(
            Volume { pool: Some("p".into()), attachment_epoch, ..disk(7, fresh) }.into(),
        ))
    };
    let detach = |attachment_epoch| {
        Action::Volume(VolumeAction::Detach { volume: volume(7), grace: None, erase: false, attachment_epoch })
    };
    let scenario = [
        command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))),
        command(2, 1, 2, 12, Action::Guest(GuestAction::Build(spec(12)))),
        command(3, 1, 1, 11, attach(1, true)),
        command(4, 1, 1, 12, attach(2, false)),
        // By the time the first guest's old detach arrives, it has the volume attached again.
        command(5, 1, 1, 11, attach(3, false)),
        command(6, 1, 1, 11, detach(1)),
        command(7, 1, 1, 12, detach(2)),
    ];
    let mut baseline = World::new();
    play(&mut baseline, &scenario, &[], Crash::Kill);
    for (at, kind) in (0..=baseline.steps).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn), (at, Crash::Power)]) {
        let mut world = World::new();
        let answers = play(&mut world, &scenario, &[at], kind);
        assert!(answers.iter().all(Result::is_ok), "crash at {at}, {kind:?}: {answers:?}");
        assert_eq!(world.machine.writers, [(volume(7), guest(11))].into(), "crash at {at}, {kind:?}");
        assert_eq!(world.attachments(), world.machine.writers, "crash at {at}, {kind:?}");
    }
}

#[test]
fn an_undone_first_attach_leaves_nothing_wherever_it_crashes() {
    let commands =
        [command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))), command(2, 1, 1, 11, attach(7, true))];
    for (at, kind) in (1..40).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn), (at, Crash::Power)]) {
        let mut world = World::new();
        // Twice the number of attempts: the next process may retry from the start.
        let late = driver::DriverError::Failed("too late".into());
        world.machine.late.insert("attach", std::iter::repeat_n(late, 6).collect());
        let answers = play(&mut world, &commands, &[at], kind);
        assert_eq!(answers[1], Err(Refusal::No("too late".into())), "crash at {at}, {kind:?}");
        assert!(world.machine.volumes.is_empty() && world.machine.writers.is_empty(), "crash at {at}, {kind:?}");
        assert!(world.attachments().is_empty(), "crash at {at}, {kind:?}");
    }
}

fn plug(number: u128) -> Action {
    Action::Port(PortAction::Plug(nic(number).into()))
}

fn unplug(number: u128) -> Action {
    Action::Port(PortAction::Unplug {
        port: nic(number).port,
        network: nic(number).network,
        grace: Some(Duration::from_secs(1)),
    })
}

#[test]
fn nic_attachments_survive_any_crash() {
    let scenario = [
        command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))),
        command(2, 1, 2, 12, Action::Guest(GuestAction::Build(spec(12)))),
        command(3, 1, 1, 11, plug(31)),
        command(4, 1, 1, 11, plug(13)),
        command(5, 1, 1, 12, plug(32)),
        command(6, 1, 1, 11, Action::Guest(GuestAction::Reboot(None))),
        command(7, 1, 1, 11, unplug(31)),
        command(8, 1, 1, 12, unplug(32)),
        command(9, 1, 1, 12, plug(31)),
        command(10, 1, 1, 12, destroy(12, &[])),
        command(11, 1, 1, 11, plug(41)),
    ];
    let mut baseline = World::new();
    let answers = play(&mut baseline, &scenario, &[], Crash::Kill);
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    for (at, kind) in (1..=baseline.steps).flat_map(|at| [(at, Crash::Kill), (at, Crash::Torn), (at, Crash::Power)]) {
        let mut world = World::new();
        let answers = play(&mut world, &scenario, &[at], kind);
        assert!(answers.iter().all(Result::is_ok), "crash at {at}, {kind:?}: {answers:?}");
        let nics: Vec<_> = world.machine.nics.keys().copied().collect();
        assert_eq!(nics, [nic(13).port, nic(41).port], "crash at {at}, {kind:?}");
        let networks: Vec<_> = world.machine.networks.iter().map(|(id, ports)| (*id, ports.len())).collect();
        assert_eq!(networks, [(nic(11).network, 2), (nic(41).network, 1)], "crash at {at}, {kind:?}");
        assert!(world.core.is_idle(), "crash at {at}, {kind:?}");
    }
}

/// The sender of an attach to a guest that is being removed eventually gets a correct answer, and can clean up based on
/// it.
#[test]
fn attach_racing_a_removal_leaves_nothing() {
    for (steps, faults) in (0..30).flat_map(|steps| [(steps, 0), (steps, 2), (steps, 9)]) {
        let mut world = World::new();
        world.replays = true;
        play(&mut world, &[command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11))))], &[], Crash::Kill);
        for call in ["attach", "detach", "erase"] {
            let fault = driver::DriverError::Failed("fault".into());
            world.machine.late.insert(call, std::iter::repeat_n(fault, faults).collect());
        }
        let attach_command = command(2, 1, 1, 11, attach(7, true));
        world.send(attach_command.clone());
        world.steps(steps);
        world.send(command(3, 1, 1, 11, destroy(11, &[])));
        world.settle();
        let answers = play(&mut world, &[attach_command], &[], Crash::Kill);
        if answers[0].is_ok() {
            play(&mut world, &[command(2, 1, 2, 11, detach(7, true))], &[], Crash::Kill);
        }
        assert!(world.machine.volumes.is_empty() && world.machine.guests.is_empty(), "after {steps}, {faults} faults");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// Many crashes and power cuts in one scenario that ends with a removal: nothing is left, nothing ran twice.
    #[test]
    fn any_crashes(mut crashes in proptest::collection::vec(1usize..120, 0..8), kind in prop_oneof![Just(Crash::Kill), Just(Crash::Torn), Just(Crash::Power)], resume in any::<bool>()) {
        crashes.sort_unstable();
        let mut world = World::new();
        world.resume = resume;
        world.replays = true;
        let commands = [
            command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))),
            command(2, 1, 1, 11, Action::Guest(GuestAction::Stop(None))),
            command(3, 1, 1, 11, Action::Guest(GuestAction::Start)),
            command(4, 1, 1, 11, Action::Guest(GuestAction::Snapshot(driver::ImageId::from_uuid(world::ids::uuid::Uuid::from_u128(5))))),
            command(5, 1, 1, 11, Action::Guest(GuestAction::Reboot(None))),
            command(6, 1, 1, 11, destroy(11, &[])),
        ];
        let answers = play(&mut world, &commands, &crashes, kind);
        prop_assert_eq!(power_states(&answers).last().copied(), Some(PowerState::Absent));
        prop_assert_eq!(&world.machine.ran_twice, &[]);
        prop_assert!(world.machine.guests.is_empty() && world.machine.networks.is_empty());
        prop_assert!(world.core.state().guests.is_empty() && world.core.is_idle());
    }
}

/// Three guests on one network run concurrently, each with its own lane of commands; effects are reordered.
fn lanes(world: &mut World, lanes: &[Vec<Command>], crashes: &[usize]) {
    let mut crashes = crashes.iter().copied().peekable();
    let mut at: Vec<_> = lanes.iter().map(|_| (0, None)).collect();
    while at.iter().zip(lanes).any(|((done, _), commands)| *done < commands.len()) {
        for ((done, ticket), commands) in at.iter_mut().zip(lanes) {
            let Some(command) = commands.get(*done) else { continue };
            match ticket.and_then(|ticket| world.answers.get(&ticket)) {
                Some(Ok(_) | Err(Refusal::No(_))) => (*done, *ticket) = (*done + 1, None),
                Some(Err(Refusal::NotNow(_) | Refusal::Unknown(_))) => *ticket = None,
                None => {}
            }
            if ticket.is_none() && *done < commands.len() {
                *ticket = Some(world.send(commands.get(*done).unwrap_or(command).clone()));
            }
        }
        let more = world.step();
        let ended = at.iter().zip(lanes).all(|((done, _), commands)| *done == commands.len());
        assert!((more || ended) && world.steps < 5_000, "every command is answered: {at:?}");
        if crashes.next_if(|at| world.steps >= *at).is_some() {
            world.crash();
            at.iter_mut().for_each(|(_, ticket)| *ticket = None);
        }
    }
    world.settle();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// Guests are built and removed on one network and compete for one volume, with failures and crashes. The log
    /// matches the actual state, the network exists exactly while a guest is on it, and the volume is never lost. Each
    /// guest also has a temporary volume, of which nothing is left.
    #[test]
    fn neighbours(
        mut crashes in proptest::collection::vec(1usize..200, 0..6),
        seed in any::<u64>(),
        faults in proptest::collection::vec((0usize..11, any::<bool>(), 1usize..5), 0..4),
        stays in any::<bool>(),
    ) {
        crashes.sort_unstable();
        let mut world = World::new();
        world.shuffle = Some(seed);
        world.replays = seed % 4 == 0;
        for (call, refused, times) in faults {
            let call = [
                "network", "no_network", "prepare", "run", "absent", "stop", "attach", "detach", "erase", "plug", "unplug",
            ][call];
            let error = if refused { driver::DriverError::Refused } else { driver::DriverError::Failed };
            world.machine.faults.insert(call, std::iter::repeat_n(error("fault".into()), times).collect());
        }
        world.machine.volumes.insert(volume(7), 1);
        let lane = |number: u32, stays: bool| {
            let (operation, number) = (u128::from(number) * 10, u128::from(number));
            let mut commands = vec![
                command(operation, 1, 1 + u32::try_from(number).unwrap(), number, Action::Guest(GuestAction::Build(spec(number)))),
                command(operation + 1, 1, 1, number, attach(7, false)),
                command(operation + 2, 1, 1, number, attach(100 + number, true)),
                command(operation + 3, 1, 1, number, Action::Guest(GuestAction::Reboot(None))),
                command(operation + 4, 1, 1, number, detach(7, false)),
                command(operation + 6, 1, 1, number, plug(30 + number)),
                command(operation + 7, 1, 1, number, unplug(30 + number)),
                command(operation + 5, 1, 1, number, detach(100 + number, true)),
            ];
            if !stays {
                commands.push(command(operation + 9, 1, 1, number, destroy(number, &[])));
            }
            commands
        };
        lanes(&mut world, &[lane(11, false), lane(12, false), lane(13, stays)], &crashes);
        prop_assert_eq!(&world.machine.ran_twice, &[]);
        let state = world.core.state();
        prop_assert_eq!(state.guests.keys().collect::<Vec<_>>(), world.machine.guests.keys().collect::<Vec<_>>());
        // A guest whose NIC detach failed still has the NIC.
        let nics = state.guests.values().flat_map(|guest| guest.spec.nics.clone()).collect::<Vec<_>>();
        let networks: std::collections::BTreeSet<_> = nics.iter().map(|nic| nic.network).collect();
        prop_assert_eq!(world.machine.networks.keys().copied().collect::<std::collections::BTreeSet<_>>(), networks);
        prop_assert_eq!(state.described.networks.len(), world.machine.networks.len());
        let ports: usize = world.machine.networks.values().map(std::collections::BTreeMap::len).sum();
        prop_assert_eq!(ports, nics.len());
        prop_assert_eq!(world.attachments(), world.machine.writers);
        prop_assert_eq!(world.machine.volumes, [(volume(7), 1)].into());
        prop_assert!(world.core.is_idle());
    }
}
