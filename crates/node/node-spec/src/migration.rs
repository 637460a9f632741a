//! Migration of a guest between nodes, and which node may run it.
//!
//! A guest has a placement epoch: the revision at which the cell placed it on its node. The destination receives the
//! guest paused. The source sends it and then logs that it has departed; after that the source never runs it, unless it
//! is informed that the destination never will. The destination runs it only after that log record.

use std::net::{IpAddr, Ipv6Addr};

use proto::agent::v1 as message;

use crate::ids::{GuestId, NetworkId, VolumeId};
use crate::message::{DecodeError, Result, bytes, decode_error, decode_guest, encode_guest, id, to_u16};

/// A guest's migration state on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MigrationState {
    /// It belongs to this node.
    #[default]
    Resident,
    /// It is being received, and must not run.
    Incoming(Box<IncomingMigration>),
    /// It was sent, and must not run.
    Departed(Box<OutgoingMigration>),
}

/// A guest's power state during and after a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// Stopped: it migrates without its memory.
    Off,
    /// Running.
    Running,
    /// Paused.
    Paused,
}

/// A migration as seen by the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncomingMigration {
    /// The key shared with the source, hexadecimal; empty: nothing is transferred, and the disk is rebuilt from the
    /// image.
    pub key: String,
    /// Its target power state.
    pub power: Power,
    /// Its hardware, as described by the source's driver.
    pub hardware: String,
    /// The volumes whose data is transferred with it.
    pub volumes: Vec<VolumeId>,
}

/// Where and how a destination receives a guest. The destination decides, and the source follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MigrationPorts {
    /// The port for disks.
    pub disks: u16,
    /// The port for memory.
    pub memory: u16,
    /// The number of multifd channels; 0: no multifd.
    pub channels: u16,
    /// Whether encrypted volumes of a running guest are sent as ciphertext.
    pub takes_ciphertext: bool,
    /// The destination's address in the migration network, if one is configured.
    pub address: Option<IpAddr>,
}

/// A migration as seen by the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMigration {
    /// The guest's placement epoch on the destination.
    pub placement_epoch: u64,
    /// The key shared with the destination, hexadecimal.
    pub key: String,
    /// The guest's power state.
    pub power: Power,
    /// The destination.
    pub node: String,
    /// The destination agent's endpoint, as address:port.
    pub endpoint: String,
    /// The destination's address, without the port.
    pub host: String,
    /// The ports at which the destination receives the guest.
    pub ports: MigrationPorts,
    /// The volumes whose data is transferred with the guest.
    pub volumes: Vec<VolumeId>,
    /// Whether the disk is sent together with its base image.
    pub includes_base_image: bool,
    /// Whether the retained pre-resize disk is sent instead of the current one.
    pub sends_pre_resize_disk: bool,
}

/// A step of a migration. The first step is a build of the guest as incoming.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrationStep {
    /// On the source: send the guest. On completion it has departed.
    Send(Box<OutgoingMigration>),
    /// On the destination: take ownership of the guest. Refused only if that can never succeed.
    Activate {
        /// The placement epoch of the migration.
        placement_epoch: u64,
        /// The target power state.
        power: Power,
    },
    /// On the source: keep the guest, because the destination will never activate it.
    RollBack {
        /// The placement epoch of the migration.
        placement_epoch: u64,
        /// The target power state.
        power: Power,
    },
    /// Remove a stale copy of the guest, and no other copy.
    Clear {
        /// Only a copy with a lower placement epoch than this.
        below: u64,
        /// Only an incoming copy that was not activated.
        only_incoming: bool,
        /// Networks to remove as well, unless another guest uses them.
        networks: Vec<NetworkId>,
        /// Volumes whose data is deleted with it.
        volumes: Vec<VolumeId>,
        /// Its local disks are retained as those of this other guest; `None`: they are erased.
        retain_as: Option<GuestId>,
    },
    /// Confirm a resize: delete the retained pre-resize disk.
    Confirm,
}

/// Requests to an outgoing migration in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MigrationControl {
    /// Abort, unless the guest has already departed.
    pub abort: bool,
    /// Force completion: pause the guest until everything is sent.
    pub force: bool,
}

/// The progress of an outgoing migration, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Total size of the disks.
    pub disk_total: u64,
    /// Disk data sent.
    pub disk_sent: u64,
    /// Total size of the memory.
    pub memory_total: u64,
    /// Memory sent; dirtied pages are sent again.
    pub memory_sent: u64,
    /// Memory remaining.
    pub memory_remaining: u64,
    /// Downtime in milliseconds: expected if the guest were paused at this moment, or actual.
    pub downtime_ms: u64,
}

fn volumes(ids: &[bytes::Bytes]) -> Result<Vec<VolumeId>> {
    ids.iter().map(|volume| Ok(VolumeId::from_uuid(id(volume)?))).collect()
}

fn encode_volume_ids(volumes: &[VolumeId]) -> Vec<bytes::Bytes> {
    volumes.iter().map(|volume| bytes(volume.as_uuid())).collect()
}

impl From<Power> for message::Power {
    fn from(power: Power) -> message::Power {
        match power {
            Power::Off => message::Power::Unspecified,
            Power::Running => message::Power::Running,
            Power::Paused => message::Power::Paused,
        }
    }
}

impl From<message::Power> for Power {
    fn from(power: message::Power) -> Power {
        match power {
            message::Power::Unspecified => Power::Off,
            message::Power::Running => Power::Running,
            message::Power::Paused => Power::Paused,
        }
    }
}

impl From<&MigrationState> for Option<message::guest_spec::MigrationState> {
    fn from(migration_state: &MigrationState) -> Option<message::guest_spec::MigrationState> {
        match migration_state {
            MigrationState::Resident => None,
            MigrationState::Incoming(incoming) => {
                Some(message::guest_spec::MigrationState::Incoming(message::IncomingMigration {
                    key: incoming.key.clone(),
                    power: message::Power::from(incoming.power).into(),
                    hardware: incoming.hardware.clone(),
                    volumes: encode_volume_ids(&incoming.volumes),
                }))
            }
            MigrationState::Departed(outgoing) => {
                Some(message::guest_spec::MigrationState::Departed((&**outgoing).into()))
            }
        }
    }
}

impl TryFrom<message::guest_spec::MigrationState> for MigrationState {
    type Error = DecodeError;
    fn try_from(migration_state: message::guest_spec::MigrationState) -> Result<MigrationState> {
        Ok(match migration_state {
            message::guest_spec::MigrationState::Incoming(incoming) => {
                MigrationState::Incoming(Box::new(IncomingMigration {
                    power: incoming.power().into(),
                    volumes: volumes(&incoming.volumes)?,
                    key: incoming.key,
                    hardware: incoming.hardware,
                }))
            }
            message::guest_spec::MigrationState::Departed(outgoing) => {
                MigrationState::Departed(Box::new(outgoing.try_into()?))
            }
        })
    }
}

impl From<MigrationPorts> for message::MigrationPorts {
    fn from(reception: MigrationPorts) -> message::MigrationPorts {
        let address = reception.address.map_or(0, |address| match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits(),
        });
        let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).unwrap_or(0);
        message::MigrationPorts {
            disks: reception.disks.into(),
            memory: reception.memory.into(),
            channels: reception.channels.into(),
            takes_ciphertext: reception.takes_ciphertext,
            address_high: half(address >> 64),
            address_low: half(address),
        }
    }
}

impl TryFrom<message::MigrationPorts> for MigrationPorts {
    type Error = DecodeError;
    fn try_from(reception: message::MigrationPorts) -> Result<MigrationPorts> {
        let address = (u128::from(reception.address_high) << 64) | u128::from(reception.address_low);
        Ok(MigrationPorts {
            disks: to_u16(reception.disks)?,
            memory: to_u16(reception.memory)?,
            channels: to_u16(reception.channels)?,
            takes_ciphertext: reception.takes_ciphertext,
            address: (address != 0).then(|| Ipv6Addr::from_bits(address).to_canonical()),
        })
    }
}

impl From<&OutgoingMigration> for message::OutgoingMigration {
    fn from(outgoing: &OutgoingMigration) -> message::OutgoingMigration {
        let OutgoingMigration {
            placement_epoch,
            key,
            power,
            node,
            endpoint,
            host,
            ports: reception,
            volumes,
            includes_base_image,
            sends_pre_resize_disk,
        } = outgoing.clone();
        let (power, reception) = (message::Power::from(power).into(), Some(reception.into()));
        let volumes = encode_volume_ids(&volumes);
        message::OutgoingMigration {
            placement_epoch,
            key,
            power,
            node,
            endpoint,
            host,
            ports: reception,
            volumes,
            includes_base_image,
            sends_pre_resize_disk,
        }
    }
}

impl TryFrom<message::OutgoingMigration> for OutgoingMigration {
    type Error = DecodeError;
    fn try_from(outgoing: message::OutgoingMigration) -> Result<OutgoingMigration> {
        let (power, volumes) = (outgoing.power().into(), volumes(&outgoing.volumes)?);
        let reception = outgoing.ports.unwrap_or_default().try_into()?;
        let message::OutgoingMigration {
            placement_epoch,
            key,
            node,
            endpoint,
            host,
            includes_base_image,
            sends_pre_resize_disk,
            ..
        } = outgoing;
        Ok(OutgoingMigration {
            placement_epoch,
            key,
            power,
            node,
            endpoint,
            host,
            ports: reception,
            volumes,
            includes_base_image,
            sends_pre_resize_disk,
        })
    }
}

impl From<&MigrationStep> for message::MigrationStep {
    fn from(step: &MigrationStep) -> message::MigrationStep {
        use message::migration_step::Step;
        let claim = |placement_epoch: &u64, power: &Power| message::Claim {
            placement_epoch: *placement_epoch,
            power: message::Power::from(*power).into(),
        };
        let step = match step {
            MigrationStep::Send(outgoing) => Step::Send((&**outgoing).into()),
            MigrationStep::Activate { placement_epoch, power } => Step::Activate(claim(placement_epoch, power)),
            MigrationStep::RollBack { placement_epoch, power } => Step::RollBack(claim(placement_epoch, power)),
            MigrationStep::Clear { below, only_incoming, networks, volumes, retain_as } => {
                Step::Clear(message::Clear {
                    below: *below,
                    only_incoming: *only_incoming,
                    networks: networks.iter().map(|network| bytes(network.as_uuid())).collect(),
                    volumes: encode_volume_ids(volumes),
                    retain_as: encode_guest(*retain_as),
                })
            }
            MigrationStep::Confirm => Step::Confirm(message::Confirm {}),
        };
        message::MigrationStep { step: Some(step) }
    }
}

impl TryFrom<message::MigrationStep> for MigrationStep {
    type Error = DecodeError;
    fn try_from(step: message::MigrationStep) -> Result<MigrationStep> {
        use message::migration_step::Step;
        Ok(match step.step.ok_or_else(|| decode_error("a migration step unknown to this release"))? {
            Step::Send(outgoing) => MigrationStep::Send(Box::new(outgoing.try_into()?)),
            Step::Activate(claim) => {
                MigrationStep::Activate { placement_epoch: claim.placement_epoch, power: claim.power().into() }
            }
            Step::RollBack(claim) => {
                MigrationStep::RollBack { placement_epoch: claim.placement_epoch, power: claim.power().into() }
            }
            Step::Clear(clear) => MigrationStep::Clear {
                below: clear.below,
                only_incoming: clear.only_incoming,
                networks: clear.networks.iter().map(|it| Ok(NetworkId::from_uuid(id(it)?))).collect::<Result<_>>()?,
                volumes: volumes(&clear.volumes)?,
                retain_as: decode_guest(&clear.retain_as)?,
            },
            Step::Confirm(message::Confirm {}) => MigrationStep::Confirm,
        })
    }
}

impl From<Progress> for message::SteerMoveResponse {
    fn from(progress: Progress) -> message::SteerMoveResponse {
        let Progress { disk_total, disk_sent, memory_total, memory_sent, memory_remaining, downtime_ms } = progress;
        message::SteerMoveResponse { disk_total, disk_sent, memory_total, memory_sent, memory_remaining, downtime_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migration_ports_round_trip() {
        for address in [None, "10.9.0.7".parse().ok(), "fd00:1::7".parse().ok()] {
            let ports = MigrationPorts { disks: 1, memory: 2, channels: 4, takes_ciphertext: true, address };
            assert_eq!(MigrationPorts::try_from(message::MigrationPorts::from(ports)).ok(), Some(ports));
        }
    }
}
