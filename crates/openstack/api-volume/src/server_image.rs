//! The image of a server that boots from a volume, as the source of a new volume. It has no data, but names snapshots.

use api::Fault;
use images::assembled::BLOCK_DEVICE_MAPPING;
use images::{Image, ImageId, Status};
use serde_json::Value;

use crate::BlockStorage;
use crate::common::ScopedCaller;

/// The id of the boot volume's snapshot, if `image` names one. Another project's image may not choose among the caller's data.
pub(crate) async fn boot_snapshot(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    image: &str,
) -> Result<Option<String>, Fault> {
    let (Ok(id), Ok(project)) = (image.parse::<ImageId>(), caller.project()) else { return Ok(None) };
    let Some((image, _)) = cloud.volumes.read(|reader| reader.get::<Image>(&id)).await?? else { return Ok(None) };
    let is_usable = image.owner.as_str() == project.as_str() && matches!(image.status, Status::Active(_));
    let text = image.properties.get(BLOCK_DEVICE_MAPPING).filter(|_| is_usable);
    let mappings: Vec<Value> = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let boot = mappings.iter().find(|mapping| mapping["source_type"] == "snapshot" && mapping["boot_index"] == 0);
    Ok(boot.and_then(|mapping| mapping["snapshot_id"].as_str()).map(str::to_owned))
}
