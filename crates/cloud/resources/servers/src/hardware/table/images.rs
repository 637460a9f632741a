//! The properties that describe an image's operating system, and the hypervisor that it was made for.

use crate::hardware::property::Values::{Any, Matching, OneOf};
use crate::hardware::property::{Property, apply, ignore, refuse, translate};

/// The oldest QEMU of the supported distributions.
const QEMU_VERSION_MIN: [u32; 3] = [7, 2, 0];

pub(super) const GUEST: &[Property] = &[
    Property::of_image(
        "hw_architecture hw_emulation_architecture",
        &[
            apply(OneOf("x86_64"), "the default"),
            translate(
                OneOf("amd64 x86-64 x64 x86 i386 i486 i586 i686 x86_32 x86_32p"),
                "x86_64",
                "it also runs 32-bit systems",
            ),
            refuse(Any, "nodes run only x86 systems"),
        ],
    ),
    Property::for_node("os_type", "", &[apply(Any, "`windows`: its clock, and Hyper-V enlightenments")]),
    Property::for_node("hw_qemu_guest_agent", "hw:qemu_guest_agent", &[apply(Any, "a channel for the guest agent")]),
    Property::for_node("os_require_quiesce", "", &[apply(Any, "snapshots need frozen file systems")]),
    Property::for_node("img_config_drive", "", &[apply(OneOf("optional mandatory"), "a config drive")]),
    Property::of_image(
        "os_shutdown_timeout",
        &[apply(Any, "the seconds that a shutdown may take: 60 by default, at most 900")],
    ),
    Property::of_image("os_admin_user", &[apply(Any, "the user whose password the guest agent sets")]),
    Property::of_image("os_distro vmware_ostype", &[ignore(Any, "devices are virtio by default for every system")]),
    Property::of_image("os_command_line", &[ignore(Any, "only for a separate kernel image")]),
    Property::of_image(
        "img_signature img_signature_certificate_uuid img_signature_hash_method img_signature_key_type",
        &[ignore(Any, "signatures are not verified, as by default in Nova")],
    ),
];

pub(super) const HYPERVISORS: &[Property] = &[
    Property::of_image(
        "img_hv_type",
        &[
            apply(OneOf("kvm qemu"), "the default"),
            translate(OneOf("vmware hyperv vbox bhyve parallels kqemu"), "kvm", "these also emulate a PC"),
            refuse(Any, "the image is for another platform; remove the property if it boots on a PC"),
        ],
    ),
    Property::of_image(
        "img_hv_requested_version",
        &[
            apply(
                Matching { description: "a minimum of at most 7.2", accepts: is_met_by_every_qemu },
                "every node has such a QEMU",
            ),
            refuse(Any, "the server could run on another QEMU; use the extra spec capabilities:hypervisor_version"),
        ],
    ),
    Property::of_image(
        "hw_vm_mode",
        &[
            apply(OneOf("hvm"), "the default"),
            translate(OneOf("hv baremetal"), "hvm", "as in Nova"),
            refuse(Any, "the image is for a paravirtual machine or a container, and would not boot"),
        ],
    ),
    Property::new(
        "hw_disk_type vmware_disktype img_linked_clone vmware_linked_clone img_version vmware_image_version \
         img_owner_id owner_id",
        "vmware:hw_version vmware:storage_policy vmware:evc_mode",
        &[ignore(Any, "only for VMware")],
    ),
    Property::of_image(
        "hw_auto_disk_config auto_disk_config hw_device_id xenapi_device_id hw_ipxe_boot ipxe_boot img_bittorrent \
         bittorrent img_cache_in_nova cache_in_nova img_compression_level xenapi_image_compression_level \
         img_use_agent xenapi_use_agent os_skip_agent_inject_ssh xenapi_skip_agent_inject_ssh \
         os_skip_agent_inject_files_at_boot xenapi_skip_agent_inject_files_at_boot",
        &[ignore(Any, "only for XenServer")],
    ),
    Property::of_flavor("powervm:*", &[ignore(Any, "only for PowerVM")]),
];

/// Whether conditions such as `>=6.0, !=6.1` hold for all versions from [`QEMU_VERSION_MIN`] on.
fn is_met_by_every_qemu(conditions: &str) -> bool {
    conditions.split(',').all(|condition| {
        let (operator, version) = condition.split_at(condition.find(|it: char| it.is_ascii_digit()).unwrap_or(0));
        let Ok(mut version) = version.trim().split('.').map(str::parse).collect::<Result<Vec<u32>, _>>() else {
            return false;
        };
        version.resize(QEMU_VERSION_MIN.len(), 0);
        match operator.trim() {
            ">=" => version[..] <= QEMU_VERSION_MIN[..],
            ">" | "!=" => version[..] < QEMU_VERSION_MIN[..],
            _ => false,
        }
    })
}
