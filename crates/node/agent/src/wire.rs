//! Conversions between wire messages and domain types; no other module of this crate knows both.

use std::sync::Arc;
use std::time::Duration;

use agent_core::{
    Action, Command, Descriptions, Epoch, GuestStatus, ImageId, OperationId, PowerState, StatusReport, Step,
};
use bytes::Bytes;
use driver::{
    ConsoleType, DriverError, FoundGuest, GroupId, GuestId, Inventory, NetworkId, NetworkSpec, ObservedState, PortId,
    PortState, VolumeId, VolumeLocation,
};
use node_spec::volume::pool;
use node_spec::{DecodeError, Versioned};
use proto::agent::v1 as sent;
use proto::coordinator::v1::NodePart;
use world::ids::uuid::Uuid;

/// A message that no coordinator of this or an adjacent release would send.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node cannot decode the message: {0}")]
pub(crate) struct BadMessage(String);

impl From<DecodeError> for BadMessage {
    fn from(error: DecodeError) -> BadMessage {
        BadMessage(error.to_string())
    }
}

type Result<T> = std::result::Result<T, BadMessage>;

fn bad(reason: impl Into<String>) -> BadMessage {
    BadMessage(reason.into())
}

pub(crate) fn id(bytes: &Bytes) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| bad(format!("an id of {} bytes", bytes.len())))
}

pub(crate) fn guest(bytes: &Bytes) -> Result<GuestId> {
    id(bytes).map(GuestId::from_uuid)
}

pub(crate) fn command(request: sent::PerformRequest) -> Result<Command> {
    let operation = request.operation.ok_or_else(|| bad("no operation is named"))?;
    let (action, (mut networks, mut ports)) =
        action(request.action.ok_or_else(|| bad("an action unknown to this release"))?)?;
    networks.extend(all(request.networks)?);
    ports.extend(all(request.ports)?);
    Ok(Command {
        operation: OperationId::from_uuid(id(&operation.operation)?),
        epoch: Epoch(operation.epoch),
        step: Step(operation.step),
        floor: operation.floor,
        created: operation.created,
        guest: GuestId::from_uuid(id(&request.guest)?),
        action,
        networks,
        ports,
    })
}

/// The networks and ports in a command.
type NetworksAndPorts = (Vec<Versioned<NetworkSpec>>, Vec<Versioned<PortState>>);

fn action(action: sent::perform_request::Action) -> Result<(Action, NetworksAndPorts)> {
    use sent::perform_request::Action as From;
    let grace = |grace_ms: u32| (grace_ms > 0).then(|| Duration::from_millis(grace_ms.into()));
    let action = match action {
        From::Build(build) => {
            let spec = build.spec.ok_or_else(|| bad("a guest without a description"))?.try_into()?;
            let networks_and_ports = (all(build.networks)?, all(build.ports)?);
            return Ok((Action::Build(Arc::new(spec)), networks_and_ports));
        }
        From::Destroy(destroy) => {
            let networks = destroy.networks.iter().map(|network| Ok(NetworkId::from_uuid(id(network)?)));
            let volumes = destroy.volumes.iter().map(volume).collect::<Result<_>>()?;
            Action::Destroy { networks: networks.collect::<Result<_>>()?, volumes }
        }
        From::Start(sent::Start {}) => Action::Start,
        From::Stop(stop) => Action::Stop(grace(stop.grace_ms)),
        From::Reboot(reboot) => Action::Reboot(if reboot.hard { None } else { grace(reboot.grace_ms) }),
        From::Pause(sent::Pause {}) => Action::Pause,
        From::Unpause(sent::Unpause {}) => Action::Unpause,
        From::Snapshot(snapshot) => Action::Snapshot(ImageId::from_uuid(id(&snapshot.image)?)),
        From::Attach(attach) => {
            let volume = attach.volume.ok_or_else(|| bad("a volume without a description"))?;
            Action::Attach(Arc::new(volume.try_into()?))
        }
        From::Detach(detach) => {
            let (grace, attachment_epoch) = (grace(detach.grace_ms), detach.attachment_epoch);
            Action::Detach { volume: volume(&detach.volume)?, grace, erase: detach.erase, attachment_epoch }
        }
        From::Grow(grow) => Action::Grow { volume: data(&grow.volume, grow.pool)?, gib: grow.gib },
        From::Erase(erase) => Action::Erase { pool: pool(erase.pool) },
        From::Copy(copy) => {
            let to = copy.volume.ok_or_else(|| bad("a copy without a description"))?;
            let to = Arc::new(driver::Volume::try_from(to)?);
            Action::Copy { from: to.copied_from(volume(&copy.from)?, copy.from_pool), to }
        }
        From::Upload(upload) => Action::Upload {
            format: upload.format().try_into()?,
            volume: data(&upload.volume, upload.pool)?,
            image: ImageId::from_uuid(id(&upload.image)?),
            unallocated: upload.unallocated.map(TryInto::try_into).transpose()?.map(Arc::new),
        },
        From::Export(export) => Action::Export(export.into()),
        From::Reconfigure(reconfigure) => Action::Reconfigure(Arc::new(reconfigure.try_into()?)),
        From::Suspend(sent::Suspend {}) => Action::Suspend,
        From::Migration(step) => Action::Migrate(step.try_into()?),
        From::Plug(plug) => {
            let nic = plug.nic.ok_or_else(|| bad("a NIC without a description"))?.try_into()?;
            return Ok((Action::Plug(Arc::new(nic)), (all(plug.networks)?, all(plug.ports)?)));
        }
        From::Unplug(unplug) => Action::Unplug {
            port: PortId::from_uuid(id(&unplug.port)?),
            network: NetworkId::from_uuid(id(&unplug.network)?),
            grace: grace(unplug.grace_ms),
        },
    };
    Ok((action, NetworksAndPorts::default()))
}

pub(crate) fn console_type(console_type: sent::ConsoleKind) -> Result<ConsoleType> {
    match console_type {
        sent::ConsoleKind::Screen => Ok(ConsoleType::Screen),
        sent::ConsoleKind::Serial => Ok(ConsoleType::Serial),
        sent::ConsoleKind::Unspecified => Err(bad("a console type unknown to this release")),
    }
}

fn volume(bytes: &Bytes) -> Result<VolumeId> {
    Ok(VolumeId::from_uuid(id(bytes)?))
}

fn data(bytes: &Bytes, named: String) -> Result<VolumeLocation> {
    Ok(VolumeLocation { volume: volume(bytes)?, pool: pool(named) })
}

pub(crate) fn reached(reached: GuestStatus) -> sent::PerformResponse {
    sent::PerformResponse {
        state: state(reached.power_state).into(),
        run: reached.run.0,
        port: 0,
        migration_ports: None,
    }
}

pub(crate) fn report(status: &StatusReport) -> sent::GuestReport {
    sent::GuestReport {
        guest: Bytes::copy_from_slice(status.guest.as_uuid().as_bytes()),
        state: state(status.power_state).into(),
        run: status.run.0,
        cause: status.cause.clone(),
        stalled: status.stalled.clone(),
        known: status.known,
        name: status.name.clone(),
    }
}

pub(crate) fn part(part: driver::Part) -> NodePart {
    NodePart { name: part.name, resources: part.resources, traits: part.traits.into_iter().collect() }
}

pub(crate) fn inventory(inventory: Inventory) -> sent::TakeStockResponse {
    let bytes = |id: &Uuid| Bytes::copy_from_slice(id.as_bytes());
    let guest = |found: &FoundGuest| {
        let (state, run) = match found.observed {
            ObservedState::Running(run) => (sent::GuestState::Running, run.0),
            ObservedState::Paused(run) => (sent::GuestState::Paused, run.0),
            ObservedState::Stopped => (sent::GuestState::Stopped, 0),
        };
        sent::InventoryGuest { guest: bytes(found.guest.as_uuid()), state: state.into(), run }
    };
    sent::TakeStockResponse {
        guests: inventory.guests.iter().map(guest).collect(),
        disks: inventory.disks.iter().map(|guest| bytes(guest.as_uuid())).collect(),
        has_taps: inventory.taps.is_some(),
        taps: inventory.taps.unwrap_or_default().iter().map(|port| bytes(port.as_uuid())).collect(),
        networks: inventory.networks.iter().map(|network| bytes(network.as_uuid())).collect(),
        volumes: inventory.volumes.iter().map(|volume| bytes(volume.as_uuid())).collect(),
        pools: Vec::new(),
    }
}

pub(crate) fn pool_inventory(
    name: String,
    found: std::result::Result<Vec<VolumeId>, DriverError>,
) -> sent::InventoryPool {
    let error = found.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let volumes = found.iter().flatten().map(|volume| Bytes::copy_from_slice(volume.as_uuid().as_bytes()));
    sent::InventoryPool { name, volumes: volumes.collect(), error }
}

fn state(power_state: PowerState) -> sent::GuestState {
    match power_state {
        PowerState::Absent => sent::GuestState::Absent,
        PowerState::Stopped => sent::GuestState::Stopped,
        PowerState::Running => sent::GuestState::Running,
        PowerState::Paused => sent::GuestState::Paused,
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
        locations: all(request.locations)?,
    })
}

pub(crate) fn all<M, T: TryFrom<M, Error = DecodeError>>(messages: Vec<M>) -> Result<Vec<T>> {
    Ok(messages.into_iter().map(T::try_from).collect::<std::result::Result<_, _>>()?)
}
