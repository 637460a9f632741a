//! Translates Glance's images, and the documents that stand for copies of disks.
//!
//! Properties are stored unchanged: the cell translates them when a server is created.

use std::collections::BTreeMap;

use auth::ProjectId;
use images::disk_copy::DiskCopy;
use images::takeover::SourceImage;
use images::{ContainerFormat, DiskFormat, Image, Member, MemberStatus, Project, Visibility};
use importer::image::Item;
use serde_json::Value;

use super::identity::{SOURCE, read_provenance};
use crate::document::{Document, ItemKind};
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::options::Options;

/// The added member with the projects with which an image is shared.
pub(crate) const MEMBERS: &str = "mainstay:members";
/// The added member with the owner of an image that has none.
pub(crate) const DEFAULT_OWNER: &str = "mainstay:default_owner";
/// The start of the names of the temporary images and volumes through which disks are copied.
pub(crate) const TEMPORARY_PREFIX: &str = "mainstay-copy-";

/// The members that are no properties: imported attributes, those that the cell measures again, and the data's location.
const ATTRIBUTES: &[&str] = &[
    "id",
    "name",
    "owner",
    "status",
    "visibility",
    "protected",
    "os_hidden",
    "disk_format",
    "container_format",
    "min_disk",
    "min_ram",
    "tags",
    "created_at",
    "updated_at",
    "size",
    "virtual_size",
    "checksum",
    "os_hash_algo",
    "os_hash_value",
    "self",
    "file",
    "schema",
    "direct_url",
    "locations",
    "stores",
    SOURCE,
    MEMBERS,
    DEFAULT_OWNER,
];
/// Glance records the progress of its imports under this prefix.
const PROGRESS_PREFIX: &str = "os_glance";

pub(super) fn translate(
    document: &Document,
    _options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    let members = Members::new(&document.body);
    if document.kind == ItemKind::DiskCopy {
        if let Some(gib) = members.number("planned_gib")? {
            let total_gib = members.number("total_gib")?.unwrap_or_default();
            return Ok(vec![Item::PlannedCopy { disk: members.parse("disk")?, gib, total_gib }.into()]);
        }
        let format = read_disk_format(members.text("disk_format")?)?.unwrap_or(DiskFormat::Raw);
        let copy = DiskCopy { disk: members.parse("disk")?, version: members.text("version")?.to_owned(), format };
        return Ok(vec![Item::DiskCopy(copy).into()]);
    }
    let status = members.text("status")?;
    match status {
        "active" | "deactivated" | "queued" => {}
        "saving" | "uploading" | "importing" => {
            findings.leave(document, "its data is incomplete. It stays queued until `prepare` finds it active");
        }
        _ => {
            findings.leave(document, format_args!("it is {status}"));
            return Ok(Vec::new());
        }
    }
    let image = read_image(document, &members, findings)?;
    review_properties(document, &image.properties, findings)?;
    let is_empty = has_data(&document.body) && members.number::<u64>("size")? == Some(0);
    if has_data(&document.body)
        && !is_empty
        && members.text("checksum")?.is_empty()
        && members.text("os_hash_value")?.is_empty()
    {
        findings.translate(document, "Glance has no checksum of it, so it is read twice for verification");
    }
    let source =
        SourceImage { provenance: read_provenance(document), image, is_empty, is_deactivated: status == "deactivated" };
    Ok(vec![Item::Image(Box::new(source)).into()])
}

/// Whether an image is the temporary one of a copy. Glance lets a tenant set both attributes, so data is read only from
/// an image with the exact name.
pub(crate) fn is_temporary(image: &Value, admin_project: &str) -> bool {
    image["owner"] == admin_project && image["name"].as_str().is_some_and(|name| name.starts_with(TEMPORARY_PREFIX))
}

/// Whether Glance has all of the image's data.
pub(crate) fn has_data(image: &Value) -> bool {
    image["status"] == "active" || image["status"] == "deactivated"
}

fn read_image(document: &Document, members: &Members<'_>, findings: &mut Findings) -> Result<Image, Refusal> {
    let owner: ProjectId = match members.parse_optional("owner")? {
        Some(owner) => owner,
        None => {
            findings.translate(document, "it has no owner, and gets the project of the source's administrator");
            members.parse(DEFAULT_OWNER)?
        }
    };
    let container_format = match members.text("container_format")? {
        "" => None,
        // Nova ignores the container, and old guides label plain disks in this way.
        "ovf" | "ami" => {
            findings.translate(document, "its container format becomes bare");
            Some(ContainerFormat::Bare)
        }
        name => Some(ContainerFormat::from_name(name).ok_or_else(|| refuse_value("container format", name))?),
    };
    if members.text("disk_format")? == "gpt" {
        findings.translate(document, "its disk format gpt becomes raw");
    }
    let visibility = members.text("visibility")?;
    let created = members.time("created_at")?.unwrap_or_default();
    Ok(Image {
        name: members.decode("name")?,
        visibility: Visibility::from_name(visibility).ok_or_else(|| refuse_value("visibility", visibility))?,
        disk_format: read_disk_format(members.text("disk_format")?)?,
        container_format,
        min_disk_gib: members.number("min_disk")?.unwrap_or_default(),
        min_ram_mib: members.number("min_ram")?.unwrap_or_default(),
        tags: members.decode("tags")?,
        properties: read_properties(&document.body),
        protected: members.flag("protected")? == Some(true),
        hidden: members.flag("os_hidden")? == Some(true),
        updated: members.time("updated_at")?.unwrap_or(created),
        members: members.list(MEMBERS)?.iter().map(read_member).collect::<Result<_, _>>()?,
        ..Image::minimal(members.parse("id")?, Project::new(owner.as_str()), created)
    })
}

fn read_disk_format(name: &str) -> Result<Option<DiskFormat>, Refusal> {
    match name {
        "" => Ok(None),
        "gpt" => Ok(Some(DiskFormat::Raw)),
        name => DiskFormat::from_name(name).map(Some).ok_or_else(|| refuse_value("disk format", name)),
    }
}

fn refuse_value(attribute: &str, value: &str) -> Refusal {
    Refusal::new(format_args!("its {attribute} {value:?} is not supported. Upload a whole disk, as raw or qcow2"))
}

/// The custom properties in Glance's description of an image.
fn read_properties(image: &Value) -> BTreeMap<String, String> {
    let members = image.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let custom = members.filter(|(name, _)| !ATTRIBUTES.contains(&name.as_str()) && !name.starts_with(PROGRESS_PREFIX));
    custom
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}

fn read_member(member: &Value) -> Result<(Project, Member), Refusal> {
    let members = Members::new(member);
    let status = MemberStatus::from_name(members.text("status")?)
        .ok_or_else(|| Refusal::new("a member has an unknown status"))?;
    let created = members.time("created_at")?.unwrap_or_default();
    let updated = members.time("updated_at")?.unwrap_or(created);
    Ok((Project::new(members.text("member_id")?), Member { status, created, updated }))
}

fn review_properties(
    document: &Document,
    properties: &BTreeMap<String, String>,
    findings: &mut Findings,
) -> Result<(), Refusal> {
    let is_set = |name: &str| properties.get(name).is_some_and(|value| !matches!(value.as_str(), "" | "nokernel"));
    if is_set("cinder_encryption_key_id") || is_set("os_encrypt_key_id") {
        return Err(Refusal::new("it is encrypted with a key in Barbican. Upload a decrypted copy"));
    }
    if is_set("kernel_id") {
        findings.leave(document, "its separate kernel is not used. Its disk needs a boot loader");
    }
    // These properties are promises, such as encrypted memory, so removing one is the owner's decision.
    if let Err(reason) = servers::hardware::of(properties, &BTreeMap::new()) {
        findings.translate(document, format_args!("it starts no server here until a property is changed. {reason}"));
    }
    Ok(())
}
