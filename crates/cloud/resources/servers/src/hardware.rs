//! A server's virtual hardware, from the image properties and flavor extra specs that Nova defines.
//!
//! The [`table`] answers each of them: it is applied, translated, ignored, or refused when a server is requested. Other
//! keys are only stored and shown.

pub mod devices;
pub mod property;
mod resolve;
pub mod security;
pub mod table;

use std::collections::BTreeMap;

use node_spec::Hardware;
use node_spec::hardware::{Bus, Firmware, NicModel, Properties, SHUTDOWN_TIMEOUT, Screen};

pub(crate) use resolve::check_extra_spec;
pub use resolve::rename_legacy;

/// The extra specs that a resize replaces. The others, such as a disk bus, may be needed to boot the server's disk.
const RESIZABLE: &[&str] =
    &["hide_hypervisor_id", "hw:hide_hypervisor_id", "hw:input_bus", "hw:pointer_model", "hw:vif_multiqueue_enabled"];

/// A drain of the host waits for the shutdown.
const SHUTDOWN_SECONDS_MAX: u32 = 900;

/// The hardware of a server with these image properties and extra specs.
///
/// # Errors
/// A message that names the unsupported property.
pub fn of(properties: &BTreeMap<String, String>, extra_specs: &BTreeMap<String, String>) -> Result<Properties, String> {
    // Each request asks this several times, and most images and flavors have no keys.
    if properties.is_empty() && extra_specs.is_empty() {
        return Ok(Properties::new());
    }
    let mut selected = resolve::select_hardware(properties, extra_specs).map_err(|error| error.to_string())?;
    security::add((properties, extra_specs), &mut selected)?;
    let mut hardware = Properties::new();
    if !selected.is_empty() {
        let parsed = Hardware::from_properties(&selected);
        hardware = parsed.map_err(|why| format!("The image cannot be started: {why}."))?.properties();
    }
    hardware.extend(crate::numa::retained(properties));
    hardware
        .extend(find_shutdown_seconds(properties).map(|seconds| (SHUTDOWN_TIMEOUT.to_owned(), seconds.to_string())));
    devices::add(properties, extra_specs, &mut hardware)?;
    Ok(hardware)
}

/// The time that these properties give a guest to shut down.
pub(crate) fn find_shutdown_seconds(properties: &Properties) -> Option<u32> {
    let seconds: u32 = properties.get(SHUTDOWN_TIMEOUT)?.trim().parse().ok()?;
    Some(seconds.min(SHUTDOWN_SECONDS_MAX))
}

/// Like [`of`], for a server's record: without the extra specs that a resize replaces, which [`effective`] adds.
pub(crate) fn stored(properties: &Properties, extra_specs: &Properties) -> Result<Properties, String> {
    let all = of(properties, extra_specs)?;
    if !RESIZABLE.iter().any(|key| extra_specs.contains_key(*key)) {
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

/// The os-traits that a host needs for a server with this hardware. Hosts of earlier releases do not report them, and
/// would ignore the properties.
pub fn traits(words: &Properties) -> Vec<String> {
    if words.is_empty() {
        return Vec::new();
    }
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

    use super::property::{Answer, Source};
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
            ("hw_boot_menu", "false"),
            ("hw_disk_bus", "scsi"),
            ("hw_firmware_type", "uefi"),
            ("hw_qemu_guest_agent", "true"),
            ("img_hide_hypervisor_id", "true"),
        ];
        assert_eq!(words, texts(&wanted));
        assert_eq!(traits(&words), ["COMPUTE_FIRMWARE_UEFI", "COMPUTE_STORAGE_BUS_SCSI"]);
    }

    #[test]
    fn shutdown_timeout_survives_a_resize() {
        let none = Properties::new();
        for (value, seconds) in [("300", Some(300)), (" 0 ", Some(0)), ("86400", Some(900)), ("-1", None), ("", None)] {
            let record = stored(&texts(&[(SHUTDOWN_TIMEOUT, value)]), &none).unwrap();
            assert_eq!(find_shutdown_seconds(&stored(&record, &none).unwrap()), seconds, "{value}");
        }
    }

    #[test]
    fn default_hardware_has_no_properties_or_traits() {
        let none = Properties::new();
        let explicit = texts(&[("hw_disk_bus", "virtio")]);
        assert_eq!(of(&explicit, &none), of(&none, &none));
        assert_eq!(traits(&explicit), traits(&none));
    }

    #[test]
    fn resize_replaces_the_devices_of_the_old_flavor() {
        let image = texts(&[("hw_pointer_model", "usbtablet")]);
        let none = BTreeMap::new();
        let flavor = texts(&[("hw:hide_hypervisor_id", "true"), ("hw:input_bus", "virtio")]);
        let record = stored(&image, &flavor).unwrap();
        let merged = of(&image, &flavor).unwrap();
        assert_eq!(effective(&record, &flavor), merged);
        assert_eq!(effective(&stored(&record, &none).unwrap(), &none), image);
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
            ("hw_machine_type", "virt"),
            ("hypervisor_version_requires", ">=6, <8"),
            ("img_hv_requested_version", ">7.2"),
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
            ("capabilities:boot_mode", "uefi"),
            ("hw:cpu_realtime", "yes"),
            ("hw:cpu_cores", "many"),
        ] {
            let error = of(&none, &texts(&[(key, value)])).unwrap_err();
            assert!(error.starts_with(&format!("The extra spec {key}={value} cannot be met")), "{error}");
        }
    }

    fn parse(text: &str) -> Properties {
        texts(&text.split(';').filter_map(|pair| pair.split_once('=')).collect::<Vec<_>>())
    }

    #[test]
    fn foreign_hardware_is_translated_or_skipped() {
        for (image, flavor, expected) in [
            ("hw_machine_type=pc-q35-rhel9.4.0;hw_video_model=QXL", "", "hw_machine_type=q35"),
            ("hw_machine_type=pc-i440fx-8.1+pve0", "", "hw_machine_type=pc"),
            ("hw_machine_type=pc-i440fx-7.2", "", "hw_machine_type=pc-i440fx-7.2"),
            ("hw_machine_type=pc-q35-noble;hw_cdrom_bus=ide", "", "hw_machine_type=q35;hw_cdrom_bus=sata"),
            ("vmware_adaptertype=ide", "", "hw_disk_bus=ide"),
            ("vmware_adaptertype=paraVirtual", "", "hw_disk_bus=scsi;hw_scsi_model=vmpvscsi"),
            ("vmware_adaptertype=lsiLogic;hw_firmware_type=efi", "", "hw_disk_bus=scsi;hw_firmware_type=uefi"),
            ("hw_firmware_stateless=true;hw_locked_memory=no;hw_pci_numa_affinity_policy=preferred", "", ""),
            ("vmware_adaptertype=ide;hw_disk_bus=virtio", "", ""),
            ("architecture=arm;hw_architecture=i586;hypervisor_version_requires=>= 6.0, !=6.1", "", ""),
            ("hw_vif_model=VirtualVmxnet3", "hw:vif_multiqueue_enabled=true", "hw_vif_model=vmxnet3"),
            ("hw_input_bus=virtio", "hw:pointer_model=ps2mouse", "hw_input_bus=virtio"),
            ("hw_disk_bus= ;hw_cpu_cores=0;hw_tpm_model=tpm-crb;ipxe_boot=true", "quota:cpu_limit=9;hw:pmu=no", ""),
        ] {
            let flavor = parse(flavor);
            assert_eq!(of(&parse(image), &flavor), Ok(parse(expected)), "{image}");
            let record = stored(&parse(image), &flavor).unwrap();
            assert_eq!(effective(&record, &flavor), parse(expected), "{image}");
        }
    }

    #[test]
    fn several_resource_groups_cannot_be_isolated() {
        let request = |policy: &str| {
            of(&Properties::new(), &parse(&format!("resources1:VGPU=1;resources2:VGPU=1;group_policy={policy}")))
        };
        assert!(request("none").is_ok());
        assert!(request("isolate").unwrap_err().contains("group_policy=isolate"));
    }

    #[test]
    fn table_has_each_key_once_and_all_hardware_of_nodes() {
        let mut seen = std::collections::BTreeSet::new();
        for property in table::SECTIONS.iter().flat_map(|section| section.properties) {
            for source in [Source::Image, Source::Flavor] {
                property.keys(source).for_each(|key| assert!(seen.insert((source, key)), "{key}"));
            }
        }
        for key in Hardware::PROPERTIES {
            for value in Hardware::choices(key) {
                assert_eq!(table::find_answer(Source::Image, key, value), Some(Answer::Applied), "{key}={value}");
            }
        }
    }
}
