//! Volumes and snapshots, with their types, QoS specs and quotas.

mod restore;

use std::collections::BTreeMap;

use auth::ProjectId;
use coordinator::Operation;
use identity::record::Project;
use placement::quota;
use store::{DecodeError, Reader, Record};
use telemetry::Cx;
use volumes::import::{self, Goal, ImportState, ImportedVolume, Progress};
use volumes::{Qos, ResourceKind, VolumeError, VolumeRecord, VolumeType, volume_type};

pub(crate) use self::restore::list_restorable;
use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::{ItemKind, Key};
use crate::services::Services;

/// The extra spec that selects a backend.
pub const BACKEND_NAME: &str = "volume_backend_name";

/// A resource of block storage.
#[derive(Clone, Debug)]
pub enum Item {
    /// QoS specs.
    Qos(Qos),
    /// A volume type.
    Type(Box<VolumeType>),
    /// The quotas of a project.
    Quota(Quota),
    /// A volume, a snapshot or the root disk of a server.
    Volume(Box<ImportedVolume>),
}

/// The quotas of a project.
#[derive(Clone, Debug)]
pub struct Quota {
    /// The project.
    pub project: ProjectId,
    /// The limits, by the names of their counters. Negative means unlimited, and `None` the default.
    pub limits: BTreeMap<String, Option<i64>>,
}

impl Item {
    /// Its kind and id.
    pub fn key(&self) -> Key {
        match self {
            Item::Qos(qos) => Key::new(ItemKind::VolumeQos, qos.id),
            Item::Type(volume_type) => Key::new(ItemKind::VolumeType, volume_type.id),
            Item::Quota(quota) => Key::new(ItemKind::VolumeQuota, &quota.project),
            Item::Volume(volume) => key_of(&volume.record),
        }
    }

    /// The items that precede it.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Qos(_) => Vec::new(),
            Item::Type(volume_type) => volume_type.qos.iter().map(|qos| Key::new(ItemKind::VolumeQos, qos)).collect(),
            Item::Quota(quota) => vec![Key::new(ItemKind::Project, &quota.project)],
            Item::Volume(volume) => {
                let record = &volume.record;
                let mut needs = vec![
                    Key::new(ItemKind::Project, &record.project),
                    Key::new(ItemKind::VolumeQuota, &record.project),
                ];
                needs.extend(record.volume_type.map(|id| Key::new(ItemKind::VolumeType, id)));
                needs.extend(record.snapshot_of().map(|id| Key::new(ItemKind::Volume, id)));
                needs
            }
        }
    }
}

fn key_of(record: &VolumeRecord) -> Key {
    let kind = match record.resource_kind() {
        ResourceKind::Volumes => ItemKind::Volume,
        ResourceKind::Snapshots => ItemKind::Snapshot,
        ResourceKind::Backups => ItemKind::VolumeBackup,
    };
    Key::new(kind, record.id)
}

impl From<VolumeError> for ImportError {
    fn from(error: VolumeError) -> ImportError {
        let text = error.to_string();
        match error {
            VolumeError::Busy(_) | VolumeError::Changed => ImportError::Unavailable(text),
            VolumeError::Conflict(_) => ImportError::Conflict(text),
            VolumeError::Damaged(_) => ImportError::Failed(text),
            VolumeError::OverQuota { .. }
            | VolumeError::NotFound(_)
            | VolumeError::Missing { .. }
            | VolumeError::Invalid(_)
            | VolumeError::Forbidden(_)
            | VolumeError::RecordLimit(_) => ImportError::Refused(text),
        }
    }
}

pub(crate) fn check(_services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    match item {
        Item::Qos(qos) => {
            let all = reader.all::<Qos>().collect::<Result<Vec<_>, _>>()?;
            let namesake = all.iter().find(|(other, _)| other.name == qos.name && other.id != qos.id);
            Ok(presence_of_named(reader.entry(&qos.key()).is_some(), namesake.map(|(other, _)| other.id.to_string())))
        }
        Item::Type(wanted) => {
            let all = volume_type::all(reader)?;
            let namesake = all.iter().find(|other| other.name == wanted.name && other.id != wanted.id);
            Ok(presence_of_named(reader.entry(&wanted.key()).is_some(), namesake.map(|other| other.id.to_string())))
        }
        Item::Quota(quota) => Ok(if has_limits(reader, quota)? { Presence::Present } else { Presence::Absent }),
        Item::Volume(volume) => match volume.check_pool(reader).and_then(|()| volume.find(reader)) {
            Ok(Some((found, _))) => Ok(find_loss(reader, &found).unwrap_or_else(|| compare(&found, &volume.record))),
            Ok(None) => Ok(Presence::Absent),
            Err(VolumeError::Conflict(cause)) => Ok(Presence::Conflict(cause)),
            Err(error) => Err(error.into()),
        },
    }
}

/// The conflict of an active import that has lost its data. A commit would delete the original, which is the only copy.
fn find_loss(reader: &Reader<'_>, volume: &VolumeRecord) -> Option<Presence> {
    volume.import.as_ref().filter(|import| import.state == ImportState::Active)?;
    volumes::content::loss(reader, volume).map(|cause| Presence::Conflict(format!("{cause}. Roll the project back")))
}

fn presence_of_named(exists: bool, namesake: Option<String>) -> Presence {
    match namesake {
        Some(id) => Presence::Conflict(format!("{id} has its name in this cell. Rename or delete that")),
        None if exists => Presence::Present,
        None => Presence::Absent,
    }
}

fn compare(found: &VolumeRecord, original: &VolumeRecord) -> Presence {
    // A snapshot has these attributes from its volume.
    let is_volume = found.as_volume().is_some();
    let attributes = [
        ("name", found.name != original.name),
        ("description", found.description != original.description),
        ("metadata", found.metadata != original.metadata),
        ("readonly", found.is_read_only() != original.is_read_only()),
        ("bootable", is_volume && found.bootable != original.bootable),
        ("image metadata", is_volume && found.image_metadata() != original.image_metadata()),
    ];
    let changed = attributes.into_iter().filter(|(_, differs)| *differs);
    let changed: Vec<String> = changed.map(|(name, _)| name.to_owned()).collect();
    if changed.is_empty() { Presence::Present } else { Presence::Changed(changed) }
}

pub(crate) async fn apply(services: &Services, cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    match item {
        Item::Volume(volume) => apply_to_volume(services, cx, action, volume).await,
        // They have no live state, and outlast a rollback.
        Item::Qos(_) | Item::Type(_) | Item::Quota(_) if action != Action::Create => Ok(()),
        Item::Qos(qos) => create_qos(services, qos).await,
        Item::Type(volume_type) => create_type(services, volume_type).await,
        Item::Quota(quota) => set_quota(services, quota).await,
    }
}

async fn apply_to_volume(
    services: &Services,
    cx: &Cx,
    action: Action,
    volume: &ImportedVolume,
) -> Result<(), ImportError> {
    let goal = match action {
        Action::Create => return Ok(import::stage(&services.volumes, cx, volume).await?),
        Action::Verify => Goal::Verified,
        Action::Adopt => Goal::Adopted,
        Action::Activate => Goal::Active,
        Action::Deactivate => Goal::Inactive,
        Action::ReturnDisks => Goal::HandedBack,
        Action::Withdraw => Goal::Withdrawn,
        Action::Commit => Goal::Committed,
    };
    let id = volume.record.id;
    let subject = id.to_string();
    while import::advance(&services.volumes, cx, volume, goal).await? == Progress::Running {
        let ended = services.wait_for(&[Operation::TABLE], |reader| {
            if coordinator::record::running(reader, &subject).is_some() {
                return Ok(None);
            }
            let failure = reader.get::<VolumeRecord>(&id)?.and_then(|(record, _)| record.import?.failure);
            failure.map_or(Ok(Some(())), |cause| Err(ImportError::Failed(cause)))
        });
        ended.await?;
    }
    Ok(())
}

async fn create_qos(services: &Services, qos: &Qos) -> Result<(), ImportError> {
    let replace = |current: &mut Qos| {
        current.clone_from(qos);
        Ok(())
    };
    match services.volumes.change_qos(&qos.id.to_string(), replace).await {
        Err(VolumeError::Missing { .. }) => Ok(services.volumes.create_qos(qos).await?),
        changed => Ok(changed.map(drop)?),
    }
}

/// Creates a type, or applies the source's later changes. The cell's own choices remain: a backend where the source's
/// has no equivalent, and the access of projects that run here.
async fn create_type(services: &Services, wanted: &VolumeType) -> Result<(), ImportError> {
    let merged = services.volumes.read(|reader| -> Result<Option<VolumeType>, DecodeError> {
        let Some((current, _)) = reader.get::<VolumeType>(&wanted.id)? else { return Ok(None) };
        let mut next = VolumeType { access: <_>::default(), ..wanted.clone() };
        if let Some(backend) = current.specs.get(BACKEND_NAME) {
            next.specs.entry(BACKEND_NAME.to_owned()).or_insert_with(|| backend.clone());
        }
        for project in current.access.union(&wanted.access) {
            let authority = if runs_here(reader, project)? { &current } else { wanted };
            next.access.extend(authority.access.get(project).cloned());
        }
        Ok(Some(next))
    });
    let Some(next) = merged.await?? else { return Ok(services.volumes.create_volume_type(wanted).await?) };
    let replace = |current: &mut VolumeType| {
        current.clone_from(&next);
        Ok(())
    };
    services.volumes.change_volume_type(&wanted.id.to_string(), replace).await?;
    Ok(())
}

async fn set_quota(services: &Services, quota: &Quota) -> Result<(), ImportError> {
    // After its cutover, a project's quotas are managed here.
    let is_managed_here = services
        .volumes
        .read(|reader| Ok::<_, DecodeError>(runs_here(reader, &quota.project)? && has_limits(reader, quota)?));
    if !is_managed_here.await?? {
        services.volumes.set_limits(Some(&quota.project), &quota.limits).await?;
    }
    Ok(())
}

/// An imported project is disabled until its cutover.
fn runs_here(reader: &Reader<'_>, project: &ProjectId) -> Result<bool, DecodeError> {
    Ok(reader.get::<Project>(project)?.is_some_and(|(project, _)| project.enabled))
}

fn has_limits(reader: &Reader<'_>, wanted: &Quota) -> Result<bool, DecodeError> {
    let current = quota::effective_limits(reader, wanted.project.as_str())?;
    Ok(wanted.limits.keys().any(|name| current.own().limits.contains_key(name)))
}
