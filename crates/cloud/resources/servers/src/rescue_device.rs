//! The bus and the device type of a rescue image. The server's own disks stay on their buses.

use images::{DiskFormat, Image};
use node_spec::hardware::{Bus, Properties, RESCUE_BUS, RESCUE_DEVICE};
use store::{DecodeError, Reader};

use crate::server::Content;

/// Adds to the content of a rescue disk the device that its image requests.
pub(crate) fn select(reader: &Reader<'_>, mut content: Content) -> Result<Content, DecodeError> {
    let found = reader.get_by_text::<Image>(&content.image)?;
    let Some((image, _)) = found else { return Ok(content) };
    let properties = crate::hardware::rename_legacy(&image.properties);
    let is_cdrom = content.format == DiskFormat::Iso
        || properties.get(RESCUE_DEVICE).is_some_and(|device| device.trim().eq_ignore_ascii_case("cdrom"));
    let keys = [RESCUE_BUS, if is_cdrom { "hw_cdrom_bus" } else { "hw_disk_bus" }];
    if let Some(bus) = keys.into_iter().find_map(|key| Bus::parse(key, properties.get(key)?).ok()) {
        content.hardware.insert(RESCUE_BUS.to_owned(), bus.word().to_owned());
    }
    if is_cdrom {
        content.hardware.insert(RESCUE_DEVICE.to_owned(), "cdrom".to_owned());
    }
    Ok(content)
}

/// Adds that device to the hardware that a node receives.
pub(crate) fn describe(rescue: Option<&Content>, hardware: &mut Properties) {
    for key in [RESCUE_BUS, RESCUE_DEVICE] {
        if let Some(value) = rescue.and_then(|content| content.hardware.get(key)) {
            hardware.insert(key.to_owned(), value.clone());
        }
    }
}
