//! The world around a core, one effect at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use driver::{
    Data, DriverError, Found, GuestId, GuestSpec, ImageFormat, ImageRef, NetworkId, NetworkSpec, Nic, Observed, PortId,
    PortState, Run, StopCause, Volume, VolumeId,
};
use ids::uuid::Uuid;
use node_spec::Revised;
use world::Mono;

use crate::{
    Act, Answer, AppendId, Core, Effect, Entry, Epoch, Input, Note, Op, Order, Others, Refusal, State, Step, Ticket,
    WorkId,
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
pub(super) fn disk(number: u128, fresh: bool) -> Volume {
    let (image, limits, pool) = (None, BTreeMap::new(), None);
    Volume {
        id: volume(number),
        gib: 1,
        image,
        fresh,
        is_root: false,
        limits,
        pool,
        turn: 0,
        copy_of: None,
        lender: None,
        encryption: None,
        is_read_only: false,
    }
}

/// A card on network `number / 10` that comes to a guest later.
pub(super) fn card(number: u128) -> Nic {
    Nic { port: PortId::from_uuid(Uuid::from_u128(number)), network: network(number / 10), mac: mac(number), mtu: 1500 }
}

fn mac(number: u128) -> String {
    format!("52:54:00:00:{:02x}:{:02x}", number >> 8, number & 0xff)
}

/// Guest `number` on network `number / 10`.
pub(super) fn spec(number: u128) -> Arc<GuestSpec> {
    Arc::new(GuestSpec {
        seat: 0,
        stand: <_>::default(),
        rescue: None,
        is_flat: false,
        id: guest(number),
        name: format!("g{number}"),
        vcpus: 1,
        memory_mib: 128,
        disk_gib: 1,
        image: ImageRef {
            sha256: "a".repeat(64),
            format: ImageFormat::Vhdx,
            size_bytes: 1,
            virtual_size_bytes: 2,
            packed: true,
        },
        nics: vec![card(number)],
        meta_data: "{}".into(),
        network_data: "{}".into(),
        user_data: vec![1, 2],
        contents: vec![vec![3], Vec::new()],
        config_drive: true,
        hardware: [("hw_disk_bus".to_owned(), "scsi".to_owned())].into(),
        volumes: Vec::new(),
    })
}

pub(super) fn network_at(number: u128, revision: u64) -> Revised<NetworkSpec> {
    let what = NetworkSpec {
        id: network(number),
        name: format!("n{number}"),
        mtu: 1500,
        subnets: Vec::new(),
        routers: Vec::new(),
        host_access: false,
        host_address: None,
        segment: None,
        domain: String::new(),
    };
    Revised { revision, what: Arc::new(what) }
}

/// The port of guest `number`, called `name` in DHCP.
pub(super) fn port_at(number: u128, revision: u64, name: &str) -> Revised<PortState> {
    let what = PortState {
        id: PortId::from_uuid(Uuid::from_u128(number)),
        network: network(number / 10),
        guest: guest(number),
        mac: mac(number),
        addresses: Vec::new(),
        allowed_pairs: Vec::new(),
        host_name: name.into(),
        domain: String::new(),
        project: String::new(),
        secured: true,
        rules: Vec::new(),
        metadata: driver::Documents::default(),
        dhcp_options: Vec::new(),
        floating: Vec::new(),
    };
    Revised { revision, what: Arc::new(what) }
}

pub(super) fn order(work: u128, epoch: u64, step: u32, number: u128, act: Act) -> Order {
    let (networks, ports) = match &act {
        Act::Build(_) => (vec![network_at(number / 10, step.into())], vec![port_at(number, step.into(), "")]),
        Act::Plug(nic) => {
            let port = port_at(nic.port.as_uuid().as_u128(), step.into(), "");
            let what = PortState { guest: guest(number), ..(*port.what).clone() };
            let network = network_at(nic.network.as_uuid().as_u128(), step.into());
            (vec![network], vec![Revised { what: Arc::new(what), ..port }])
        }
        Act::Destroy { .. }
        | Act::Refit(_)
        | Act::Suspend
        | Act::Move(_)
        | Act::Start
        | Act::Stop(_)
        | Act::Reboot(_)
        | Act::Pause
        | Act::Unpause
        | Act::Snapshot(_)
        | Act::Attach(_)
        | Act::Detach { .. }
        | Act::Grow { .. }
        | Act::Unplug { .. }
        | Act::Copy { .. }
        | Act::Upload { .. }
        | Act::Lend(_)
        | Act::Erase { .. } => (Vec::new(), Vec::new()),
    };
    Order {
        work: WorkId::from_uuid(Uuid::from_u128(work)),
        epoch: Epoch(epoch),
        step: Step(step),
        floor: 0,
        created: u64::try_from(work).unwrap(),
        guest: guest(number),
        act,
        networks,
        ports,
    }
}

/// Removes guest `number`, network 1 if nobody else is on it, and the data of these volumes.
pub(super) fn destroy(number: u128, volumes: &[u128]) -> Act {
    Act::Destroy { networks: vec![network(number / 10)], volumes: volumes.iter().copied().map(volume).collect() }
}

/// What is on the node whatever becomes of the agent.
#[derive(Default)]
pub(super) struct Machine {
    /// Volumes that have data, with their sizes.
    pub(super) volumes: BTreeMap<VolumeId, u64>,
    /// Who may write to them.
    pub(super) writers: BTreeMap<VolumeId, GuestId>,
    /// Of volumes in a pool: the number of the latest attachment.
    pub(super) turns: BTreeMap<VolumeId, u64>,
    pub(super) guests: BTreeMap<GuestId, Observed>,
    /// Which guest has a card that came later, and on which network that is.
    pub(super) cards: BTreeMap<PortId, (GuestId, NetworkId)>,
    /// What DHCP calls the ports that each network has.
    pub(super) networks: BTreeMap<NetworkId, BTreeMap<PortId, String>>,
    pub(super) started: BTreeSet<(GuestId, Run)>,
    pub(super) ran_twice: Vec<(GuestId, Run)>,
    pub(super) uploads: usize,
    pub(super) loans: usize,
    /// The next calls of an operation, by its name, fail so.
    pub(super) faults: BTreeMap<&'static str, VecDeque<DriverError>>,
    /// The next calls of an operation are done, and then said to have failed so.
    pub(super) late: BTreeMap<&'static str, VecDeque<DriverError>>,
}

fn name(op: &Op) -> &'static str {
    match op {
        Op::Network(_) => "network",
        Op::NoNetwork(_) => "no network",
        Op::Prepare(_) => "prepare",
        Op::Run(..) => "run",
        Op::Stop(..) => "stop",
        Op::Pause(..) => "pause",
        Op::Absent(_) => "absent",
        Op::Snapshot(..) => "snapshot",
        Op::Attach(..) => "attach",
        Op::Detach(..) => "detach",
        Op::Grow(..) => "grow",
        Op::Copy(..) => "copy",
        Op::Upload(..) | Op::UploadUnmade(..) => "upload",
        Op::Lend(..) => "lend",
        Op::Erase(..) => "erase",
        Op::Plug(..) => "plug",
        Op::Unplug(..) => "unplug",
        Op::Suspend(_) | Op::Remake(..) | Op::Confirm(_) | Op::Send(..) | Op::Stay(..) | Op::Take(..) => "move",
    }
}

impl Machine {
    fn call(&mut self, op: &Op) -> Result<(), DriverError> {
        if let Some(error) = self.faults.get_mut(name(op)).and_then(VecDeque::pop_front) {
            return Err(error);
        }
        let told = self.late.get_mut(name(op)).and_then(VecDeque::pop_front);
        match op {
            Op::Network(state) => {
                let ports = state.ports.iter().map(|port| (port.id, port.host_name.clone())).collect();
                self.networks.insert(state.spec.id, ports);
            }
            Op::NoNetwork(id) => {
                assert!(self.cards.values().all(|(_, network)| network != id), "no card is on a network that goes");
                self.networks.remove(id);
            }
            Op::Prepare(spec) => {
                let plugged =
                    |nic: &Nic| self.networks.get(&nic.network).is_some_and(|ports| ports.contains_key(&nic.port));
                assert!(spec.nics.iter().all(plugged), "networks and ports come first");
                if !matches!(self.guests.get(&spec.id), Some(Observed::Running(_) | Observed::Paused(_))) {
                    self.writers.retain(|_, guest| *guest != spec.id);
                }
                spec.volumes.iter().try_for_each(|volume| self.attach(spec.id, volume))?;
                self.guests.entry(spec.id).or_insert(Observed::Stopped);
            }
            Op::Run(spec, run) => {
                let has = |volume: &Volume| self.writers.get(&volume.id) == Some(&spec.id);
                assert!(spec.volumes.iter().all(has), "a guest is started with all its volumes");
                let now = self.guests.get_mut(&spec.id).expect("prepared before it is run");
                assert!(
                    *now == Observed::Stopped || *now == Observed::Running(*run) || *now == Observed::Paused(*run),
                    "an earlier run must have ended: {now:?}, {run:?}"
                );
                if *now == Observed::Stopped {
                    *now = Observed::Running(*run);
                    if !self.started.insert((spec.id, *run)) {
                        self.ran_twice.push((spec.id, *run));
                    }
                }
            }
            Op::Stop(id, _) => {
                if let Some(now) = self.guests.get_mut(id) {
                    *now = Observed::Stopped;
                }
            }
            Op::Pause(id, paused) => {
                let run = match self.guests.get(id) {
                    Some(Observed::Running(run) | Observed::Paused(run)) => *run,
                    Some(Observed::Stopped) | None => return Err(DriverError::Refused("does not run".into())),
                };
                self.guests.insert(*id, if *paused { Observed::Paused(run) } else { Observed::Running(run) });
            }
            Op::Absent(id) => {
                self.guests.remove(id);
                self.writers.retain(|_, guest| guest != id);
                self.cards.retain(|_, (guest, _)| guest != id);
            }
            Op::Snapshot(..) => self.uploads += 1,
            Op::Attach(spec, volume) => self.attach(spec.id, volume)?,
            Op::Detach(guest, volume, _) => {
                if self.writers.get(volume) == Some(guest) {
                    self.writers.remove(volume);
                }
            }
            Op::Grow(guest, Data { volume, .. }, gib) => {
                assert_eq!(self.writers.get(volume), guest.as_ref(), "who has it is told that it has grown");
                let Some(size) = self.volumes.get_mut(volume) else {
                    return Err(DriverError::Refused("no such data".into()));
                };
                assert!(*size <= *gib, "a volume is never made smaller");
                *size = *gib;
            }
            Op::Copy(guest, from, to) => {
                self.reads(*guest, from.volume)?;
                self.volumes.entry(to.id).or_insert(to.gib);
            }
            Op::Upload(guest, Data { volume, .. }, _) => {
                self.reads(*guest, *volume)?;
                self.uploads += 1;
            }
            Op::UploadUnmade(..) => self.uploads += 1,
            Op::Suspend(_) | Op::Remake(..) | Op::Confirm(_) | Op::Send(..) | Op::Stay(..) | Op::Take(..) => {
                panic!("guests change and move in the simulator, which has two nodes")
            }
            Op::Lend(volume, loan) => {
                assert!(loan.key.is_none() || !self.writers.contains_key(volume), "nobody here has what is lent");
                self.loans += 1;
            }
            Op::Plug(spec, nic) => {
                let ports = self.networks.get(&nic.network);
                assert!(ports.is_some_and(|ports| ports.contains_key(&nic.port)), "network and port come first");
                let (holder, _) = *self.cards.entry(nic.port).or_insert((spec.id, nic.network));
                assert_eq!(holder, spec.id, "a port is behind one card");
            }
            Op::Unplug(guest, nic, _) => {
                self.cards.retain(|port, (holder, _)| *port != nic.port || holder != guest);
            }
            Op::Erase(_, Data { volume, .. }) => {
                assert_eq!(self.writers.get(volume), None, "nobody has what is removed");
                self.volumes.remove(volume);
            }
        }
        told.map_or(Ok(()), Err)
    }

    /// Somebody reads a volume at one moment, by way of whoever has it.
    fn reads(&self, guest: Option<GuestId>, volume: VolumeId) -> Result<(), DriverError> {
        assert_eq!(self.writers.get(&volume), guest.as_ref(), "who writes to it is asked for what it is");
        if self.volumes.contains_key(&volume) { Ok(()) } else { Err(DriverError::Refused("no such data".into())) }
    }

    fn attach(&mut self, guest: GuestId, volume: &Volume) -> Result<(), DriverError> {
        if !volume.fresh && !self.volumes.contains_key(&volume.id) {
            return Err(DriverError::Refused("no such data".into()));
        }
        self.volumes.entry(volume.id).or_insert(volume.gib);
        if volume.pool.is_some() {
            // Who comes later takes it.
            let turn = self.turns.entry(volume.id).or_default();
            if volume.turn > *turn {
                *turn = volume.turn;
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
    /// Whether guests come back after a boot.
    pub(super) resume: bool,
    /// What a crash leaves of the log.
    pub(super) log: Vec<Entry>,
    effects: VecDeque<Effect>,
    wake: Option<Mono>,
    pub(super) disk_full: bool,
    pub(super) answers: BTreeMap<Ticket, Answer>,
    pub(super) applied: Vec<Result<Vec<PortId>, Refusal>>,
    pub(super) reports: Vec<Note>,
    /// Whether reports are taken note of at once.
    pub(super) acknowledge: bool,
    tickets: BTreeMap<Ticket, (WorkId, Step)>,
    /// Volumes whose data somebody ordered to be removed.
    erasable: BTreeSet<VolumeId>,
    pub(super) steps: usize,
    /// Where the next effect is drawn from; `None`: the oldest is next.
    pub(super) shuffle: Option<u64>,
}

impl World {
    pub(super) fn new() -> World {
        let mut out = Vec::new();
        let core = Core::open(Mono::START, State::default(), &Others::default(), ("b1", false), &mut out);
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
        }
    }

    pub(super) fn feed(&mut self, input: Input) {
        let mut out = Vec::new();
        self.core.on(self.now, input, &mut out);
        self.effects.extend(out);
    }

    pub(super) fn send(&mut self, order: Order) -> Ticket {
        let ticket = Ticket(u64::try_from(self.tickets.len()).unwrap());
        self.tickets.insert(ticket, (order.work, order.step));
        match &order.act {
            Act::Destroy { volumes, .. } => self.erasable.extend(volumes),
            Act::Detach { volume, erase: true, .. } => drop(self.erasable.insert(*volume)),
            Act::Erase { .. } => drop(self.erasable.insert(VolumeId::from_uuid(*order.guest.as_uuid()))),
            Act::Copy { to, .. } => drop(self.erasable.insert(to.id)),
            Act::Detach { erase: false, .. }
            | Act::Build(_)
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Start
            | Act::Stop(_)
            | Act::Reboot(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Attach(_)
            | Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Upload { .. }
            | Act::Lend(_)
            | Act::Grow { .. } => {}
        }
        self.feed(Input::Order(ticket, order));
        ticket
    }

    /// What a crash at this moment would leave known.
    fn durable(&self) -> State {
        let mut state = State::default();
        self.log.iter().for_each(|entry| state.apply(entry));
        state
    }

    /// Does one effect; whether there was one.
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
            Effect::Call(id, op) => {
                if let Op::Run(spec, run) = &op {
                    assert_eq!(self.durable().guests[&spec.id].run, *run, "the log knows the number before the start");
                }
                if let Op::Erase(guest, Data { volume, .. }) = &op {
                    let had = self.durable().guests.get(guest).map_or(Vec::new(), |guest| guest.spec.volumes.clone());
                    let is_fresh = had.iter().any(|had| had.id == *volume && had.fresh);
                    assert!(
                        is_fresh || self.erasable.contains(volume),
                        "data goes by order only, or was never handed over"
                    );
                }
                if let Op::Attach(spec, volume) = &op {
                    let known = &self.durable().guests[&spec.id].spec;
                    assert!(known.volumes.iter().any(|had| had.id == volume.id), "the log knows before the guest");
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
                let found = found.map(|(guest, observed)| Found { guest: *guest, observed: *observed }).collect();
                self.feed(Input::Found(Ok(found)));
            }
            Effect::Look(id, guest) => {
                let seen = self.machine.guests.get(&guest).copied();
                self.feed(Input::Looked(id, Ok(seen)));
            }
            Effect::Reply(ticket, answer) => {
                let (work, step) = self.tickets[&ticket];
                let durable = self.durable();
                let known = durable.works.get(&work).and_then(|work| work.ended.get(&step));
                if answer.is_ok() {
                    assert_eq!(
                        known.map(crate::Outcome::answer).as_ref(),
                        Some(&answer),
                        "the log knows before the caller"
                    );
                }
                assert!(self.answers.insert(ticket, answer).is_none(), "one answer a caller");
            }
            Effect::ReplyNetworks(_, answer) => self.applied.push(answer),
            Effect::Report(note) => {
                if self.acknowledge {
                    self.feed(Input::Reported(note.guest, note.run));
                }
                self.reports.push(note);
            }
            Effect::Ready => {}
            Effect::HandOver(..) => panic!("there is no other node"),
            Effect::WakeAt(when) => self.wake = Some(self.wake.map_or(when, |wake| wake.min(when))),
        }
        true
    }

    /// Calls and answers overtake each other; appends become durable in their order.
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
        // Through the bytes, so that what is replayed is what was stored.
        let stored = entries.iter().map(|entry| crate::decode(crate::encode("n", entry)).unwrap().1);
        self.log.extend(stored);
        self.feed(Input::Appended(id));
    }

    /// Until nothing is to be done; bounded, because removals are tried for ever.
    pub(super) fn settle(&mut self) {
        for _ in 0..2_000 {
            if !self.step() {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    /// Exactly so many effects, for what never settles.
    pub(super) fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.step();
        }
    }

    /// The agent dies within the append that comes next, if one does: its first entry survives, and the rest does not.
    pub(super) fn tear(&mut self) {
        if let Some(Effect::Append(_, entries)) = self.effects.front()
            && entries.len() > 1
        {
            self.log.push(entries[0].clone());
        }
    }

    /// The agent dies and starts again. Callers are gone; what was not done is not done.
    pub(super) fn crash(&mut self) {
        let state = self.durable();
        let mut again = State::default();
        state.live().iter().for_each(|entry| again.apply(entry));
        assert_eq!(state, again, "a rewritten log says the same");
        let mut out = Vec::new();
        self.core = Core::open(self.now, state, &Others::default(), (&self.boot, self.resume), &mut out);
        self.effects = out.into();
        self.wake = None;
        self.answers.clear();
        self.feed(Input::Seated(BTreeSet::new()));
    }

    /// The machine loses power and boots.
    pub(super) fn power_cut(&mut self) {
        self.machine.guests.values_mut().for_each(|observed| *observed = Observed::Stopped);
        self.machine.networks.clear();
        self.boot.push('+');
        self.crash();
    }

    /// Who has which volume, as the log says.
    pub(super) fn having(&self) -> BTreeMap<VolumeId, GuestId> {
        let guests = self.core.state().guests.iter();
        guests.flat_map(|(id, guest)| guest.spec.volumes.iter().map(|volume| (volume.id, *id))).collect()
    }

    pub(super) fn ends(&mut self, number: u128) {
        let id = guest(number);
        let Some(Observed::Running(run) | Observed::Paused(run)) = self.machine.guests.get(&id).copied() else {
            panic!("guest {number} does not run")
        };
        self.machine.guests.insert(id, Observed::Stopped);
        self.feed(Input::Ended(id, run, StopCause::PoweredOff));
    }
}
