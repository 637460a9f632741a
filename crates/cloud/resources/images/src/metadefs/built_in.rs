//! Built-in namespaces: the properties that the cloud itself supports, described so that clients can offer them.
//!
//! They are derived from the tables that nodes use ([`Hardware`]) and from the keys that are read in flavors and hints;
//! the code that reads those has a test for that. They have no records, so they cannot be changed, and each release
//! describes itself. If an administrator created a namespace of the same name under an earlier release, that one takes
//! precedence.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use node_spec::Hardware;
use serde_json::{Value, json};
use world::Wall;

use super::{Namespace, Part, PartKind};
use crate::image::Project;

/// The namespace of image properties.
pub const IMAGES: &str = "Mainstay::Images";
/// The namespace of flavor extra specs.
pub const FLAVORS: &str = "Mainstay::Flavors";
/// The namespace of scheduler hints.
pub const HINTS: &str = "Mainstay::SchedulerHints";

/// When they were last changed: the beginning of 2026.
const SINCE: Wall = Wall::from_micros(1_767_225_600_000_000);
/// Their owner; no project has this id.
const OWNER: &str = "mainstay";

/// Name, title and description.
type PropertyDoc = (&'static str, &'static str, &'static str);

/// Descriptions of [`Hardware::PROPERTIES`].
const HARDWARE: [PropertyDoc; Hardware::PROPERTIES.len()] = [
    ("hw_firmware_type", "Firmware", "The boot firmware: PC BIOS (default), or UEFI."),
    (
        "hw_machine_type",
        "Machine type",
        "pc (default), q35, or a version of one of them, such as pc-q35-7.2. IDE disks need pc.",
    ),
    (
        "hw_disk_bus",
        "Disk bus",
        "virtio is the default and the fastest. Systems without virtio drivers need another bus, such as ide \
         or sata.",
    ),
    ("hw_cdrom_bus", "CD-ROM bus", "Defaults to a bus that matches the disk."),
    ("hw_scsi_model", "SCSI controller", "The controller for SCSI disks and CD-ROMs."),
    (
        "hw_vif_model",
        "NIC model",
        "virtio is the default and the fastest. Systems without virtio drivers need another model, such as e1000.",
    ),
    (
        "hw_vif_multiqueue_enabled",
        "NIC queues",
        "Whether virtio NICs have a queue for each vCPU, up to 8. They do by default.",
    ),
    ("hw_pointer_model", "Pointing device", "A USB tablet, or only a PS/2 mouse. By default, servers have a tablet."),
    ("hw_input_bus", "Tablet bus", "By default, usb for Windows and virtio for other systems."),
    ("hw_video_model", "Screen", "The graphics adapter. Defaults to standard VGA."),
    (
        "hw_qemu_guest_agent",
        "Guest agent",
        "Whether the guest runs the QEMU guest agent: the server gets a channel for it.",
    ),
    (
        "os_require_quiesce",
        "Require a freeze",
        "Whether snapshots and backups fail unless the guest agent has frozen the file systems.",
    ),
    (
        "os_type",
        "Operating system",
        "Windows gets a clock and interfaces of its own. Other systems need nothing special.",
    ),
    (
        "img_hide_hypervisor_id",
        "Hide the hypervisor",
        "Whether to hide from the guest that it runs in a virtual machine.",
    ),
    (
        "img_config_drive",
        "Config drive",
        "mandatory: servers get a config drive with their metadata, even if none was requested.",
    ),
    (
        "hw_time_hpet",
        "High precision timer",
        "Whether the guest has an HPET. By default, all systems but Windows have one.",
    ),
];

/// The most commonly requested CPU features. All of a node's features are among its traits.
const CPU_TRAITS: [PropertyDoc; 5] = [
    ("trait:HW_CPU_X86_AESNI", "AES instructions", "Hardware-accelerated encryption."),
    ("trait:HW_CPU_X86_AVX", "AVX", "Vector instructions."),
    ("trait:HW_CPU_X86_AVX2", "AVX2", "Vector instructions of x86-64-v3."),
    ("trait:HW_CPU_X86_AVX512F", "AVX-512", "Vector instructions of x86-64-v4."),
    ("trait:HW_CPU_X86_VMX", "Virtualization", "Nested virtualization on Intel CPUs."),
];

/// Overrides of the resources that a flavor claims on its host.
const RESOURCES: [PropertyDoc; 3] = [
    ("resources:VCPU", "Claimed vCPUs", "The number of vCPUs to claim instead of the flavor's. 0: none."),
    ("resources:MEMORY_MB", "Claimed memory", "The MiB to claim instead of the flavor's memory. 0: none."),
    ("resources:DISK_GB", "Claimed disk", "The GiB to claim instead of the flavor's disks. 0: none."),
];

const SCHEDULER_HINTS: [PropertyDoc; 5] = [
    ("group", "Server group", "The id of the server group that the server joins."),
    ("different_host", "Different host", "The id of a server: the new one is placed on another host."),
    ("same_host", "Beside", "The id of a server: the new one is placed on the same host."),
    ("build_near_host_ip", "Near an address", "An IP address: the host's address must be in a range around it."),
    ("cidr", "Size of that range", "A prefix length; /24 by default."),
];

/// Server metadata keys that clients read. Guests can read all metadata.
const METADATA: [PropertyDoc; 2] = [
    ("group", "Ansible group", "Ansible's OpenStack inventory lists the server in this group."),
    ("groups", "Ansible groups", "The same with several comma-separated groups."),
];

const AGGREGATE: [PropertyDoc; 1] = [("availability_zone", "Availability zone", "The zone of the aggregate's hosts.")];

static ALL: LazyLock<Vec<Namespace>> = LazyLock::new(|| {
    let unchanged = |name: &str| Some(name.to_owned());
    let of_flavor = |name: &str| match name {
        "img_hide_hypervisor_id" => Some("hw:hide_hypervisor_id".to_owned()),
        _ => Some(format!("hw:{}", name.strip_prefix("hw_")?)),
    };
    let any = |_: &str| Vec::new();
    let required = |_: &str| vec!["required"];
    let wanted = |_: &str| vec!["required", "forbidden"];
    vec![
        namespace(
            IMAGES,
            "Hardware",
            "The virtual hardware that an image's operating system needs. It applies to servers created from \
             the image.",
            ("OS::Glance::Image", None),
            properties(&HARDWARE, unchanged, Hardware::choices).chain(properties(&CPU_TRAITS, unchanged, required)),
        ),
        namespace(
            FLAVORS,
            "Hardware and hosts",
            "The virtual hardware of a flavor's servers, and its requirements on hosts. In addition there are \
             resources:CLASS for any resource class, trait:NAME for any trait, and \
             aggregate_instance_extra_specs:KEY for the metadata of host aggregates.",
            ("OS::Nova::Flavor", None),
            properties(&HARDWARE, of_flavor, Hardware::choices)
                .chain(properties(&CPU_TRAITS, unchanged, wanted))
                .chain(properties(&RESOURCES, unchanged, any)),
        ),
        namespace(
            HINTS,
            "Scheduler hints",
            "Constraints on the host of a new server.",
            ("OS::Nova::Server", Some("scheduler_hints")),
            properties(&SCHEDULER_HINTS, unchanged, any),
        ),
        namespace(
            "Mainstay::Servers",
            "Labels",
            "Server metadata is free text. The guest finds it in its metadata, under meta.",
            ("OS::Nova::Server", Some("metadata")),
            properties(&METADATA, unchanged, any),
        ),
        namespace(
            "Mainstay::Aggregates",
            "Zones",
            "Host aggregate metadata with a special meaning. Flavors can match any other key with \
             aggregate_instance_extra_specs:KEY.",
            ("OS::Nova::Aggregate", None),
            properties(&AGGREGATE, unchanged, any),
        ),
    ]
});

/// All of them.
pub fn all() -> &'static [Namespace] {
    &ALL
}

/// The one with this name.
pub(super) fn find(name: &str) -> Option<&'static Namespace> {
    ALL.iter().find(|namespace| namespace.name == name)
}

/// Property definitions under the names that a resource type uses, if it has them, with their allowed values; none: any
/// text.
fn properties(
    docs: &'static [PropertyDoc],
    named: impl Fn(&str) -> Option<String>,
    choices: impl Fn(&str) -> Vec<&'static str>,
) -> impl Iterator<Item = (String, Value)> {
    docs.iter().filter_map(move |(name, title, about)| {
        let mut definition = json!({ "title": title, "description": about, "type": "string" });
        let choices = choices(name);
        if !choices.is_empty() {
            definition["enum"] = json!(choices);
        }
        Some((named(name)?, definition))
    })
}

fn namespace(
    name: &str,
    display_name: &str,
    description: &str,
    (resource, target): (&str, Option<&str>),
    properties: impl Iterator<Item = (String, Value)>,
) -> Namespace {
    let part = |definition: &Value| Part { definition: definition.to_string(), created: SINCE, updated: SINCE };
    let resource_type = target.map_or_else(|| json!({}), |target| json!({ "properties_target": target }));
    let mut parts = BTreeMap::from([((PartKind::ResourceType, resource.to_owned()), part(&resource_type))]);
    parts.extend(properties.map(|(name, definition)| ((PartKind::Property, name), part(&definition))));
    Namespace {
        name: name.to_owned(),
        display_name: Some(display_name.to_owned()),
        description: Some(description.to_owned()),
        owner: Project::new(OWNER),
        public: true,
        protected: true,
        created: SINCE,
        updated: SINCE,
        parts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_supported_hardware_properties_are_listed() {
        let [mut docs, mut supported] = [HARDWARE.map(|(name, _, _)| name), Hardware::PROPERTIES];
        docs.sort_unstable();
        supported.sort_unstable();
        assert_eq!(docs, supported);
        let bus = find(FLAVORS).unwrap().part(PartKind::Property, "hw:disk_bus").unwrap();
        assert!(bus.definition.contains(r#""enum":["virtio","scsi","ide","sata","usb"]"#), "{}", bus.definition);
        for namespace in all() {
            let length = |text: &Option<String>| text.as_ref().map_or(0, |text| text.chars().count());
            assert!(length(&namespace.display_name) <= super::super::NAME_CHARS_MAX);
            assert!(length(&namespace.description) <= 500, "{}", namespace.name);
        }
    }
}
