//! `os-volume_upload_image`: uploads a volume's data as a new image.

use std::convert::Infallible;
use std::sync::Arc;

use api::body::{LenientBool, OrNull, Text};
use api::time::iso_micro;
use api::{Fault, RequestCx};
use images::{
    Change, ContainerFormat, DiskFormat, Image, ImageError, ImageId, Images, UpdateError, Viewer, Visibility,
};
use serde_json::{Value, json};
use store::Hookable;
use volumes::{ResourceKind, VolumeStatus};

use crate::common::ScopedCaller;
use crate::{BlockStorage, fault};

/// Image metadata keys that hold the source image's attributes, not its properties.
const IMAGE_ATTRIBUTES: [&str; 8] =
    ["image_id", "image_name", "checksum", "container_format", "disk_format", "min_disk", "min_ram", "size"];

/// The prefixes of properties that a new image does not inherit, as in Cinder. A signature covers the source image's data.
const RESERVED_PREFIXES: [&str; 3] = ["os_glance", "img_signature", "signature_verified"];

api::body! {
    /// An image to create from a volume.
    pub(crate) struct Upload {
        "image_name" => name: Text<1, 255>,
        /// The image's disk format: `raw` (default), `qcow2`, `vmdk`, `vdi`, `vhd` or `vhdx`.
        "disk_format" => format: OrNull<Text<0, 255>>,
        /// Only `bare`.
        "container_format" => container: OrNull<Text<0, 255>>,
        /// Whether the volume may be attached. The image is a point-in-time copy.
        "force" => force: OrNull<LenientBool>,
        "visibility" => visibility: OrNull<Text<0, 255>> = since(3, 1),
        "protected" => protected: OrNull<LenientBool> = since(3, 1),
    }
}

fn format(text: Option<&str>) -> Result<DiskFormat, Fault> {
    let text = text.filter(|text| !text.is_empty()).unwrap_or("raw").to_lowercase();
    let known = DiskFormat::from_name(&text).filter(|format| *format != DiskFormat::Iso);
    known.ok_or_else(|| Fault::bad_request(format!("A volume cannot become an image of the format {text:.64}.")))
}

/// The default is that of the image API.
fn visibility(text: Option<&str>) -> Result<Visibility, Fault> {
    let Some(text) = text else { return Ok(Visibility::Shared) };
    Visibility::from_name(text).ok_or_else(|| {
        Fault::bad_request(format!("An image's visibility is private, shared, community or public, not {text:.64}."))
    })
}

/// Deletes the image record of a rejected upload, also if the request asked for its protection.
async fn withdraw(images: Arc<Images>, viewer: &Viewer, image: ImageId, is_protected: bool) -> Result<(), ImageError> {
    if is_protected {
        let unprotect = |_: &Image| Ok::<_, Infallible>(vec![Change::Protected(false)]);
        if let Err(UpdateError::Image(error)) = images.update(viewer, image, unprotect).await {
            return Err(error);
        }
    }
    images.withdraw(viewer, image).await
}

/// Creates the image's record first, because the operation references it. The record is deleted if the upload is
/// rejected.
pub(crate) async fn upload(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    volume: &str,
    request: Upload,
    id: Option<ImageId>,
) -> Result<Value, Fault> {
    let info = cloud.find(caller, (ResourceKind::Volumes, volume)).await?;
    let format = format(request.format.as_deref())?;
    if request.container.as_ref().is_some_and(|container| !container.is_empty() && container != "bare") {
        return Err(Fault::bad_request("A volume can be uploaded only with the container format bare."));
    }
    let mut changes = vec![
        Change::Name(Some(request.name.clone())),
        Change::DiskFormat(Some(format)),
        Change::ContainerFormat(Some(ContainerFormat::Bare)),
    ];
    let visibility = visibility(request.visibility.as_deref())?;
    let is_protected = request.protected.unwrap_or(false);
    changes.extend([Change::Visibility(visibility), Change::Protected(is_protected)]);
    // Copy the properties: the guest OS needs the same hardware.
    let properties =
        info.volume.image_metadata().into_iter().filter(|(name, _)| !IMAGE_ATTRIBUTES.contains(&name.as_str()));
    let properties = properties.filter(|(name, _)| !RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
    changes.extend(properties.map(|(name, value)| Change::SetProperty(name, value)));
    let owner = images::Project::new(caller.project()?.as_str());
    let viewer = Viewer { project: Some(owner.clone()), admin: caller.is_admin(), writes: true };
    let images = cloud.images.with_commit_hook(None);
    let image = match (images.create(&viewer, owner, id, changes).await, id) {
        // An earlier attempt has created it.
        (Err(ImageError::Exists), Some(id)) => id,
        (made, _) => made.map_err(fault::image)?.id,
    };
    let (call, mut span) = cloud.open(cx, "os-volume_upload_image", volume);
    let target = (image, format);
    let accepted = cloud.volumes.upload_volume(&call, caller, volume, target, request.force.unwrap_or(false)).await;
    if let Err(error) = span.note(accepted) {
        if let Err(error) = withdraw(images, &viewer, image, is_protected).await {
            tracing::warn!(%error, %image, "could not delete the image record of a rejected upload; its owner has to");
        }
        return Err(fault::volume(error));
    }
    let volume = &info.volume;
    Ok(json!({ "os-volume_upload_image": {
        "id": volume.id.to_string(),
        "updated_at": iso_micro(volume.updated),
        "status": VolumeStatus::Uploading.as_str(),
        "display_description": volume.description,
        "size": volume.gib,
        "volume_type": { "id": info.volume_type.id.to_string(), "name": info.volume_type.name },
        "image_id": image.to_string(),
        "container_format": "bare",
        "disk_format": format.name(),
        "image_name": request.name,
        "visibility": visibility.name(),
        "protected": is_protected,
    } }))
}
