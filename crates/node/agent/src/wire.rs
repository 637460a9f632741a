//! Conversions between wire messages and domain types, except for commands, which `agent_core` decodes.

use agent_core::{Descriptions, GuestStatus, PowerState, StatusReport};
use driver::{ConsoleType, DriverError, FoundGuest, GroupId, GuestId, Inventory, ObservedState, VolumeId};
use node_spec::message::{Result, all, bytes, decode_error, id};
use proto::agent::v1 as sent;
use proto::coordinator::v1::NodePart;

pub(crate) fn guest(guest: &[u8]) -> Result<GuestId> {
    id(guest).map(GuestId::from_uuid)
}

pub(crate) fn console_type(console_type: sent::ConsoleKind) -> Result<ConsoleType> {
    match console_type {
        sent::ConsoleKind::Screen => Ok(ConsoleType::Screen),
        sent::ConsoleKind::Serial => Ok(ConsoleType::Serial),
        sent::ConsoleKind::Unspecified => Err(decode_error("a console type unknown to this release")),
    }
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
        guest: bytes(status.guest.as_uuid()),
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

pub(crate) fn pool_inventory(name: String, found: Result<Vec<VolumeId>, DriverError>) -> sent::InventoryPool {
    let error = found.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let volumes = found.iter().flatten().map(|volume| bytes(volume.as_uuid()));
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
