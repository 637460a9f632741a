//! Console tickets: bearer tokens for a server's console, valid once and for a few minutes.
//!
//! The cell stores only a digest, so reading the store or a backup of it grants no console access.

use std::time::Duration;

use bytes::Bytes;
use proto::agent::v1 as wire;
use proto::compute::state::v1 as stored;
use store::{About, AuditClass, AuditRank, AuditSummary, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use crate::server::ServerId;
use store::fields::{bytes, uuid};

/// How long a ticket is valid.
pub(crate) const TICKET_LIFETIME: Duration = Duration::from_secs(600);
/// How far the issuer's clock may be ahead.
const CLOCK_SKEW: Duration = Duration::from_secs(600);

/// The type of a console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleType {
    /// The graphical console, with keyboard and mouse.
    Screen,
    /// The serial console.
    Serial,
}

impl ConsoleType {
    /// The RPC representation.
    pub fn to_wire(self) -> wire::ConsoleKind {
        match self {
            ConsoleType::Screen => wire::ConsoleKind::Screen,
            ConsoleType::Serial => wire::ConsoleKind::Serial,
        }
    }
}

/// A single-use permission to open a server's console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleTicket {
    /// The digest of its secret.
    pub digest: String,
    /// The server.
    pub server: ServerId,
    /// The type of console.
    pub console_type: ConsoleType,
    /// When it expires.
    pub expires: Wall,
    /// The token that requested it, without its signature. Empty in a ticket of the previous release.
    pub requester: Bytes,
    /// The server's project. Empty in a ticket of the previous release.
    pub project: String,
}

impl ConsoleTicket {
    /// Whether it has neither expired, nor was issued by a clock that was ahead.
    pub(crate) fn is_valid_at(&self, now: Wall) -> bool {
        now.is_before(self.expires) && self.expires.is_before(now + TICKET_LIFETIME + CLOCK_SKEW)
    }
}

/// The stored digest of a secret.
pub(crate) fn digest(secret: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, secret.as_bytes()))
}

impl Record for ConsoleTicket {
    const TABLE: &'static str = "srv/console/";
    const ABOUT: About<ConsoleTicket> = About::<Self>::new(
        "console ticket",
        WrittenBy::Both,
        RecordLimit::Expiring { setting: "limits.console_tickets", owner: OwnerField::project(&[6]) },
    )
    .with_redaction(Redaction::Withheld)
    .with_audit_class(AuditClass::Expiring)
    .audited(AuditRank(370), |stored| {
        // The key contains the digest of a secret, so it must not become the id.
        let name = if stored.serial { "serial" } else { "vnc" };
        AuditSummary::named(name.to_owned()).with_id(String::new()).and(audit::SERVERS, audit::uuid(&stored.server))
    });
    type Stored = stored::ConsoleTicket;
    type Id = str;

    fn id(&self) -> String {
        self.digest.clone()
    }

    fn to_stored(&self) -> stored::ConsoleTicket {
        stored::ConsoleTicket {
            digest: self.digest.clone(),
            server: bytes(self.server.as_uuid()),
            serial: self.console_type == ConsoleType::Serial,
            expires_us: self.expires.as_micros(),
            requester: self.requester.clone(),
            project: self.project.clone(),
        }
    }

    fn from_stored(stored: stored::ConsoleTicket) -> Result<ConsoleTicket, String> {
        Ok(ConsoleTicket {
            digest: stored.digest,
            server: ServerId::from_uuid(uuid(&stored.server)?),
            console_type: if stored.serial { ConsoleType::Serial } else { ConsoleType::Screen },
            expires: Wall::from_micros(stored.expires_us),
            requester: stored.requester,
            project: stored.project,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_from_the_future_is_invalid() {
        let minute = |minute: u64| Wall::default() + Duration::from_secs(60 * minute);
        let ticket = ConsoleTicket {
            digest: String::new(),
            server: ServerId::from_uuid(world::ids::uuid::Uuid::from_u128(1)),
            console_type: ConsoleType::Serial,
            expires: minute(1000) + TICKET_LIFETIME,
            requester: Bytes::new(),
            project: String::new(),
        };
        assert_eq!([0, 998, 1009, 1010].map(|now| ticket.is_valid_at(minute(now))), [false, true, true, false]);
    }
}
