//! The availability zone of a volume. It is set at creation and never changes: Terraform replaces a volume whose zone differs.

use placement::Node;
use placement::node::{any_in_zone, zones};
use store::{DecodeError, Reader};

use crate::volume::VolumeRecord;

/// The zone that the API shows. A volume of release 0.1.0 may have none on record, and then has that of its host.
///
/// # Errors
/// If the record of its host cannot be read.
pub fn of(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<String, DecodeError> {
    if let Some(zone) = &volume.zone {
        return Ok(zone.clone());
    }
    let host = volume.host().map(|node| reader.get::<Node>(node)).transpose()?.flatten();
    Ok(host.map_or_else(|| Node::DEFAULT_ZONE.to_owned(), |(node, _)| node.zone))
}

/// The zone of a new volume whose request names none: the default one, or the first by name if no node is in that.
pub(crate) fn for_new_volume(reader: &Reader<'_>) -> String {
    let is_used = |zone: &&str| any_in_zone(reader, zone, |node| !node.is_retired()).unwrap_or(false);
    let zone = Some(Node::DEFAULT_ZONE).filter(is_used).or_else(|| zones(reader).find(is_used));
    zone.unwrap_or(Node::DEFAULT_ZONE).to_owned()
}
