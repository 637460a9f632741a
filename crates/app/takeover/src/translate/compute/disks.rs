//! A server's disks and the hardware that its guest needs to find them. Nova shows a bus only in the device's name.

use node_spec::Hardware;
use node_spec::hardware::{Bus, Firmware, Properties};
use servers::import::{ImportedAttachment, RootDisk};
use servers::{Flavor, hardware};

use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::options::Options;

const DISK_BUS: &str = "hw_disk_bus";

pub(super) struct ServerDisks {
    /// The properties of the root disk's image, with its bus.
    pub(super) image_properties: Properties,
    pub(super) root_device: String,
    pub(super) root_bus: Bus,
    pub(super) attachments: Vec<ImportedAttachment>,
}

/// The location that the root disk of a server's document gets.
pub(crate) fn locate_root(server: &Document) -> RootDisk {
    let mut attachments = server.body["mainstay:attachments"].as_array().into_iter().flatten();
    if attachments.any(|attachment| attachment["is_root"] == true) {
        RootDisk::Volume
    } else if server.body["mainstay:root_pool"].is_string() {
        RootDisk::Pool
    } else {
        RootDisk::Copy
    }
}

pub(super) fn translate(
    document: &Document,
    members: &Members<'_>,
    flavor: &Flavor,
    options: &Options,
    findings: &mut Findings,
) -> Result<ServerDisks, Refusal> {
    if members.get("mainstay:image").is_null() {
        let text =
            "its image was deleted, so it gets the default hardware: BIOS and virtio NICs. A UEFI guest will not boot";
        findings.translate(document, text);
    }
    let mut image_properties: Properties = members.decode("mainstay:image")?;
    if image_properties.get("disk_format").is_some_and(|format| format == "iso") {
        return Err(Refusal::new("it boots from an ISO image. Create a server from the installed disk"));
    }
    if let Some(setting) = &options.nova_machine_type {
        // The setting has one type for each architecture.
        let own = setting.split(',').map(str::trim).find_map(|entry| entry.strip_prefix("x86_64=")).unwrap_or(setting);
        image_properties.entry("hw_machine_type".to_owned()).or_insert_with(|| own.to_owned());
    }
    let selected = hardware::of(&image_properties, &flavor.extra_specs).map_err(Refusal)?;
    if selected.contains_key(node_spec::security::TPM_VERSION) {
        return Err(Refusal::new("it has a TPM, whose state no API exports. Leave it behind, and recreate it"));
    }
    let hardware = Hardware::from_properties(&selected).map_err(Refusal)?;
    if hardware.firmware == Firmware::Uefi {
        findings.translate(document, "its UEFI variables are reset: the guest needs a loader at EFI/BOOT/BOOTX64.EFI");
    }
    if hardware.is_q35() {
        findings
            .translate(document, "its NICs get other PCI addresses on q35: the guest must match them by MAC address");
    }
    let root_device = members.text("OS-EXT-SRV-ATTR:root_device_name")?.trim_start_matches("/dev/");
    let root_bus = infer_bus(root_device, hardware.disk_bus)?;
    image_properties.insert(DISK_BUS.to_owned(), root_bus.word().to_owned());
    let attachments = members.list("mainstay:attachments")?.iter();
    let attachments = attachments.map(|entry| translate_attachment(&Members::new(entry), &hardware));
    let attachments = attachments.collect::<Result<_, _>>()?;
    Ok(ServerDisks { image_properties, root_device: format!("/dev/{root_device}"), root_bus, attachments })
}

fn translate_attachment(members: &Members<'_>, hardware: &Hardware) -> Result<ImportedAttachment, Refusal> {
    let volume = members.parse("volume")?;
    let device = members.text("device")?;
    if device.is_empty() {
        return Err(Refusal(format!(
            "its volume {volume} has no device name. Detach it, and attach it to the active server"
        )));
    }
    let is_cdrom = members.flag("is_iso")? == Some(true) && !device.starts_with("vd");
    let preferred = if is_cdrom { hardware.cd_bus.unwrap_or(Bus::Sata) } else { hardware.disk_bus };
    Ok(ImportedAttachment {
        volume,
        id: members.parse_optional("id")?,
        since: members.time("attached_at")?,
        device: format!("/dev/{device}"),
        bus: infer_bus(device, preferred)?,
        tag: members.parse_optional("tag")?,
        is_root: members.flag("is_root")? == Some(true),
        is_cdrom,
        delete_on_termination: members.flag("delete_on_termination")? == Some(true),
    })
}

/// Three buses share the prefix `sd`; `preferred` is the one that the image names.
fn infer_bus(device: &str, preferred: Bus) -> Result<Bus, Refusal> {
    match device.get(..2) {
        Some("vd") => Ok(Bus::Virtio),
        Some("hd") => Ok(Bus::Ide),
        Some("sd") if matches!(preferred, Bus::Sata | Bus::Usb) => Ok(preferred),
        Some("sd") => Ok(Bus::Scsi),
        Some(_) | None => Err(Refusal(format!("its disk {device:?} is on no bus of KVM. Leave the server behind"))),
    }
}

/// No API reads an ephemeral or swap disk that is not in Ceph.
pub(super) fn check_blank_disks(
    document: &Document,
    flavor: &Flavor,
    options: &Options,
    findings: &mut Findings,
) -> Result<(), Refusal> {
    if flavor.ephemeral_gib > 0 && !options.discards_ephemeral {
        return Err(Refusal::new(
            "it has an ephemeral disk, whose data no API exports. If it is in Ceph, give --nova-pool. Otherwise save that data on a volume, and use --discard-ephemeral",
        ));
    }
    if flavor.ephemeral_gib > 0 {
        findings.translate(
            document,
            "it gets one empty ephemeral disk, and the commit deletes the data of the present ones",
        );
    }
    if flavor.swap_mib > 0 {
        findings.translate(document, "it gets a new swap disk, with another UUID");
    }
    Ok(())
}
