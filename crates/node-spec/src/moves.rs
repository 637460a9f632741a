//! A guest that moves from one node to another, and which of them may run it.
//!
//! A guest has a *seat*: the revision at which the cell decided that it runs where it does. The destination receives it held. The source
//! sends it, and then writes to its log that it has left: from then on the source never runs it, unless it is told that the destination
//! never will. The destination runs it only after that.

use proto::agent::v1 as message;

use crate::message::{Result, Unreadable, bytes, id, small, unreadable};
use crate::network::NetworkId;
use crate::volume::VolumeId;

/// Where a guest is in a move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stand {
    /// It is this node's.
    #[default]
    Here,
    /// It is being received, and may not run.
    Arriving(Box<Arrival>),
    /// It was sent, and may not run.
    Left(Box<Departure>),
}

/// How a guest stands while it moves, and afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// It does not run, and moves without its memory.
    Off,
    /// It runs.
    Running,
    /// It is held.
    Paused,
}

/// A guest that comes from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The key that the source knows, hexadecimal; empty: nothing comes, and its disk begins anew.
    pub key: String,
    /// How it is to stand.
    pub power: Power,
    /// Its hardware, as the driver of the source has described it.
    pub hardware: String,
    /// The volumes whose data comes with it.
    pub volumes: Vec<VolumeId>,
}

/// The ports at which a destination receives a guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reception {
    /// For its disks.
    pub disks: u16,
    /// For its memory.
    pub memory: u16,
}

/// A guest that goes to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// Its seat there.
    pub seat: u64,
    /// The key that the destination knows, hexadecimal.
    pub key: String,
    /// How it stands.
    pub power: Power,
    /// The destination.
    pub node: String,
    /// Where the agent of that answers, as address:port.
    pub endpoint: String,
    /// Its address alone.
    pub host: String,
    /// Where it receives the guest.
    pub reception: Reception,
    /// The volumes whose data goes with it.
    pub volumes: Vec<VolumeId>,
    /// Whether its disk is sent with the image under it.
    pub is_whole: bool,
    /// Whether what was kept of the disk before it grew is sent in its place.
    pub is_earlier: bool,
}

/// A step of a move. The first is a build of the guest as arriving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Move {
    /// At the source: send it. When this is done, it has left.
    Send(Box<Departure>),
    /// At the destination: it is this node's. Refused only if it can never be.
    Take {
        /// The seat that the move is for.
        seat: u64,
        /// How it is to stand.
        power: Power,
    },
    /// At the source: it stays, since the destination will never take it.
    Keep {
        /// The seat that the move was for.
        seat: u64,
        /// How it is to stand.
        power: Power,
    },
    /// Remove a copy that has no seat, and no other.
    Clear {
        /// Only a copy whose seat is lower than this.
        below: u64,
        /// Only one that has arrived and was not taken.
        only_arriving: bool,
        /// Networks that go too if no other guest is on them.
        networks: Vec<NetworkId>,
        /// Volumes whose data goes with it.
        volumes: Vec<VolumeId>,
    },
    /// Drop what was kept of its disk before that grew.
    Confirm,
}

/// What is wished of a guest that is being sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wish {
    /// It shall stay, unless it has left.
    pub abort: bool,
    /// It shall be held until all is sent.
    pub force: bool,
}

/// How far a guest is sent, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Of disks in all.
    pub disk_total: u64,
    /// Of disks that were sent.
    pub disk_sent: u64,
    /// Of memory in all.
    pub memory_total: u64,
    /// Of memory that were sent; pages that change are sent again.
    pub memory_sent: u64,
    /// Of memory that are still to be sent.
    pub memory_left: u64,
    /// For how many milliseconds the guest would be held if it were held now, or was.
    pub hold_ms: u64,
}

fn volumes(ids: &[bytes::Bytes]) -> Result<Vec<VolumeId>> {
    ids.iter().map(|volume| Ok(VolumeId::from_uuid(id(volume)?))).collect()
}

fn of_volumes(volumes: &[VolumeId]) -> Vec<bytes::Bytes> {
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

impl From<&Stand> for Option<message::guest_spec::Stand> {
    fn from(stand: &Stand) -> Option<message::guest_spec::Stand> {
        match stand {
            Stand::Here => None,
            Stand::Arriving(arrival) => Some(message::guest_spec::Stand::Arriving(message::Arrival {
                key: arrival.key.clone(),
                power: message::Power::from(arrival.power).into(),
                hardware: arrival.hardware.clone(),
                volumes: of_volumes(&arrival.volumes),
            })),
            Stand::Left(departure) => Some(message::guest_spec::Stand::Left((&**departure).into())),
        }
    }
}

impl TryFrom<message::guest_spec::Stand> for Stand {
    type Error = Unreadable;
    fn try_from(stand: message::guest_spec::Stand) -> Result<Stand> {
        Ok(match stand {
            message::guest_spec::Stand::Arriving(arrival) => Stand::Arriving(Box::new(Arrival {
                power: arrival.power().into(),
                volumes: volumes(&arrival.volumes)?,
                key: arrival.key,
                hardware: arrival.hardware,
            })),
            message::guest_spec::Stand::Left(departure) => Stand::Left(Box::new(departure.try_into()?)),
        })
    }
}

impl From<Reception> for message::Reception {
    fn from(reception: Reception) -> message::Reception {
        message::Reception { disks: reception.disks.into(), memory: reception.memory.into() }
    }
}

impl TryFrom<message::Reception> for Reception {
    type Error = Unreadable;
    fn try_from(reception: message::Reception) -> Result<Reception> {
        Ok(Reception { disks: small(reception.disks)?, memory: small(reception.memory)? })
    }
}

impl From<&Departure> for message::Departure {
    fn from(departure: &Departure) -> message::Departure {
        let Departure { seat, key, power, node, endpoint, host, reception, volumes, is_whole, is_earlier } =
            departure.clone();
        let (power, reception) = (message::Power::from(power).into(), Some(reception.into()));
        let volumes = of_volumes(&volumes);
        message::Departure { seat, key, power, node, endpoint, host, reception, volumes, is_whole, is_earlier }
    }
}

impl TryFrom<message::Departure> for Departure {
    type Error = Unreadable;
    fn try_from(departure: message::Departure) -> Result<Departure> {
        let (power, volumes) = (departure.power().into(), volumes(&departure.volumes)?);
        let reception = departure.reception.unwrap_or_default().try_into()?;
        let message::Departure { seat, key, node, endpoint, host, is_whole, is_earlier, .. } = departure;
        Ok(Departure { seat, key, power, node, endpoint, host, reception, volumes, is_whole, is_earlier })
    }
}

impl From<&Move> for message::Move {
    fn from(step: &Move) -> message::Move {
        use message::r#move::Step;
        let claim =
            |seat: &u64, power: &Power| message::Claim { seat: *seat, power: message::Power::from(*power).into() };
        let step = match step {
            Move::Send(departure) => Step::Send((&**departure).into()),
            Move::Take { seat, power } => Step::Take(claim(seat, power)),
            Move::Keep { seat, power } => Step::Keep(claim(seat, power)),
            Move::Clear { below, only_arriving, networks, volumes } => Step::Clear(message::Clear {
                below: *below,
                only_arriving: *only_arriving,
                networks: networks.iter().map(|network| bytes(network.as_uuid())).collect(),
                volumes: of_volumes(volumes),
            }),
            Move::Confirm => Step::Confirm(message::Confirm {}),
        };
        message::Move { step: Some(step) }
    }
}

impl TryFrom<message::Move> for Move {
    type Error = Unreadable;
    fn try_from(step: message::Move) -> Result<Move> {
        use message::r#move::Step;
        Ok(match step.step.ok_or_else(|| unreadable("a step of a move that this release does not know"))? {
            Step::Send(departure) => Move::Send(Box::new(departure.try_into()?)),
            Step::Take(claim) => Move::Take { seat: claim.seat, power: claim.power().into() },
            Step::Keep(claim) => Move::Keep { seat: claim.seat, power: claim.power().into() },
            Step::Clear(clear) => Move::Clear {
                below: clear.below,
                only_arriving: clear.only_arriving,
                networks: clear.networks.iter().map(|it| Ok(NetworkId::from_uuid(id(it)?))).collect::<Result<_>>()?,
                volumes: volumes(&clear.volumes)?,
            },
            Step::Confirm(message::Confirm {}) => Move::Confirm,
        })
    }
}

impl From<Progress> for message::SteerMoveResponse {
    fn from(progress: Progress) -> message::SteerMoveResponse {
        let Progress { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms } = progress;
        message::SteerMoveResponse { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms }
    }
}
