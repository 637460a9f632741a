//! Between the wire's messages and the domain's types; nothing else in this crate knows both.

use std::sync::Arc;
use std::time::Duration;

use agent_core::{Act, Descriptions, Epoch, ImageId, Life, Note, Order, Reached, Step, WorkId};
use bytes::Bytes;
use driver::{
    Data, DriverError, Found, GroupId, GuestId, NetworkId, NetworkSpec, Observed, PortId, PortState, Seat, Stock,
    VolumeId,
};
use ids::uuid::Uuid;
use node_spec::volume::pool;
use node_spec::{Revised, Unreadable};
use proto::agent::v1 as sent;
use proto::coordinator::v1::NodePart;

/// A message that no coordinator of this or a neighbouring release sends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message makes no sense to this node: {0}")]
pub(crate) struct BadMessage(String);

impl From<Unreadable> for BadMessage {
    fn from(error: Unreadable) -> BadMessage {
        BadMessage(error.to_string())
    }
}

type Result<T> = std::result::Result<T, BadMessage>;

fn bad(what: impl Into<String>) -> BadMessage {
    BadMessage(what.into())
}

pub(crate) fn id(bytes: &Bytes) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| bad(format!("an id of {} bytes", bytes.len())))
}

pub(crate) fn guest(bytes: &Bytes) -> Result<GuestId> {
    id(bytes).map(GuestId::from_uuid)
}

pub(crate) fn order(request: sent::PerformRequest) -> Result<Order> {
    let work = request.work.ok_or_else(|| bad("no work is named"))?;
    let (act, (mut networks, mut ports)) =
        act(request.act.ok_or_else(|| bad("nothing that this release knows is to be done"))?)?;
    networks.extend(all(request.networks)?);
    ports.extend(all(request.ports)?);
    Ok(Order {
        work: WorkId::from_uuid(id(&work.work)?),
        epoch: Epoch(work.epoch),
        step: Step(work.step),
        floor: work.floor,
        created: work.created,
        guest: GuestId::from_uuid(id(&request.guest)?),
        act,
        networks,
        ports,
    })
}

/// What an order says of networks and ports.
type Plugs = (Vec<Revised<NetworkSpec>>, Vec<Revised<PortState>>);

fn act(act: sent::perform_request::Act) -> Result<(Act, Plugs)> {
    use sent::perform_request::Act as From;
    let grace = |grace_ms: u32| (grace_ms > 0).then(|| Duration::from_millis(grace_ms.into()));
    let act = match act {
        From::Build(build) => {
            let spec = build.spec.ok_or_else(|| bad("a guest without a description"))?.try_into()?;
            let plugs = (all(build.networks)?, all(build.ports)?);
            return Ok((Act::Build(Arc::new(spec)), plugs));
        }
        From::Destroy(destroy) => {
            let networks = destroy.networks.iter().map(|network| Ok(NetworkId::from_uuid(id(network)?)));
            let volumes = destroy.volumes.iter().map(volume).collect::<Result<_>>()?;
            Act::Destroy { networks: networks.collect::<Result<_>>()?, volumes }
        }
        From::Start(sent::Start {}) => Act::Start,
        From::Stop(stop) => Act::Stop(grace(stop.grace_ms)),
        From::Reboot(reboot) => Act::Reboot(if reboot.hard { None } else { grace(reboot.grace_ms) }),
        From::Pause(sent::Pause {}) => Act::Pause,
        From::Unpause(sent::Unpause {}) => Act::Unpause,
        From::Snapshot(snapshot) => Act::Snapshot(ImageId::from_uuid(id(&snapshot.image)?)),
        From::Attach(attach) => {
            let volume = attach.volume.ok_or_else(|| bad("a volume without a description"))?;
            Act::Attach(Arc::new(volume.try_into()?))
        }
        From::Detach(detach) => {
            let (grace, turn) = (grace(detach.grace_ms), detach.turn);
            Act::Detach { volume: volume(&detach.volume)?, grace, erase: detach.erase, turn }
        }
        From::Grow(grow) => Act::Grow { volume: data(&grow.volume, grow.pool)?, gib: grow.gib },
        From::Erase(erase) => Act::Erase { pool: pool(erase.pool) },
        From::Copy(copy) => {
            let to = copy.volume.ok_or_else(|| bad("a copy without a description"))?;
            let to = Arc::new(driver::Volume::try_from(to)?);
            Act::Copy { from: to.copied_from(volume(&copy.from)?, copy.from_pool), to }
        }
        From::Upload(upload) => Act::Upload {
            format: upload.format().try_into()?,
            volume: data(&upload.volume, upload.pool)?,
            image: ImageId::from_uuid(id(&upload.image)?),
            unmade: upload.unmade.map(TryInto::try_into).transpose()?.map(Arc::new),
        },
        From::Lend(loan) => Act::Lend(loan.into()),
        From::Refit(refit) => Act::Refit(Arc::new(refit.try_into()?)),
        From::Suspend(sent::Suspend {}) => Act::Suspend,
        From::Move(step) => Act::Move(step.try_into()?),
        From::Plug(plug) => {
            let nic = plug.nic.ok_or_else(|| bad("a network card without a description"))?.try_into()?;
            return Ok((Act::Plug(Arc::new(nic)), (all(plug.networks)?, all(plug.ports)?)));
        }
        From::Unplug(unplug) => Act::Unplug {
            port: PortId::from_uuid(id(&unplug.port)?),
            network: NetworkId::from_uuid(id(&unplug.network)?),
            grace: grace(unplug.grace_ms),
        },
    };
    Ok((act, Plugs::default()))
}

pub(crate) fn seat(seat: sent::ConsoleKind) -> Result<Seat> {
    match seat {
        sent::ConsoleKind::Screen => Ok(Seat::Screen),
        sent::ConsoleKind::Serial => Ok(Seat::Serial),
        sent::ConsoleKind::Unspecified => Err(bad("a conversation of a kind that this release does not know")),
    }
}

fn volume(bytes: &Bytes) -> Result<VolumeId> {
    Ok(VolumeId::from_uuid(id(bytes)?))
}

fn data(bytes: &Bytes, named: String) -> Result<Data> {
    Ok(Data { volume: volume(bytes)?, pool: pool(named) })
}

pub(crate) fn reached(reached: Reached) -> sent::PerformResponse {
    sent::PerformResponse { state: state(reached.life).into(), run: reached.run.0, port: 0, reception: None }
}

pub(crate) fn report(note: &Note) -> sent::GuestReport {
    sent::GuestReport {
        guest: Bytes::copy_from_slice(note.guest.as_uuid().as_bytes()),
        state: state(note.life).into(),
        run: note.run.0,
        cause: note.cause.clone(),
        stalled: note.stalled.clone(),
        known: note.known,
        name: note.name.clone(),
    }
}

pub(crate) fn part(part: driver::Part) -> NodePart {
    NodePart { name: part.name, resources: part.resources, traits: part.traits.into_iter().collect() }
}

pub(crate) fn stock(stock: Stock) -> sent::TakeStockResponse {
    let bytes = |id: &Uuid| Bytes::copy_from_slice(id.as_bytes());
    let guest = |found: &Found| {
        let (state, run) = match found.observed {
            Observed::Running(run) => (sent::GuestState::Running, run.0),
            Observed::Paused(run) => (sent::GuestState::Paused, run.0),
            Observed::Stopped => (sent::GuestState::Stopped, 0),
        };
        sent::StockedGuest { guest: bytes(found.guest.as_uuid()), state: state.into(), run }
    };
    sent::TakeStockResponse {
        guests: stock.guests.iter().map(guest).collect(),
        disks: stock.disks.iter().map(|guest| bytes(guest.as_uuid())).collect(),
        has_taps: stock.taps.is_some(),
        taps: stock.taps.unwrap_or_default().iter().map(|port| bytes(port.as_uuid())).collect(),
        networks: stock.networks.iter().map(|network| bytes(network.as_uuid())).collect(),
        volumes: stock.volumes.iter().map(|volume| bytes(volume.as_uuid())).collect(),
        pools: Vec::new(),
    }
}

pub(crate) fn stocked_pool(name: String, found: std::result::Result<Vec<VolumeId>, DriverError>) -> sent::StockedPool {
    let error = found.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let volumes = found.iter().flatten().map(|volume| Bytes::copy_from_slice(volume.as_uuid().as_bytes()));
    sent::StockedPool { name, volumes: volumes.collect(), error }
}

fn state(life: Life) -> sent::GuestState {
    match life {
        Life::Absent => sent::GuestState::Absent,
        Life::Stopped => sent::GuestState::Stopped,
        Life::Running => sent::GuestState::Running,
        Life::Paused => sent::GuestState::Paused,
    }
}

pub(crate) fn descriptions(request: sent::ApplyNetworksRequest) -> Result<Descriptions> {
    let gone = |gone: &sent::GroupGone| Ok((GroupId::from_uuid(id(&gone.id)?), gone.revision));
    Ok(Descriptions {
        networks: all(request.networks)?,
        ports: all(request.ports)?,
        groups: all(request.groups)?,
        groups_gone: request.groups_gone.iter().map(gone).collect::<Result<_>>()?,
        routers: all(request.routers)?,
        underlay: request.underlay.map(TryInto::try_into).transpose()?,
        places: all(request.places)?,
    })
}

pub(crate) fn all<M, T: TryFrom<M, Error = Unreadable>>(messages: Vec<M>) -> Result<Vec<T>> {
    Ok(messages.into_iter().map(T::try_from).collect::<std::result::Result<_, _>>()?)
}
