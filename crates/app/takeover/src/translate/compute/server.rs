//! Translates a server, and its root disk if that is in Nova's pool.

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use importer::compute::Item;
use node_spec::adoption::EPHEMERAL_SUFFIX;
use serde_json::Value;
use servers::import::{ImportedAttachment, ImportedNic, ImportedPower, ImportedServer, RootDisk};
use servers::server::NovaIdentity;
use servers::{Access, DiskRequest, Flavor, Hints, NewServer, NicRequest};
use volumes::VolumeId;

use super::disks::{self, ServerDisks, locate_root};
use super::translate_sizes;
use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::options::Options;
use crate::translate::volume;

/// Nova's default of `dhcp_domain`.
const DEFAULT_DOMAIN: &str = "novalocal";
const GIB: u64 = 1 << 30;

/// The members that describe the source's host, or that follow from the status, the ports, the volumes or the zone.
const DERIVED: &[&str] = &[
    "OS-EXT-SRV-ATTR:host",
    "OS-EXT-SRV-ATTR:hypervisor_hostname",
    "OS-EXT-STS:power_state",
    "OS-EXT-STS:vm_state",
    "addresses",
    "hostId",
    "os-extended-volumes:volumes_attached",
    "pinned_availability_zone",
    "progress",
    "security_groups",
    "server_groups",
    "updated",
];

pub(super) fn translate(
    document: &Document,
    members: &Members<'_>,
    options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    members.ignore(DERIVED);
    let root_disk = locate_root(document);
    let power = translate_status(members, root_disk)?;
    // A server without user data has the member too.
    if document.body.get("OS-EXT-SRV-ATTR:user_data").is_none() {
        return Err(Refusal::new("Nova's policy hides its user data. Allow the account to read extended attributes"));
    }
    if !members.text("OS-EXT-SRV-ATTR:kernel_id")?.is_empty() {
        return Err(Refusal::new("it boots a separate kernel image. Create a server whose disk has a boot loader"));
    }
    let flavor = translate_flavor(members)?;
    let pool = members.text("mainstay:root_pool")?;
    // A shelved server has lost them already.
    let is_in_pool = !pool.is_empty() && power != ImportedPower::Shelved;
    let has_local_disks_as_volumes = is_in_pool && flavor.ephemeral_gib > 0 && !options.discards_ephemeral;
    if !has_local_disks_as_volumes {
        disks::check_blank_disks(document, &flavor, options, findings)?;
    }
    let disks = disks::translate(document, members, &flavor, options, findings)?;
    let lock_reason = members.text("locked_reason")?;
    let mut server = ImportedServer {
        id: members.parse("id")?,
        project: members.parse("tenant_id")?,
        user: members.parse("user_id")?,
        new: translate_request(members)?,
        flavor,
        image_properties: disks.image_properties.clone(),
        public_key: members.text("mainstay:public_key")?.to_owned(),
        password: members.text("mainstay:password")?.to_owned(),
        root_disk,
        has_local_disks_as_volumes,
        nics: members.list("mainstay:nics")?.iter().map(translate_nic).collect::<Result<_, _>>()?,
        attachments: disks.attachments.clone(),
        power,
        locked: (members.flag("locked")? == Some(true)).then(|| lock_reason.to_owned()),
        locked_by_admin: members.flag("mainstay:locked_by_admin")? == Some(true),
        created: members.time("created")?.ok_or_else(|| Refusal::new("it has no creation time"))?,
        launched: members.time("OS-SRV-USG:launched_at")?,
        reservation: members.text("OS-EXT-SRV-ATTR:reservation_id")?.to_owned(),
        launch_index: members.number("OS-EXT-SRV-ATTR:launch_index")?.unwrap_or(0),
        nova: Some(translate_identity(members, options)?),
        may_exceed_quota: true,
    };
    if root_disk != RootDisk::Volume && server.new.image.is_empty() {
        return Err(Refusal(format!(
            "it has no image, and no volume at {}. Repair its attachments",
            disks.root_device
        )));
    }
    report_differences(document, members, &server, findings);
    let mut items = Vec::new();
    if root_disk == RootDisk::Pool {
        items.push(attach_pool_disk(&mut server, &disks, pool));
    }
    if has_local_disks_as_volumes {
        findings.translate(document, "its ephemeral and swap disks become volumes that are deleted with it");
        items.extend(attach_local_disks(&mut server, &disks, pool));
    }
    items.push(Item::Server(Box::new(server)).into());
    Ok(items)
}

fn translate_status(members: &Members<'_>, root_disk: RootDisk) -> Result<ImportedPower, Refusal> {
    let task = members.text("OS-EXT-STS:task_state")?;
    if !task.is_empty() {
        return Err(Refusal(format!("its task {task} is in progress. Wait for its end, or reset the server's state")));
    }
    let is_host_down = matches!(members.text("host_status")?, "DOWN" | "UNKNOWN");
    let status = members.text("status")?;
    let fix = match status {
        "ACTIVE" | "SHUTOFF" if is_host_down => {
            "Its host is down, and cannot confirm a stop. Repair the host, or evacuate it"
        }
        "ACTIVE" => return Ok(ImportedPower::Running),
        "SHUTOFF" => return Ok(ImportedPower::Off),
        "SHELVED" | "SHELVED_OFFLOADED" if root_disk == RootDisk::Volume => return Ok(ImportedPower::Shelved),
        "SHELVED" | "SHELVED_OFFLOADED" => "Unshelve it, so that it has its root disk",
        "PAUSED" => "Its memory cannot be imported: unpause it",
        "SUSPENDED" => "Its memory cannot be imported: resume it",
        "RESCUE" => "Unrescue it",
        "VERIFY_RESIZE" => "Confirm or revert its resize",
        "ERROR" => "Stop it, hard-reboot it, or delete it",
        "SOFT_DELETED" => "Restore it, or force its deletion",
        "UNKNOWN" => "Repair its Nova cell",
        _ => "Wait until it is ACTIVE or SHUTOFF",
    };
    Err(Refusal(format!("its status is {status}. {fix}")))
}

/// The server's own copy, because the flavor may have been changed or deleted.
fn translate_flavor(server: &Members<'_>) -> Result<Flavor, Refusal> {
    let members = Members::new(server.get("flavor"));
    Ok(Flavor {
        id: server.parse("mainstay:flavor_id")?,
        name: members.parse("original_name")?,
        ephemeral_gib: members.number("ephemeral")?.unwrap_or(0),
        ..translate_sizes(&members)?
    })
}

fn translate_request(members: &Members<'_>) -> Result<NewServer, Refusal> {
    Ok(NewServer {
        name: members.text("name")?.to_owned(),
        description: members.get("description").as_str().map(str::to_owned),
        flavor: members.parse("mainstay:flavor_id")?,
        image: members.get("image")["id"].as_str().unwrap_or_default().to_owned(),
        disk: DiskRequest::default(),
        volumes: Vec::new(),
        key_name: members.parse_optional("key_name")?,
        nics: NicRequest::Nothing,
        security_groups: Vec::new(),
        user_data: decode_user_data(members.text("OS-EXT-SRV-ATTR:user_data")?)?.into(),
        files: Vec::new(),
        admin_password: String::new(),
        metadata: members.decode("metadata")?,
        config_drive: world::boolean::parse(members.text("config_drive")?) == Some(true),
        // Also if the request named none: Kubernetes has labelled the node and its volumes with it.
        zone: members.parse_optional("OS-EXT-AZ:availability_zone")?,
        host: None,
        host_name: members.parse_optional("OS-EXT-SRV-ATTR:hostname")?,
        group: members.parse_optional("mainstay:group")?,
        hints: Hints::default(),
        reservation: None,
        tags: members.decode("tags")?,
        access: Access { v4: members.parse_optional("accessIPv4")?, v6: members.parse_optional("accessIPv6")? },
        auto_disk_config: members.text("OS-DCF:diskConfig")? == "AUTO",
        min_count: 1,
        max_count: 1,
    })
}

/// Nova stores the text as it was sent, and Python's decoder skips the characters outside the alphabet.
fn decode_user_data(text: &str) -> Result<Vec<u8>, Refusal> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let digits: Vec<u8> = text.bytes().filter(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte)).collect();
    let decoded = GeneralPurpose::new(&base64::alphabet::STANDARD, LENIENT).decode(digits);
    decoded.map_err(|_| Refusal::new("its user data is not Base64. Leave the server behind"))
}

fn translate_nic(entry: &Value) -> Result<ImportedNic, Refusal> {
    let members = Members::new(entry);
    Ok(ImportedNic {
        port: members.parse("port")?,
        tag: members.parse_optional("tag")?,
        is_created_for_server: members.flag("is_created_by_nova")? == Some(true),
    })
}

fn translate_identity(members: &Members<'_>, options: &Options) -> Result<NovaIdentity, Refusal> {
    // No API shows the EC2 id. Nova numbers it and the instance name from two sequences that advance together.
    let digits = members.text("OS-EXT-SRV-ATTR:instance_name")?.strip_prefix("instance-");
    Ok(NovaIdentity {
        ec2_number: digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()),
        domain: options.nova_domain.as_deref().unwrap_or(DEFAULT_DOMAIN).trim().trim_start_matches('.').to_owned(),
    })
}

fn report_differences(document: &Document, members: &Members<'_>, server: &ImportedServer, findings: &mut Findings) {
    if server.new.key_name.is_some() && server.public_key.is_empty() {
        findings.translate(
            document,
            "its key pair was deleted or replaced: the guest retains the key, but a rebuild installs none",
        );
    }
    if server.root_disk == RootDisk::Volume && !server.new.image.is_empty() {
        findings.translate(document, "it boots from a volume, so it shows no image");
    }
    if server.nova.as_ref().is_some_and(|nova| nova.ec2_number.is_none()) {
        findings.translate(
            document,
            "its EC2 instance id changes, so cloud-init must use the datasource OpenStack or ConfigDrive",
        );
    }
    let hints = members.get("scheduler_hints").as_object().into_iter().flatten();
    for (hint, _) in hints.filter(|(hint, _)| *hint != "group") {
        findings.leave(document, format_args!("its scheduler hint {hint} is not imported"));
    }
}

/// Attaches the root disk in Nova's pool as a hidden volume, and returns the item of that volume.
fn attach_pool_disk(server: &mut ImportedServer, disks: &ServerDisks, pool: &str) -> importer::Item {
    server.attachments.insert(0, describe_attachment(volumes::import::server_disk_id(server.id.guest()), disks));
    let image_bytes = disks.image_properties.get("virtual_size").and_then(|bytes| bytes.parse::<u64>().ok());
    let gib = match server.flavor.disk_gib {
        0 => image_bytes.unwrap_or(0).div_ceil(GIB).max(1),
        gib => gib,
    };
    volume::root_disk(describe_pool_disk(server, gib, pool)).into()
}

/// Attaches the ephemeral and swap disks in Nova's pool where libvirt has them, after the root disk. Returns their volumes.
fn attach_local_disks(server: &mut ImportedServer, disks: &ServerDisks, pool: &str) -> Vec<importer::Item> {
    let sizes =
        [(EPHEMERAL_SUFFIX, server.flavor.ephemeral_gib), ("_disk.swap", server.flavor.swap_mib.div_ceil(1024))];
    let prefix = disks.root_device.trim_end_matches('a');
    let is_free = |device: &String| disks.attachments.iter().all(|attachment| attachment.device != *device);
    let devices = ('b'..='z').map(|letter| format!("{prefix}{letter}")).filter(is_free);
    let start = server.attachments.iter().position(|attachment| attachment.is_root).map_or(0, |root| root + 1);
    let mut items = Vec::new();
    for ((position, (suffix, gib)), device) in (0..).zip(sizes).zip(devices).filter(|((_, (_, gib)), _)| *gib > 0) {
        let id = volumes::import::local_disk_id(server.id.guest(), position);
        let attachment = ImportedAttachment { device, is_root: false, ..describe_attachment(id, disks) };
        server.attachments.insert(start + usize::from(position), attachment);
        items.push(volume::local_disk(describe_pool_disk(server, gib, pool), id, suffix).into());
    }
    items
}

/// The attachment of a root disk in Nova's pool.
fn describe_attachment(volume: VolumeId, disks: &ServerDisks) -> ImportedAttachment {
    ImportedAttachment {
        volume,
        id: None,
        since: None,
        device: disks.root_device.clone(),
        bus: disks.root_bus,
        tag: None,
        is_root: true,
        is_cdrom: false,
        delete_on_termination: true,
    }
}

fn describe_pool_disk<'a>(server: &ImportedServer, gib: u64, pool: &'a str) -> volume::PoolDisk<'a> {
    let project = server.project.clone();
    let user = server.user.clone();
    volume::PoolDisk { server: server.id, project, user, gib, created: server.created, pool }
}
