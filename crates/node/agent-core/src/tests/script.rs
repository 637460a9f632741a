//! Scripted scenarios of a node. `wWeEsS verb GUEST` sends a command; other lines are events on the node.

use std::time::Duration;

use driver::{DriverError, GuestSpec, ObservedState};

use super::model::{World, command, destroy, disk, guest, network_at, nic, port_at, spec, volume};
use crate::{Action, Answer, Descriptions, GuestAction, Input, PortAction, PowerState, Refusal, Ticket, VolumeAction};

/// Plays `script` and compares the answers, the reports and the final state.
#[track_caller]
fn check(script: &str, expected: &str) {
    let mut world = World::new();
    world.replays = true;
    let mut sent = Vec::new();
    world.settle();
    for line in script.split('|').map(str::trim) {
        let words: Vec<_> = line.split_whitespace().collect();
        let number = || words.last().unwrap().trim_start_matches(['g', 'v', 'c']).parse().unwrap();
        match words[0] {
            "crash" => world.crash(),
            "power" => world.power_cut(),
            "steps" => world.steps(number() as usize),
            "full" => world.disk_full = true,
            "space" => world.disk_full = false,
            "unacknowledged" => world.acknowledge = false,
            "ends" => world.ends(number()),
            "stalls" => world.feed(Input::Stalled(guest(number()), driver::Run(1), Some("no space".into()))),
            "frees" => world.feed(Input::Stalled(guest(number()), driver::Run(1), None)),
            "stale" => world.feed(Input::Ended(guest(number()), driver::Run(1), driver::StopCause::PoweredOff)),
            "unmanaged" => drop(world.machine.guests.insert(guest(number()), ObservedState::Running(driver::Run(70)))),
            "dies" => drop(world.machine.guests.insert(guest(number()), ObservedState::Stopped)),
            "resuming" => world.resume = true,
            "fail" | "refuse" | "late" => {
                let call: &'static str = words[1].to_owned().leak();
                let error = |text: &str| {
                    if words[0] == "refuse" {
                        DriverError::Refused(text.into())
                    } else {
                        DriverError::Failed(text.into())
                    }
                };
                let times = words[2].parse().unwrap();
                let machine = &mut world.machine;
                let faults = if words[0] == "late" { &mut machine.late } else { &mut machine.faults };
                let faults = faults.entry(call).or_default();
                faults.extend(std::iter::repeat_n(error(&format!("no {call}")), times));
            }
            "networks" => {
                let sent = Descriptions { networks: vec![network_at(number(), 9)], ..Descriptions::default() };
                world.feed(Input::Networks(Ticket(1_000_000), sent));
            }
            // A port is renamed: `port REVISION NAME GUEST`.
            "port" => {
                let port = port_at(number(), words[1].parse().unwrap(), words[2]);
                let sent = Descriptions { ports: vec![port], ..Descriptions::default() };
                world.feed(Input::Networks(Ticket(1_000_000), sent));
            }
            "data" => drop(world.machine.volumes.insert(volume(number()), 1)),
            "settle" => world.settle(),
            sender => {
                let numbers: Vec<u64> =
                    sender.split(|c: char| c.is_alphabetic()).filter_map(|part| part.parse().ok()).collect();
                let named = words.iter().filter_map(|word| word.strip_prefix('v')?.parse().ok()).collect::<Vec<_>>();
                let nics = words.iter().filter_map(|word| word.strip_prefix('c')?.parse().ok()).map(nic);
                let nics = nics.collect::<Vec<_>>();
                let unplug =
                    |grace| Action::Port(PortAction::Unplug { port: nics[0].port, network: nics[0].network, grace });
                let detach = |grace, erase| {
                    Action::Volume(VolumeAction::Detach { volume: volume(named[0]), grace, erase, attachment_epoch: 0 })
                };
                let action = match words[1] {
                    "build" => {
                        let volumes = named.iter().map(|volume| disk(*volume, true)).collect();
                        Action::Guest(GuestAction::Build(GuestSpec { volumes, ..(*spec(number())).clone() }.into()))
                    }
                    "destroy" => destroy(number(), &named),
                    "attach" => Action::Volume(VolumeAction::Attach(disk(named[0], false).into())),
                    "attach_new" => Action::Volume(VolumeAction::Attach(disk(named[0], true).into())),
                    "detach" => detach(Some(Duration::from_secs(1)), false),
                    "force_detach" => detach(None, false),
                    "detach_erase" => detach(None, true),
                    "grow" => Action::Volume(VolumeAction::Grow {
                        volume: disk(named[0], true).location(),
                        gib: words[2].parse().unwrap(),
                    }),
                    "erase" => Action::Volume(VolumeAction::Erase(disk(named[0], true).location())),
                    "copy" => Action::Volume(VolumeAction::Copy {
                        from: disk(named[0], true).location(),
                        to: disk(named[1], true).into(),
                    }),
                    "upload" => Action::Volume(VolumeAction::Upload {
                        volume: disk(named[0], true).location(),
                        image: driver::ImageId::from_uuid(world::ids::uuid::Uuid::from_u128(5)),
                        format: driver::ImageFormat::Raw,
                        unallocated: None,
                    }),
                    "export" | "unexport" => {
                        let key = (words[1] == "export").then(|| "ab".to_owned());
                        Action::Volume(VolumeAction::Export(
                            volume(named[0]),
                            driver::VolumeExport { attachment_epoch: 1, key, node: "n2".into() },
                        ))
                    }
                    "plug" => Action::Port(PortAction::Plug(nics[0].clone().into())),
                    "unplug" => unplug(Some(Duration::from_secs(1))),
                    "force_unplug" => unplug(None),
                    "start" => Action::Guest(GuestAction::Start),
                    "stop" => Action::Guest(GuestAction::Stop(Some(Duration::from_secs(1)))),
                    "reboot" => Action::Guest(GuestAction::Reboot(None)),
                    "pause" => Action::Guest(GuestAction::Pause),
                    "unpause" => Action::Guest(GuestAction::Unpause),
                    "snapshot" => Action::Guest(GuestAction::Snapshot(driver::ImageId::from_uuid(
                        world::ids::uuid::Uuid::from_u128(5),
                    ))),
                    other => panic!("{other}"),
                };
                let mut command =
                    command(numbers[0].into(), numbers[1], numbers[2].try_into().unwrap(), number(), action);
                command.floor = numbers.get(3).copied().unwrap_or(0);
                sent.push((sender, world.send(command)));
                continue;
            }
        }
        let moments = [
            "steps",
            "settle",
            "fail",
            "refuse",
            "late",
            "full",
            "space",
            "unacknowledged",
            "unmanaged",
            "dies",
            "resuming",
            "data",
        ];
        if !moments.contains(&words[0]) {
            world.settle();
        }
        collect(&mut sent, &world);
    }
    world.settle();
    collect(&mut sent, &world);
    let mut lines: Vec<_> = sent.iter().map(|(sender, _)| (*sender).to_owned()).collect();
    lines.extend(world.reports.iter().map(|report| {
        let number = report.guest.as_uuid().as_u128();
        format!("report g{number} run {}: {}{}", report.run.0, report.cause, report.stalled).trim_end().to_owned()
    }));
    let attached = world.core.state().guests.values().flat_map(|guest| guest.spec.nics.iter().map(|nic| nic.port));
    let ports = world.machine.networks.values().flat_map(std::collections::BTreeMap::keys).copied();
    let (mut attached, mut ports) = (attached.collect::<Vec<_>>(), ports.collect::<Vec<_>>());
    attached.sort_unstable();
    ports.sort_unstable();
    assert_eq!(attached, ports, "networks have exactly the ports of the NICs");
    lines.extend(world.machine.guests.iter().map(|(id, observed)| format!("g{} {observed:?}", id.as_uuid().as_u128())));
    lines.extend(world.machine.networks.iter().map(|(id, ports)| {
        let port = |(id, name): (&driver::PortId, &String)| format!(" {}{name}", id.as_uuid().as_u128());
        format!("n{}{}", id.as_uuid().as_u128(), ports.iter().map(port).collect::<String>())
    }));
    assert_eq!(world.attachments(), world.machine.writers, "the log matches the attached volumes");
    lines.extend(world.machine.volumes.iter().map(|(id, gib)| {
        let writer = world.machine.writers.get(id).map(|guest| format!(" g{}", guest.as_uuid().as_u128()));
        format!("v{} {gib}{}", id.as_uuid().as_u128(), writer.unwrap_or_default())
    }));
    lines.extend(world.applied.iter().map(|answer| match answer {
        Ok(applied) => format!("applied, {} unknown", applied.ports_unknown.len()),
        Err(refusal) => format!("not applied: {refusal}"),
    }));
    assert_eq!(world.machine.ran_twice, [], "a run is started once");
    let expected: Vec<_> = expected.split('|').map(str::trim).collect();
    assert_eq!(lines, expected, "{script}");
}

/// Appends the received answers to the senders' lines.
fn collect(sent: &mut [(&str, Ticket)], world: &World) {
    for (sender, ticket) in sent.iter_mut() {
        if let Some(answer) = world.answers.get(ticket)
            && !sender.contains(':')
        {
            *sender = Box::leak(format!("{sender}: {}", show(answer)).into_boxed_str());
        }
    }
}

fn show(answer: &Answer) -> String {
    match answer {
        Ok(reached) if reached.power_state.is_up() => format!("{:?} {}", reached.power_state, reached.run.0),
        Ok(reached) => format!("{:?}", reached.power_state),
        Err(Refusal::No(reason)) => format!("no, {reason}"),
        Err(Refusal::NotNow(reason)) => format!("not now, {reason}"),
        Err(Refusal::Unknown(reason)) => format!("unknown, {reason}"),
    }
}

#[test]
fn volumes_attach_extend_and_detach() {
    check(
        "w1e1s1 build g11 | settle | w2e1s1 attach_new v7 g11 | settle | w3e1s1 grow 5 v7 g11 | settle | w4e1s1 reboot g11 | settle \
         | w5e1s1 detach v7 g11 | settle | w6e1s1 grow 6 v7 v7 | settle | crash",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Running 1 | w4e1s1: Running 2 | w5e1s1: Running 2 | w6e1s1: Absent \
         | g11 Running(Run(2)) | n1 11 | v7 6",
    );
    // Only the listed volumes are deleted with a guest. The others can be deleted afterwards.
    check(
        "w1e1s1 build v7 g11 | settle | w2e1s1 attach_new v8 g11 | settle | w3e1s1 destroy v8 g11",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Absent | v7 1",
    );
    check(
        "w1e1s1 build v7 g11 | settle | w2e1s1 destroy g11 | settle | w3e1s1 erase v7 | settle | w4e1s1 erase v7",
        "w1e1s1: Running 1 | w2e1s1: Absent | w3e1s1: Absent | w4e1s1: Absent",
    );
    // A repeat is a no-op, even from another operation; a removed guest has released its volumes.
    check(
        "data v7 | w1e1s1 build g11 | settle | w2e1s1 attach v7 g11 | settle | refuse attach 1 | w3e1s1 attach v7 g11 | settle \
         | w4e1s1 detach v7 g11 | settle | refuse detach 1 | w5e1s1 detach v7 g11 | settle | w6e1s1 force_detach v7 g12",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Running 1 | w4e1s1: Running 1 | w5e1s1: Running 1 | w6e1s1: Absent \
         | g11 Running(Run(1)) | n1 11 | v7 1",
    );
    check("data v7 | w1e1s1 detach_erase v7 g11", "w1e1s1: Absent");
}

#[test]
fn nics_attach_and_detach_with_their_networks() {
    check(
        "w1e1s1 build g11 | settle | w2e1s1 plug c31 g11 | settle | w3e1s1 plug c12 g11 | settle | w4e1s1 reboot g11 | settle | crash",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Running 1 | w4e1s1: Running 2 | g11 Running(Run(2)) | n1 11 12 | n3 31",
    );
    // A repeated detach succeeds, as does one on a missing guest.
    check(
        "w1e1s1 build g11 | settle | w2e1s1 plug c31 g11 | settle | w3e1s1 unplug c31 g11 | settle | w4e1s1 unplug c31 g11 | settle \
         | w5e1s1 force_unplug c31 g12",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Running 1 | w4e1s1: Running 1 | w5e1s1: Absent | g11 Running(Run(1)) | n1 11",
    );
    // Another NIC of this node is on the network.
    check(
        "w1e1s1 build g11 | settle | w2e1s2 build g31 | settle | w3e1s1 plug c32 g11 | settle | w4e1s1 unplug c32 g11",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: Running 1 | w4e1s1: Running 1 | g11 Running(Run(1)) | g31 Running(Run(2)) \
         | n1 11 | n3 31",
    );
    check(
        "w1e1s1 build g11 | settle | w2e1s1 plug c12 g11 | settle | w3e1s1 destroy g11",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Absent",
    );
}

#[test]
fn failed_nic_attach_or_detach_changes_nothing() {
    check(
        "w1e1s1 plug c31 g11 | settle | w2e1s1 build g11 | settle | refuse plug 1 | w3e1s1 plug c31 g11 | settle | late plug 3 \
         | w4e1s1 plug c32 g11 | settle | fail network 3 | w5e1s1 plug c33 g11",
        "w1e1s1: no, this node has no such guest | w2e1s1: Running 1 | w3e1s1: no, no plug | w4e1s1: no, no plug \
         | w5e1s1: no, no network | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | w2e1s1 plug c31 g11 | settle | refuse unplug 1 | w3e1s1 unplug c31 g11 | settle | port 9 new g31",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: no, no unplug | g11 Running(Run(1)) | n1 11 | n3 31 | applied, 1 unknown",
    );
}

const IN_USE: &str = "the volume 00000000-0000-0000-0000-000000000007 is in use by the guest \
                      00000000-0000-0000-0000-00000000000b (g11) of this node";

#[test]
fn attached_volume_is_not_reattached_or_deleted() {
    let others = "w3e1s1 attach v7 g12 | settle | w4e1s1 erase v7 | settle | w5e1s1 destroy v7 g12 | settle | w6e1s1 detach_erase v7 g12 \
                  | settle | w7e1s1 build v7 g13";
    check(
        &format!("w1e1s1 build v7 g11 | settle | w2e1s2 build g12 | settle | {others}"),
        &format!(
            "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: no, {IN_USE} | w4e1s1: not now, {IN_USE} | w5e1s1: not now, {IN_USE} \
             | w6e1s1: not now, {IN_USE} | w7e1s1: no, {IN_USE} | g11 Running(Run(1)) | g12 Running(Run(2)) | n1 11 12 | v7 1 g11"
        ),
    );
    // A deferred deletion succeeds with the same command as soon as the volume is free.
    check(
        "w1e1s1 build v7 g11 | settle | w2e1s1 erase v7 | settle | w3e1s1 detach v7 g11 | settle | w2e1s1 erase v7",
        &format!(
            "w1e1s1: Running 1 | w2e1s1: not now, {IN_USE} | w3e1s1: Running 1 | w2e1s1: Absent | g11 Running(Run(1)) | n1 11"
        ),
    );
    check(
        "w1e1s1 attach_new v7 g11 | settle | w2e1s1 build v7 g11 | settle | w3e1s1 grow 5 v7 g11 | settle | w4e1s1 grow 4 v7 g11",
        "w1e1s1: no, this node has no such guest | w2e1s1: Running 1 | w3e1s1: Running 1 | w4e1s1: no, the volume has 5 GiB, and \
         cannot shrink | g11 Running(Run(1)) | n1 11 | v7 5 g11",
    );
}

#[test]
fn volume_is_exported_only_when_unattached() {
    check(
        "w1e1s1 build v7 g11 | settle | w2e1s1 export v7 | settle | w3e1s1 detach v7 g11 | settle | w4e1s1 export v7 | settle | crash \
         | w4e1s1 export v7 | settle | refuse export 2 | w5e1s1 unexport v7 | settle | w6e1s1 attach v7 g11 | settle | w7e1s1 unexport v7",
        &format!(
            "w1e1s1: Running 1 | w2e1s1: no, {IN_USE} | w3e1s1: Running 1 | w4e1s1: Absent | w4e1s1: Absent | w5e1s1: Absent \
             | w6e1s1: Running 1 | w7e1s1: Absent | g11 Running(Run(1)) | n1 11 | v7 1 g11"
        ),
    );
}

#[test]
fn failed_volume_attach_or_detach_changes_nothing() {
    check(
        "w1e1s1 build g11 | settle | late attach 3 | w2e1s1 attach_new v7 g11 | settle | w3e1s1 attach v8 g11",
        "w1e1s1: Running 1 | w2e1s1: no, no attach | w3e1s1: no, no such data | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w1e1s1 build v7 g11 | settle | refuse detach 1 | w2e1s1 detach v7 g11",
        "w1e1s1: Running 1 | w2e1s1: no, no detach | g11 Running(Run(1)) | n1 11 | v7 1 g11",
    );
    // A mandatory action is retried until it succeeds.
    check(
        "w1e1s1 build v7 g11 | settle | refuse detach 4 | refuse erase 2 | w2e1s1 detach_erase v7 g11 | settle | w2e1s1 detach_erase v7 g11",
        "w1e1s1: Running 1 | w2e1s1: unknown, it could not be removed yet: no detach | w2e1s1: Running 1 | g11 Running(Run(1)) \
         | n1 11",
    );
    // An undone build deletes the volumes that it created.
    check("refuse run 1 | w1e1s1 build v7 g11", "w1e1s1: no, no run");
}

#[test]
fn stalled_guest_is_reported_until_it_resumes() {
    check(
        "w1e1s1 build g11 | settle | stalls g11 | frees g11 | stalls g11 | ends g11",
        "w1e1s1: Running 1 | report g11 run 1: no space | report g11 run 1: | report g11 run 1: no space \
         | report g11 run 1: the guest powered itself off | g11 Stopped | n1 11",
    );
}

#[test]
fn guest_lifecycle() {
    check(
        "w1e1s1 build g11 | settle | w2e1s1 pause g11 | settle | w3e1s1 unpause g11 | settle | w4e1s1 snapshot g11 | settle \
         | w5e1s1 stop g11 | settle | w6e1s1 start g11 | settle | w7e1s1 reboot g11",
        "w1e1s1: Running 1 | w2e1s1: Paused 1 | w3e1s1: Running 1 | w4e1s1: Running 1 | w5e1s1: Stopped | w6e1s1: Running 2 \
         | w7e1s1: Running 3 | g11 Running(Run(3)) | n1 11",
    );
    check("w1e1s1 build g11 | settle | w2e1s1 destroy g11", "w1e1s1: Running 1 | w2e1s1: Absent");
    check(
        "w1e1s1 build g11 | settle | w2e1s2 build g12 | settle | w3e1s1 destroy g11",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: Absent | g12 Running(Run(2)) | n1 12",
    );
    // A network exists only for its guests, even if its description arrives just after the last one has gone.
    check("networks 3", "applied, 0 unknown");
    check(
        "w1e1s1 build g11 | settle | networks 1",
        "w1e1s1: Running 1 | g11 Running(Run(1)) | n1 11 | applied, 0 unknown",
    );
}

#[test]
fn port_is_updated_without_a_command() {
    check(
        "w1e1s1 build g11 | settle | w2e1s2 build g12 | settle | port 5 new g11",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | g11 Running(Run(1)) | g12 Running(Run(2)) | n1 11new 12 | applied, 0 unknown",
    );
    // An older description is superseded, even by one with unchanged content.
    check(
        "w1e1s1 build g11 | settle | port 5 new g11 | port 9 new g11 | port 7 old g11",
        "w1e1s1: Running 1 | g11 Running(Run(1)) | n1 11new | applied, 0 unknown | applied, 0 unknown | applied, 0 unknown",
    );
    check(
        "w1e1s1 build g11 | settle | port 5 new g11 | crash | settle",
        "w1e1s1: Running 1 | g11 Running(Run(1)) | n1 11new | applied, 0 unknown",
    );
    // No port exists without its guest, neither before nor after it.
    check("port 5 new g11", "applied, 1 unknown");
    check(
        "w1e1s1 build g11 | settle | w2e1s2 build g12 | settle | w3e1s1 destroy g11 | settle | port 5 new g11 | crash | settle",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: Absent | g12 Running(Run(2)) | n1 12 | applied, 1 unknown",
    );
}

#[test]
fn the_same_step_has_the_same_outcome() {
    check(
        "w1e1s1 build g11 | w1e1s1 build g11 | settle | w1e2s1 build g11 | settle | crash | w1e2s1 build g11",
        "w1e1s1: Running 1 | w1e1s1: Running 1 | w1e2s1: Running 1 | w1e2s1: Running 1 | g11 Running(Run(1)) | n1 11",
    );
    check(
        "refuse prepare 1 | w1e1s1 build g11 | settle | crash | w1e1s1 build g11",
        "w1e1s1: no, no prepare | w1e1s1: no, no prepare",
    );
    // This also holds for a no-op: the guest's state has changed since, but the answer has not.
    check(
        "w1e1s1 build g11 | settle | w2e1s1 start g11 | settle | w3e1s1 stop g11 | settle | crash | w2e1s1 start g11",
        "w1e1s1: Running 1 | w2e1s1: Running 1 | w3e1s1: Stopped | w2e1s1: Running 1 | g11 Stopped | n1 11",
    );
}

#[test]
fn stale_epoch_is_rejected() {
    check(
        "w1e2s1 build g11 | settle | w1e1s2 destroy g11",
        "w1e2s1: Running 1 | w1e1s2: no, stale epoch 1, now 2 | g11 Running(Run(1)) | n1 11",
    );
    // Even after a crash right after the answer to the new owner.
    check(
        "w1e1s1 build g11 | settle | w1e2s1 build g11 | settle | crash | w1e1s2 destroy g11",
        "w1e1s1: Running 1 | w1e2s1: Running 1 | w1e1s2: no, stale epoch 1, now 2 | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w1e1s2 destroy g11 | settle | w1e1s1 build g11",
        "w1e1s2: Absent | w1e1s1: no, a later step of this operation has begun on this node: this command is superseded",
    );
}

/// The first epoch of an operation that the first generation after a restore accepts, and of one that it takes over.
const RESTORED: [u64; 2] = [(1 << 40) + 1, (1 << 40) + 2];

#[test]
fn full_log_refusal_applies_to_duplicate_commands() {
    let full = "no, the node's disk is full: its log cannot be written";
    // The sender has since rescheduled the guest. This also holds after a crash, once the log has accepted any other
    // append.
    check(
        "full | w1e1s1 build g11 | settle | space | w1e1s1 build g11 | w2e1s1 build g12 | settle | crash | w1e1s1 build g11",
        &format!("w1e1s1: {full} | w1e1s1: {full} | w2e1s1: Running 2 | w1e1s1: {full} | g12 Running(Run(2)) | n1 12"),
    );
}

#[test]
fn earlier_cell_generation_is_rejected() {
    let [first, adopted] = RESTORED;
    let stale_generation = "unknown, this node has served generation 1 of the cell, and this command is of generation 0: it comes from a \
                  control plane that the cell has left, or from one that was restored from a backup without knowing of that";
    // An old operation with any epoch, an operation unknown to this node, and a description are all refused, even after
    // a crash. Existing guests stay.
    check(
        &format!(
            "w1e1s1 build g11 | settle | w2e{first}s1 stop g11 | settle | crash | w1e9s9 destroy g11 | w3e1s1 start g11 | port 5 new g11"
        ),
        &format!(
            "w1e1s1: Running 1 | w2e{first}s1: Stopped | w1e9s9: {stale_generation} | w3e1s1: {stale_generation} | g11 Stopped | n1 11 | not applied: {}",
            stale_generation.trim_start_matches("unknown, ")
        ),
    );
    // A queued command is stale by the time it is dequeued.
    check(
        &format!("w1e1s1 build g11 | steps 1 | w2e1s1 stop g11 | w3e{first}s1 pause g11"),
        &format!(
            "w1e1s1: Running 1 | w2e1s1: {stale_generation} | w3e{first}s1: Paused 1 | g11 Paused(Run(1)) | n1 11"
        ),
    );
    // A store copy repeats the original's commands: an answered one is not executed twice. A restore renumbers them:
    // outcomes from the lost history are not reused.
    let renumbered = 1 << 26 | 1;
    check(
        &format!("w1e1s1 build g11 | settle | w2e1s1 stop g11 | settle | crash | w1e{adopted}s1 build g11"),
        &format!("w1e1s1: Running 1 | w2e1s1: Stopped | w1e{adopted}s1: Running 1 | g11 Stopped | n1 11"),
    );
    check(
        &format!("w1e1s1 build g11 | settle | w2e1s2 destroy g11 | settle | w1e{adopted}s{renumbered} build g11"),
        &format!(
            "w1e1s1: Running 1 | w2e1s2: Absent | w1e{adopted}s{renumbered}: Running 2 | g11 Running(Run(2)) | n1 11"
        ),
    );
}

#[test]
fn connected_coordinator_pins_its_generation() {
    let mut world = World::new();
    world.settle();
    world.feed(Input::Served(crate::Generation(2)));
    world.settle();
    world.crash();
    world.settle();
    assert_eq!(world.core.state().generation(), crate::Generation(2));
    let sent = world.send(command(1, RESTORED[0], 1, 11, Action::Guest(GuestAction::Build(spec(11)))));
    world.settle();
    assert!(matches!(world.answers[&sent], Err(Refusal::Unknown(_))), "{:?}", world.answers[&sent]);
}

#[test]
fn duplicate_address_on_a_node_is_rejected() {
    let mut world = World::new();
    world.settle();
    let build = |world: &mut World, number: u128, like: u128| {
        let mut command = command(number, 1, 1, number, Action::Guest(GuestAction::Build(spec(number))));
        let port = driver::PortState {
            mac: port_at(like, 1, "").value.mac.clone(),
            ..(*port_at(number, 1, "").value).clone()
        };
        command.ports = vec![node_spec::VersionedState { revision: 1, value: port.into() }];
        let ticket = world.send(command);
        world.settle();
        show(&world.answers[&ticket])
    };
    assert_eq!(build(&mut world, 11, 11), "Running 1");
    let refused = build(&mut world, 12, 11);
    assert!(refused.starts_with("no, 52:54:00:00:00:0b is in use on network"), "{refused}");
    assert!(refused.contains("(g11)"), "{refused}");
    assert_eq!(build(&mut world, 21, 11), "Running 2", "addresses are scoped to a network");
}

#[test]
fn operation_below_the_floor_is_rejected() {
    // The fourth number is the floor.
    check(
        "w7e1s1f7 build g11 | settle | w5e1s1 start g11",
        "w7e1s1f7: Running 1 | w5e1s1: no, the operation has ended: it began at 5, and all operations before 7 have ended | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w5e1s1f5 build g11 | settle | w7e1s1f7 stop g11 | settle | crash | w5e1s1 build g11",
        "w5e1s1f5: Running 1 | w7e1s1f7: Stopped | w5e1s1: no, the operation has ended: it began at 5, and all operations before 7 have ended \
         | g11 Stopped | n1 11",
    );
}

#[test]
fn actions_on_one_guest_are_serialized() {
    // The next owner undoes while the build is still in progress.
    check(
        "w1e1s1 build g11 | steps 2 | w1e2s2 destroy g11",
        "w1e1s1: unknown, given up, because the guest is to be removed | w1e2s2: Absent",
    );
    check("w1e1s1 build g11 | steps 1 | w2e1s1 stop g11", "w1e1s1: Running 1 | w2e1s1: Stopped | g11 Stopped | n1 11");
    // A removal does not wait for the backoff of a failing action.
    check(
        "fail absent 4 | refuse prepare 1 | w1e1s1 build g11 | steps 8 | w1e1s2 destroy g11",
        "w1e1s1: unknown, no prepare; the guest is being removed | w1e1s2: Absent",
    );
}

#[test]
fn failed_action_leaves_nothing() {
    check("refuse prepare 1 | w1e1s1 build g11", "w1e1s1: no, no prepare");
    check("fail run 2 | w1e1s1 build g11", "w1e1s1: Running 1 | g11 Running(Run(1)) | n1 11");
    check("fail run 3 | w1e1s1 build g11", "w1e1s1: no, no run");
    check("fail network 3 | w1e1s1 build g11", "w1e1s1: no, no network");
    // A network that was there before stays.
    check(
        "w1e1s1 build g11 | settle | refuse run 1 | w2e1s2 build g12",
        "w1e1s1: Running 1 | w2e1s2: no, no run | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | w2e1s1 stop g11 | settle | refuse run 1 | w3e1s1 start g11",
        "w1e1s1: Running 1 | w2e1s1: Stopped | w3e1s1: no, no run | g11 Stopped | n1 11",
    );
    // The refusal is not reported until cleanup has finished; then the same command gets the final answer.
    check(
        "refuse prepare 1 | fail absent 5 | w1e1s1 build g11 | settle | w1e1s1 build g11",
        "w1e1s1: unknown, no prepare; and it could not be undone yet: no absent | w1e1s1: no, no prepare",
    );
}

#[test]
fn guests_that_end_by_themselves_are_reported() {
    check(
        "w1e1s1 build g11 | settle | ends g11",
        "w1e1s1: Running 1 | report g11 run 1: the guest powered itself off | g11 Stopped | n1 11",
    );
    // Until the cell acknowledges it, even after a crash.
    check(
        "unacknowledged | w1e1s1 build g11 | settle | ends g11 | crash",
        "w1e1s1: Running 1 | report g11 run 1: the guest powered itself off | report g11 run 1: the guest powered itself off \
         | g11 Stopped | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | ends g11 | crash",
        "w1e1s1: Running 1 | report g11 run 1: the guest powered itself off | g11 Stopped | n1 11",
    );
    // An event of an earlier run is ignored.
    check(
        "w1e1s1 build g11 | settle | w2e1s1 reboot g11 | settle | stale g11",
        "w1e1s1: Running 1 | w2e1s1: Running 2 | g11 Running(Run(2)) | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | dies g11 | crash",
        "w1e1s1: Running 1 | report g11 run 1: it ended while the agent of its node was down | g11 Stopped | n1 11",
    );
}

#[test]
fn guests_are_reported_or_resumed_after_a_power_cut() {
    check(
        "w1e1s1 build g11 | settle | w2e1s2 build g12 | settle | w3e1s1 stop g12 | settle | power",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: Stopped | report g11 run 1: the machine that it ran on was restarted \
         | g11 Stopped | g12 Stopped | n1 11 12",
    );
    // A guest that was stopped stays so.
    check(
        "resuming | w1e1s1 build g11 | settle | w2e1s2 build g12 | settle | w3e1s1 stop g12 | settle | power",
        "w1e1s1: Running 1 | w2e1s2: Running 2 | w3e1s1: Stopped | g11 Running(Run(3)) | g12 Stopped | n1 11 12",
    );
    // A guest that cannot resume is reported.
    check(
        "resuming | w1e1s1 build g11 | settle | refuse run 1 | power",
        "w1e1s1: Running 1 | report g11 run 2: no run | g11 Stopped | n1 11",
    );
}

#[test]
fn failed_call_that_took_effect_is_detected() {
    check(
        "w1e1s1 build g11 | settle | late stop 3 | w2e1s1 stop g11",
        "w1e1s1: Running 1 | w2e1s1: Stopped | g11 Stopped | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | late pause 3 | w2e1s1 pause g11 | settle | late pause 3 | w3e1s1 unpause g11",
        "w1e1s1: Running 1 | w2e1s1: Paused 1 | w3e1s1: Running 1 | g11 Running(Run(1)) | n1 11",
    );
    check(
        "w1e1s1 build g11 | settle | fail stop 3 | w2e1s1 stop g11",
        "w1e1s1: Running 1 | w2e1s1: no, no stop | g11 Running(Run(1)) | n1 11",
    );
    // A guest that cannot be paused because it has ended is reported.
    check(
        "w1e1s1 build g11 | settle | dies g11 | w2e1s1 pause g11",
        "w1e1s1: Running 1 | w2e1s1: no, does not run | report g11 run 1: does not run | g11 Stopped | n1 11",
    );
}

#[test]
fn cause_is_reported_for_the_run_it_ended() {
    let mut world = World::new();
    world.acknowledge = false;
    world.settle();
    world.send(command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))));
    world.settle();
    world.ends(11);
    world.settle();
    // The next run has its number in the log, and has not begun.
    world.send(command(2, 1, 1, 11, Action::Guest(GuestAction::Start)));
    world.steps(1);
    let reports =
        world.core.reports().into_iter().map(|report| (report.power_state, report.run.0, report.cause.to_string()));
    assert_eq!(reports.collect::<Vec<_>>(), [(PowerState::Stopped, 1, "the guest powered itself off".to_owned())]);
    world.settle();
    let reports =
        world.core.reports().into_iter().map(|report| (report.power_state, report.run.0, report.cause.to_string()));
    assert_eq!(reports.collect::<Vec<_>>(), [(PowerState::Running, 2, String::new())]);
}

#[test]
fn unknown_guest_is_left_running() {
    check(
        "unmanaged g99 | crash | w1e1s1 build g11",
        "w1e1s1: Running 71 | g11 Running(Run(71)) | g99 Running(Run(70)) | n1 11",
    );
    check("unmanaged g99 | crash | w1e1s1 destroy g99", "w1e1s1: Absent");
}

#[test]
fn full_log_refuses_a_start_and_delays_an_end() {
    // Permanently: a duplicate of the command gets the same answer after space is freed. Another operation is served.
    check(
        "full | w1e1s1 build g11 | settle | space | w1e1s1 build g11 | settle | w2e1s1 build g11",
        "w1e1s1: no, the node's disk is full: its log cannot be written | w1e1s1: no, the node's disk is full: its log cannot \
         be written | w2e1s1: Running 2 | g11 Running(Run(2)) | n1 11",
    );
    // It is built, but that is not reported before it is logged.
    check(
        "w1e1s1 build g11 | steps 4 | full | steps 3 | space | settle | w1e1s1 build g11",
        "w1e1s1: unknown, the node's disk is full: its log cannot be written | w1e1s1: Running 1 | g11 Running(Run(1)) | n1 11",
    );
}

#[test]
fn reports_mark_known_and_unknown_guests() {
    let mut world = World::new();
    world.machine.guests.insert(guest(99), ObservedState::Paused(driver::Run(4)));
    world.settle();
    world.send(command(1, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))));
    world.settle();
    let reports =
        world.core.reports().into_iter().map(|report| (report.guest, report.power_state, report.run.0, report.known));
    assert_eq!(
        reports.collect::<Vec<_>>(),
        [(guest(11), PowerState::Running, 5, true), (guest(99), PowerState::Paused, 4, false)]
    );
}
