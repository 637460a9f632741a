//! Reservations: capacity reserved for future servers.

use auth::ProjectId;
use bytes::Bytes;
use placement::ConsumerId;
use proto::compute::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use store::fields::{bytes, parsed, uuid};

world::uuid_id! {
    /// A reservation.
    pub struct ReservationId;
}

/// The consumer type of a slot in the placement API.
pub const CONSUMER: &str = "RESERVATION";

/// The state of a reservation. Only one whose slots exceed a transaction is ever incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationState {
    /// Only some of its slots are claimed so far.
    Claiming,
    /// Servers may use it.
    Complete,
    /// Some of its slots are released, and the others follow.
    Releasing,
}

impl ReservationState {
    /// Its name in text and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            ReservationState::Claiming => "claiming",
            ReservationState::Complete => "complete",
            ReservationState::Releasing => "releasing",
        }
    }
}

/// Capacity reserved for future servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// Its id.
    pub id: ReservationId,
    /// The project whose servers may use it.
    pub project: ProjectId,
    /// A human-readable name.
    pub name: String,
    /// The id of the flavor that it was created for.
    pub flavor: String,
    /// Its state.
    pub state: ReservationState,
    /// When coordinators release its slots: its expiry, or the timeout of the next batch while it is incomplete.
    pub expires: Wall,
    /// When it was created.
    pub created: Wall,
    /// One slot for each server that has not been created yet.
    pub slots: Vec<ConsumerId>,
}

impl Record for Reservation {
    const TABLE: &'static str = "srv/reservation/";
    const ABOUT: About<Reservation> = About::<Self>::new("reservation", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(440), |stored| AuditSummary::of(stored.name, stored.project));
    type Stored = stored::Reservation;
    type Id = ReservationId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Reservation {
        let state = match self.state {
            ReservationState::Claiming => stored::ReservationState::Claiming,
            ReservationState::Complete => stored::ReservationState::Unspecified,
            ReservationState::Releasing => stored::ReservationState::Releasing,
        };
        stored::Reservation {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            name: self.name.clone(),
            flavor: self.flavor.clone(),
            state: state.into(),
            expires_us: self.expires.as_micros(),
            created_us: self.created.as_micros(),
            slots: self.slots.iter().map(|slot| bytes(slot.as_uuid())).collect(),
        }
    }

    fn from_stored(stored: stored::Reservation) -> Result<Reservation, String> {
        let slot = |bytes: &Bytes| uuid(bytes).map(ConsumerId::from_uuid);
        let state = match stored::ReservationState::try_from(stored.state) {
            Ok(stored::ReservationState::Claiming) => ReservationState::Claiming,
            Ok(stored::ReservationState::Unspecified) => ReservationState::Complete,
            Ok(stored::ReservationState::Releasing) => ReservationState::Releasing,
            Err(_) => return Err(format!("no such state: {}", stored.state)),
        };
        Ok(Reservation {
            id: ReservationId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            name: stored.name,
            flavor: stored.flavor,
            state,
            expires: Wall::from_micros(stored.expires_us),
            created: Wall::from_micros(stored.created_us),
            slots: stored.slots.iter().map(slot).collect::<Result<_, _>>()?,
        })
    }
}
