//! Creating a volume: one commit of its record and its quota charges. It has no data until it is first attached.

use std::collections::BTreeMap;

use auth::{Caller, ProjectId};
use config::pools;
use images::{Image, ImageList, MemberStatus, Part, SortOrder, Status, Viewer, Visibility};
use node_spec::VolumeId;
use placement::node::has_zone;
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use crate::access::permit;
use crate::change::{check_metadata, check_policy};
use crate::charge::insert;
use crate::error::VolumeError;
use crate::resource::Hints;
use crate::volume::{GIB_MAX, Origin, VolumeRecord};
use crate::volume_type::{self, VolumeTypeId};

const GIB: u64 = 1 << 30;
/// The image property with the name or id of the type for its volumes.
const IMAGE_VOLUME_TYPE: &str = "cinder_img_volume_type";

/// A request for a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewVolume {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its size in GiB.
    pub gib: u64,
    /// The id or the name of the source image; `None` for an empty volume.
    pub image: Option<String>,
    /// The availability zone; `None` for the default one.
    pub zone: Option<String>,
    /// The id or name of its type; `None` for the one that its image names, or else the built-in type.
    pub volume_type: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// Its scheduler hints.
    pub hints: Hints,
}

/// Adds to `txn` a volume with this id, in the project that the caller's token is scoped to.
pub fn new_volume(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    new: &NewVolume,
    (id, now): (VolumeId, Wall),
) -> Result<VolumeRecord, VolumeError> {
    let project = caller.project().map_err(|error| VolumeError::Forbidden(error.to_string()))?.clone();
    permit(caller, &project)?;
    if !(1..=GIB_MAX).contains(&new.gib) {
        return Err(VolumeError::Invalid(format!("The size of a volume must be between 1 and {GIB_MAX} GiB.")));
    }
    check_metadata(&new.metadata)?;
    check_policy(reader, &BTreeMap::new(), &new.metadata)?;
    if let Some(zone) = new.zone.as_ref().filter(|zone| !has_zone(reader, zone)) {
        return Err(VolumeError::Invalid(format!("Availability zone {zone} does not exist.")));
    }
    let image = match &new.image {
        Some(image) => {
            let (image, revision) = usable(reader, caller, &project, image)?;
            images::needed::need(&image, revision, txn);
            Some(origin(&image, new.gib)?)
        }
        None => None,
    };
    let Storage { volume_type, pool } = choose_storage(reader, txn, caller, new, image.as_ref())?;
    crate::pool::require_space(reader, pool.as_deref())?;
    let mut volume = VolumeRecord {
        name: new.name.clone(),
        description: new.description.clone(),
        bootable: image.is_some(),
        image,
        pool,
        zone: Some(new.zone.clone().unwrap_or_else(|| crate::zone::for_new_volume(reader))),
        metadata: new.metadata.clone(),
        volume_type,
        ..VolumeRecord::minimal(id, project, caller.user_id.clone(), new.gib, now)
    };
    crate::hints::apply(reader, txn, caller, &new.hints, &mut volume)?;
    insert(reader, txn, &volume)?;
    Ok(volume)
}

/// A volume's type and backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Storage {
    /// The type; `None` for the built-in type.
    pub(crate) volume_type: Option<VolumeTypeId>,
    /// The pool; `None` for the hosts' local disks.
    pub(crate) pool: Option<String>,
}

/// The storage of the type that the request names, or else its image.
fn choose_storage(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    new: &NewVolume,
    image: Option<&Origin>,
) -> Result<Storage, VolumeError> {
    let of_image = image.and_then(|image| image.image_metadata.get(IMAGE_VOLUME_TYPE)).filter(|name| !name.is_empty());
    let named = new.volume_type.as_ref().or(of_image).map(String::as_str);
    let mut chosen = storage(reader, txn, Some(caller), named, None);
    if let (None, Err(VolumeError::Missing { id, .. })) = (&new.volume_type, &mut chosen) {
        // The caller may not know of the property.
        *id = format!("{id}, which the image's property {IMAGE_VOLUME_TYPE} names,");
    }
    chosen
}

/// Resolves the type that the caller named for a new volume, or else the built-in type, to a backend. `current`
/// is the pool that already has the data.
pub(crate) fn storage(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: Option<&Caller>,
    named: Option<&str>,
    current: Option<&str>,
) -> Result<Storage, VolumeError> {
    let Some(named) = named else { return Ok(Storage { volume_type: None, pool: pools::default_pool(reader) }) };
    let found = volume_type::find(reader, named)?
        .filter(|(volume_type, _)| caller.is_none_or(|caller| volume_type.usable_by(caller)));
    let missing = || VolumeError::Missing { resource: "Volume type", id: named.chars().take(64).collect() };
    let (volume_type, revision) = found.ok_or_else(missing)?;
    let backends = volume_type.backends(pools::default_pool(reader), pools::known(reader)).map_err(|unmet| {
        VolumeError::Invalid(format!(
            "Volume type {} requires {unmet}, which no backend supports. Choose another type.",
            volume_type.name
        ))
    })?;
    let pool = crate::pool::choose(reader, backends, current);
    let Some(revision) = revision else { return Ok(Storage { volume_type: None, pool }) };
    txn.unchanged(volume_type.key(), revision);
    Ok(Storage { volume_type: Some(volume_type.id), pool })
}

/// The image with this id or name, whose data the caller may use.
pub(crate) fn usable(
    reader: &Reader<'_>,
    caller: &Caller,
    project: &ProjectId,
    id: &str,
) -> Result<(Image, Revision), VolumeError> {
    let missing = || VolumeError::Invalid(format!("Image {id} could not be found."));
    let project = images::Project::new(project.as_str());
    let image = match id.parse::<images::ImageId>() {
        Ok(image) => image,
        Err(_) => image_named(reader, &project, id)?.ok_or_else(missing)?,
    };
    let viewer = Viewer { project: Some(project), admin: caller.is_admin(), writes: false };
    let found = reader.get::<Image>(&image)?.filter(|(image, _)| viewer.sees(image));
    found.ok_or_else(missing)
}

/// The image with this name in the project's image list.
fn image_named(
    reader: &Reader<'_>,
    project: &images::Project,
    name: &str,
) -> Result<Option<images::ImageId>, VolumeError> {
    let own = Visibility::ALL.iter().map(|visibility| Part::Owned(project.clone(), *visibility));
    let others = [Part::All(Visibility::Public), Part::Offered(project.clone(), MemberStatus::Accepted)];
    let list = ImageList { parts: own.chain(others).collect(), hidden: false, name: Some(name.to_owned()) };
    let mut named = list.in_order(reader, SortOrder::default(), None).filter(|image| list.has(image));
    match (named.next(), named.next()) {
        (Some(_), Some(_)) => {
            Err(VolumeError::Conflict(format!("Several images are named {name}. Use the id of one.")))
        }
        (only, _) => Ok(only.map(|image| image.id)),
    }
}

/// The stored reference to the source image of a volume of `gib` GiB.
pub(crate) fn origin(image: &Image, gib: u64) -> Result<Origin, VolumeError> {
    let id = image.id;
    let content = match &image.status {
        Status::Active(content) if content.is_empty() => {
            return Err(VolumeError::Invalid(format!(
                "Image {id} has no data: it names the snapshots or backups of a server's volumes. Create a server from it."
            )));
        }
        Status::Active(content) => content,
        Status::Queued | Status::Saving(_) | Status::StagedData(_) | Status::Deactivated(_) => {
            return Err(VolumeError::Invalid(format!("Image {id} is not active.")));
        }
    };
    let format = image.disk_format.ok_or_else(|| VolumeError::Invalid(format!("Image {id} has no disk format.")))?;
    let needed = content.virtual_bytes.div_ceil(GIB).max(u64::from(image.min_disk_gib));
    if gib < needed {
        return Err(VolumeError::Invalid(format!("Image {id} needs a volume of at least {needed} GiB, not {gib}.")));
    }
    Ok(Origin::of(image, format, content, image_metadata(image)))
}

/// The same without any check of the image's status or size; `None` if it has no data.
pub(crate) fn stored_origin(image: &Image) -> Option<Origin> {
    let (Status::Active(content) | Status::Deactivated(content)) = &image.status else { return None };
    Some(Origin::of(image, image.disk_format?, content, image_metadata(image)))
}

/// The image's attributes as Cinder's volume image metadata, under Cinder's names.
fn image_metadata(image: &Image) -> BTreeMap<String, String> {
    let container = image.container_format.map_or("", images::ContainerFormat::name);
    let own = [
        ("image_id", image.id.to_string()),
        ("image_name", image.name.clone().unwrap_or_default()),
        ("container_format", container.to_owned()),
        ("disk_format", image.disk_format.map_or("", images::DiskFormat::name).to_owned()),
        ("min_disk", image.min_disk_gib.to_string()),
        ("min_ram", image.min_ram_mib.to_string()),
        ("size", image.file_bytes().unwrap_or_default().to_string()),
    ];
    let own = own.into_iter().chain(image.checksums().map(|content| ("checksum", hex::encode(content.md5))));
    // The image's attributes override properties of the same name.
    // An image that is made of the volume must not inherit the other volumes of its source.
    let properties = image.properties.iter().filter(|(name, _)| *name != images::assembled::BLOCK_DEVICE_MAPPING);
    let properties = properties.map(|(name, value)| (name.clone(), value.clone()));
    properties.chain(own.map(|(name, value)| (name.to_owned(), value))).collect()
}
