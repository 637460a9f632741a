//! The properties that select a guest's machine, firmware and devices.

use crate::hardware::property::Values::{Any, Matching, OneOf, True};
use crate::hardware::property::{Case, Property, apply, ignore, refuse, translate};

pub(super) const MACHINE: &[Property] = &[
    Property::for_node(
        "hw_machine_type",
        "hw:machine_type",
        &[
            apply(OneOf("pc q35"), "the node's newest version of this machine"),
            apply(
                Matching { description: "a version of QEMU, such as pc-q35-7.2", accepts: is_upstream_machine },
                "the node's QEMU must have it",
            ),
            translate(OneOf("*q35*"), "q35", "a vendor's type, such as `pc-q35-rhel9.4.0`"),
            translate(OneOf("*i440fx* pc-* rhel* ubuntu"), "pc", "a vendor's or an obsolete type"),
        ],
    ),
    Property::for_node(
        "hw_firmware_type",
        "hw:firmware_type",
        &[
            apply(OneOf("bios uefi"), "the firmware"),
            translate(OneOf("efi ovmf"), "uefi", "the names in VMware and Proxmox"),
            translate(OneOf("seabios"), "bios", "the name in Proxmox"),
        ],
    ),
    Property::of_image(
        "hw_firmware_stateless",
        &[refuse(True, "with UEFI, a guest's changes to its variables would persist"), apply(Any, "the default")],
    ),
    Property::new("hw_boot_menu", "hw:boot_menu", &[apply(Any, "the firmware's boot menu")]),
    Property::new(
        "os_secure_boot",
        "os:secure_boot",
        &[apply(OneOf("required optional disabled"), "Secure Boot, which needs UEFI")],
    ),
    Property::new(
        "hw_tpm_version",
        "hw:tpm_version",
        &[apply(OneOf("2.0"), "an emulated TPM"), refuse(OneOf("1.2"), "use 2.0, the only version that nodes emulate")],
    ),
    Property::new(
        "hw_tpm_model",
        "hw:tpm_model",
        &[apply(OneOf("tpm-tis tpm-crb"), "the interface of the TPM, if the server has one")],
    ),
    Property::new(
        "hw_tpm_secret_security",
        "hw:tpm_secret_security",
        &[
            apply(OneOf("deployment host"), "the cell holds the TPM's key"),
            refuse(OneOf("user"), "the cell can read a TPM's key without its owner; use deployment or host"),
        ],
    ),
    Property::for_node("hw_time_hpet", "hw:time_hpet", &[apply(Any, "the HPET timer")]),
    Property::new(
        "hw_viommu_model",
        "hw:viommu_model",
        &[
            apply(
                OneOf("intel virtio"),
                "a virtual IOMMU. On `pc` it is always `virtio`, and beyond 255 vCPUs `intel`",
            ),
            translate(OneOf("auto smmuv3"), "intel", "the IOMMU for which most x86 guests have a driver"),
        ],
    ),
];

const BUSES: Case =
    apply(OneOf("virtio scsi sata ide usb"), "the default bus. With `hw_machine_type=q35`, `ide` becomes `sata`");

pub(super) const DISKS: &[Property] = &[
    Property::for_node(
        "hw_disk_bus",
        "hw:disk_bus",
        &[
            BUSES,
            translate(OneOf("xen uml lxc"), "virtio", "paravirtual buses of other hypervisors"),
            translate(OneOf("fdc"), "sata", "servers have no floppy drive"),
        ],
    ),
    Property::for_node(
        "hw_cdrom_bus",
        "hw:cdrom_bus",
        &[BUSES, translate(OneOf("xen uml lxc fdc"), "sata", "KVM has no CD-ROM on these buses")],
    ),
    Property::for_node(
        "hw_scsi_model",
        "hw:scsi_model",
        &[
            apply(OneOf("virtio-scsi lsilogic vmpvscsi"), "the SCSI controller"),
            translate(OneOf("paravirtual pvscsi"), "vmpvscsi", "the names in VMware and Proxmox"),
            translate(OneOf("lsi"), "lsilogic", "the name in Proxmox"),
            // More guests have its driver than that of the 53C895A, and both firmwares boot from it.
            translate(
                OneOf("buslogic ibmvscsi lsisas1068 lsisas1078 lsilogicsas megasas virtio-scsi-*"),
                "virtio-scsi",
                "a guest without that driver needs `hw_disk_bus=sata`",
            ),
        ],
    ),
    Property::of_image(
        "vmware_adaptertype",
        &[
            translate(OneOf("ide"), "ide", "the default of `hw_disk_bus`"),
            translate(
                OneOf("lsilogic lsilogicsas buslogic paravirtual ibmvscsi lsisas1068 lsisas1078 virtio-scsi vmpvscsi"),
                "scsi",
                "the default of `hw_disk_bus`. Without UEFI, the value is also the default of `hw_scsi_model`",
            ),
            ignore(Any, "not a known controller"),
        ],
    ),
    Property::of_image("hw_floppy_bus", &[ignore(Any, "only for floppy drives, which servers do not have")]),
    Property::of_image(
        "hw_rescue_bus",
        &[
            apply(OneOf("virtio scsi ide sata usb"), "the bus of a rescue image"),
            ignore(Any, "KVM has no such disk bus"),
        ],
    ),
    Property::of_image(
        "hw_rescue_device",
        &[
            apply(OneOf("disk cdrom"), "the device of a rescue image. An ISO is always a CD-ROM"),
            ignore(Any, "servers have no such device"),
        ],
    ),
    Property::of_image("block_device_mapping root_device_name", &[apply(Any, "the volumes of a new server")]),
    Property::of_image("bdm_v2", &[ignore(Any, "the format of a mapping is detected")]),
    Property::of_image("mappings", &[ignore(Any, "the flavor and the request decide ephemeral and swap disks")]),
    Property::of_image(
        "img_block_device_mapping img_root_device_name img_bdm_v2 img_mappings",
        &[ignore(Any, "Nova also reads only the names without `img_`")],
    ),
    Property::new(
        "hw_ephemeral_encryption",
        "hw:ephemeral_encryption",
        &[refuse(True, "local disks are not encrypted; boot from an encrypted volume"), apply(Any, "the default")],
    ),
    Property::new(
        "hw_ephemeral_encryption_format hw_ephemeral_encryption_secret_uuid",
        "hw:ephemeral_encryption_format",
        &[ignore(Any, "only for encrypted local disks")],
    ),
];

pub(super) const OTHERS: &[Property] = &[
    Property::for_node(
        "hw_vif_model",
        "hw:vif_model",
        &[
            apply(OneOf("virtio e1000 e1000e rtl8139 ne2k_pci pcnet vmxnet3"), "the NIC model"),
            translate(OneOf("virtuale1000 lan9118"), "e1000", "VMware's name; a NIC of ARM boards"),
            translate(
                OneOf("virtuale1000e igb sriov virtualsriovethernetcard"),
                "e1000e",
                "for SR-IOV, use a direct port",
            ),
            translate(OneOf("virtualpcnet32"), "pcnet", "VMware's name"),
            translate(OneOf("vmxnet virtualvmxnet virtualvmxnet3"), "vmxnet3", "VMware's paravirtual NICs"),
            translate(OneOf("netfront spapr-vlan virtio-net*"), "virtio", "other paravirtual NICs"),
        ],
    ),
    Property::for_node(
        "hw_vif_multiqueue_enabled",
        "hw:vif_multiqueue_enabled",
        &[apply(Any, "several queues on virtio NICs; skipped for other models")],
    ),
    Property::new(
        "hw_virtio_packed_ring",
        "hw:virtio_packed_ring",
        &[ignore(Any, "a preference, which the kernel's vhost-net does not support under Nova either")],
    ),
    Property::for_node(
        "hw_video_model",
        "hw:video_model",
        &[
            apply(OneOf("vga cirrus virtio vmvga bochs none"), "the display adapter"),
            translate(OneOf("qxl xen std"), "vga", "consoles use VNC, not SPICE"),
            translate(OneOf("gop ramfb"), "bochs", "a plain frame buffer"),
            translate(OneOf("vmware"), "vmvga", "the name in Proxmox"),
        ],
    ),
    Property::new(
        "hw_video_ram",
        "hw_video:ram_max_mb",
        &[apply(Any, "video memory in MiB, and the flavor's limit for it")],
    ),
    Property::for_node(
        "hw_pointer_model",
        "hw:pointer_model",
        &[apply(OneOf("usbtablet ps2mouse"), "the pointing device, unless an input bus is set")],
    ),
    Property::for_node("hw_input_bus", "hw:input_bus", &[apply(OneOf("usb virtio"), "a tablet on this bus")]),
    Property::new(
        "hw_watchdog_action",
        "hw:watchdog_action",
        &[apply(OneOf("disabled none pause poweroff reset"), "a watchdog, and the action when it expires")],
    ),
    Property::of_image(
        "hw_rng_model",
        &[apply(OneOf("virtio"), "the default"), translate(Any, "virtio", "the only model")],
    ),
    Property::of_flavor("hw_rng:allowed", &[apply(Any, "`false` removes the random number generator")]),
    Property::new(
        "hw_serial_port_count",
        "hw:serial_port_count",
        &[apply(OneOf("1"), "the default"), translate(Any, "1", "a server has one serial console")],
    ),
    Property::new(
        "hw_sound_model",
        "hw:sound_model",
        &[
            apply(OneOf("sb16 es1370 pcspk ac97 ich6 ich9"), "a sound device. The console plays no sound"),
            translate(OneOf("usb virtio"), "ich9", "`usb` prevents live migration, and older QEMUs lack `virtio`"),
        ],
    ),
    Property::new(
        "hw_usb_model",
        "hw:usb_model",
        &[apply(OneOf("none qemu-xhci nec-xhci"), "a USB controller. USB disks and tablets have their own")],
    ),
    Property::new(
        "hw_redirected_usb_ports",
        "hw:redirected_usb_ports",
        &[ignore(Any, "only for SPICE consoles, also in Nova")],
    ),
    Property::of_flavor("pci_passthrough:alias", &[apply(Any, "PCI devices of the host")]),
    Property::new(
        "hw_pci_numa_affinity_policy",
        "hw:pci_numa_affinity_policy",
        &[
            apply(OneOf("required legacy"), "a server with NUMA nodes gets devices of its cells, or of no cell"),
            translate(OneOf("socket"), "required", "a device of the same cell is on the same socket"),
            ignore(OneOf("preferred"), "a preference"),
        ],
    ),
    Property::of_flavor(
        "accel:device_profile",
        &[refuse(Any, "the server would lack its accelerator; use pci_passthrough:alias")],
    ),
];

/// Whether a machine type has a version of QEMU itself, and not of a distribution.
fn is_upstream_machine(name: &str) -> bool {
    let version = name.strip_prefix("pc-i440fx-").or_else(|| name.strip_prefix("pc-q35-")).unwrap_or_default();
    !version.is_empty() && version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}
