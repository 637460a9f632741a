//! Images and their members in the recycle bin.
//!
//! An entry saves the image's record, which [holds](crate::held) its data. So does the entry of a resource whose only data
//! is an image, such as a backup: that image can be deleted as usual, and returns with the resource.

use recycle_bin::{BinEntry, Deletion, DeletionCause, EntryKind, Holding, Location};
use store::{DecodeError, Reader, Record, Txn};
use world::World;

use crate::error::ImageError;
use crate::holders::has_holder;
use crate::image::{Image, ImageId, Member, MemberStatus, Project, Status, Visibility};
use crate::rules::{self, BLOCK_DEVICE_MAPPING, Change, ChangeError, Viewer};
use crate::{held, needed, pack_page, quota, tombstone};

/// The note with a removed member's status.
const MEMBER_STATUS: &str = "status";

/// The deletion of an image that enters the bin.
pub struct Retention<'a> {
    /// The clock, for parts that get entries of their own.
    pub world: &'a World,
    /// The cause, for those entries.
    pub cause: DeletionCause<'a>,
    /// The image's entry. Further records that are saved in it return with the image.
    pub entry: BinEntry,
}

impl<'a> Retention<'a> {
    /// Prepares the entry of `image`, if it is complete and its project has a retention.
    pub fn prepare(
        world: &'a World,
        reader: &Reader<'_>,
        image: &Image,
        cause: DeletionCause<'a>,
    ) -> Option<Retention<'a>> {
        // The undo of an automatic backup would bring one back that no schedule deletes.
        if needed::is_retained(image) || is_incomplete(image) || image.is_automatic() {
            return None;
        }
        let deletion = Deletion {
            project: &image.owner.as_str().parse().ok()?,
            kind: EntryKind::Image,
            resource: &image.id,
            name: image.name.as_deref().unwrap_or_default(),
            created: image.created,
        };
        let mut entry = recycle_bin::new_entry(world, reader, deletion)?;
        entry.set_cause(cause);
        save(reader, &mut entry, image);
        Some(Retention { world, cause, entry })
    }

    /// Adds the entry to `txn`, which deletes `image`.
    pub fn finish(mut self, reader: &Reader<'_>, txn: &mut Txn, image: &Image) {
        // Not checked earlier: a server backup whose root disk is lost can have intact volume backups.
        if image.blobs().iter().all(|blob| has_holder(reader, blob.hash)) {
            self.entry.trim(image.clone(), shrink);
            recycle_bin::retain(reader, txn, &self.entry);
        }
    }
}

/// Removes the tags and members of `image`, or else its largest property. Returns whether it had any.
fn shrink(image: &mut Image) -> bool {
    if !image.tags.is_empty() || !image.members.is_empty() {
        image.tags.clear();
        image.members.clear();
        return true;
    }
    let largest = image.properties.iter().max_by_key(|(name, value)| name.len() + value.len());
    let Some(name) = largest.map(|(name, _)| name.clone()) else { return false };
    image.properties.remove(&name);
    true
}

/// Whether the deletion cancels an upload, an import or the snapshot of a server. The image would never get its data.
fn is_incomplete(image: &Image) -> bool {
    match image.status {
        Status::Active(_) | Status::Deactivated(_) => false,
        Status::Queued => image.importing().is_some() || image.properties.contains_key("instance_uuid"),
        Status::Saving(_) | Status::StagedData(_) => true,
    }
}

fn save(reader: &Reader<'_>, entry: &mut BinEntry, image: &Image) {
    entry.save(image);
    // Blobs of existing images count, since those may be deleted later. The pages that incremental backups share count
    // once, or a long chain would exceed the project's limit.
    let mut counted = image.clone();
    if let Some(packs) = &mut counted.layout.packs {
        packs.pages.retain(|page| reader.keys_by(pack_page::BY_PAGE, page).all(|key| held::parse_id(key).is_some()));
    }
    let amount: u64 = pack_page::blobs(reader, &counted).iter().map(|blob| blob.size_bytes).sum();
    if amount > 0 {
        entry.holdings.push(Holding { location: Location::ImageStore, amount });
    }
}

/// Makes `entry` hold the data of an image that its resource [needs](needed) until the commit of that entry.
pub fn pin(reader: &Reader<'_>, entry: &mut BinEntry, image: &str) -> Result<(), DecodeError> {
    if let Some((image, _)) = reader.get_by_text::<Image>(image)? {
        save(reader, entry, &strip_attributes(image));
    }
    Ok(())
}

/// The data of `image` as a retained image. It may have belonged to another project, whose texts must not outlive it.
pub(crate) fn strip_attributes(image: Image) -> Image {
    if needed::is_retained(&image) {
        return image;
    }
    Image {
        status: image.status,
        disk_format: image.disk_format,
        container_format: image.container_format,
        layout: image.layout,
        ..needed::new_retained(image.id, disk_format::DiskFormat::Raw, image.created)
    }
}

/// Adds the [pinned](pin) images of `entry` to `txn`, which creates a record that needs them.
pub fn reinstate(reader: &Reader<'_>, txn: &mut Txn, entry: &BinEntry) -> Result<(), DecodeError> {
    for saved in entry.saved_all::<Image>() {
        let saved = saved?;
        // An existing image has the same data, because the id of a held image cannot be reused.
        if let Some((image, revision)) = reader.get::<Image>(&saved.id)? {
            needed::need(&image, revision, txn);
        } else {
            // The protection of a retained image belongs to an operation, which has ended.
            txn.create(saved.key(), Image { protected: false, ..saved }.encode());
        }
    }
    Ok(())
}

/// Whether an image of `entry` has lost data since its deletion.
pub fn is_lost(reader: &Reader<'_>, entry: &BinEntry) -> bool {
    held::list_in(entry).flat_map(|image| pack_page::blobs(reader, &image)).any(|blob| !has_holder(reader, blob.hash))
}

/// Rejects a restore that `viewer` may not make.
pub fn authorize(viewer: &Viewer, image: &Image) -> Result<(), ChangeError> {
    if image.visibility == Visibility::Public && !viewer.admin {
        return Err(ChangeError::AdminOnly { what: "restore a public image" });
    }
    viewer.may_change(image)
}

/// Adds the image of `entry` to `txn`, within its project's quota. The caller consumes the entry.
pub fn restore(reader: &Reader<'_>, txn: &mut Txn, viewer: &Viewer, entry: &BinEntry) -> Result<(), ImageError> {
    let image: Image = entry.saved()?;
    authorize(viewer, &image)?;
    quota::charge_restored(reader, txn, &image)?;
    match reader.get::<Image>(&image.id)? {
        // A restored volume has reinstated its data, or a rotation has left that to the reconciler.
        Some((data, revision)) if needed::is_retained(&data) => txn.replace(image.key(), revision, image.encode()),
        Some(_) => return Err(ImageError::Exists),
        None => txn.create(image.key(), image.encode()),
    };
    // The mark for `was_restored`. That of a rotated backup is not the project's, so other projects would displace it.
    if reader.entry(&tombstone::key(image.id)).is_none_or(|stored| !tombstone::is_permanent(stored)) {
        tombstone::add(&image, entry.deleted, txn);
    }
    for part in entry.records.iter().filter(|saved| saved.key != image.key()) {
        txn.create(part.key.clone(), part.value.clone());
    }
    Ok(())
}

/// Whether an existing image has returned from the bin. Its tombstone stays as the mark, until later deletions displace it.
pub fn was_restored(reader: &Reader<'_>, image: &Image) -> bool {
    reader.entry(&tombstone::key(image.id)).is_some()
}

/// The values of `field`, such as `snapshot_id`, in the block device mappings of `image`.
pub fn list_mapped(image: &Image, field: &str) -> Vec<String> {
    let text = image.properties.get(BLOCK_DEVICE_MAPPING).map_or("", String::as_str);
    // Tenants can set the property to any text.
    let mappings: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
    mappings.iter().filter_map(|mapping| mapping.get(field)?.as_str()).map(str::to_owned).collect()
}

/// Adds an entry to `txn` for each member of `before` that `after` lacks. Terraform removes them before it deletes an image.
pub(crate) fn retain_members(world: &World, reader: &Reader<'_>, txn: &mut Txn, before: &Image, after: &Image) {
    for (project, member) in before.members.iter().filter(|(project, _)| !after.members.contains_key(project)) {
        let Ok(owner) = before.owner.as_str().parse() else { return };
        let deletion = Deletion {
            project: &owner,
            kind: EntryKind::ImageMember,
            resource: &format!("{}/{project}", before.id),
            name: before.name.as_deref().unwrap_or_default(),
            created: member.created,
        };
        let Some(mut entry) = recycle_bin::new_entry(world, reader, deletion) else { return };
        entry.notes.insert(MEMBER_STATUS.to_owned(), member.status.name().to_owned());
        recycle_bin::retain(reader, txn, &entry);
    }
}

/// A project that an image was shared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedMember {
    /// The image.
    pub image: ImageId,
    /// The project.
    pub project: Project,
    member: Member,
}

impl RemovedMember {
    /// The member in an entry of the kind [`EntryKind::ImageMember`].
    pub fn read(entry: &BinEntry) -> Option<RemovedMember> {
        let (image, project) = entry.id.resource.split_once('/')?;
        let status = MemberStatus::from_name(entry.notes.get(MEMBER_STATUS)?)?;
        let member = Member { status, created: entry.created, updated: entry.deleted };
        Some(RemovedMember { image: image.parse().ok()?, project: Project::new(project), member })
    }

    /// `image` with this member, if `viewer` could add it.
    pub fn add_to(&self, image: &Image, viewer: &Viewer) -> Result<Image, ChangeError> {
        let mut shared = rules::apply(image, viewer, vec![Change::AddMember(self.project.clone())], image.updated)?;
        shared.members.insert(self.project.clone(), self.member);
        Ok(shared)
    }
}
