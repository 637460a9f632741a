//! Filter and sort keys of image lists.

use std::cmp::Ordering;

use images::{ContainerFormat, DiskFormat, Image};
use world::Wall;

/// A filter or sort key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Id,
    Name,
    Status,
    Owner,
    DiskFormat,
    ContainerFormat,
    Size,
    VirtualSize,
    MinDisk,
    MinRam,
    Checksum,
    HashAlgorithm,
    HashValue,
    Created,
    Updated,
}

impl Field {
    pub(crate) fn of_filter(name: &str) -> Option<Field> {
        Some(match name {
            "min_disk" => Field::MinDisk,
            "min_ram" => Field::MinRam,
            "owner" => Field::Owner,
            "checksum" => Field::Checksum,
            "virtual_size" => Field::VirtualSize,
            "os_hash_algo" => Field::HashAlgorithm,
            "os_hash_value" => Field::HashValue,
            other => return Field::of_sort(other),
        })
    }

    pub(crate) fn of_sort(name: &str) -> Option<Field> {
        Some(match name {
            "id" => Field::Id,
            "name" => Field::Name,
            "status" => Field::Status,
            "disk_format" => Field::DiskFormat,
            "container_format" => Field::ContainerFormat,
            "size" => Field::Size,
            "created_at" => Field::Created,
            "updated_at" => Field::Updated,
            _ => return None,
        })
    }

    pub(crate) fn text(self, image: &Image) -> Option<String> {
        match self {
            Field::Id => Some(image.id.to_string()),
            Field::Name => image.name.clone(),
            Field::Status => Some(image.status.name().to_owned()),
            Field::Owner => Some(image.owner.as_str().to_owned()),
            Field::DiskFormat => image.disk_format.map(|format| DiskFormat::name(format).to_owned()),
            Field::ContainerFormat => image.container_format.map(|format| ContainerFormat::name(format).to_owned()),
            Field::Size => image.file_bytes().map(|bytes| bytes.to_string()),
            Field::VirtualSize => image.content().map(|content| content.virtual_bytes.to_string()),
            Field::MinDisk => Some(image.min_disk_gib.to_string()),
            Field::MinRam => Some(image.min_ram_mib.to_string()),
            Field::Checksum => image.checksums().map(|content| hex::encode(content.md5)),
            Field::HashAlgorithm => image.checksums().map(|_| "sha512".to_owned()),
            Field::HashValue => image.checksums().map(|content| hex::encode(content.sha512)),
            Field::Created | Field::Updated => Some(self.timestamp(image).as_micros().to_string()),
        }
    }

    pub(crate) fn timestamp(self, image: &Image) -> Wall {
        if self == Field::Updated { image.updated } else { image.created }
    }

    pub(crate) fn compare(self, one: &Image, other: &Image) -> Ordering {
        match self {
            Field::Size => one.file_bytes().cmp(&other.file_bytes()),
            Field::Created | Field::Updated => self.timestamp(one).sort_key().cmp(&self.timestamp(other).sort_key()),
            Field::MinDisk => one.min_disk_gib.cmp(&other.min_disk_gib),
            Field::MinRam => one.min_ram_mib.cmp(&other.min_ram_mib),
            Field::Id
            | Field::Name
            | Field::Status
            | Field::Owner
            | Field::DiskFormat
            | Field::ContainerFormat
            | Field::Checksum
            | Field::VirtualSize
            | Field::HashAlgorithm
            | Field::HashValue => self.text(one).cmp(&self.text(other)),
        }
    }
}
