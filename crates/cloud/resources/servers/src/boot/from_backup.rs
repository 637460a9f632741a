//! A new server from a server backup or snapshot. The manifest supplies what the request omits.
//!
//! Unless the request names security groups, no NIC admits more traffic than the original's did.

use std::time::Duration;

use auth::{Caller, ProjectScope};
use networks::{GroupId, Network, NetworkId, PortRequest, PortSecurity, Requester};
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Txn};
use volumes::VolumeRecord;

use super::copied_disks::CopiedDisks;
use super::image_mappings;
use super::request::{NewServer, NicRequest};
use crate::accept::error::AcceptError;
use crate::backup_manifest::{BackupManifest, BackupNic};
use crate::firmware_state;
use crate::group::ServerGroup;
use crate::operation::restore_budget;
use crate::server::{Nic, Server};

/// A request with the defaults of a backup.
pub(super) struct Restore {
    /// The caller, in the backup's project.
    pub(super) caller: Caller,
    pub(super) new: NewServer,
    manifest: BackupManifest,
}

impl Restore {
    /// `None` unless the image is a server backup that the caller may restore.
    pub(super) fn of(
        reader: &Reader<'_>,
        caller: &Caller,
        new: &NewServer,
    ) -> Result<Option<Box<Restore>>, AcceptError> {
        let new = &*image_mappings::prefer_mapped_root(reader, new)?;
        let Some(manifest) = BackupManifest::of(reader, &new.image)? else { return Ok(None) };
        let Some(caller) = scope_to_owner(caller, new, &manifest) else { return Ok(None) };
        let image = reader.get::<images::Image>(&manifest.image)?;
        let image_is_incomplete = image.as_ref().is_none_or(|(it, _)| !matches!(it.status, images::Status::Active(_)));
        if image.is_some_and(|(image, _)| images::verify::is_lost(reader, &image)) {
            let reason = volumes::content::CONTENT_LOST;
            return Err(AcceptError::Invalid(format!(
                "The backup {} cannot be read: {reason}. Choose another one.",
                manifest.image
            )));
        }
        let mut new = new.clone();
        if new.flavor.is_empty() {
            new.flavor.clone_from(&manifest.flavor);
        }
        if new.metadata.is_empty() {
            new.metadata.clone_from(&manifest.metadata);
            // An earlier release may have stored a key that is refused now. It must not prevent the restore.
            let known = [&[volumes::backup_policy::KEY][..], &crate::restart_policy::KEYS].concat();
            new.metadata.retain(|key, _| !volumes::backup_policy::is_misspelled(key, &known));
        }
        if new.nics == NicRequest::Auto {
            let nic = |nic: &BackupNic| Nic {
                port: PortRequest::Network { network: nic.network, fixed_ip: None },
                tag: nic.tag.clone(),
            };
            new.nics = NicRequest::Nics(manifest.nics.iter().map(nic).collect());
        }
        new.config_drive |= manifest.config_drive;
        if CopiedDisks::are_in(reader, &manifest)? {
            if image_is_incomplete {
                return Err(AcceptError::Invalid(format!("Image {} is not active.", manifest.image)));
            }
            new.disk.copied_from = Some(manifest.image);
        }
        if let Some(original) = &manifest.original {
            inherit(reader, original, &mut new)?;
        }
        Ok(Some(Box::new(Restore { caller, new, manifest })))
    }

    /// Gives the new server its key and its firmware state, and returns the input of its boot.
    pub(super) fn apply(
        &self,
        reader: &Reader<'_>,
        server: &mut Server,
        txn: &mut Txn,
    ) -> Result<ServerOperation, AcceptError> {
        // The key pair may have been deleted, or belong to another user.
        server.key = server.key.take().or_else(|| self.manifest.key.clone());
        server.machine = self.manifest.original.as_ref().map(|it| it.machine.clone()).unwrap_or_default();
        if node_spec::security::Security::of(&server.content.hardware).has_state() {
            firmware_state::copy(reader, firmware_state::id_in_backup(self.manifest.image), server.id, txn)?;
        }
        let nics = if self.new.security_groups.is_empty() { self.plan_nics(reader, server)? } else { Vec::new() };
        Ok(ServerOperation { nics: nics.iter().map(BackupNic::to_stored).collect(), ..ServerOperation::default() })
    }

    /// The time for writing the volumes.
    pub(super) fn budget(&self, reader: &Reader<'_>) -> Duration {
        let backups =
            self.manifest.volumes.iter().filter_map(|volume| reader.get::<VolumeRecord>(&volume.backup).ok()?);
        restore_budget(backups.map(|(backup, _)| backup.gib).sum())
    }

    fn plan_nics(&self, reader: &Reader<'_>, server: &Server) -> Result<Vec<BackupNic>, AcceptError> {
        let requester = Requester { project: server.project.clone(), admin: false };
        let mut unused = self.manifest.nics.clone();
        let mut nics = Vec::new();
        for nic in &server.nics {
            let network = match nic.port {
                PortRequest::Network { network, .. } => network,
                // An existing port retains its own groups.
                PortRequest::Port(_) => NetworkId::from_uuid(world::ids::uuid::Uuid::nil()),
            };
            let mut security = match unused.iter().position(|original| original.network == network) {
                Some(position) => unused.remove(position).security,
                None => PortSecurity { is_enabled: true, groups: common_groups(&self.manifest.nics) },
            };
            // A group only admits traffic, so one that is gone can be omitted.
            security.groups.retain(|group| networks::check_requests(reader, &requester, &[], &[*group]).is_ok());
            // Only the owner of a network may disable port security on it.
            let found = reader.get::<Network>(&network)?;
            security.is_enabled |=
                found.is_some_and(|(network, _)| network.port_security && network.standard.project != server.project);
            nics.push(BackupNic { network, security, tag: None });
        }
        Ok(nics)
    }
}

/// Fills the attributes that `new` omits. A zone or a group that no longer exists must not prevent the restore.
fn inherit(reader: &Reader<'_>, original: &Server, new: &mut NewServer) -> Result<(), AcceptError> {
    // No `..`, so that a new field needs a decision here.
    #[rustfmt::skip]
    let Server {
        zone, group, tags, description, disk_tag, auto_disk_config,
        // The manifest and the image have these, also in backups without a record.
        flavor: _, content: _, key: _, metadata: _, config_drive: _, nics: _, security_groups: _, project: _, machine: _,
        // The request names another server, which may run beside the original.
        id: _, user: _, name: _, host_name: _, access: _, ports: _, has_user_data: _, has_files: _, password: _, nova: _,
        locked: _, locked_by_admin: _, launch_index: _, reservation: _, capacity_reservation: _, requested_host: _, hints: _,
        // The original's progress.
        state: _, task: _, outage: _, import: _, node: _, run: _, shelved_image: _, counted_in_group: _,
        created: _, updated: _, launched: _, terminated: _, bin_periods: _,
    } = original;
    // A host or a reservation has its own zone.
    if new.zone.is_none() && new.host.is_none() && new.reservation.is_none() {
        new.zone = zone.clone().filter(|zone| placement::node::has_zone(reader, zone));
    }
    if new.group.is_none()
        && let Some(group) = group
        && reader.get_by_text::<ServerGroup>(group)?.is_some()
    {
        new.group = Some(group.clone());
    }
    if new.tags.is_empty() {
        new.tags.clone_from(tags);
    }
    new.description = new.description.take().or_else(|| description.clone());
    new.disk.tag = new.disk.tag.take().or_else(|| disk_tag.clone());
    new.auto_disk_config |= *auto_disk_config;
    Ok(())
}

/// An administrator restores into the owner's project. One who names networks or groups wants a server of their own.
fn scope_to_owner(caller: &Caller, new: &NewServer, manifest: &BackupManifest) -> Option<Caller> {
    let scope = caller.project.as_ref()?;
    let restores_for_owner = caller.is_admin() && new.nics == NicRequest::Auto && new.security_groups.is_empty();
    let project = Some(ProjectScope { id: manifest.project.clone(), ..scope.clone() });
    if scope.id == manifest.project {
        return Some(caller.clone());
    }
    // The owner can edit the image's mapping, which must not be resolved with an administrator's rights.
    restores_for_owner.then(|| Caller {
        project,
        roles: vec!["member".to_owned(), "reader".to_owned()],
        ..caller.clone()
    })
}

/// The groups that all filtered NICs have.
fn common_groups(nics: &[BackupNic]) -> Vec<GroupId> {
    let mut filtered = nics.iter().map(|nic| &nic.security).filter(|security| security.is_enabled);
    let mut groups = filtered.next().map(|security| security.groups.clone()).unwrap_or_default();
    for security in filtered {
        groups.retain(|group| security.groups.contains(group));
    }
    groups
}
