//! Hardware-related image properties and flavor extra specs, under Nova's names: each is applied, or rejected by name.
//!
//! Nova acts on a fixed list of image properties and extra specs. Each is passed to the node ([`node_spec::Hardware`]),
//! matches the hardware of every server, or is rejected when a server is created: a server never runs without a
//! requested feature. Keys that are not on that list are only stored and shown.

pub mod security;

use std::collections::BTreeMap;

use node_spec::Hardware;
use node_spec::cpu_layout::CpuRequest;
use node_spec::hardware::{Bus, Firmware, NicModel, Properties, Screen, is_true};

/// Older names of properties, and the names of those that only flavors have.
const ALIASES: &[(&str, &str)] = &[
    ("architecture", "hw_architecture"),
    ("hide_hypervisor_id", "img_hide_hypervisor_id"),
    ("hw_hide_hypervisor_id", "img_hide_hypervisor_id"),
    ("hypervisor_type", "img_hv_type"),
    ("hypervisor_version_requires", "img_hv_requested_version"),
    ("ipxe_boot", "hw_ipxe_boot"),
    ("vm_mode", "hw_vm_mode"),
];

/// Properties that are accepted only with values that describe every server.
const FIXED_VALUES: &[(&str, &[&str])] = &[
    ("hw_architecture", &["x86_64", "amd64", "i686", "i386"]),
    ("hw_emulation_architecture", &["x86_64", "amd64"]),
    ("hw_emulator_threads_policy", &["share"]),
    ("hw_rng_model", &["virtio"]),
    ("hw_serial_port_count", &["1"]),
    ("hw_vm_mode", &["hvm", "hv"]),
    ("hw_watchdog_action", &["disabled"]),
    ("img_hv_type", &["kvm", "qemu"]),
];

/// Unsupported features: they may be disabled, but not enabled.
const UNSUPPORTED_FEATURES: &[&str] = &[
    "hw_boot_menu",
    "hw_cpu_realtime",
    "hw_ephemeral_encryption",
    "hw_firmware_stateless",
    "hw_ipxe_boot",
    "hw_locked_memory",
    "hw_mem_encryption",
    "hw_pmu",
    "hw_virtio_packed_ring",
];

/// Properties that are rejected with any value.
const REFUSED: &[&str] = &[
    "accel:device_profile",
    "hw_cpu_dedicated_mask",
    "hw_cpu_realtime_mask",
    "hw_mem_encryption_model",
    "hw_pmem",
    "hw_redirected_usb_ports",
    "hw_rng:rate_bytes",
    "hw_rng:rate_period",
    "hw_sound_model",
    "hw_usb_model",
    "hw_video_ram",
    "hw_viommu_model",
    "img_hv_requested_version",
];
const REFUSED_PREFIXES: &[&str] = &["capabilities:", "quota:"];

/// Prefixes of the extra specs that Nova acts on. On an image, such keys have no effect.
const FLAVOR_PREFIXES: &[&str] =
    &["accel:", "capabilities:", "hide_hypervisor_id", "hw:", "hw_rng:", "os:", "pci_passthrough:", "quota:"];

/// The extra specs that a resize replaces. The others, such as a disk bus, may be needed to boot the server's disk.
const RESIZABLE: &[&str] =
    &["hide_hypervisor_id", "hw:hide_hypervisor_id", "hw:input_bus", "hw:pointer_model", "hw:vif_multiqueue_enabled"];

/// The hardware of a server with these image properties and extra specs.
///
/// # Errors
/// A message that names the unsupported property.
pub fn of(properties: &BTreeMap<String, String>, extra_specs: &BTreeMap<String, String>) -> Result<Properties, String> {
    let mut words = Properties::new();
    let images = properties.iter().filter(|(key, _)| !key.contains(':'));
    let flavors = extra_specs.iter().filter(|(key, _)| FLAVOR_PREFIXES.iter().any(|scope| key.starts_with(scope)));
    for (of, (key, value)) in images.map(|one| ("image property", one)).chain(flavors.map(|one| ("extra spec", one))) {
        one(key, value, &mut words).map_err(|why| format!("The {of} {key}={value} cannot be met: {why}."))?;
    }
    security::add((properties, extra_specs), &mut words)?;
    if words.is_empty() {
        return Ok(crate::numa::retained(properties).collect());
    }
    let hardware = Hardware::from_properties(&words).map_err(|why| format!("The image cannot be started: {why}."))?;
    Ok(hardware.properties().into_iter().chain(crate::numa::retained(properties)).collect())
}

/// Like [`of`], for a server's record: without the extra specs that a resize replaces, which [`effective`] adds. At
/// format 2 they are included, because release 0.1.0 reads only the record's hardware.
pub(crate) fn stored(
    properties: &Properties,
    extra_specs: &Properties,
    is_format_3: bool,
) -> Result<Properties, String> {
    let mut all = of(properties, extra_specs)?;
    if !is_format_3 {
        if all.contains_key(node_spec::hardware::REQUIRE_QUIESCE) {
            return Err("The image property os_require_quiesce cannot be met until the operator runs `mainstay upgrade finish`.".to_owned());
        }
        node_spec::hardware::IoRequest::omit_format_2_defaults(&mut all);
    }
    if !is_format_3 || !RESIZABLE.iter().any(|key| extra_specs.contains_key(*key)) {
        return Ok(all);
    }
    let mut others = extra_specs.clone();
    others.retain(|key, _| !RESIZABLE.contains(&key.as_str()));
    // The image's properties may be valid only with the flavor's.
    Ok(of(properties, &others).unwrap_or(all))
}

/// The hardware of a server with this record and the extra specs of its current flavor.
pub(crate) fn effective(record: &Properties, extra_specs: &Properties) -> Properties {
    let own = extra_specs.iter().filter(|(key, _)| RESIZABLE.contains(&key.as_str()));
    let own: Properties = own.map(|(key, value)| (key.clone(), value.clone())).collect();
    if own.is_empty() {
        return record.clone();
    }
    // They were validated when the flavor was accepted for this server.
    of(record, &own).unwrap_or_else(|_| record.clone())
}

fn one(key: &str, value: &str, words: &mut Properties) -> Result<(), String> {
    // Validated together with the size of the flavor.
    if crate::numa::is_key(key) {
        return Ok(());
    }
    let known = key.strip_prefix("hw:").map_or_else(|| key.to_owned(), |name| format!("hw_{name}"));
    let alias = ALIASES.iter().find(|(other, _)| *other == known).map(|(_, name)| (*name).to_owned());
    let known = &*alias.unwrap_or(known);
    let plain = value.trim().to_ascii_lowercase();
    if CpuRequest::has_property(known) {
        CpuRequest::default().set(known, value)?;
        // A flavor's values stay in its extra specs: see [`crate::cpu`].
        words.extend((key == known).then(|| (known.to_owned(), plain)));
        return Ok(());
    }
    if Hardware::PROPERTIES.contains(&known) {
        let own = Properties::from([(known.to_owned(), plain)]);
        Hardware::from_properties(&own)?;
        words.extend(own);
        return Ok(());
    }
    if let Some((_, same)) = FIXED_VALUES.iter().find(|(name, _)| *name == known) {
        let fits = same.contains(&&*plain);
        return if fits { Ok(()) } else { Err(format!("servers of this cloud have {}", same.join(" or "))) };
    }
    if known == crate::pci_alias::ALIAS_KEY {
        return crate::pci_alias::parse(value).map(drop);
    }
    if known == "hw_rng:allowed" && !is_true(value) {
        return Err("every server has a random number generator".to_owned());
    }
    let absent = UNSUPPORTED_FEATURES.contains(&known) && is_true(value);
    if absent || REFUSED.contains(&known) || REFUSED_PREFIXES.iter().any(|prefix| known.starts_with(prefix)) {
        return Err("this cloud does not support it".to_owned());
    }
    Ok(())
}

/// The os-traits that a host needs for a server with this hardware. Hosts of earlier releases do not report them, and
/// would ignore the properties.
pub fn traits(words: &Properties) -> Vec<String> {
    let Ok(wanted) = Hardware::from_properties(words) else { return Vec::new() };
    let usual = Hardware::default();
    let mut traits: Vec<String> = wanted.security.traits().collect();
    if wanted.firmware == Firmware::Uefi {
        traits.push("COMPUTE_FIRMWARE_UEFI".to_owned());
    }
    let buses = [Some(wanted.disk_bus), wanted.cd_bus].into_iter().flatten().filter(|bus| *bus != Bus::Virtio);
    traits.extend(buses.map(|bus| format!("COMPUTE_STORAGE_BUS_{}", bus.word().to_ascii_uppercase())));
    if wanted.nic != NicModel::Virtio {
        traits.push(format!("COMPUTE_NET_VIF_MODEL_{}", wanted.nic.word().to_ascii_uppercase()));
    }
    if wanted.screen != usual.screen && wanted.screen != Screen::None {
        traits.push(format!("COMPUTE_GRAPHICS_MODEL_{}", wanted.screen.word().to_ascii_uppercase()));
    }
    traits
}

#[cfg(test)]
mod tests {
    use images::PartKind;
    use images::metadefs::built_in;

    use super::*;
    use crate::flavor::Flavor;
    use crate::needs::Needs;

    fn texts(all: &[(&str, &str)]) -> BTreeMap<String, String> {
        all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn properties_are_obeyed_or_plain_text() {
        let image = texts(&[
            ("hw_firmware_type", "UEFI"),
            ("hw_disk_bus", " scsi"),
            ("hw_qemu_guest_agent", "True"),
            ("hw_rng_model", "virtio"),
            ("architecture", "x86_64"),
            ("hypervisor_type", "kvm"),
            ("os_type", "linux"),
            ("os_distro", "debian"),
            ("hw_boot_menu", "false"),
            ("owner_specified.openstack.md5", "x"),
            ("hw:cpu_policy", "text, in an image"),
        ]);
        let flavor = texts(&[("hw:cpu_policy", "shared"), ("hw:hide_hypervisor_id", "true"), ("my:own", "text")]);
        let words = of(&image, &flavor).unwrap();
        let wanted = [
            ("hw_disk_bus", "scsi"),
            ("hw_firmware_type", "uefi"),
            ("hw_qemu_guest_agent", "true"),
            ("img_hide_hypervisor_id", "true"),
        ];
        assert_eq!(words, texts(&wanted));
        assert_eq!(traits(&words), ["COMPUTE_FIRMWARE_UEFI", "COMPUTE_STORAGE_BUS_SCSI"]);
    }

    #[test]
    fn resize_replaces_the_devices_of_the_old_flavor() {
        let (image, none) = (texts(&[("hw_pointer_model", "usbtablet")]), BTreeMap::new());
        let flavor = texts(&[("hw:hide_hypervisor_id", "true"), ("hw:input_bus", "virtio")]);
        let (record, merged) = (stored(&image, &flavor, true).unwrap(), of(&image, &flavor).unwrap());
        assert_eq!(effective(&record, &flavor), merged);
        assert_eq!(effective(&stored(&record, &none, true).unwrap(), &none), image);
        assert_eq!(stored(&image, &flavor, false), Ok(merged));
    }

    /// Covers the image and flavor properties in the built-in metadata definitions.
    #[test]
    fn every_offered_property_has_an_effect() {
        let effect = |is_image: bool, specs: BTreeMap<String, String>| {
            let none = BTreeMap::new();
            let words = if is_image { of(&specs, &none) } else { of(&none, &specs) };
            (words.unwrap(), Needs::of(&Flavor { extra_specs: specs, ..Flavor::plain("1", "one", 2, 512, 5) }, &[]))
        };
        let mut tried = 0;
        for namespace in built_in::all().iter().filter(|it| [built_in::IMAGES, built_in::FLAVORS].contains(&&*it.name))
        {
            let is_image = namespace.name == built_in::IMAGES;
            for (name, part) in namespace.of(PartKind::Property) {
                let definition: serde_json::Value = serde_json::from_str(&part.definition).unwrap();
                let choices: Vec<&str> =
                    definition["enum"].as_array().into_iter().flatten().map(|word| word.as_str().unwrap()).collect();
                let free = if name.starts_with("resources:") { "7" } else { "q35" };
                let choices = if choices.is_empty() { vec![free] } else { choices };
                let has_effect =
                    |value: &&str| effect(is_image, texts(&[(name, value)])) != effect(is_image, BTreeMap::new());
                assert!(choices.iter().filter(|value| has_effect(value)).count() > 0, "{name}");
                tried += 1;
            }
        }
        assert!(tried > 30, "{tried}");
    }

    #[test]
    fn unsupported_property_is_rejected_by_name() {
        let none = BTreeMap::new();
        for (key, value) in [
            ("hw_disk_bus", "nvme"),
            ("hw_architecture", "aarch64"),
            ("hypervisor_type", "xen"),
            ("os_secure_boot", "yes"),
            ("hw_tpm_version", "1.2"),
        ] {
            let error = of(&texts(&[(key, value)]), &none).unwrap_err();
            assert!(error.starts_with(&format!("The image property {key}={value} cannot be met")), "{error}");
        }
        for (key, value) in [
            ("hw:mem_encryption", "True"),
            ("pci_passthrough:alias", "a1"),
            ("capabilities:cpu_info:features", "aes"),
            ("quota:disk_read_iops_sec", "100"),
        ] {
            let error = of(&none, &texts(&[(key, value)])).unwrap_err();
            assert!(error.starts_with(&format!("The extra spec {key}={value} cannot be met")), "{error}");
        }
    }
}
