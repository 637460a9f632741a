//! Client-settable image attributes and custom properties, shared by create and patch.

use api::body::{BodyType, Flag, List, Nullable, Rest, Text};
use api::schema::Schema;
use api::{Fault, RequestCx};
use images::{Change, ContainerFormat, DiskFormat, Project};
use serde_json::{Map, Value};

use crate::field_types::{Amount, Id, VisibilityField};

/// Attributes that only the service sets.
const READ_ONLY: [&str; 14] = [
    "id",
    "status",
    "size",
    "virtual_size",
    "checksum",
    "os_hash_algo",
    "os_hash_value",
    "created_at",
    "updated_at",
    "self",
    "file",
    "schema",
    "direct_url",
    "stores",
];
/// Names that cannot be custom properties, although no attribute uses them.
const RESERVED: [&str; 4] = ["location", "locations", "deleted", "deleted_at"];
/// Names with this prefix are reserved for the service.
const RESERVED_PREFIX: &str = "os_glance";

api::body! {
    /// An image to create. Any other member is a custom property with a string value.
    pub(crate) struct Attributes {
        /// A hyphenated UUID; generated if omitted. Immutable.
        "id" => id: Option<Id>,
        "name" => name: Nullable<Text<0, 255>>,
        /// Defaults to `shared`. Only administrators may set `public`.
        "visibility" => visibility: Option<VisibilityField>,
        /// `raw`, `qcow2`, `vmdk`, `vhd`, `vhdx`, `vdi` or `iso`, case-insensitive. Must be set before the upload.
        "disk_format" => disk_format: Nullable<Text<0, 255>>,
        /// `bare`, `compressed` or `ova`, case-insensitive. Must be set before the upload.
        "container_format" => container_format: Nullable<Text<0, 255>>,
        /// Minimum root disk size of a server, in GiB.
        "min_disk" => min_disk: Option<Amount>,
        /// Minimum memory of a server, in MiB.
        "min_ram" => min_ram: Option<Amount>,
        /// Whether the image is protected from deletion.
        "protected" => protected: Option<Flag>,
        /// Whether lists omit the image by default.
        "os_hidden" => hidden: Option<Flag>,
        /// The owning project. Only administrators may specify another project.
        "owner" => owner: Option<Text<0, 255>>,
        /// The complete set of tags.
        "tags" => tags: Option<List<Text<1, 255>>>,
        "*" => properties: Rest,
    }
}

impl Attributes {
    /// Converts the attributes, except the id, to changes.
    pub(crate) fn changes(self) -> Result<Vec<Change>, Fault> {
        let attributes = [
            self.name.map(Change::Name),
            self.visibility.map(Change::Visibility),
            self.disk_format.map(disk_format).transpose()?.map(Change::DiskFormat),
            self.container_format.map(container_format).transpose()?.map(Change::ContainerFormat),
            self.min_disk.map(Change::MinDiskGib),
            self.min_ram.map(Change::MinRamMib),
            self.protected.map(Change::Protected),
            self.hidden.map(Change::Hidden),
            self.owner.map(|owner| Change::Owner(Project::new(owner))),
            self.tags.map(Change::Tags),
        ];
        let properties = self.properties.iter().map(|(name, value)| property(name, value));
        attributes.into_iter().flatten().map(Ok).chain(properties).collect()
    }
}

fn property(name: &str, value: &Value) -> Result<Change, Fault> {
    check_name(name)?;
    Ok(Change::SetProperty(name.to_owned(), text(name, value)?))
}

/// The changes that set one attribute.
pub(crate) fn set(cx: &RequestCx, name: &str, value: &Value) -> Result<Vec<Change>, Fault> {
    let single = Map::from_iter([(name.to_owned(), value.clone())]);
    api::body::read::<Attributes>(Value::Object(single), cx)?.changes()
}

/// Rejects read-only and reserved names.
pub(crate) fn check_name(name: &str) -> Result<(), Fault> {
    if READ_ONLY.contains(&name) {
        return Err(Fault::forbidden(format!("Attribute '{name}' is read-only.")));
    }
    if RESERVED.contains(&name) || name.starts_with(RESERVED_PREFIX) {
        return Err(Fault::forbidden(format!("Attribute '{name}' is reserved.")));
    }
    Ok(())
}

/// Whether a name is that of an attribute. All others are custom properties.
pub(crate) fn is_attribute(name: &str) -> bool {
    let Schema::Object(attributes) = Attributes::SCHEMA else { return false };
    // In a declaration `*` stands for custom properties.
    name != "*" && attributes.known.iter().any(|known| known.name == name)
}

/// Reads a custom property value or a tag, which must be a string.
pub(crate) fn text(name: &str, value: &Value) -> Result<String, Fault> {
    let text = value.as_str().map(str::to_owned);
    text.ok_or_else(|| Fault::bad_request(format!("Invalid value for '{name}': it must be a string.")))
}

fn disk_format(input: Option<String>) -> Result<Option<DiskFormat>, Fault> {
    let Some(input) = input else { return Ok(None) };
    let word = input.to_lowercase();
    let hint = match word.as_str() {
        "vpc" => "use vhd for Virtual PC and Hyper-V disks",
        "ami" | "ari" | "aki" => "upload a whole-disk image that includes the kernel, as raw or qcow2",
        "ploop" => "convert it with \"qemu-img convert -f parallels -O qcow2\"",
        _ => "use raw, qcow2, vmdk, vhd, vhdx, vdi or iso",
    };
    DiskFormat::from_name(&word).map(Some).ok_or_else(|| unsupported_format("disk_format", &input, hint))
}

fn container_format(input: Option<String>) -> Result<Option<ContainerFormat>, Fault> {
    let Some(input) = input else { return Ok(None) };
    let found = ContainerFormat::from_name(&input.to_lowercase());
    found.map(Some).ok_or_else(|| unsupported_format("container_format", &input, "use bare, compressed or ova"))
}

fn unsupported_format(name: &str, input: &str, hint: &str) -> Fault {
    Fault::bad_request(format!("The {name} '{input}' is not supported: {hint}."))
}
