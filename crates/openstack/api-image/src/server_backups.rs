//! The read-only attributes of an image that is the backup of a server.

use images::verify::Condition;
use images::{Image, Images, Viewer};
use serde_json::{Value, json};
use servers::backup_manifest::BackupManifest;
use store::Reader;

use crate::wire;

/// The representations of these images, with those attributes.
pub(crate) async fn show(images: &Images, viewer: &Viewer, found: &[Image]) -> Vec<Value> {
    let plain = || found.iter().map(wire::image).collect();
    if !found.iter().any(is_complete_backup) {
        return plain();
    }
    let described = images.read(|reader| found.iter().map(|image| describe(reader, viewer, image)).collect());
    described.await.unwrap_or_else(|_| plain())
}

fn is_complete_backup(image: &Image) -> bool {
    image.content().is_some() && image.properties.get("image_type").is_some_and(|kind| kind == "backup")
}

/// The attributes are strings, like all further properties of an image.
fn describe(reader: &Reader<'_>, viewer: &Viewer, image: &Image) -> Value {
    let mut shown = wire::image(image);
    if !is_complete_backup(image) {
        return shown;
    }
    match volumes::server_backup::condition(reader, image) {
        Some(Condition::Verified(time)) => shown["os_glance_verified_at"] = api::time::rfc3339(time).into(),
        Some(Condition::Lost) => shown["os_glance_damaged"] = "true".into(),
        Some(Condition::Unverified) | None => {}
    }
    if let Ok(Some((manifest, _))) = reader.get::<BackupManifest>(&image.id)
        && (viewer.admin || viewer.project.as_ref() == Some(&image.owner))
    {
        shown["os_glance_server"] = summarize(&manifest).to_string().into();
    }
    shown
}

fn summarize(manifest: &BackupManifest) -> Value {
    let nics = manifest.nics.iter().map(|nic| {
        let groups: Vec<String> = nic.security.groups.iter().map(ToString::to_string).collect();
        json!({ "network_id": nic.network.to_string(), "security_groups": groups })
    });
    json!({
        "flavor_id": manifest.flavor,
        "key_name": manifest.key.as_ref().map(|(name, _)| name),
        "nics": Value::from_iter(nics),
        "volumes": manifest.volumes.len(),
    })
}
