//! Console tickets: issued to callers that may change a server, and redeemed once by their bearer.

use auth::Caller;
use bytes::Bytes;
use store::Record;
use telemetry::Cx;
use world::Wall;

use super::Servers;
use super::access::{self, visible};
use super::error::AcceptError;
use crate::ticket::{ConsoleTicket, ConsoleType, TICKET_LIFETIME, digest};

/// Maximum expired tickets deleted when a new one is issued.
const SWEEP_MAX: usize = 16;
/// The tickets that are examined for that. They follow the new one in the table, so they are a random sample.
const SAMPLE_MAX: usize = 64;

impl Servers {
    /// Issues a ticket for a server's console. Returns its secret, which only the caller receives. `requester`
    /// is the reference to the caller's token.
    pub async fn console_ticket(
        &self,
        cx: &Cx,
        caller: &Caller,
        requester: Bytes,
        id: &str,
        console_type: ConsoleType,
    ) -> Result<String, AcceptError> {
        let secret = hex::encode(cx.world().random::<32>());
        let now = cx.world().time().latest();
        let issued = self.decide(cx, |reader, txn| {
            let (server, _) = visible(reader, caller, id)?;
            access::permit(caller, &server)?;
            if server.node.is_none() {
                return Err(AcceptError::Conflict(format!("Instance {id} is not ready")));
            }
            let new = ConsoleTicket::key_of(&digest(&secret));
            let sides = [ConsoleTicket::all().after(&new), ConsoleTicket::all().between(None, Some(&new))];
            let sample = sides.into_iter().flat_map(|side| reader.range(side)).take(SAMPLE_MAX);
            let old = sample.filter_map(|(_, entry)| ConsoleTicket::decode_entry(entry).ok());
            // This does not wait for a confirmed time: a ticket is easily replaced, and a refused one must not return.
            for (old, revision) in old.filter(|(old, _)| !old.is_valid_at(now)).take(SWEEP_MAX) {
                txn.remove(old.key(), revision);
            }
            let ticket = ConsoleTicket {
                digest: digest(&secret),
                server: server.id,
                console_type,
                expires: now + TICKET_LIFETIME,
                requester: requester.clone(),
                project: server.project.to_string(),
            };
            txn.create(ticket.key(), ticket.encode());
            Ok(())
        });
        issued.await?;
        Ok(secret)
    }

    /// The console type of a ticket, without consuming it. `None` if it is invalid or expired.
    pub async fn ticket_console_type(&self, secret: &str, now: Wall) -> Result<Option<ConsoleType>, AcceptError> {
        let digest = digest(secret);
        let found = self.view().read(|reader| reader.get::<ConsoleTicket>(&digest)).await??;
        Ok(found.filter(|(ticket, _)| ticket.is_valid_at(now)).map(|(ticket, _)| ticket.console_type))
    }

    /// Consumes a ticket. `None` if it is invalid or expired.
    pub async fn use_console_ticket(&self, secret: &str, now: Wall) -> Result<Option<ConsoleTicket>, AcceptError> {
        let digest = digest(secret);
        let used = self.view.decide(|reader, txn| {
            let found = reader.get::<ConsoleTicket>(&digest)?.filter(|(ticket, _)| ticket.is_valid_at(now));
            Ok::<_, AcceptError>(found.map(|(ticket, revision)| {
                txn.remove(ticket.key(), revision);
                ticket
            }))
        });
        Ok(used.await?.value)
    }
}
