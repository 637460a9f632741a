//! A model of the core's environment, executed one effect at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use driver::{
    BalancerId, BalancerInstance, DriverError, FoundGuest, GuestId, GuestSpec, ImageFormat, ImageRef, NetworkId,
    NetworkSpec, Nic, ObservedState, Op, PortId, PortState, Run, StopCause, Volume, VolumeId, VolumeLocation,
};
use node_spec::VersionedState;
use world::ids::uuid::Uuid;
use world::{Mono, Wall};

use crate::recording::{Recording, replay};
use crate::{
    Action, Answer, AppendId, Command, Core, Disposal, Effect, Entry, Epoch, GuestAction, Input, OperationId,
    PortAction, Refusal, RemoteSnapshot, State, StatusReport, Step, Ticket, VolumeAction,
};

pub(super) fn guest(number: u128) -> GuestId {
    GuestId::from_uuid(Uuid::from_u128(number))
}

pub(super) fn network(number: u128) -> NetworkId {
    NetworkId::from_uuid(Uuid::from_u128(number))
}

pub(super) fn volume(number: u128) -> VolumeId {
    VolumeId::from_uuid(Uuid::from_u128(number))
}

/// Volume `number`, of 1 GiB.
pub(crate) fn disk(number: u128, fresh: bool) -> Volume {
    Volume { fresh, ..Volume::minimal(volume(number), 1) }
}

/// A NIC on network `number / 10`, to be hot-plugged.
pub(super) fn nic(number: u128) -> Nic {
    Nic { port: PortId::from_uuid(Uuid::from_u128(number)), network: network(number / 10), mac: mac(number), mtu: 1500 }
}

fn mac(number: u128) -> String {
    format!("52:54:00:00:{:02x}:{:02x}", number >> 8, number & 0xff)
}

/// Guest `number` on network `number / 10`.
pub(crate) fn spec(number: u128) -> Arc<GuestSpec> {
    Arc::new(GuestSpec {
        nics: vec![nic(number)],
        meta_data: "{}".into(),
        network_data: "{}".into(),
        user_data: vec![1, 2],
        contents: vec![vec![3], Vec::new()],
        config_drive: true,
        hardware: [("hw_disk_bus".to_owned(), "scsi".to_owned())].into(),
        ..GuestSpec::minimal(
            guest(number),
            format!("g{number}"),
            ImageRef {
                sha256: "a".repeat(64),
                format: ImageFormat::Vhdx,
                size_bytes: 1,
                virtual_size_bytes: 2,
                packed: true,
            },
        )
    })
}

pub(super) fn network_at(number: u128, revision: u64) -> VersionedState<NetworkSpec> {
    let value = NetworkSpec::minimal(network(number), format!("n{number}"), 1500);
    VersionedState { revision, value: Arc::new(value) }
}

/// The port of guest `number`, called `name` in DHCP.
pub(super) fn port_at(number: u128, revision: u64, name: &str) -> VersionedState<PortState> {
    let value = PortState {
        host_name: name.into(),
        ..PortState::minimal(
            PortId::from_uuid(Uuid::from_u128(number)),
            network(number / 10),
            guest(number),
            mac(number),
        )
    };
    VersionedState { revision, value: Arc::new(value) }
}

pub(super) fn command(operation: u128, epoch: u64, step: u32, number: u128, action: Action) -> Command {
    let (networks, ports) = if action.builds().is_some() {
        (vec![network_at(number / 10, step.into())], vec![port_at(number, step.into(), "")])
    } else if let Action::Port(PortAction::Plug(nic)) = &action {
        let port = port_at(nic.port.as_uuid().as_u128(), step.into(), "");
        let value = PortState { guest: guest(number), ..(*port.value).clone() };
        let network = network_at(nic.network.as_uuid().as_u128(), step.into());
        (vec![network], vec![VersionedState { value: Arc::new(value), ..port }])
    } else {
        (Vec::new(), Vec::new())
    };
    Command {
        operation: OperationId::from_uuid(Uuid::from_u128(operation)),
        epoch: Epoch(epoch),
        step: Step(step),
        floor: 0,
        created: u64::try_from(operation).unwrap(),
        subject: action.subject(guest(number).into()),
        action,
        networks,
        ports,
    }
}

/// Removes guest `number`, its network if no other guest uses it, and the data of these volumes.
pub(super) fn destroy(number: u128, volumes: &[u128]) -> Action {
    Action::Guest(GuestAction::Destroy {
        networks: vec![network(number / 10)],
        volumes: volumes.iter().copied().map(volume).collect(),
        disks: Disposal::Erase,
    })
}

/// The node's resources, which outlive the agent.
#[derive(Default)]
pub(super) struct Machine {
    /// Volumes that have data, with their sizes.
    pub(super) volumes: BTreeMap<VolumeId, u64>,
    /// The writer of each volume.
    pub(super) writers: BTreeMap<VolumeId, GuestId>,
    /// The latest attachment epoch of each volume in a pool.
    pub(super) attachment_epochs: BTreeMap<VolumeId, u64>,
    pub(super) guests: BTreeMap<GuestId, ObservedState>,
    /// Destroyed guests whose disks are retained.
    pub(super) retained: BTreeSet<GuestId>,
    /// The guest and network of each hot-plugged NIC.
    pub(super) nics: BTreeMap<PortId, (GuestId, NetworkId)>,
    /// The DHCP host names of each network's ports.
    pub(super) networks: BTreeMap<NetworkId, BTreeMap<PortId, String>>,
    pub(super) balancers: BTreeMap<BalancerId, Arc<BalancerInstance>>,
    pub(super) started: BTreeSet<(GuestId, Run)>,
    pub(super) ran_twice: Vec<(GuestId, Run)>,
    pub(super) uploads: usize,
    pub(super) exports: usize,
    /// Errors for the next calls, by call name.
    pub(super) faults: BTreeMap<&'static str, VecDeque<DriverError>>,
    /// Errors for the next calls, reported after the call has taken effect.
    pub(super) late: BTreeMap<&'static str, VecDeque<DriverError>>,
}

/// The name by which faults select a call.
fn name(op: &Op) -> &'static str {
    op.name().trim_start_matches("driver.")
}

impl Machine {
    fn call(&mut self, op: &Op) -> Result<(), DriverError> {
        if let Some(error) = self.faults.get_mut(name(op)).and_then(VecDeque::pop_front) {
            return Err(error);
        }
        let late_fault = self.late.get_mut(name(op)).and_then(VecDeque::pop_front);
        match op {
            Op::Network(state) => {
                let ports = state.ports.iter().map(|port| (port.id, port.host_name.clone())).collect();
                self.networks.insert(state.spec.id, ports);
            }
            Op::NoNetwork(id) => {
                assert!(self.nics.values().all(|(_, network)| network != id), "a removed network has no NIC");
                self.networks.remove(id);
            }
            Op::Balancer(instance) => {
                let has = |nic: &Nic| self.networks.get(&nic.network).is_some_and(|it| it.contains_key(&nic.port));
                assert!(instance.nics.iter().all(has), "networks and ports come first");
                self.balancers.insert(instance.id(), Arc::clone(instance));
            }
            Op::NoBalancer(id) => drop(self.balancers.remove(id)),
            Op::Prepare(spec, missing) => {
                if *missing == driver::MissingDisks::Refuse && !self.guests.contains_key(&spec.id) {
                    return Err(DriverError::Refused("no such disk".into()));
                }
                let plugged =
                    |nic: &Nic| self.networks.get(&nic.network).is_some_and(|ports| ports.contains_key(&nic.port));
                assert!(spec.nics.iter().all(plugged), "networks and ports come first");
                if !matches!(self.guests.get(&spec.id), Some(ObservedState::Running(_) | ObservedState::Paused(_))) {
                    self.writers.retain(|_, guest| *guest != spec.id);
                }
                spec.volumes.iter().try_for_each(|volume| self.attach(spec.id, volume))?;
                self.guests.entry(spec.id).or_insert(ObservedState::Stopped);
            }
            Op::Run(spec, run) => {
                let has = |volume: &Volume| self.writers.get(&volume.id) == Some(&spec.id);
                assert!(spec.volumes.iter().all(has), "a guest is started with all its volumes");
                let now = self.guests.get_mut(&spec.id).expect("prepared before it is run");
                assert!(
                    *now == ObservedState::Stopped
                        || *now == ObservedState::Running(*run)
                        || *now == ObservedState::Paused(*run),
                    "an earlier run must have ended: {now:?}, {run:?}"
                );
                if *now == ObservedState::Stopped {
                    *now = ObservedState::Running(*run);
                    if !self.started.insert((spec.id, *run)) {
                        self.ran_twice.push((spec.id, *run));
                    }
                }
            }
            Op::Stop(id, _) => {
                if let Some(now) = self.guests.get_mut(id) {
                    *now = ObservedState::Stopped;
                }
            }
            Op::Pause(id, paused) => {
                let run = match self.guests.get(id) {
                    Some(ObservedState::Running(run) | ObservedState::Paused(run)) => *run,
                    Some(ObservedState::Stopped) | None => return Err(DriverError::Refused("does not run".into())),
                };
                self.guests.insert(*id, if *paused { ObservedState::Paused(run) } else { ObservedState::Running(run) });
            }
            Op::Reuse(spec) => {
                if self.retained.remove(&spec.id) {
                    self.guests.insert(spec.id, ObservedState::Stopped);
                }
            }
            Op::Absent(id) | Op::Retain(id, _) | Op::Purge(id) => {
                if self.guests.remove(id).is_some()
                    && let Op::Retain(_, owner) = op
                {
                    self.retained.insert(*owner);
                } else if matches!(op, Op::Purge(_)) {
                    self.retained.remove(id);
                }
                self.writers.retain(|_, guest| guest != id);
                self.nics.retain(|_, (guest, _)| guest != id);
            }
            Op::Snapshot(..) => self.uploads += 1,
            Op::Attach(spec, volume) => self.attach(spec.id, volume)?,
            Op::Detach(guest, volume, _) => {
                if self.writers.get(volume) == Some(guest) {
                    self.writers.remove(volume);
                }
            }
            Op::Grow(guest, VolumeLocation { volume, .. }, gib) => {
                assert_eq!(self.writers.get(volume), guest.as_ref(), "the attached guest is notified of the resize");
                let Some(size) = self.volumes.get_mut(volume) else {
                    return Err(DriverError::Refused("no such data".into()));
                };
                assert!(*size <= *gib, "a volume is never made smaller");
                *size = *gib;
            }
            Op::Copy(guest, from, to) => {
                self.check_reader(*guest, from.volume)?;
                self.volumes.entry(to.id).or_insert(to.gib);
            }
            Op::Upload(guest, VolumeLocation { volume, .. }, _) => {
                self.check_reader(*guest, *volume)?;
                self.uploads += 1;
            }
            Op::UploadUnallocated(..) | Op::BackUp(_) => self.uploads += 1,
            Op::Capture(guest, VolumeLocation { volume, .. }, _) => self.check_reader(*guest, *volume)?,
            Op::RetainCapture(..) | Op::Adopt(_) => {}
            Op::Reconfigure(spec, ..) => {
                assert_eq!(self.guests.get(&spec.id), Some(&ObservedState::Stopped), "its disk is not in use");
            }
            Op::Suspend(_)
            | Op::Confirm(_)
            | Op::EjectImage(_)
            | Op::Relocate(..)
            | Op::EraseCopy(..)
            | Op::Send(..)
            | Op::RollBack(..)
            | Op::Activate(..) => {
                panic!("suspension and migration are tested in the simulator, which has two nodes")
            }
            Op::Export(volume, export) => {
                assert!(
                    export.key.is_none() || !self.writers.contains_key(volume),
                    "an exported volume has no local writer"
                );
                self.exports += 1;
            }
            Op::Plug(spec, nic) => {
                let ports = self.networks.get(&nic.network);
                assert!(ports.is_some_and(|ports| ports.contains_key(&nic.port)), "network and port come first");
                let (holder, _) = *self.nics.entry(nic.port).or_insert((spec.id, nic.network));
                assert_eq!(holder, spec.id, "a port backs one NIC");
            }
            Op::Unplug(guest, nic, _) => {
                self.nics.retain(|port, (holder, _)| *port != nic.port || holder != guest);
            }
            Op::Erase(VolumeLocation { volume, .. }) => {
                assert_eq!(self.writers.get(volume), None, "a deleted volume has no writer");
                self.volumes.remove(volume);
            }
        }
        late_fault.map_or(Ok(()), Err)
    }

    /// A point-in-time read of a volume, through its attached guest.
    fn check_reader(&self, guest: Option<GuestId>, volume: VolumeId) -> Result<(), DriverError> {
        assert_eq!(self.writers.get(&volume), guest.as_ref(), "a volume is read through its writer");
        if self.volumes.contains_key(&volume) { Ok(()) } else { Err(DriverError::Refused("no such data".into())) }
    }

    fn attach(&mut self, guest: GuestId, volume: &Volume) -> Result<(), DriverError> {
        if !volume.fresh && !self.volumes.contains_key(&volume.id) {
            return Err(DriverError::Refused("no such data".into()));
        }
        self.volumes.entry(volume.id).or_insert(volume.gib);
        if volume.pool.is_some() {
            // The higher attachment epoch wins.
            let attachment_epoch = self.attachment_epochs.entry(volume.id).or_default();
            if volume.attachment_epoch > *attachment_epoch {
                *attachment_epoch = volume.attachment_epoch;
                self.writers.insert(volume.id, guest);
            }
            return Ok(());
        }
        let writer = *self.writers.entry(volume.id).or_insert(guest);
        assert_eq!(writer, guest, "a volume has one writer");
        Ok(())
    }
}

/// An agent, its disk and its machine.
pub(super) struct World {
    pub(super) core: Core,
    pub(super) machine: Machine,
    now: Mono,
    boot: String,
    /// Whether guests resume after a boot.
    pub(super) resume: bool,
    /// The durable entries, which survive a crash.
    pub(super) log: Vec<Entry>,
    effects: VecDeque<Effect>,
    wake: Option<Mono>,
    pub(super) disk_full: bool,
    pub(super) answers: BTreeMap<Ticket, Answer>,
    pub(super) applied: Vec<Result<crate::NetworksApplied, Refusal>>,
    pub(super) reports: Vec<StatusReport>,
    /// Whether reports are acknowledged at once.
    pub(super) acknowledge: bool,
    tickets: BTreeMap<Ticket, (OperationId, Step)>,
    /// Volumes whose deletion was commanded.
    erasable: BTreeSet<VolumeId>,
    pub(super) steps: usize,
    /// The seed for choosing the next effect; `None`: oldest first.
    pub(super) shuffle: Option<u64>,
    /// Whether each recording is retained, and must replay without a divergence.
    pub(super) replays: bool,
    pub(super) recordings: Vec<Recording>,
}

impl World {
    pub(super) fn new() -> World {
        let mut out = Vec::new();
        let core = Core::open(Mono::START, State::default(), &RemoteSnapshot::default(), ("b1", false), &mut out);
        World {
            core,
            machine: Machine::default(),
            now: Mono::START,
            boot: "b1".into(),
            resume: false,
            log: Vec::new(),
            effects: out.into(),
            wake: None,
            disk_full: false,
            answers: BTreeMap::new(),
            applied: Vec::new(),
            reports: Vec::new(),
            acknowledge: true,
            tickets: BTreeMap::new(),
            erasable: BTreeSet::new(),
            steps: 0,
            shuffle: None,
            replays: false,
            recordings: Vec::new(),
        }
    }

    pub(super) fn feed(&mut self, input: Input) {
        let mut out = Vec::new();
        self.core.on(self.now, input, &mut out);
        self.effects.extend(out);
        for raw in self.core.take_recordings().iter().filter(|_| self.replays) {
            let recording = raw.encode("n", "test", Wall::default());
            let replayed = replay(&recording);
            assert_eq!(replayed.divergence, None, "{:#?}", replayed.lines);
            self.recordings.push(recording);
        }
    }

    pub(super) fn send(&mut self, command: Command) -> Ticket {
        let ticket = Ticket(u64::try_from(self.tickets.len()).unwrap());
        self.tickets.insert(ticket, (command.operation, command.step));
        if let Action::Guest(GuestAction::Destroy { volumes, .. }) = &command.action {
            self.erasable.extend(volumes);
        } else if let Action::Volume(VolumeAction::Detach { volume, erase: true, .. })
        | Action::Volume(VolumeAction::Erase(VolumeLocation { volume, .. })) = &command.action
        {
            self.erasable.insert(*volume);
        } else if let Action::Volume(VolumeAction::Copy { to, .. }) = &command.action {
            self.erasable.insert(to.id);
        }
        self.feed(Input::Command(ticket, command));
        ticket
    }

    /// The state that would survive a crash at this moment.
    fn durable(&self) -> State {
        let mut state = State::default();
        self.log.iter().for_each(|entry| state.apply(entry));
        state
    }

    /// Executes one effect. Returns whether there was one.
    pub(super) fn step(&mut self) -> bool {
        let Some(effect) = self.next_effect() else {
            let Some(when) = self.wake.take() else { return false };
            self.now = self.now.max(when);
            self.feed(Input::Tick);
            return true;
        };
        self.steps += 1;
        match effect {
            Effect::Append(id, entries) => self.append(id, entries),
            Effect::Call(id, subject, op) => {
                if let Op::Run(spec, run) = &op {
                    assert_eq!(self.durable().guests[&spec.id].run, *run, "the log knows the number before the start");
                }
                if let Op::Erase(VolumeLocation { volume, .. }) = &op {
                    let attached =
                        self.durable().guest(subject.unwrap()).map_or(Vec::new(), |guest| guest.spec.volumes.clone());
                    let is_fresh = attached.iter().any(|it| it.id == *volume && it.fresh);
                    assert!(
                        is_fresh || self.erasable.contains(volume),
                        "data is deleted only on command, or if it was never used"
                    );
                }
                if let Op::Attach(spec, volume) = &op {
                    let known = &self.durable().guests[&spec.id].spec;
                    assert!(known.volumes.iter().any(|it| it.id == volume.id), "the log knows before the guest");
                }
                if let Op::Plug(spec, nic) = &op {
                    let known = &self.durable().guests[&spec.id].spec;
                    assert!(known.nics.contains(nic), "the log knows before the guest");
                }
                let result = self.machine.call(&op);
                self.feed(Input::Called(id, result));
            }
            Effect::Find => {
                let found = self.machine.guests.iter();
                let found = found.map(|(guest, observed)| FoundGuest { guest: *guest, observed: *observed }).collect();
                self.feed(Input::Found(Ok(found)));
            }
            // The model's guests stop without a delay.
            Effect::EndShutdown(_) => {}
            Effect::Observe(id, guest) => {
                let seen = self.machine.guests.get(&guest).copied();
                self.feed(Input::Observed(id, Ok(seen)));
            }
            Effect::Reply(ticket, answer) => {
                let (operation, step) = self.tickets[&ticket];
                let durable = self.durable();
                let known = durable.operations.get(&operation).and_then(|operation| operation.ended.get(&step));
                if answer.is_ok() {
                    assert_eq!(
                        known.map(crate::Outcome::answer).as_ref(),
                        Some(&answer),
                        "the log knows before the caller"
                    );
                }
                assert!(self.answers.insert(ticket, answer).is_none(), "one answer per caller");
            }
            Effect::ReplyNetworks(_, answer) => self.applied.push(answer),
            Effect::Report(report) => {
                if self.acknowledge {
                    self.feed(Input::Reported(report.guest, report.run));
                }
                self.reports.push(report);
            }
            Effect::Ready | Effect::BalancersChanged => {}
            Effect::HandOver(..) => panic!("there is no other node"),
            Effect::WakeAt(when) => self.wake = Some(self.wake.map_or(when, |wake| wake.min(when))),
        }
        true
    }

    /// Calls and answers are reordered; appends become durable in order.
    fn next_effect(&mut self) -> Option<Effect> {
        let Some(seed) = &mut self.shuffle else { return self.effects.pop_front() };
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let drawn = usize::try_from(*seed >> 33).unwrap().checked_rem(self.effects.len())?;
        let is_append = |effect: &Effect| matches!(effect, Effect::Append(..));
        let at = if is_append(&self.effects[drawn]) { self.effects.iter().position(is_append)? } else { drawn };
        self.effects.remove(at)
    }

    fn append(&mut self, id: AppendId, entries: Vec<Entry>) {
        if self.disk_full {
            return self.feed(Input::AppendFull(id));
        }
        // Encode and decode, so that replay sees exactly the stored data.
        let stored = entries.iter().map(|entry| crate::decode(crate::encode("n", entry)).unwrap().1);
        self.log.extend(stored);
        self.feed(Input::Appended(id));
    }

    /// Runs until idle; bounded, because removals are retried forever.
    pub(super) fn settle(&mut self) {
        for _ in 0..2_000 {
            if !self.step() {
                return;
            }
        }
        panic!("the core does not become idle");
    }

    /// Executes exactly this many effects, for cases that never settle.
    pub(super) fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.step();
        }
    }

    /// Executes all effects but appends, as if the disk were slow.
    pub(super) fn settle_without_disk(&mut self) {
        while let Some(at) = self.effects.iter().position(|effect| !matches!(effect, Effect::Append(..))) {
            self.effects.make_contiguous()[..=at].rotate_right(1);
            self.step();
        }
    }

    /// The agent dies during the next append, if there is one: only its first entry survives.
    pub(super) fn tear(&mut self) {
        if let Some(Effect::Append(_, entries)) = self.effects.front()
            && entries.len() > 1
        {
            self.log.push(entries[0].clone());
        }
    }

    /// The agent dies and restarts. Callers and pending effects are lost.
    pub(super) fn crash(&mut self) {
        let state = self.durable();
        let mut again = State::default();
        state.live().iter().for_each(|entry| again.apply(entry));
        assert_eq!(state, again, "a rewritten log yields the same state");
        let mut out = Vec::new();
        self.core = Core::open(self.now, state, &RemoteSnapshot::default(), (&self.boot, self.resume), &mut out);
        self.effects = out.into();
        self.wake = None;
        self.answers.clear();
        self.feed(Input::PlacedElsewhere(BTreeSet::new()));
    }

    /// The machine loses power and boots.
    pub(super) fn power_cut(&mut self) {
        self.machine.guests.values_mut().for_each(|observed| *observed = ObservedState::Stopped);
        self.machine.networks.clear();
        self.machine.balancers.clear();
        self.boot.push('+');
        self.crash();
    }

    /// The guest of each volume, according to the log.
    pub(super) fn attachments(&self) -> BTreeMap<VolumeId, GuestId> {
        let guests = self.core.state().guests.iter();
        guests.flat_map(|(id, guest)| guest.spec.volumes.iter().map(|volume| (volume.id, *id))).collect()
    }

    pub(super) fn ends(&mut self, number: u128) {
        let id = guest(number);
        let Some(ObservedState::Running(run) | ObservedState::Paused(run)) = self.machine.guests.get(&id).copied()
        else {
            panic!("guest {number} does not run")
        };
        self.machine.guests.insert(id, ObservedState::Stopped);
        self.feed(Input::Ended(id, run, StopCause::PoweredOff));
    }
}
