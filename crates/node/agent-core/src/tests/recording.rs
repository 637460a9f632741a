//! Recordings: their lines, divergences, bounds and redaction. The scripts and sweeps replay their recordings too.

use std::sync::Arc;

use driver::port::DhcpOption;
use driver::{
    DiskChange, DriverError, Exporter, GuestSpec, ImageFormat, ImageId, IncomingMigration, MigrationPorts,
    MigrationState, MigrationStep, OutgoingMigration, PortState, Power, Reconfigure, VersionedState, Volume,
    VolumeExport,
};
use prost::Message;
use proto::agent::recording::v1::event::Event;
use world::Wall;
use world::ids::uuid::Uuid;

use super::model::{World, command, destroy, disk, port_at, spec, volume};
use crate::recording::{Recording, find, replay};
use crate::{Action, Command, GuestAction, Refusal, VolumeAction};

const PLANTED: &str = "PLANTED";

fn started() -> World {
    let mut world = World::new();
    world.replays = true;
    world.settle();
    world
}

fn build(number: u128) -> Command {
    command(number, 1, 1, number, Action::Guest(GuestAction::Build(spec(number))))
}

fn failed_build() -> Recording {
    let mut world = started();
    world.machine.faults.insert("run", [DriverError::Refused("QEMU\u{1b} crashed".into())].into());
    world.send(build(11));
    world.settle();
    world.recordings.pop().unwrap()
}

#[test]
fn failed_build_replays_each_decision() {
    let recording = failed_build();
    let replayed = replay(&recording);
    let lines = replayed.lines.join("\n").replace("00000000-0000-0000-0000-0000000000", "");
    let expected = r"command: build (step 1 of operation 0b, epoch 1)
conflicts: none
-> log the start of build (run 1)
log: durable
pending networks: 01
network: done
pending networks: none
-> call driver.prepare (guest 0b, vCPUs 1, memory 128 MiB, disk 1 GiB, NICs 1, volumes 0)
driver: done
-> call driver.run (guest 0b, run 1)
driver: refused: QEMU\u{1b} crashed
-> log the undo: QEMU\u{1b} crashed
log: durable
-> call driver.absent (guest 0b)
driver: done
pending networks: 01
network: done
pending networks: none
-> log the end of step 1: refused, absent: QEMU\u{1b} crashed
log: durable
-> reply to step 1 of operation 0b: refused: QEMU\u{1b} crashed";
    assert_eq!(lines, expected);
    assert_eq!(replayed.reply, Some(Err(Refusal::No(recording.error.clone().into()))));
    let (recordings, operation) = ([recording], Uuid::from_u128(11));
    let found = |node, step| find(&recordings, node, operation.as_bytes(), step).len();
    assert_eq!((found("n", 1), found("n", 2), found("other", 1)), (1, 0, 0));
}

#[test]
fn changed_recording_reports_the_first_divergence() {
    let divergence = |change: fn(&mut Recording)| {
        let mut recording = failed_build();
        change(&mut recording);
        replay(&recording).divergence.unwrap()
    };
    // As if the recording release had not retried a transient failure.
    let retried = divergence(|recording| {
        let Some(Event::Called(result)) = &mut recording.events[10].event else { panic!("not the failure") };
        result.is_refused = false;
    });
    assert_eq!(
        retried,
        r"event 12: recorded `log the undo: QEMU\u{1b} crashed`, but the replay makes no such decision"
    );
    let renumbered = divergence(|recording| recording.events[0].counters.as_mut().unwrap().run = 7);
    assert!(renumbered.ends_with("(run 1)`, but the replay has `log the start of build (run 8)`"), "{renumbered}");
    let shortened = divergence(|recording| recording.events.truncate(9));
    assert!(shortened.starts_with("the recording ends, but the replay continues with `call driver.run"), "{shortened}");
    let unexpected = divergence(|recording| recording.events[3] = recording.events[8].clone());
    assert_eq!(unexpected, "event 4: recorded `driver: done`, but the replay does not wait for that");
    let unknown = divergence(|recording| recording.events[3].event = None);
    assert!(unknown.starts_with("this release cannot read"), "{unknown}");
}

#[test]
fn endless_removal_is_recorded_early_and_bounded() {
    let mut world = started();
    world.machine.faults.insert("absent", std::iter::repeat_n(DriverError::Failed("busy".into()), 5000).collect());
    world.send(command(1, 1, 1, 11, destroy(11, &[])));
    world.steps(2000);
    let [early] = world.recordings.as_slice() else { panic!("{:?}", world.recordings) };
    assert_eq!(early.error, "it could not be removed yet: busy");
    let open = world.core.open_recordings().next().unwrap().encode("n", "test", Wall::default());
    assert!(open.is_truncated && open.events.len() < 520 && open.events.starts_with(&early.events));
    assert_eq!(replay(&open).divergence, None);
}

#[test]
fn recording_has_no_key_and_no_data_of_a_tenant() {
    let (text, bytes) = (|| PLANTED.to_owned(), || PLANTED.as_bytes().to_vec());
    let exporter = Some(Exporter { node: "n2".into(), host: "192.0.2.1".into(), port: 1, key: text() });
    let remote = Arc::new(Volume { exporter, ..disk(7, false) });
    let outgoing = Box::new(OutgoingMigration {
        placement_epoch: 2,
        key: text(),
        power: Power::Running,
        node: "n2".into(),
        endpoint: "192.0.2.1:1".into(),
        host: "192.0.2.1".into(),
        ports: MigrationPorts::default(),
        volumes: Vec::new(),
        includes_base_image: false,
        sends_pre_resize_disk: false,
    });
    let incoming = IncomingMigration { key: text(), power: Power::Running, hardware: "{}".into(), volumes: Vec::new() };
    let guest = |migration_state| {
        let (meta_data, network_data, volumes) = (text(), text(), vec![(*remote).clone()]);
        let (user_data, contents) = (bytes(), vec![bytes()]);
        Arc::new(GuestSpec {
            meta_data,
            network_data,
            user_data,
            contents,
            volumes,
            migration_state,
            ..(*spec(11)).clone()
        })
    };
    let disk = DiskChange::Rebuild(Some(Box::new((*remote).clone())));
    let reconfigure = Reconfigure {
        spec: guest(MigrationState::Departed(outgoing.clone())),
        disk,
        starts: true,
        grace: None,
        retain_as: None,
    };
    let (image, unallocated) = (ImageId::from_uuid(Uuid::from_u128(5)), Some(Arc::clone(&remote)));
    let actions = [
        Action::Guest(GuestAction::Build(guest(MigrationState::Incoming(incoming.into())))),
        Action::Guest(GuestAction::Reconfigure(Arc::new(reconfigure))),
        Action::Migration(MigrationStep::Send(outgoing)),
        Action::Volume(VolumeAction::Attach(Arc::clone(&remote))),
        Action::Volume(VolumeAction::Copy { from: remote.location(), to: Arc::clone(&remote) }),
        Action::Volume(VolumeAction::Upload {
            volume: remote.location(),
            image,
            format: ImageFormat::Raw,
            unallocated,
        }),
        Action::Volume(VolumeAction::Export(
            volume(11),
            VolumeExport { attachment_epoch: 1, key: Some(text()), node: "n2".into() },
        )),
    ];
    let port = PortState {
        metadata: [("user_data", PLANTED)].into_iter().collect(),
        dhcp_options: vec![DhcpOption { code: 66, value: bytes() }],
        dhcpv6_options: vec![driver::Dhcpv6Option { code: 59, value: bytes() }],
        ..(*port_at(11, 1, "").value).clone()
    };
    let ports = vec![VersionedState::new(1, port)];
    for action in actions {
        // The guest and its port are in the prior state, and the action is in the command.
        let mut world = started();
        world.machine.volumes.insert(volume(7), 1);
        let action_of_build = Action::Guest(GuestAction::Build(guest(MigrationState::Resident)));
        world.send(Command { ports: ports.clone(), ..command(1, 1, 1, 11, action_of_build) });
        world.settle();
        world.send(command(2, 1, 1, 11, action));
        let open = world.core.open_recordings().map(|raw| raw.encode("n", "test", Wall::default()));
        let recordings: Vec<_> = world.recordings.iter().cloned().chain(open).collect();
        assert_eq!(recordings.len(), 2);
        for recording in recordings {
            assert!(!String::from_utf8_lossy(&recording.encode_to_vec()).contains(PLANTED), "{recording:?}");
            assert_eq!(replay(&recording).divergence, None);
        }
    }
}
