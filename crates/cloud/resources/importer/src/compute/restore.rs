//! The items that restore servers, their attachments, server groups and key pairs through [`servers::recycle`].

mod host;
mod key_pair;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use auth::ProjectId;
use coordinator::Operation;
use coordinator::record::busy_key;
use networks::{Port, PortId};
use placement::quota;
use recycle_bin::{BinEntry, EntryId, EntryKind, EntryState, StateError};
use servers::accept::{groups, limits};
use servers::group::SERVER_GROUPS;
use servers::recycle::{self, Device, SavedAttachment, SavedServer};
use servers::restore::{AttachmentRestore, Progress, ServerRestore};
use servers::{AcceptError, GROUP_MEMBERS, Server, ServerGroup, VmState};
use store::{Reader, Record};
use telemetry::Cx;
use volumes::VolumeRecord;

use self::key_pair::KeyPairRestore;
use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Authority, Demand, Effects};
use crate::services::Services;

/// The item of a compute entry.
pub(crate) fn list_restorable(
    entry: &BinEntry,
    authority: &Authority,
) -> Result<Vec<Arc<dyn ManifestItem>>, ImportError> {
    let id = entry.id.clone();
    let item: Arc<dyn ManifestItem> = if id.kind == EntryKind::Server {
        let saved = SavedServer::decode(entry)?;
        Arc::new(ServerRestore {
            entry: id,
            saved,
            caller: authority.to_caller(),
            since: authority.since,
            adapts: authority.adapts,
        })
    } else if matches!(id.kind, EntryKind::VolumeAttachment | EntryKind::PortAttachment) {
        let saved = SavedAttachment::decode(entry)?;
        Arc::new(AttachmentRestore { entry: id, project: entry.project.clone(), saved, caller: authority.to_caller() })
    } else if id.kind == EntryKind::ServerGroup {
        Arc::new(GroupRestore { entry: id, group: entry.saved()? })
    } else if id.kind == EntryKind::KeyPair {
        Arc::new(KeyPairRestore { entry: id, project: entry.project.clone(), pair: entry.saved()? })
    } else {
        return Ok(Vec::new());
    };
    Ok(vec![item])
}

#[async_trait]
impl ManifestItem for ServerRestore {
    fn key(&self) -> Key {
        Key::new(ItemKind::Server, self.saved.server.id)
    }

    fn relations(&self) -> Relations {
        let mut needs = Vec::new();
        let mut optional = Vec::from_iter(self.saved.server.group.iter().map(|id| Key::new(ItemKind::ServerGroup, id)));
        // A member of its group that can return to any host must not take the only one that is possible for it.
        let leads = if self.find_host().is_some() { optional.clone() } else { Vec::new() };
        let ports = if self.adapts { &mut optional } else { &mut needs };
        ports.extend(self.saved.nics.iter().map(|nic| Key::new(ItemKind::Port, nic.port)));
        needs.extend(self.saved.boot_volume().map(|volume| Key::new(ItemKind::Volume, volume)));
        // Attachments use another phrase, so that none of them can displace a server.
        let mut claims: Vec<_> = needs.iter().map(|key| format!("use of {key}")).collect();
        // A resize may have given the name of a detached volume to a local disk. The attachment needs the server, and so yields.
        let local_disks = servers::local_disks::describe(&self.saved.server);
        claims.extend(local_disks.map(|disk| format!("device {} of {}", disk.device, self.key())));
        let mut includes = optional.clone();
        includes.extend(key_pair::find_included(&self.saved.server, &self.caller));
        Relations { needs, claims, follows: optional, leads, includes, ..Relations::default() }
    }

    fn check(&self, _: &Services, reader: &Reader<'_>, planned: &BTreeSet<Key>) -> Result<Presence, ImportError> {
        if is_staged(reader, &self.entry)? {
            return Ok(Presence::Absent);
        }
        if let Some(volume) = self.saved.boot_volume()
            && let Some(conflict) = find_missing::<VolumeRecord>(reader, planned, &Key::new(ItemKind::Volume, volume))
        {
            return Ok(conflict);
        }
        for nic in self.saved.nics.iter().filter(|_| !self.adapts) {
            if let Some(conflict) = find_missing::<Port>(reader, planned, &Key::new(ItemKind::Port, nic.port))
                && !is_lost(reader, nic.port)?
            {
                return Ok(conflict);
            }
        }
        to_presence(ServerRestore::check(self, reader).and_then(|()| host::check(reader, self)))
    }

    fn describe(&self, _: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let server = &self.saved.server;
        let mut effects = Effects::default();
        if !is_staged(reader, &self.entry)? {
            effects.host_demands = self.list_host_demands(reader)?;
            for (resource, amount) in server.charges() {
                effects.demands.push(describe_demand(reader, &server.project, resource, amount)?);
            }
            if let Some(group) = server.counting_group() {
                effects.demands.push(Demand {
                    quota: format!("{GROUP_MEMBERS} of group {group}"),
                    used: limits::used(reader, group, GROUP_MEMBERS),
                    ..describe_demand(reader, &server.project, GROUP_MEMBERS, 1)?
                });
            }
        }
        for nic in &self.saved.nics {
            if is_lost(reader, nic.port)? {
                effects.notes.push(format!("it returns without the port {}, which has left the recycle bin", nic.port));
            } else if self.is_port_taken(reader, nic.port) && !is_staged(reader, &self.entry)? {
                effects.notes.push(format!("it returns without the port {}, which is in use", nic.port));
            }
        }
        if self.adapts
            && self.caller.is_admin()
            && let Some(reasons) = host::find_mismatch(reader, self)?
        {
            effects.notes.push(format!("it returns to a node that the scheduler rejects ({reasons}), so migrate it"));
        }
        if self.choose_zone(reader)? != server.zone {
            effects.notes.push("it no longer requires its availability zone".to_owned());
        }
        if reader.get::<BinEntry>(&self.entry)?.is_some_and(|(entry, _)| entry.is_replaced()) {
            effects.notes.push("it is a separate server with the replaced disks, and has no NIC or volume".to_owned());
        }
        let runs = self.saved.choose_state(self.since) == VmState::Active;
        let note = match server.state.kind() {
            VmState::Stopped if runs && !server.should_run() => {
                "it starts, because it was stopped just before its deletion"
            }
            VmState::Suspended => "it was suspended, and returns shut off without its memory",
            VmState::Rescued => "its rescue has ended",
            VmState::Resized => "its resize is confirmed",
            VmState::Stopped | VmState::Error if !runs => "it returns shut off",
            VmState::Stopped
            | VmState::Error
            | VmState::Building
            | VmState::Active
            | VmState::Paused
            | VmState::Shelved => return Ok(effects),
        };
        effects.notes.push(note.to_owned());
        Ok(effects)
    }

    async fn create(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        let checked = services.view.read(|reader| {
            // A repeated call must complete a restore that has begun.
            let is_retained = reader.get::<BinEntry>(&self.entry)?.is_some_and(|(entry, _)| entry.is_retained());
            if is_retained { host::check(reader, self) } else { Ok(()) }
        });
        checked.await??;
        Ok(self.stage(&services.servers, cx).await?)
    }

    async fn activate(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        ServerRestore::activate(self, &services.servers, cx).await?;
        let busy = busy_key(&self.entry.resource);
        let ended = services.wait_for(&[Operation::TABLE], |reader| {
            let Some((entry, _)) = reader.get::<BinEntry>(&self.entry)? else {
                let exists =
                    reader.get::<Server>(&self.saved.server.id)?.is_some_and(|(it, _)| it.state.fault().is_none());
                return if exists { Ok(Some(())) } else { Err(ImportError::Failed(DELETED_AGAIN.to_owned())) };
            };
            // After a failure, this is the deletion that returns the server to the bin.
            if reader.entry(&busy).is_some() {
                return Ok(None);
            }
            Err(ImportError::Failed(match recycle::find_restore_failure(&entry) {
                _ if entry.state == EntryState::Restoring => "its operation was refused. Repeat the undo".to_owned(),
                Some(cause) => format!("it did not start, and is still in the recycle bin. {cause}"),
                None => DELETED_AGAIN.to_owned(),
            }))
        });
        ended.await
    }
}

const DELETED_AGAIN: &str = "it was deleted again during the undo";

#[async_trait]
impl ManifestItem for AttachmentRestore {
    fn key(&self) -> Key {
        let kind = match self.saved.device {
            Device::Volume(_) => ItemKind::VolumeAttachment,
            Device::Nic(_) => ItemKind::PortAttachment,
        };
        Key::new(kind, &self.entry.resource)
    }

    fn relations(&self) -> Relations {
        let [server, device] = list_ends(&self.saved);
        let mut claims = vec![format!("attachment of {device}")];
        if let Device::Volume(attachment) = &self.saved.device {
            claims.push(format!("device {} of {server}", attachment.device));
        }
        let ends = vec![server, device];
        Relations { needs: ends.clone(), part_of: ends, claims, ..Relations::default() }
    }

    fn check(&self, _: &Services, reader: &Reader<'_>, planned: &BTreeSet<Key>) -> Result<Presence, ImportError> {
        match self.find_progress(reader)? {
            Progress::Attached => return Ok(Presence::Present),
            Progress::Changing => return Ok(Presence::Absent),
            Progress::Detached => {}
        }
        let [server, device] = list_ends(&self.saved);
        let missing = find_missing::<Server>(reader, planned, &server).or_else(|| match self.saved.device {
            Device::Volume(_) => find_missing::<VolumeRecord>(reader, planned, &device),
            Device::Nic(_) => find_missing::<Port>(reader, planned, &device),
        });
        missing.map_or_else(|| to_presence(AttachmentRestore::check(self, reader)), Ok)
    }

    fn describe(&self, _: &Services, _: &Reader<'_>) -> Result<Effects, ImportError> {
        Ok(Effects::default())
    }

    async fn create(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        self.join(&services.servers, cx).await?;
        Ok(())
    }

    async fn activate(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        let await_operation = || {
            services.wait_for(&[Operation::TABLE], |reader| {
                Ok((self.find_progress(reader)? != Progress::Changing).then_some(()))
            })
        };
        // The detach may still be running.
        await_operation().await?;
        if self.hot_plug(&services.servers, cx).await? == Progress::Attached {
            return Ok(());
        }
        await_operation().await?;
        match self.join(&services.servers, cx).await? {
            Progress::Attached => Ok(()),
            Progress::Changing => Err(ImportError::Unavailable("another request attaches or detaches it".to_owned())),
            Progress::Detached => Err(ImportError::Failed(format!(
                "the hot-plug has failed. `openstack server event list {}` shows the cause",
                self.saved.server
            ))),
        }
    }
}

/// The server, and the volume or port.
fn list_ends(saved: &SavedAttachment) -> [Key; 2] {
    let kind = if matches!(saved.device, Device::Volume(_)) { ItemKind::Volume } else { ItemKind::Port };
    [Key::new(ItemKind::Server, saved.server), Key::new(kind, saved.subject())]
}

#[derive(Debug)]
struct GroupRestore {
    entry: EntryId,
    group: ServerGroup,
}

#[async_trait]
impl ManifestItem for GroupRestore {
    fn key(&self) -> Key {
        Key::new(ItemKind::ServerGroup, self.group.id)
    }

    fn relations(&self) -> Relations {
        Relations::default()
    }

    fn check(&self, _: &Services, reader: &Reader<'_>, _: &BTreeSet<Key>) -> Result<Presence, ImportError> {
        super::check_group(reader, &self.group)
    }

    fn describe(&self, _: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let demands = vec![describe_demand(reader, &self.group.project, SERVER_GROUPS, 1)?];
        Ok(Effects { demands, ..Effects::default() })
    }

    async fn create(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        let created = services.view.decide_until(cx.deadline(), |reader, txn| {
            if reader.entry(&self.group.key()).is_some() {
                return Ok(());
            }
            let found = reader.get::<BinEntry>(&self.entry)?;
            let (entry, revision) = found.ok_or_else(|| StateError::Releasing(self.entry.clone()))?;
            recycle_bin::consume(txn, &entry, revision)?;
            groups::insert(reader, &self.group, txn)
        });
        created.await?;
        Ok(())
    }
}

fn is_staged(reader: &Reader<'_>, entry: &EntryId) -> Result<bool, ImportError> {
    Ok(reader.get::<BinEntry>(entry)?.is_some_and(|(entry, _)| entry.state == EntryState::Restoring))
}

/// Whether a port can never return. That must not cost a server its disks.
fn is_lost(reader: &Reader<'_>, port: PortId) -> Result<bool, ImportError> {
    Ok(reader.entry(&Port::key_of(&port)).is_none()
        && recycle_bin::find_latest(reader, EntryKind::Port, port)?.is_none_or(|(entry, _)| !entry.is_retained()))
}

/// The conflict if `need`, whose record is an `R`, neither exists nor is planned.
fn find_missing<R: Record>(reader: &Reader<'_>, planned: &BTreeSet<Key>, need: &Key) -> Option<Presence> {
    let is_missing = !planned.contains(need) && reader.entry(&R::key_of_text(&need.id)).is_none();
    is_missing
        .then(|| Presence::Conflict(format!("its {need} is deleted. Restore that first, if the recycle bin has it")))
}

fn to_presence(checked: Result<(), AcceptError>) -> Result<Presence, ImportError> {
    match checked.map_err(ImportError::from) {
        Ok(()) => Ok(Presence::Absent),
        Err(ImportError::Conflict(cause) | ImportError::Refused(cause)) => Ok(Presence::Conflict(cause)),
        Err(error) => Err(error),
    }
}

fn describe_demand(
    reader: &Reader<'_>,
    project: &ProjectId,
    resource: &str,
    amount: u64,
) -> Result<Demand, ImportError> {
    let limit = quota::effective_limits(reader, project.as_str())?.limit(resource);
    Ok(Demand { quota: resource.to_owned(), amount, used: limits::used(reader, project.as_str(), resource), limit })
}
