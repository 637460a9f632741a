//! Corrects the host of servers and volumes that migrated after the backup from which the cell was restored.
//!
//! The commit that changes a server's host comes last. After a crash before it, the next comparison finds the same difference.

use std::collections::BTreeMap;

use coordinator::ROOM;
use coordinator::record::busy_key;
use ids::uuid::Uuid;
use placement::{Claim, Node};
use proto::agent::v1::{GuestState, StockedGuest};
use store::{Reader, Record, Revision, Txn};
use volumes::{Attachment, Borrowed, Volume, attachment};

use super::{Deferred, Reconciler, require_idle};
use crate::content::NOT_ON_HOST;
use crate::migration::{BY_REMAINS, Migration};
use crate::room;
use crate::server::{Server, VmState};

/// The operations of a commit beside those for ports.
const AROUND_PORTS: usize = 4;

/// The servers and volumes that a node has, and whose records name one other node.
#[derive(Default)]
struct Misplaced {
    servers: Vec<(Server, Revision)>,
    volumes: Vec<(Volume, Revision)>,
}

impl Reconciler {
    /// Moves the records of the servers and volumes on `node` to it, if their recorded host lacks them.
    pub(super) async fn follow(&self, node: &str) -> Result<(), Deferred> {
        let first = self.inventory(node).await?;
        let (guests, volumes): (Vec<_>, Vec<_>) =
            (first.guests.into_keys().collect(), first.volumes.into_iter().collect());
        let (found, is_pending) =
            self.view.read_skipping_unreadable(|reader| misplaced(reader, node, &guests, &volumes)).await?;
        let mut result = if is_pending { Err(Deferred("a migration has not ended".into())) } else { Ok(()) };
        for (recorded, misplaced) in found {
            result = result.and(self.follow_from(&recorded, node, misplaced).await);
        }
        let is_here =
            |server: Option<(Server, Revision)>| server.is_some_and(|(it, _)| it.node.as_deref() == Some(node));
        let unknown = self.attendance.unknown_guests(node).into_iter().map(|it| it.guest);
        let known: Vec<String> =
            unknown.filter(|id| self.view.peek(|reader| reader.get(id).is_ok_and(is_here))).collect();
        self.attendance.recognize(node, |guest| known.iter().any(|id| id == guest));
        result
    }

    async fn follow_from(&self, recorded: &str, node: &str, misplaced: Misplaced) -> Result<(), Deferred> {
        let (there, here) = (self.inventory(recorded).await?, self.inventory(node).await?);
        let mut result = Ok(());
        for (volume, revision) in misplaced.volumes {
            if here.volumes.contains(volume.id.as_uuid()) && !there.volumes.contains(volume.id.as_uuid()) {
                let found = Volume { fault: volume.fault.clone().filter(|fault| fault != NOT_ON_HOST), ..volume };
                let commit = self.commit(|reader, txn| {
                    require_idle(reader, (&found, revision), txn)?;
                    Ok(room::relocate(reader, (found.clone(), revision), &record_of(reader, node)?, txn)?)
                });
                result = result.and(commit.await);
            }
        }
        for (server, revision) in misplaced.servers {
            let id = server.id.as_uuid();
            if let Some(guest) = here.guests.get(id).filter(|_| !there.guests.contains_key(id)) {
                result = result.and(self.follow_server((&server, revision), node, guest).await);
            }
        }
        result
    }

    async fn follow_server(
        &self,
        (server, revision): (&Server, Revision),
        node: &str,
        guest: &StockedGuest,
    ) -> Result<(), Deferred> {
        let busy = busy_key(&server.id.to_string());
        loop {
            let part = self.view.decide(|reader, txn| {
                let is_unchanged = reader.entry(&server.key()).is_some_and(|entry| entry.modified == revision);
                if !is_unchanged || reader.entry(&busy).is_some() {
                    return Err(Deferred(format!("server {} is busy", server.id)));
                }
                let (node, now) = (record_of(reader, node)?, self.ring.world().wall());
                let host = (Some(node.name.as_str()), node.zone.as_str());
                let mut part = networks::bind_ports(reader, server.id.guest(), host, (ROOM - AROUND_PORTS, now))?;
                if part.operations() == 0 {
                    next_attachment(reader, server, &node, &mut part)?;
                }
                let is_last = part.operations() == 0;
                txn.merge(part).absent(busy.clone());
                if is_last {
                    relocate_claim(reader, server, &node, txn)?;
                    let found = Server { node: Some(node.name), updated: now, ..as_found(server, guest) };
                    txn.replace(server.key(), revision, found.encode());
                } else {
                    txn.unchanged(server.key(), revision);
                }
                Ok(is_last)
            });
            if part.await?.value {
                tracing::warn!(server = %server.id, node, "the record follows a server that migrated after the backup");
                return Ok(());
            }
        }
    }
}

/// By the node on record. Also returns whether one was omitted because of a migration that has not ended or been cleaned up.
fn misplaced(
    reader: &Reader<'_>,
    node: &str,
    guests: &[Uuid],
    volumes: &[Uuid],
) -> (BTreeMap<String, Misplaced>, bool) {
    let known: Vec<Migration> = reader.by::<Migration>(BY_REMAINS, node).flatten().map(|(it, _)| it).collect();
    let (mut found, mut is_pending) = (BTreeMap::<String, Misplaced>::new(), false);
    for (server, revision) in guests.iter().filter_map(|id| reader.get::<Server>(id).ok().flatten()) {
        let Some(recorded) = server.node.clone().filter(|recorded| recorded != node) else { continue };
        if matches!(Migration::open(reader, server.id), Ok(None)) && known.iter().all(|it| it.server != server.id) {
            found.entry(recorded).or_default().servers.push((server, revision));
        } else {
            is_pending = true;
        }
    }
    for (volume, revision) in volumes.iter().filter_map(|id| reader.get::<Volume>(id).ok().flatten()) {
        let Some(recorded) = volume.host().filter(|recorded| *recorded != node).map(str::to_owned) else { continue };
        if known.iter().filter_map(|it| it.remains.as_ref()).any(|it| it.volumes.contains(&volume.id)) {
            is_pending = true;
        } else {
            found.entry(recorded).or_default().volumes.push((volume, revision));
        }
    }
    (found, is_pending)
}

fn record_of(reader: &Reader<'_>, node: &str) -> Result<Node, Deferred> {
    Ok(reader.get::<Node>(&node)?.ok_or_else(|| Deferred(format!("node {node} has no record")))?.0)
}

/// Corrects the first attachment of `server` that does not match its new host.
fn next_attachment(reader: &Reader<'_>, server: &Server, node: &Node, txn: &mut Txn) -> Result<(), Deferred> {
    for found in reader.by::<Attachment>(attachment::BY_SERVER, &server.id.to_string()) {
        let (attachment, revision) = found?;
        let Some((volume, seen)) = reader.get::<Volume>(&attachment.volume)? else { continue };
        let is_here = volume.node.as_ref() == Some(&node.name);
        if volume.pool.is_some() && !is_here {
            txn.replace(volume.key(), seen, Volume { node: Some(node.name.clone()), ..volume }.encode());
            break;
        }
        let loan = attachment.loan.clone().filter(|_| !is_here).map(|it| Borrowed { by: node.name.clone(), ..it });
        if loan != attachment.loan {
            txn.replace(attachment.key(), revision, Attachment { loan, ..attachment }.encode());
            break;
        }
    }
    Ok(())
}

fn relocate_claim(reader: &Reader<'_>, server: &Server, node: &Node, txn: &mut Txn) -> Result<(), Deferred> {
    let (claim, _) =
        reader.get::<Claim>(&server.id.consumer())?.ok_or_else(|| Deferred("the server has no claim".into()))?;
    let takes = placement::claim::divide(reader, node.provider, &claim.total())?;
    Ok(placement::claim::relocate(reader, &Claim { takes, ..claim }, txn)?)
}

/// The server with the power state of its guest. Run numbers count for each node.
fn as_found(server: &Server, guest: &StockedGuest) -> Server {
    let state = match guest.state() {
        GuestState::Running => VmState::Active,
        GuestState::Paused => VmState::Paused,
        GuestState::Stopped | GuestState::Absent | GuestState::Unspecified => VmState::Stopped,
    };
    Server { state, run: guest.run, is_off: false, fault: None, ..server.clone() }
}
