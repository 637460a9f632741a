//! Resolves and validates the references in a create request: flavor, image, key pair, group, networks.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::{Caller, ProjectId};
use images::{DiskFormat, Image, Viewer};
use keypairs::KeyPair;
use networks::{PortRequest, Requester, SecurityGroup};
use node_spec::hardware::Properties;
use placement::quota::EffectiveLimits;
use store::Reader;

use super::copied_disks::CopiedDisks;
use super::request::{NewServer, NicRequest};
use super::{disk_requests, files, root_disk};
use crate::accept::error::AcceptError;
use crate::accept::limits;
use crate::flavor::Flavor;
use crate::group::ServerGroup;
use crate::server::{Content, Hints, Nic};
use crate::{hardware, local_disks, needs};

/// Maximum size of decoded user data, as in Nova.
pub(crate) const USER_DATA_BYTES_MAX: usize = 65_535;

const MIB: u64 = 1024 * 1024;
const GIB: u64 = 1024 * MIB;

/// The resolved and validated references of a request.
pub(crate) struct ServerParts {
    pub(crate) flavor: Flavor,
    pub(crate) content: Content,
    pub(crate) key: Option<(String, String)>,
    pub(crate) groups: Vec<(String, String)>,
    pub(crate) nics: Vec<Nic>,
    pub(crate) hints: Hints,
}

/// Resolves all references in `new`, for a server of `project`.
pub(crate) fn resolve(
    reader: &Reader<'_>,
    caller: &Caller,
    project: &ProjectId,
    quota: &EffectiveLimits,
    new: &NewServer,
) -> Result<ServerParts, AcceptError> {
    let missing = |kind: &'static str, id: &str| AcceptError::NotFound { kind, id: id.to_owned() };
    let invalid = |text: String| AcceptError::Invalid(text);
    if new.user_data.len() > USER_DATA_BYTES_MAX {
        return Err(invalid(format!("User data is too large: at most {USER_DATA_BYTES_MAX} bytes")));
    }
    files::check(&new.files, quota)?;
    limits::check_metadata(quota, new.metadata.len())?;
    limits::check_policies(reader, &std::collections::BTreeMap::new(), &new.metadata)?;
    if new.flavor.is_empty() {
        return Err(invalid("Invalid input for field/attribute server. 'flavorRef' is a required property".into()));
    }
    let flavor = reader.get::<Flavor>(&new.flavor)?.map(|(flavor, _)| flavor);
    let flavor = flavor.filter(|flavor| caller.is_admin() || flavor.usable_by(Some(project)));
    let mut flavor = flavor.ok_or_else(|| invalid(format!("Flavor {} could not be found.", new.flavor)))?;
    let copied = CopiedDisks::of(reader, new)?;
    let content = match copied.as_ref().map(|it| it.resolve_content(&flavor)).transpose()?.flatten() {
        Some(content) => content,
        None => content(reader, caller, project, new, &flavor)?,
    };
    if let Some(copied) = &copied {
        flavor.local_disks = copied.plan_local_disks(&flavor)?;
    } else if !new.disk.blank.is_empty() || flavor.ephemeral_gib > 0 || flavor.swap_mib > 0 {
        flavor.local_disks = local_disks::plan(&flavor, &content.hardware, &new.disk.blank).map_err(invalid)?;
    }
    let key = key(reader, caller, new.key_name.as_deref())?;
    if let Some(group) = &new.group {
        let found = reader.get_by_text::<ServerGroup>(group)?;
        if found.is_none_or(|(group, _)| group.project != *project) {
            return Err(missing("Instance group", group));
        }
    }
    if new.zone.as_ref().is_some_and(|zone| reader.keys_by(placement::node::BY_ZONE, zone).next().is_none()) {
        return Err(invalid("The requested availability zone is not available".into()));
    }
    let requester = Requester { project: project.clone(), admin: caller.is_admin() };
    let nics = nics(reader, &requester, &new.nics)?;
    let groups = groups(reader, project, &new.security_groups)?;
    let requests: Vec<PortRequest> = nics.iter().map(|nic| nic.port).collect();
    let ids: Vec<networks::GroupId> = groups.iter().filter_map(|(id, _)| id.parse().ok()).collect();
    networks::check_requests(reader, &requester, &requests, &ids)?;
    crate::pci::check(reader, &flavor, &nics).map_err(AcceptError::Invalid)?;
    Ok(ServerParts { flavor, content, key, groups, nics, hints: new.hints.visible_to(reader, caller)? })
}

/// Name and public key of the caller's key pair with this name.
pub(crate) fn key(
    reader: &Reader<'_>,
    caller: &Caller,
    name: Option<&str>,
) -> Result<Option<(String, String)>, AcceptError> {
    let Some(name) = name else { return Ok(None) };
    let named = |name: &str| reader.get::<KeyPair>(&KeyPair::record_id(&caller.user_id, name));
    // Old clients put spaces around names.
    let found = named(name)?.map_or_else(|| named(name.trim()), |found| Ok(Some(found)))?;
    let (pair, _) = found.ok_or_else(|| AcceptError::Invalid("Invalid key_name provided.".into()))?;
    Ok(Some((pair.name, pair.public_key)))
}

fn content(
    reader: &Reader<'_>,
    caller: &Caller,
    project: &ProjectId,
    new: &NewServer,
    flavor: &Flavor,
) -> Result<Content, AcceptError> {
    disk_requests::check_root_bus(new, flavor)?;
    if let Some(root) = new.volumes.iter().find(|volume| volume.is_root) {
        let mut properties = disk_requests::root_properties(reader, caller, root, &new.volumes)?;
        properties.extend(super::image_mappings::boot_properties(reader, new, root)?);
        return resolve_hardware(reader, &properties, flavor);
    }
    let bus = new.disk.bus.as_deref().filter(|_| !new.disk.is_cdrom);
    root_disk::resolve(reader, &new.disk, flavor, image(reader, caller, project, (&new.image, bus), flavor, None)?)
}

/// The content of a server whose root disk has these image properties, and is not created from an image.
pub(crate) fn resolve_hardware(
    reader: &Reader<'_>,
    properties: &Properties,
    flavor: &Flavor,
) -> Result<Content, AcceptError> {
    crate::numa::check(flavor, properties).map_err(AcceptError::Invalid)?;
    let content = Content {
        traits: needs::traits_by(properties),
        hardware: hardware::stored(properties, &flavor.extra_specs)
            .and_then(|hardware| crate::cpu::complete(hardware, flavor))
            .map_err(AcceptError::Invalid)?,
        ..Content::of_volume()
    };
    super::security::admit(reader, (properties, &flavor.extra_specs), None, content)
}

/// The image with this id, for a server of `flavor` with its disk on `bus` (default: the image's bus).
/// `node` is the server's node, if it has one.
pub(crate) fn image(
    reader: &Reader<'_>,
    caller: &Caller,
    project: &ProjectId,
    (id, bus): (&str, Option<&str>),
    flavor: &Flavor,
    node: Option<&str>,
) -> Result<Content, AcceptError> {
    let invalid = |text: String| AcceptError::Invalid(text);
    let missing = || invalid(format!("Image {id} could not be found."));
    let id: images::ImageId = id.parse().map_err(|_| missing())?;
    let viewer =
        Viewer { project: Some(images::Project::new(project.as_str())), admin: caller.is_admin(), writes: false };
    let found = reader.shared::<Image>(&id)?.map(|(image, _)| image).filter(|image| viewer.sees(image));
    let mut image = found.ok_or_else(missing)?;
    if let Some(bus) = bus {
        Arc::make_mut(&mut image).properties.insert("hw_disk_bus".to_owned(), bus.to_owned());
    }
    let (Some(content), Some(format)) = (image.content(), image.disk_format) else {
        return Err(invalid(format!("Image {id} is not active.")));
    };
    if !viewer.may_download(&image) || matches!(image.status, images::Status::Deactivated(_)) {
        return Err(invalid(format!("Image {id} is not active.")));
    }
    if content.is_empty() {
        return Err(invalid(format!(
            "Image {id} has no data: it names the snapshots or backups of a server's volumes. Create a new server from it."
        )));
    }
    if flavor.ram_mib < u64::from(image.min_ram_mib) {
        return Err(invalid("Flavor's memory is too small for requested image.".into()));
    }
    let disk = flavor.disk_gib * GIB;
    // An ISO is attached as a CD-ROM, and is not written to the disk.
    let on_disk = if format == DiskFormat::Iso { 0 } else { content.virtual_bytes };
    let needed = on_disk.max(u64::from(image.min_disk_gib) * GIB);
    if disk > 0 && disk < needed {
        return Err(invalid(format!(
            "Flavor's disk is too small for requested image. Flavor disk is {disk} bytes, image is {needed} bytes."
        )));
    }
    let hardware = hardware::stored(&image.properties, &flavor.extra_specs).map_err(invalid)?;
    let hardware = crate::cpu::complete(hardware, flavor).map_err(invalid)?;
    crate::numa::check(flavor, &image.properties).map_err(invalid)?;
    let traits = needs::traits_by(&image.properties);
    if needs::amounts(flavor).next().is_none() {
        return Err(invalid(format!(
            "Flavor {} takes nothing of any host's resources: no server can be created from it.",
            flavor.id
        )));
    }
    let content = Content {
        image: image.id.to_string(),
        sha256: content.sha256.to_string(),
        format,
        packed: content.packed,
        is_streamed: images::packs::is_streamed(&image),
        size_bytes: image.file_bytes().unwrap_or_default(),
        virtual_bytes: content.virtual_bytes,
        traits,
        hardware,
        is_flat: false,
        is_in_pool: false,
    };
    super::security::admit(reader, (&image.properties, &flavor.extra_specs), node, content)
}

fn nics(reader: &Reader<'_>, requester: &Requester, requested: &NicRequest) -> Result<Vec<Nic>, AcceptError> {
    match requested {
        NicRequest::Nothing => Ok(Vec::new()),
        NicRequest::Nics(nics) => Ok(nics.clone()),
        NicRequest::Auto => {
            let network = networks::default_network(reader, requester)?;
            let nic = |network| Nic::plain(PortRequest::Network { network, fixed_ip: None });
            Ok(network.map(nic).into_iter().collect())
        }
    }
}

/// Resolves security groups by name or id to unique (id, name) pairs. `default` is created with the first port that
/// needs it.
fn groups(
    reader: &Reader<'_>,
    project: &ProjectId,
    requested: &[String],
) -> Result<Vec<(String, String)>, AcceptError> {
    let mut out: Vec<(String, String)> = Vec::new();
    if requested.len() <= 1 && requested.iter().all(|name| name == "default") {
        return Ok(out);
    }
    let term = networks::keys::GroupTerm::Project(project).text();
    let own: Vec<SecurityGroup> = reader
        .by::<SecurityGroup>(networks::keys::GROUPS, &term)
        .map(|found| found.map(|(group, _)| group))
        .collect::<Result<_, _>>()?;
    let shared = networks::policy::shared_groups(reader, project)?;
    let mut seen = BTreeSet::new();
    for name in requested.iter().filter(|name| seen.insert(*name)) {
        let id = name.parse::<networks::GroupId>().ok().filter(|id| id.to_string() == *name);
        let is_match = |group: &&SecurityGroup| Some(group.id) == id || group.standard.name == *name;
        let mut found: Vec<_> = own.iter().filter(is_match).collect();
        // The project's own groups take precedence over shared ones.
        if found.is_empty() {
            found = shared.iter().filter(is_match).collect();
        }
        match found.as_slice() {
            [group] => {
                let entry = (group.id.to_string(), group.standard.name.clone());
                if !out.contains(&entry) {
                    out.push(entry);
                }
            }
            [] => {
                return Err(AcceptError::Invalid(format!("Security group {name} not found for project {project}.")));
            }
            [..] => {
                return Err(AcceptError::Invalid(format!("Multiple security groups are named {name}: use an id")));
            }
        }
    }
    Ok(out)
}
