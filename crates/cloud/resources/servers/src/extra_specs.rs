//! The flavor extra specs that Nova documents, and their value formats.
//!
//! Since microversion 2.86, a key in one of Nova's namespaces must be one of these and its value must be well-formed,
//! which catches typos early. Whether a spec can be satisfied is checked when a server is created ([`crate::hardware`],
//! [`crate::needs`]). Keys in other namespaces are unrestricted.

use placement::catalog::CatalogKind;
use placement::provider::CUSTOM;

/// The namespaces that are Nova's own.
const NAMESPACES: [&str; 13] = [
    "accel",
    "aggregate_instance_extra_specs",
    "capabilities",
    "hw",
    "hw_rng",
    "hw_video",
    "os",
    "pci_passthrough",
    "powervm",
    "quota",
    "resources",
    "trait",
    "vmware",
];

/// The format of a value.
#[derive(Clone, Copy)]
enum ValueFormat {
    /// Any text.
    Text,
    /// A boolean, in any accepted spelling.
    Boolean,
    /// An integer in this inclusive range.
    Number(i64, i64),
    /// One of these.
    OneOf(&'static [&'static str]),
    /// A CPU set, such as `0-3,^1`.
    CpuSet,
    /// A memory page size.
    PageSize,
    /// Comma-separated names.
    Names,
    /// Devices with counts, such as `gpu:1,nic:2`.
    Devices,
    /// A decimal number.
    Decimal,
}

const ANY_NUMBER: ValueFormat = ValueFormat::Number(i64::MIN, i64::MAX);
const FROM_0: ValueFormat = ValueFormat::Number(0, i64::MAX);
const FROM_1: ValueFormat = ValueFormat::Number(1, i64::MAX);

/// Host capabilities with a scalar value; the nested ones follow.
const CAPABILITIES: &[&str] = &[
    "aggregates",
    "cell_uuid",
    "cpu_allocation_ratio",
    "current_workload",
    "disk_allocation_ratio",
    "disk_available_least",
    "disk_mb_used",
    "failed_builds",
    "free_disk_gb",
    "free_disk_mb",
    "free_ram_mb",
    "host",
    "host_ip",
    "hypervisor_hostname",
    "hypervisor_type",
    "hypervisor_version",
    "id",
    "local_gb",
    "local_gb_used",
    "mapped",
    "memory_mb",
    "memory_mb_used",
    "num_instances",
    "num_io_ops",
    "ram_allocation_ratio",
    "running_vms",
    "service_id",
    "total_usable_disk_gb",
    "total_usable_ram_mb",
    "updated",
    "uuid",
    "vcpus",
    "vcpus_total",
    "vcpus_used",
];
const NESTED_CAPABILITIES: &[&str] = &[
    "cpu_info",
    "instances",
    "limits",
    "metrics",
    "nodename",
    "numa_topology",
    "pci_device_pools",
    "pci_stats",
    "stats",
    "supported_hv_specs",
    "supported_instances",
];

/// Why an extra spec's key or value is invalid. `None` for a valid Nova spec, a valid Mainstay extension, or a key
/// outside Nova's namespaces.
pub fn validation_error(key: &str, value: &str) -> Option<String> {
    let (namespace, name) = match key.split_once(':') {
        Some((namespace, name)) if NAMESPACES.contains(&namespace) => (namespace, name),
        None if key == "hide_hypervisor_id" => ("", key),
        Some(_) | None => return None,
    };
    if let Some(form) = form(namespace, name) {
        return form.mismatch(value).map(|expected| format!("{key} takes {expected}, not '{value}'"));
    }
    if let Some(checked) = crate::hardware::check_extra_spec(key, value) {
        return checked.err();
    }
    Some(format!(
        "{key} is not a valid extra spec: names that begin with '{namespace}:' must be ones that Nova documents"
    ))
}

fn form(namespace: &str, name: &str) -> Option<ValueFormat> {
    match namespace {
        "accel" => (name == "device_profile").then_some(ValueFormat::Text),
        "aggregate_instance_extra_specs" => (!name.is_empty()).then_some(ValueFormat::Text),
        "capabilities" => is_capability(name).then_some(ValueFormat::Text),
        "hw" => hardware(name),
        "hw_rng" => match name {
            "allowed" => Some(ValueFormat::Boolean),
            "rate_bytes" | "rate_period" => Some(FROM_0),
            _ => None,
        },
        "hw_video" => (name == "ram_max_mb").then_some(FROM_0),
        "os" => (name == "secure_boot").then_some(ValueFormat::OneOf(&["disabled", "optional", "required"])),
        "pci_passthrough" => (name == "alias").then_some(ValueFormat::Devices),
        "powervm" => powervm(name),
        "quota" => quota(name),
        "resources" => is_of(CatalogKind::Class, name).then_some(FROM_0),
        "trait" => is_of(CatalogKind::Trait, name).then_some(ValueFormat::OneOf(&["required", "forbidden"])),
        "vmware" => ["hw_version", "storage_policy", "evc_mode"].contains(&name).then_some(ValueFormat::Text),
        _ => (name == "hide_hypervisor_id").then_some(ValueFormat::Boolean),
    }
}

fn hardware(name: &str) -> Option<ValueFormat> {
    let numbered = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit());
    Some(match name {
        "boot_menu"
        | "cpu_realtime"
        | "ephemeral_encryption"
        | "hide_hypervisor_id"
        | "locked_memory"
        | "mem_encryption"
        | "pmu"
        | "vif_multiqueue_enabled"
        | "virtio_packed_ring" => ValueFormat::Boolean,
        "cpu_cores" | "cpu_sockets" | "cpu_threads" | "cpu_max_cores" | "cpu_max_sockets" | "cpu_max_threads"
        | "numa_nodes" => FROM_1,
        "maxphysaddr_bits" => FROM_1,
        "maxphysaddr_mode" => ValueFormat::OneOf(&["passthrough", "emulate"]),
        "cpu_dedicated_mask" | "cpu_realtime_mask" => ValueFormat::CpuSet,
        "cpu_policy" => ValueFormat::OneOf(&["dedicated", "shared", "mixed"]),
        "cpu_thread_policy" => ValueFormat::OneOf(&["prefer", "isolate", "require"]),
        "emulator_threads_policy" => ValueFormat::OneOf(&["isolate", "share"]),
        "ephemeral_encryption_format" => ValueFormat::OneOf(&["plain", "luks", "luksv2"]),
        "mem_encryption_model" => ValueFormat::OneOf(&["amd-sev", "amd-sev-es", "amd-sev-snp", "intel-tdx"]),
        "mem_page_size" => ValueFormat::PageSize,
        "pci_numa_affinity_policy" => ValueFormat::OneOf(&["required", "preferred", "legacy", "socket"]),
        "pmem" => ValueFormat::Names,
        "redirected_usb_ports" => ValueFormat::Number(0, 15),
        "serial_port_count" => FROM_0,
        "sound_model" => ValueFormat::OneOf(&["sb16", "es1370", "pcspk", "ac97", "ich6", "ich9", "usb", "virtio"]),
        "tpm_model" => ValueFormat::OneOf(&["tpm-tis", "tpm-crb"]),
        "tpm_secret_security" => ValueFormat::OneOf(&["user", "host", "deployment"]),
        "tpm_version" => ValueFormat::OneOf(&["1.2", "2.0"]),
        "usb_model" => ValueFormat::OneOf(&["none", "nec-xhci", "qemu-xhci"]),
        "viommu_model" => ValueFormat::OneOf(&["intel", "smmuv3", "virtio", "auto"]),
        "watchdog_action" => ValueFormat::OneOf(&["none", "pause", "poweroff", "reset", "disabled"]),
        _ if name.strip_prefix("numa_cpus.").is_some_and(numbered) => ValueFormat::CpuSet,
        _ if name.strip_prefix("numa_mem.").is_some_and(numbered) => FROM_1,
        _ => return None,
    })
}

fn quota(name: &str) -> Option<ValueFormat> {
    let of_vmware = ["cpu_", "memory_", "disk_io_", "vif_"].iter().find_map(|prefix| name.strip_prefix(prefix));
    match of_vmware {
        Some("limit" | "shares_share") => return Some(FROM_0),
        Some("reservation") => return Some(ANY_NUMBER),
        Some("shares_level") => return Some(ValueFormat::OneOf(&["custom", "high", "normal", "low"])),
        Some(_) | None => {}
    }
    match name {
        "cpu_shares" | "cpu_period" => Some(FROM_0),
        // Negative: no quota.
        "cpu_quota" => Some(ANY_NUMBER),
        "disk_read_bytes_sec"
        | "disk_read_iops_sec"
        | "disk_write_bytes_sec"
        | "disk_write_iops_sec"
        | "disk_total_bytes_sec"
        | "disk_total_iops_sec" => Some(FROM_0),
        "vif_inbound_average"
        | "vif_inbound_peak"
        | "vif_inbound_burst"
        | "vif_outbound_average"
        | "vif_outbound_peak"
        | "vif_outbound_burst" => Some(FROM_0),
        _ => None,
    }
}

fn powervm(name: &str) -> Option<ValueFormat> {
    Some(match name {
        "availability_priority" | "shared_weight" => ValueFormat::Number(0, 255),
        "dedicated_proc" | "srr_capability" | "uncapped" => ValueFormat::Boolean,
        "dedicated_sharing_mode" => ValueFormat::OneOf(&[
            "share_idle_procs",
            "keep_idle_procs",
            "share_idle_procs_active",
            "share_idle_procs_always",
        ]),
        "max_mem" | "min_mem" => ValueFormat::Number(256, i64::MAX),
        "max_proc_units" | "min_proc_units" | "proc_units" => ValueFormat::Decimal,
        "max_vcpu" | "min_vcpu" => FROM_1,
        "processor_compatibility" => ValueFormat::OneOf(&[
            "default",
            "POWER6",
            "POWER6+",
            "POWER6_Enhanced",
            "POWER6+_Enhanced",
            "POWER7",
            "POWER8",
        ]),
        "shared_proc_pool_name" => ValueFormat::Text,
        _ => return None,
    })
}

fn is_capability(name: &str) -> bool {
    let word = |part: &str| !part.is_empty() && part.chars().all(|char| char.is_alphanumeric() || char == '_');
    let (first, rest) = name.split_once(':').map_or((name, None), |(first, rest)| (first, Some(rest)));
    NESTED_CAPABILITIES.contains(&first) && rest.is_none_or(|rest| rest.split(':').all(word))
        || CAPABILITIES.contains(&name)
}

/// Whether it is a standard name, or could be a custom one.
fn is_of(kind: CatalogKind, name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let custom = name.strip_prefix(CUSTOM).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(plain));
    custom || kind.is_standard(name)
}

impl ValueFormat {
    /// The expected format, if `value` does not match it. Case and surrounding spaces are ignored, as when the value is
    /// parsed later.
    fn mismatch(self, value: &str) -> Option<String> {
        let value = value.trim();
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_word = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(value));
        let (fits, expected) = match self {
            ValueFormat::Text => return None,
            ValueFormat::Boolean => (world::boolean::parse(value).is_some(), "true or false".to_owned()),
            ValueFormat::Number(least, most) => {
                let bounds = match (least, most) {
                    (i64::MIN, _) => String::new(),
                    (least, i64::MAX) => format!(" from {least} on"),
                    (least, most) => format!(" from {least} to {most}"),
                };
                let fits = value.parse::<i64>().is_ok_and(|number| (least..=most).contains(&number));
                (fits, format!("a whole number{bounds}"))
            }
            ValueFormat::OneOf(words) => (is_word(words), format!("one of {}", words.join(", "))),
            ValueFormat::CpuSet => {
                let part = |part: &str| {
                    let part = part.trim();
                    let part = part.strip_prefix('^').unwrap_or(part);
                    part.split_once('-').map_or_else(|| digits(part), |(first, last)| digits(first) && digits(last))
                };
                (value.split(',').all(part), "a CPU set such as 0-3,^1".to_owned())
            }
            ValueFormat::PageSize => {
                let unit = value.trim_start_matches(|char: char| char.is_ascii_digit()).to_ascii_lowercase();
                let unit = unit.strip_suffix("bit").or_else(|| unit.strip_suffix('b')).unwrap_or(&unit);
                let is_size = value.starts_with(|char: char| char.is_ascii_digit())
                    && ["", "k", "m", "g", "t", "ki", "mi", "gi", "ti"].contains(&unit);
                (is_size || is_word(&["small", "large", "any"]), "small, large, any or a size such as 2MB".to_owned())
            }
            ValueFormat::Names => {
                let name = |name: &str| name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
                let names = value.strip_suffix(',').unwrap_or(value);
                (names.split(',').all(|one| !one.is_empty() && name(one)), "comma-separated names".to_owned())
            }
            ValueFormat::Devices => {
                let device = |one: &str| {
                    one.split_once(':').is_some_and(|(name, number)| !name.is_empty() && digits(number.trim()))
                };
                (value.split(',').all(device), "devices with counts such as gpu:1".to_owned())
            }
            ValueFormat::Decimal => {
                let fits = value.split_once('.').is_some_and(|(whole, rest)| digits(whole) && digits(rest));
                (fits, "a decimal number such as 0.5".to_owned())
            }
        };
        (!fits).then_some(expected)
    }
}

#[cfg(test)]
mod tests {
    use images::PartKind;
    use images::metadefs::built_in;

    use super::*;

    #[test]
    fn documented_specs_pass_and_others_are_named() {
        for (key, value) in [
            ("hw:cpu_policy", "dedicated"),
            ("hw:mem_page_size", "large"),
            ("hw:mem_page_size", "2048"),
            ("hw:mem_page_size", "1GiB"),
            ("hw:mem_page_size", "2MB"),
            ("hw:numa_cpus.0", "0-3,^1"),
            ("hw:numa_mem.12", "512"),
            ("hw:boot_menu", "True"),
            ("hw:disk_bus", "scsi"),
            ("hw:firmware_type", "UEFI"),
            ("hide_hypervisor_id", "yes"),
            ("quota:cpu_quota", "-1"),
            ("quota:disk_total_iops_sec", "100"),
            ("quota:vif_outbound_peak", "9"),
            ("quota:memory_shares_level", "high"),
            ("capabilities:cpu_info:features", "<in> aes"),
            ("capabilities:vcpus", ">= 5"),
            ("pci_passthrough:alias", "gpu:1, nic:2"),
            ("powervm:proc_units", "0.5"),
            ("resources:CUSTOM_FPGA", "1"),
            ("trait:HW_CPU_X86_AVX2", "required"),
            ("aggregate_instance_extra_specs:disk", "ssd"),
            ("my:own", "text"),
            ("plain", ""),
        ] {
            assert_eq!(validation_error(key, value), None, "{key}={value}");
        }
        for (key, value) in [
            ("hw:nope", "1"),
            ("hw:mem_page_sizes", "large"),
            ("hw:mem_page_size", "huge"),
            ("hw:cpu_policy", "nope"),
            ("hw:cpu_cores", "0"),
            ("hw:numa_cpus.x", "0"),
            ("hw:numa_cpus.0", "0-"),
            ("hw:boot_menu", "maybe"),
            ("hw:disk_bus", "floppy"),
            ("hide_hypervisor_id", "x"),
            ("os:secure_boots", "required"),
            ("quota:disk_total_iops", "100"),
            ("capabilities:colour", "red"),
            ("pci_passthrough:alias", "gpu"),
            ("resources:VCPUS", "1"),
            ("trait:HW_CPU_X86_AVX99", "required"),
            ("aggregate_instance_extra_specs:", "x"),
        ] {
            let error = validation_error(key, value).unwrap_or_else(|| panic!("{key}={value}"));
            let name = key.strip_prefix("hw:").unwrap_or(key);
            assert!(error.contains(name), "{error}");
        }
    }

    /// Every flavor spec in the built-in metadata definitions is accepted.
    #[test]
    fn specs_that_are_offered_pass() {
        let offered = built_in::all().iter().find(|namespace| namespace.name == built_in::FLAVORS).unwrap();
        for (name, part) in offered.of(PartKind::Property) {
            let definition: serde_json::Value = serde_json::from_str(&part.definition).unwrap();
            let choices = definition["enum"].as_array().cloned().unwrap_or_default();
            for choice in choices {
                assert_eq!(validation_error(name, choice.as_str().unwrap()), None, "{name}={choice}");
            }
        }
    }
}
