//! Conversions between wire messages and domain types, except for commands, which `agent_core` decodes.

use std::sync::Arc;

use agent_core::{Descriptions, GuestStatus, PowerState, RemoteUpdate, StatusReport};
use bytes::Bytes;
use driver::{ConsoleType, DriverError, FoundGuest, GroupId, GuestId, GuestSpec, Inventory, ObservedState, VolumeId};
use node_spec::message::{Result, all, bytes, decode_error, id};
use node_spec::{GroupChange, GroupState, LocationUpdate, VersionedState};
use prost::Message;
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
        is_running: false,
    }
}

pub(crate) fn report(status: &StatusReport, machine: String) -> sent::GuestReport {
    sent::GuestReport {
        guest: bytes(status.guest.as_uuid()),
        state: state(status.power_state).into(),
        run: status.run.0,
        cause: status.cause.to_string(),
        end_cause: status.cause.cause(),
        stalled: status.stalled.to_string(),
        stall_cause: status.stalled.cause(),
        watchdog_reset: status.watchdog_reset.as_ref().map(bytes).unwrap_or_default(),
        known: status.known,
        machine,
        name: status.name.clone(),
    }
}

pub(crate) fn part(part: driver::Part) -> NodePart {
    NodePart { name: part.name, resources: part.resources, traits: part.traits.into_iter().collect() }
}

pub(crate) fn inventory(
    inventory: Inventory,
    spec_of: impl Fn(GuestId) -> Option<Arc<GuestSpec>>,
) -> sent::TakeStockResponse {
    let guest = |found: &FoundGuest| {
        let (state, run) = match found.observed {
            ObservedState::Running(run) => (sent::GuestState::Running, run.0),
            ObservedState::Paused(run) => (sent::GuestState::Paused, run.0),
            ObservedState::Stopped => (sent::GuestState::Stopped, 0),
        };
        let spec = spec_of(found.guest);
        let parts = spec.iter().flat_map(|spec| spec.assignment.parts.clone()).map(Into::into).collect();
        let rescue = spec.as_ref().and_then(|spec| spec.rescue.as_ref()).map(Into::into);
        let has_unwritten_volumes = spec.is_some_and(|spec| spec.volumes.iter().any(|volume| volume.fresh));
        sent::InventoryGuest {
            guest: bytes(found.guest.as_uuid()),
            state: state.into(),
            run,
            parts,
            has_unwritten_volumes,
            rescue,
            is_suspended: inventory.suspended.contains(&found.guest),
        }
    };
    sent::TakeStockResponse {
        guests: inventory.guests.iter().map(guest).collect(),
        disks: inventory.disks.iter().map(|guest| bytes(guest.as_uuid())).collect(),
        has_taps: inventory.taps.is_some(),
        taps: inventory.taps.unwrap_or_default().iter().map(|port| bytes(port.as_uuid())).collect(),
        networks: inventory.networks.iter().map(|network| bytes(network.as_uuid())).collect(),
        volumes: inventory.volumes.iter().map(|volume| bytes(volume.as_uuid())).collect(),
        pools: Vec::new(),
        retained: inventory.retained.iter().map(|guest| bytes(guest.as_uuid())).collect(),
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

/// The decoded updates that many nodes share.
#[derive(Default)]
pub(crate) struct SharedUpdates {
    pub(crate) locations: Vec<LocationUpdate>,
    /// The same locations, still encoded.
    pub(crate) encoded_locations: Vec<Bytes>,
    groups: Vec<VersionedState<GroupState>>,
    group_changes: Vec<GroupChange>,
}

/// Decodes shared updates for `node`.
pub(crate) fn shared_updates(node: &str, updates: Vec<Bytes>) -> Result<SharedUpdates> {
    let mut decoded = SharedUpdates::default();
    for encoded in updates {
        let update = sent::SharedUpdate::decode(encoded.clone()).map_err(|error| decode_error(error.to_string()))?;
        match update.subject.ok_or_else(|| decode_error("a kind of update unknown to this release"))? {
            sent::shared_update::Subject::Locations(locations) => {
                decoded.locations.push(LocationUpdate::decode(locations, node)?);
                decoded.encoded_locations.push(encoded);
            }
            sent::shared_update::Subject::Members(members) => {
                let change = GroupChange::try_from(members)?;
                match change.as_complete() {
                    Some(group) => decoded.groups.push(group),
                    None => decoded.group_changes.push(change),
                }
            }
        }
    }
    Ok(decoded)
}

pub(crate) fn descriptions(request: sent::ApplyNetworksRequest, shared: SharedUpdates) -> Result<Descriptions> {
    let gone = |gone: &sent::GroupGone| Ok((GroupId::from_uuid(id(&gone.id)?), gone.revision));
    let has_peer_list = request.underlay.as_ref().is_some_and(|underlay| !underlay.has_network_peers);
    if has_peer_list || !request.locations.is_empty() || !request.groups.is_empty() {
        return Err(decode_error("network state of format 2"));
    }
    let SharedUpdates { locations, groups, group_changes, .. } = shared;
    Ok(Descriptions {
        networks: all(request.networks)?,
        ports: all(request.ports)?,
        port_summaries: all(request.port_summaries)?,
        group_summaries: all(request.group_summaries)?,
        groups,
        group_changes,
        groups_gone: request.groups_gone.iter().map(gone).collect::<Result<_>>()?,
        routers: all(request.routers)?,
        remote: RemoteUpdate { underlay: request.underlay.map(TryInto::try_into).transpose()?, locations },
    })
}
