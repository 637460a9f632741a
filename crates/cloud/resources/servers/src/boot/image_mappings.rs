//! The volumes that an image prescribes for its servers, in Nova's property `block_device_mapping`.
//!
//! A mapping of the request replaces the image's mapping of the boot volume, or of the same device name. Local disks come
//! from the image and the flavor, so their mappings are skipped.

use std::borrow::Cow;
use std::collections::BTreeMap;

use auth::{Caller, ProjectId};
use images::assembled::BLOCK_DEVICE_MAPPING;
use images::{Image, ImageId, Status, Viewer};
use serde_json::Value;
use store::Reader;

use super::request::{NewServer, VolumeRequest, VolumeSource};
use crate::accept::error::AcceptError;

/// If `new` maps its boot volume from the image of a volume-backed server, as dashboards do, returns it with that image
/// in place of the mapping. The image has no data, so Nova too uses the image's own mapping.
pub(super) fn prefer_mapped_root<'a>(
    reader: &Reader<'_>,
    new: &'a NewServer,
) -> Result<Cow<'a, NewServer>, AcceptError> {
    let source = new.volumes.iter().find(|volume| volume.is_root).map(|root| &root.source);
    let Some(VolumeSource::New { image: Some(id), .. }) = source else { return Ok(Cow::Borrowed(new)) };
    // An invisible image is rejected later, with the same message as a missing one.
    let found = id.parse::<ImageId>().ok().map(|id| reader.shared::<Image>(&id)).transpose()?.flatten();
    if !found.is_some_and(|(image, _)| image.content().is_some_and(images::Content::is_empty)) {
        return Ok(Cow::Borrowed(new));
    }
    let mut changed = NewServer { image: id.clone(), ..new.clone() };
    changed.volumes.retain(|volume| !volume.is_root);
    Ok(Cow::Owned(changed))
}

/// `new` with the volumes of its image.
pub(super) fn expand<'a>(
    reader: &Reader<'_>,
    caller: &Caller,
    project: &ProjectId,
    new: &'a NewServer,
) -> Result<Cow<'a, NewServer>, AcceptError> {
    let new = prefer_mapped_root(reader, new)?;
    let id = match new.volumes.iter().find(|volume| volume.is_root).map(|root| &root.source) {
        None => &new.image,
        Some(VolumeSource::New { image: Some(image), .. }) => image,
        Some(_) => return Ok(new),
    };
    // A missing, invisible or inactive image is rejected later.
    let found = id.parse::<ImageId>().ok().map(|id| reader.shared::<Image>(&id)).transpose()?.flatten();
    let found = found.filter(|(image, _)| image.properties.contains_key(BLOCK_DEVICE_MAPPING));
    let Some((image, _)) = found else {
        return Ok(new);
    };
    let viewer =
        Viewer { project: Some(images::Project::new(project.as_str())), admin: caller.is_admin(), writes: false };
    if !viewer.sees(&image) || !matches!(image.status, Status::Active(_)) {
        return Ok(new);
    }
    let invalid =
        |why| AcceptError::Invalid(format!("The property {BLOCK_DEVICE_MAPPING} of image {id} is invalid: {why}."));
    let mut volumes = parse(&image.properties).map_err(invalid)?;
    volumes.retain(|own| !new.volumes.iter().any(|requested| replaces(requested, own)));
    if image.owner.as_str() != project.as_str() {
        let author = Viewer { project: Some(image.owner.clone()), admin: false, writes: false };
        let is_seen = |id: ImageId| matches!(reader.get::<Image>(&id), Ok(Some((it, _))) if author.sees(&it));
        if let Some(named) = volumes.iter().find_map(|volume| private_source(&volume.source, is_seen)) {
            return Err(AcceptError::Invalid(format!(
                "Image {id} belongs to another project, so its {BLOCK_DEVICE_MAPPING} cannot give a server the data of \
                 {named}. Create the server in that project, or replace that device in the request."
            )));
        }
    }
    let mut expanded = new.into_owned();
    expanded.volumes.splice(..0, volumes);
    super::disk_requests::check(&expanded)?;
    Ok(Cow::Owned(expanded))
}

/// The properties of the image of `new`, if that image maps the boot volume. They override those of the volume.
pub(super) fn boot_properties(
    reader: &Reader<'_>,
    new: &NewServer,
    root: &VolumeRequest,
) -> Result<BTreeMap<String, String>, AcceptError> {
    let found = new.image.parse::<ImageId>().ok().map(|id| reader.get::<Image>(&id)).transpose()?.flatten();
    let properties = found.map(|(image, _)| image.properties).unwrap_or_default();
    let maps_root = parse(&properties).is_ok_and(|volumes| volumes.contains(root));
    Ok(if maps_root { properties } else { BTreeMap::new() })
}

/// The id in `source`, if another project's image may not name it. Its author controls the guest, and would read data with
/// the rights of the server's creator. `is_seen`: whether that author can see an image.
fn private_source(source: &VolumeSource, is_seen: impl Fn(ImageId) -> bool) -> Option<&str> {
    match source {
        VolumeSource::Existing(id) | VolumeSource::Snapshot { id, .. } | VolumeSource::Backup { id, .. } => Some(id),
        VolumeSource::New { image, .. } => image.as_deref().filter(|image| !image.parse().is_ok_and(&is_seen)),
    }
}

fn replaces(requested: &VolumeRequest, own: &VolumeRequest) -> bool {
    (requested.is_root && own.is_root) || (device(requested).is_some() && device(requested) == device(own))
}

fn device(volume: &VolumeRequest) -> Option<&str> {
    volume.device.as_deref().map(without_directory)
}

fn without_directory(device: &str) -> &str {
    device.trim().trim_start_matches("/dev/")
}

/// The volumes in an image's properties.
fn parse(properties: &BTreeMap<String, String>) -> Result<Vec<VolumeRequest>, String> {
    let text = properties.get(BLOCK_DEVICE_MAPPING).filter(|text| !text.trim().is_empty());
    let Some(text) = text else { return Ok(Vec::new()) };
    let mappings: Vec<Value> = serde_json::from_str(text).map_err(|_| "it must be a JSON list".to_owned())?;
    let root_device = properties.get("root_device_name").map(|name| without_directory(name));
    let mut volumes = Vec::new();
    for mapping in &mappings {
        volumes.extend(volume(mapping, root_device)?);
    }
    if volumes.iter().filter(|volume| volume.is_root).count() > 1 {
        return Err("it has several boot volumes".to_owned());
    }
    Ok(volumes)
}

/// The volume of one mapping; `None` if it describes none.
fn volume(mapping: &Value, root_device: Option<&str>) -> Result<Option<VolumeRequest>, String> {
    let text = |key: &str| mapping[key].as_str().map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned);
    let word = |key: &str| text(key).map(|it| it.to_ascii_lowercase());
    let flag = |key: &str| mapping[key] == true || text(key).is_some_and(|it| node_spec::hardware::is_true(&it));
    let number = |key: &str| match (&mapping[key], text(key)) {
        (Value::Null | Value::String(_), None) => Ok(None),
        (value, text) => {
            let number = value.as_i64().or_else(|| text?.parse().ok());
            number.map(Some).ok_or_else(|| format!("{key} must be an integer"))
        }
    };
    if flag("no_device") || word("destination_type").as_deref() == Some("local") || text("virtual_name").is_some() {
        return Ok(None);
    }
    // Nova's first format has no source_type.
    let implied = || ["snapshot", "backup", "volume"].into_iter().find(|kind| text(&format!("{kind}_id")).is_some());
    let source_type = word("source_type").or_else(|| implied().map(str::to_owned)).unwrap_or_default();
    let id = || {
        text(&format!("{source_type}_id")).or_else(|| text("uuid")).ok_or(format!("a mapping lacks {source_type}_id"))
    };
    let gib = number("volume_size")?.and_then(|gib| u64::try_from(gib).ok());
    let size = || gib.ok_or(format!("a mapping of the source_type {source_type} lacks volume_size"));
    let volume_type = text("volume_type");
    let source = match source_type.as_str() {
        "backup" => VolumeSource::Backup { id: id()?, gib, volume_type },
        // The snapshot has the type of its volume, which the caller may no longer be allowed to name.
        "snapshot" => VolumeSource::Snapshot { id: id()?, gib, volume_type: None },
        "volume" => VolumeSource::Existing(id()?),
        "image" => VolumeSource::New { image: Some(id()?), gib: size()?, volume_type },
        "blank" => VolumeSource::New { image: None, gib: size()?, volume_type },
        _ => return Err("source_type must be backup, snapshot, volume, image or blank".to_owned()),
    };
    let (device, is_cdrom) = (text("device_name"), word("device_type").as_deref() == Some("cdrom"));
    let boot_index = number("boot_index")?.and_then(|index| u16::try_from(index).ok());
    let is_root_device = root_device.is_some() && device.as_deref().map(without_directory) == root_device;
    let is_root = !is_cdrom && (is_root_device || boot_index == Some(0));
    Ok(Some(VolumeRequest {
        source,
        is_root,
        is_cdrom,
        boot_index: boot_index.filter(|index| !is_root || *index > 0),
        delete_on_termination: flag("delete_on_termination"),
        tag: text("tag"),
        device,
        bus: text("disk_bus"),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(mappings: &Value) -> Result<Vec<VolumeRequest>, String> {
        let properties = [(BLOCK_DEVICE_MAPPING, mappings.to_string()), ("root_device_name", "/dev/vda".to_owned())];
        parse(&properties.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    #[test]
    fn mappings_of_nova_and_of_backups_become_volumes() {
        let volumes = parsed(&json!([
            { "device_name": "vda", "snapshot_id": "s", "volume_size": "2", "delete_on_termination": "True" },
            { "source_type": " Backup", "backup_id": "b", "boot_index": -1, "volume_type": "fast", "tag": "db" },
            { "source_type": "blank", "destination_type": "local", "guest_format": "swap" },
            { "device_name": "/dev/vdd", "no_device": true },
        ]));
        let [root, data] = &volumes.unwrap()[..] else { panic!("two mappings describe volumes") };
        assert_eq!(root.source, VolumeSource::Snapshot { id: "s".into(), gib: Some(2), volume_type: None });
        assert_eq!(data.source, VolumeSource::Backup { id: "b".into(), gib: None, volume_type: Some("fast".into()) });
        assert_eq!((root.is_root, root.delete_on_termination), (true, true));
        assert_eq!((data.is_root, data.delete_on_termination, data.tag.as_deref()), (false, false, Some("db")));
        let requested = VolumeRequest { device: Some("/dev/vda".into()), ..data.clone() };
        assert!(replaces(&requested, root) && !replaces(data, data));
    }

    #[test]
    fn foreign_image_may_name_only_images_that_its_author_sees() {
        let id = "0b5c1a52-6f0e-4c55-9d5e-3a1f2b7c8d90";
        for (source_type, named, is_seen, is_private) in [
            ("blank", id, false, false),
            ("image", id, true, false),
            ("image", id, false, true),
            ("image", "payroll", true, true),
            ("volume", id, true, true),
            ("snapshot", id, true, true),
            ("backup", id, true, true),
        ] {
            let volumes = parsed(&json!([{ "source_type": source_type, "uuid": named, "volume_size": 1 }])).unwrap();
            assert_eq!(private_source(&volumes[0].source, |_| is_seen), is_private.then_some(named), "{source_type}");
        }
    }

    #[test]
    fn invalid_mapping_is_rejected_by_field() {
        let root = json!({ "snapshot_id": "s", "boot_index": 0 });
        for (mappings, named) in [
            (json!({}), "JSON list"),
            (json!([7]), "source_type"),
            (json!([{ "source_type": "backup" }]), "backup_id"),
            (json!([{ "source_type": "blank" }]), "volume_size"),
            (json!([{ "snapshot_id": "s", "volume_size": "2G" }]), "volume_size"),
            (json!([root, root]), "several boot volumes"),
        ] {
            assert!(parsed(&mappings).unwrap_err().contains(named), "{mappings}");
        }
    }
}
