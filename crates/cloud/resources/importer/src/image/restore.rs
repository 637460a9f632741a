//! Deleted images, and the projects that were removed from their members. Each returns in one commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use images::deleted::{self, RemovedMember};
use images::quota::{self, Resource};
use images::{Image, ImageError, ImageId, Project, Usage, Viewer, Visibility, needed};
use recycle_bin::{BinEntry, EntryId, EntryKind, StateError};
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{VolumeId, VolumeRecord};

use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Authority, Demand, Effects, Exposure};
use crate::services::Services;

/// The item of `entry`, if that is an image or a member of one.
pub(crate) fn list_restorable(
    entry: &BinEntry,
    authority: &Authority,
) -> Result<Vec<Arc<dyn ManifestItem>>, ImportError> {
    let project = Some(Project::new(authority.project.as_str()));
    let viewer = Viewer { project, admin: authority.is_admin, writes: true };
    if entry.id.kind == EntryKind::Image {
        return Ok(vec![Arc::new(DeletedImage { image: entry.saved()?, entry: entry.clone(), viewer })]);
    }
    if entry.id.kind == EntryKind::ImageMember {
        let member = RemovedMember::read(entry).ok_or_else(|| ImportError::Failed("its entry is damaged".into()))?;
        return Ok(vec![Arc::new(DeletedMember { member, entry: entry.id.clone(), viewer })]);
    }
    Ok(Vec::new())
}

/// A project's image with this id, as opposed to data that other resources need.
fn find_image(reader: &Reader<'_>, id: ImageId) -> Result<Option<(Image, Revision)>, ImportError> {
    Ok(reader.get::<Image>(&id)?.filter(|(image, _)| !needed::is_retained(image)))
}

/// Consumes an entry, and returns its present content: a key rotation may have rewritten it since the plan.
fn consume_entry(reader: &Reader<'_>, txn: &mut Txn, id: &EntryId) -> Result<BinEntry, ImportError> {
    let refuse = |error: StateError| ImportError::Conflict(error.to_string());
    let (entry, revision) = reader.get::<BinEntry>(id)?.ok_or_else(|| refuse(StateError::Releasing(id.clone())))?;
    recycle_bin::consume(txn, &entry, revision).map_err(refuse)?;
    Ok(entry)
}

fn describe_sharing(image: ImageId, project: &Project) -> Exposure {
    Exposure::Sharing(format!("image {image} is shared with project {}", project.as_str().escape_debug()))
}

#[derive(Debug)]
struct DeletedImage {
    image: Image,
    entry: BinEntry,
    viewer: Viewer,
}

/// A snapshot or backup from which the servers of an image get a volume.
struct MappedCopy {
    id: VolumeId,
    item: ItemKind,
    entry: EntryKind,
}

impl DeletedImage {
    fn list_copies(&self) -> Vec<MappedCopy> {
        let list = |field: &str, item: ItemKind, entry: EntryKind| -> Vec<MappedCopy> {
            let ids = deleted::list_mapped(&self.image, field).into_iter().filter_map(|id| id.parse().ok());
            ids.map(|id| MappedCopy { id, item, entry }).collect()
        };
        let mut copies = list("snapshot_id", ItemKind::Snapshot, EntryKind::Snapshot);
        copies.extend(list("backup_id", ItemKind::VolumeBackup, EntryKind::Backup));
        copies
    }
}

#[async_trait]
impl ManifestItem for DeletedImage {
    fn key(&self) -> Key {
        Key::new(ItemKind::Image, self.image.id)
    }

    fn relations(&self) -> Relations {
        // They are no needs: the other disks of a server backup are still worth restoring.
        let copies: Vec<Key> = self.list_copies().iter().map(|copy| Key::new(copy.item, copy.id)).collect();
        Relations { follows: copies.clone(), includes: copies, ..Relations::default() }
    }

    fn check(
        &self,
        _services: &Services,
        reader: &Reader<'_>,
        _planned: &BTreeSet<Key>,
    ) -> Result<Presence, ImportError> {
        Ok(if find_image(reader, self.image.id)?.is_some() {
            Presence::Present
        } else if deleted::is_lost(reader, &self.entry) {
            Presence::Conflict("its stored content is missing or damaged. Upload it again".into())
        } else if let Err(error) = deleted::authorize(&self.viewer, &self.image) {
            Presence::Conflict(format!("{error}. Ask your operator"))
        } else {
            Presence::Absent
        })
    }

    fn describe(&self, _services: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let image = &self.image;
        let mut effects = Effects::default();
        for resource in [Resource::Images, Resource::Data] {
            effects.demands.push(Demand {
                quota: resource.name().to_owned(),
                amount: resource.used(&Usage::by(image)),
                used: resource.used(&Usage::of(reader, &image.owner)),
                limit: quota::limit(reader, &image.owner, resource)?,
            });
        }
        effects.exposures = match image.visibility {
            Visibility::Private => Vec::new(),
            Visibility::Shared => image.members.keys().map(|project| describe_sharing(image.id, project)).collect(),
            Visibility::Community | Visibility::Public => {
                vec![Exposure::Sharing(format!("image {} is visible to all projects", image.id))]
            }
        };
        // Tenants can map any id, and must not learn whether another project has it.
        let project = &self.entry.project;
        for copy in self.list_copies() {
            let exists = reader.get::<VolumeRecord>(&copy.id)?.is_some_and(|(record, _)| record.project == *project);
            let entry = recycle_bin::find_latest(reader, copy.entry, copy.id)?;
            if !exists && !entry.is_some_and(|(entry, _)| entry.project == *project && entry.is_retained()) {
                effects.notes.push(format!("it maps the {} {}, which the project no longer has", copy.item, copy.id));
            }
        }
        effects.notes.extend(self.entry.describe_trimming());
        if self.entry.is_rotated() {
            effects
                .notes
                .push("a later `--rotate` of its backup type can delete it again, unless you protect it".into());
        }
        Ok(effects)
    }

    async fn create(&self, services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        let restored = services.view.decide(|reader, txn| {
            if find_image(reader, self.image.id)?.is_none() {
                let entry = consume_entry(reader, txn, &self.entry.id)?;
                deleted::restore(reader, txn, &self.viewer, &entry)?;
            }
            Ok::<_, ImportError>(())
        });
        restored.await.map(drop)
    }
}

#[derive(Debug)]
struct DeletedMember {
    member: RemovedMember,
    entry: EntryId,
    viewer: Viewer,
}

impl DeletedMember {
    fn image_key(&self) -> Key {
        Key::new(ItemKind::Image, self.member.image)
    }

    /// Adds the member to `txn`, unless the image has it.
    fn plan(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<Presence, ImportError> {
        // Also for an operator: the image's new owner has not agreed to share it.
        let own = find_image(reader, self.member.image)?.filter(|(image, _)| self.viewer.owns(image));
        let missing = || ImportError::Conflict(format!("the project no longer has the {}", self.image_key()));
        let (image, revision) = own.ok_or_else(missing)?;
        if image.members.contains_key(&self.member.project) {
            return Ok(Presence::Present);
        }
        let shared = self.member.add_to(&image, &self.viewer).map_err(ImageError::from)?;
        consume_entry(reader, txn, &self.entry)?;
        txn.replace(shared.key(), revision, shared.encode());
        Ok(Presence::Absent)
    }
}

#[async_trait]
impl ManifestItem for DeletedMember {
    fn key(&self) -> Key {
        Key::new(ItemKind::ImageMember, &self.entry.resource)
    }

    fn relations(&self) -> Relations {
        Relations { needs: vec![self.image_key()], part_of: vec![self.image_key()], ..Relations::default() }
    }

    fn check(
        &self,
        _services: &Services,
        reader: &Reader<'_>,
        planned: &BTreeSet<Key>,
    ) -> Result<Presence, ImportError> {
        if planned.contains(&self.image_key()) {
            return Ok(Presence::Absent);
        }
        match self.plan(reader, &mut Txn::new()) {
            Err(ImportError::Conflict(cause) | ImportError::Refused(cause)) => Ok(Presence::Conflict(cause)),
            checked => checked,
        }
    }

    fn describe(&self, _services: &Services, _reader: &Reader<'_>) -> Result<Effects, ImportError> {
        Ok(Effects { exposures: vec![describe_sharing(self.member.image, &self.member.project)], ..Effects::default() })
    }

    async fn create(&self, services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        services.view.decide(|reader, txn| self.plan(reader, txn)).await.map(drop)
    }
}
