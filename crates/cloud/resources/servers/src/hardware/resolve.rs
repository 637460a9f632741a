//! Looks up the keys of an image and a flavor in the [table](super::table), and collects the hardware that they select.

use std::borrow::Cow;

use node_spec::cpu_layout::CpuRequest;
use node_spec::hardware::{Properties, is_true};

use super::property::{Answer, Source};
use super::table::{self, LEGACY_NAMES};
use crate::{pci_alias, resource_specs};

const ADAPTER_TYPE: &str = "vmware_adaptertype";
const DISK_BUS: &str = "hw_disk_bus";
const MULTIQUEUE: &str = "hw_vif_multiqueue_enabled";

/// A key whose value is invalid or refused.
#[derive(Debug, thiserror::Error)]
#[error("The {} {key}={value:.255} cannot be met: {reason}.", .set_on.noun())]
pub(crate) struct PropertyError {
    set_on: Source,
    key: String,
    value: String,
    reason: String,
}

/// An image's properties under their current names. As in Nova, a current name takes precedence over a legacy one.
pub fn rename_legacy(image: &Properties) -> Cow<'_, Properties> {
    let mut renamed = Cow::Borrowed(image);
    let mut set_default = |key: &str, value: &str| {
        renamed.to_mut().entry(key.to_owned()).or_insert_with(|| value.to_owned());
    };
    for (legacy, current) in LEGACY_NAMES {
        if let Some(value) = image.get(*legacy) {
            set_default(current, value);
        }
    }
    if let Some(adapter) = image.get(ADAPTER_TYPE)
        && let Some(Answer::Translated(bus)) = table::find_answer(Source::Image, ADAPTER_TYPE, adapter)
    {
        set_default(DISK_BUS, bus);
        // OVMF is usually built without drivers for VMware's controllers.
        if bus == "scsi" && is_bios(image.get("hw_firmware_type")) {
            set_default("hw_scsi_model", adapter);
        }
    }
    renamed
}

/// The properties of [`node_spec::Hardware`] that an image and a flavor select. The flavor's replace the image's.
pub(super) fn select_hardware(image: &Properties, extra_specs: &Properties) -> Result<Properties, PropertyError> {
    let mut hardware = Properties::new();
    let has_variables = !is_bios(extra_specs.get("hw:firmware_type").or(image.get("hw_firmware_type")));
    for (key, value) in rename_legacy(image).iter() {
        // A BIOS has no state anyway.
        if key == "hw_firmware_stateless" && !has_variables {
            continue;
        }
        add(Source::Image, key, value, &mut hardware).map_err(|reason| PropertyError {
            set_on: Source::Image,
            key: find_original_key(image, key).to_owned(),
            value: value.clone(),
            reason,
        })?;
    }
    // Before the flavor's machine type is known, so that a resize never changes the bus of a disk.
    replace_ide_on_q35(&mut hardware);
    for (key, value) in extra_specs {
        let refuse = |reason| PropertyError { set_on: Source::Flavor, key: key.clone(), value: value.clone(), reason };
        add(Source::Flavor, key, value, &mut hardware).map_err(refuse)?;
        if key == pci_alias::ALIAS_KEY {
            pci_alias::parse(value).map_err(refuse)?;
        }
        let isolates_groups = key == "group_policy" && value.trim().eq_ignore_ascii_case("isolate");
        if isolates_groups && resource_specs::count_groups(extra_specs) > 1 {
            return Err(refuse("the groups could share a provider; use none".to_owned()));
        }
    }
    skip_conflicting_tuning(&mut hardware);
    Ok(hardware)
}

fn is_bios(firmware: Option<&String>) -> bool {
    firmware.is_none_or(|name| name.trim().is_empty() || name.to_ascii_lowercase().contains("bios"))
}

/// The name under which `image` has the property `key`.
fn find_original_key<'a>(image: &Properties, key: &'a str) -> &'a str {
    let legacy = LEGACY_NAMES.iter().find(|(legacy, current)| *current == key && image.contains_key(*legacy));
    legacy.filter(|_| !image.contains_key(key)).map_or(key, |(legacy, _)| legacy)
}

/// Adds the hardware that one key selects, or returns the reason for its refusal.
fn add(source: Source, key: &str, value: &str, hardware: &mut Properties) -> Result<(), String> {
    // Dashboards store a field that was left blank.
    let Some(property) = table::find(source, key).filter(|_| !value.trim().is_empty()) else { return Ok(()) };
    let case =
        property.find_case(value).ok_or_else(|| format!("it is one of {}", property.list_choices().join(", ")))?;
    let value = match case.answer {
        Answer::Applied => value.trim().to_ascii_lowercase(),
        Answer::Translated(equivalent) => equivalent.to_owned(),
        Answer::Ignored => return Ok(()),
        Answer::Refused => return Err(case.note.to_owned()),
    };
    if let Some(name) = property.hardware_key {
        hardware.insert(name.to_owned(), value);
        return Ok(());
    }
    let name = key.replacen("hw:", "hw_", 1);
    if CpuRequest::has_property(&name) {
        CpuRequest::default().set(&name, &value)?;
        // A flavor's values stay in its extra specs: see [`crate::cpu`].
        if source == Source::Image {
            hardware.insert(name, value);
        }
    }
    Ok(())
}

/// The built-in disk controller of q35 is AHCI.
fn replace_ide_on_q35(hardware: &mut Properties) {
    if !hardware.get("hw_machine_type").is_some_and(|machine| machine.contains("q35")) {
        return;
    }
    for key in [DISK_BUS, "hw_cdrom_bus"] {
        if let Some(bus) = hardware.get_mut(key).filter(|bus| *bus == "ide") {
            "sata".clone_into(bus);
        }
    }
}

/// Removes the options of devices that the server does not have, as Nova does.
fn skip_conflicting_tuning(hardware: &mut Properties) {
    let has_emulated_nics = hardware.get("hw_vif_model").is_some_and(|model| model != "virtio");
    if has_emulated_nics && hardware.get(MULTIQUEUE).is_some_and(|value| is_true(value)) {
        hardware.remove(MULTIQUEUE);
    }
    if hardware.contains_key("hw_input_bus") {
        hardware.remove("hw_pointer_model");
    }
}

/// Validates an extra spec that selects hardware. `None` for any other key.
pub(crate) fn check_extra_spec(key: &str, value: &str) -> Option<Result<(), String>> {
    table::find(Source::Flavor, key)?.hardware_key?;
    let added = add(Source::Flavor, key, value, &mut Properties::new());
    Some(added.map_err(|reason| format!("{key} cannot be '{value}': {reason}")))
}
