//! Has the source write a disk to a temporary image, and deletes that again.
//!
//! A volume is always cloned first: Cinder uploads no attached volume by default, and a failed upload must not leave the
//! tenant's volume in a transient status. Clones and images belong to the administrator's project, and are found by name,
//! so a request with an unknown outcome needs no journal entry.

use std::time::Duration;

use serde_json::{Value, json};

use super::disk::{CopyError, Disk};
use super::version::DiskState;
use crate::json::get_text;
use crate::source::{Call, Source, SourceError};
use crate::translate::image::{TEMPORARY_PREFIX, is_temporary};

/// The longest wait for one step of the source, which shows no progress.
const STEP_TIME_MAX: Duration = Duration::from_secs(12 * 3600);
/// The statuses in which Cinder is working on a volume.
const BUSY_STATUSES: [&str; 4] = ["creating", "downloading", "uploading", "deleting"];

/// The image metadata of a volume that Glance would take as attributes of the temporary image.
const IMAGE_ATTRIBUTES: [&str; 7] = ["id", "locations", "os_hidden", "owner", "protected", "tags", "visibility"];
/// With these, Glance refuses the image, or checks the signature of the volume's first content.
const RESERVED_PREFIXES: [&str; 2] = ["img_signature", "os_glance"];

/// The export of one state of a disk.
#[derive(Clone, Copy)]
pub(super) struct Export<'a> {
    pub(super) source: &'a Source,
    pub(super) disk: &'a Disk,
    pub(super) state: &'a DiskState,
}

impl Export<'_> {
    /// Returns the active image. An earlier run's is used in whichever format it has.
    pub(super) fn produce(&self, volume_format: &str) -> Result<Value, CopyError> {
        match self.find_or_create_image(volume_format) {
            Err(CopyError::Source(error @ (SourceError::Refused { .. } | SourceError::UnknownOutcome { .. }))) => {
                Err(CopyError::failed(self.disk, error))
            }
            result => result,
        }
    }

    fn find_or_create_image(&self, volume_format: &str) -> Result<Value, CopyError> {
        if let Some(image) = self.find_image()? {
            return Ok(image);
        }
        let name = self.name();
        let writer = if self.disk.is_root() { self.disk.clone() } else { self.find_or_create_clone()? };
        // The request of a killed run may still be in progress.
        let idle = wait_until_idle(self.source, &writer)?.unwrap_or_default();
        if idle["status"] == "error" {
            return Err(CopyError::failed(self.disk, "Cinder could not clone it. Check the free space of its backend"));
        }
        if self.find_image()?.is_none() {
            self.remove_reserved_metadata(&writer, &idle["volume_image_metadata"])?;
            let request = match self.disk.is_root() {
                true => json!({"createImage": {"name": name}}),
                false => {
                    json!({"os-volume_upload_image": {"image_name": name, "disk_format": volume_format, "container_format": "bare"}})
                }
            };
            self.source.post(writer.locate().segment("action"), &request)?;
            wait_until_idle(self.source, &writer)?;
        }
        let cause = "the source could not write its image. Check the space and the limits of Glance, and the logs of Nova or Cinder";
        // Glance may still be importing the data after its writer has finished.
        self.source.wait_until(&format!("the image {name}"), STEP_TIME_MAX, || {
            let images = list_images(self.source, &name)?;
            match images.iter().find(|image| image["status"] == "active") {
                None if images.iter().all(|image| image["status"] != "importing") => {
                    Err(CopyError::failed(self.disk, cause))
                }
                active => Ok(active.cloned()),
            }
        })
    }

    /// A clone inherits the tenant's image metadata, which Cinder sends to Glance with the administrator's token.
    fn remove_reserved_metadata(&self, clone: &Disk, metadata: &Value) -> Result<(), SourceError> {
        for (key, _) in metadata.as_object().into_iter().flatten() {
            if IMAGE_ATTRIBUTES.contains(&key.as_str()) || RESERVED_PREFIXES.iter().any(|it| key.starts_with(*it)) {
                self.source
                    .post(clone.locate().segment("action"), &json!({"os-unset_image_metadata": {"key": key}}))?;
            }
        }
        Ok(())
    }

    fn name(&self) -> String {
        format_name(self.disk, &self.state.version)
    }

    fn find_image(&self) -> Result<Option<Value>, SourceError> {
        Ok(list_images(self.source, &self.name())?.into_iter().find(|image| image["status"] == "active"))
    }

    fn find_or_create_clone(&self) -> Result<Disk, SourceError> {
        let clone = match list_clones(self.source, &self.name())?.pop() {
            Some(clone) => clone,
            None => {
                let origin = if matches!(self.disk, Disk::Snapshot { .. }) { "snapshot_id" } else { "source_volid" };
                let request = json!({"volume": {"name": self.name(), "size": self.state.gib, origin: self.disk.id()}});
                self.source.post(Call::volume("volumes"), &request)?["volume"].clone()
            }
        };
        Ok(Disk::Volume { id: get_text(&clone, "id").to_owned() })
    }
}

/// Exports an empty volume under the name of a clone of `disk`, so that [`clean`] also finds that of a killed run.
pub(super) fn rehearse(source: &Source, disk: &Disk, volume_type: &Value) -> Result<(), CopyError> {
    let export = Export { source, disk, state: &DiskState { version: "trial".to_owned(), gib: Some(1) } };
    clean(source, disk, None)?;
    source.post(
        Call::volume("volumes"),
        &json!({"volume": {"name": export.name(), "size": 1, "volume_type": volume_type}}),
    )?;
    let exported = export.produce("qcow2").and_then(|image| {
        source.download(Call::image("images").segment(get_text(&image, "id")).segment("file"))?;
        Ok(())
    });
    let cleaned = clean(source, disk, None);
    exported.and(cleaned)
}

/// Deletes the temporary resources of `disk`, except those of the version `retained`.
pub(super) fn clean(source: &Source, disk: &Disk, retained: Option<&str>) -> Result<(), CopyError> {
    let prefix = format_name(disk, "");
    let is_obsolete = |resource: &&Value| retained.is_none_or(|version| resource["name"] != format_name(disk, version));
    // Images are first, because that aborts an upload to them.
    for image in list_images(source, &prefix)?.iter().filter(is_obsolete) {
        source.delete(Call::image("images").segment(get_text(image, "id")))?;
    }
    if disk.is_root() {
        return Ok(());
    }
    for clone in list_clones(source, &prefix)?.iter().filter(is_obsolete) {
        let clone = Disk::Volume { id: get_text(clone, "id").to_owned() };
        wait_until_idle(source, &clone)?;
        let deleted = source.delete(clone.locate());
        // The next clone needs its quota. The state decides, since Cinder refuses a repeated request while it deletes.
        if wait_until_idle(source, &clone)?.is_some() {
            deleted?;
            return Err(CopyError::failed(
                disk,
                format!("Cinder cannot delete its clone, {clone}. Delete that in the source"),
            ));
        }
    }
    Ok(())
}

/// Returns the server or volume, unless it is deleted, once the source has no task for it.
fn wait_until_idle(source: &Source, disk: &Disk) -> Result<Option<Value>, SourceError> {
    let is_busy =
        |body: &Value| body["OS-EXT-STS:task_state"].is_string() || BUSY_STATUSES.contains(&get_text(body, "status"));
    source.wait_until(&format!("the end of the task on {disk}"), STEP_TIME_MAX, || {
        Ok(Some(disk.read(source)?).filter(|found| !found.as_ref().is_some_and(is_busy)))
    })
}

fn format_name(disk: &Disk, version: &str) -> String {
    format!("{TEMPORARY_PREFIX}{}-{version}", disk.id())
}

fn list_images(source: &Source, prefix: &str) -> Result<Vec<Value>, SourceError> {
    let mut images = source.list(Call::image("images").query("owner", source.project_id()), "images")?;
    images.retain(|image| is_temporary(image, source.project_id()) && get_text(image, "name").starts_with(prefix));
    // An export protects no image. So this is another person's, and Glance would refuse its deletion.
    images.retain(|image| image["protected"] != true);
    Ok(images)
}

fn list_clones(source: &Source, prefix: &str) -> Result<Vec<Value>, SourceError> {
    let mut volumes = source.list(Call::volume("volumes/detail"), "volumes")?;
    volumes.retain(|it| {
        it["os-vol-tenant-attr:tenant_id"] == source.project_id() && get_text(it, "name").starts_with(prefix)
    });
    Ok(volumes)
}
