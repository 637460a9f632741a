//! The known reasons, each with its explanation. The first rule with a pattern that occurs in a reason applies.

use self::Cause::{Matched, Text};
use crate::FailureKind::{self, Capacity, Infrastructure, Tenant};

/// The source of an explanation's cause.
#[derive(Clone, Copy)]
pub(crate) enum Cause {
    /// The part of the reason that the pattern has matched.
    Matched,
    /// This text.
    Text(&'static str),
}

pub(crate) struct Rule {
    pub(crate) kind: FailureKind,
    pub(crate) patterns: &'static [&'static str],
    pub(crate) cause: Cause,
    pub(crate) advice: &'static str,
}

const fn rule(kind: FailureKind, patterns: &'static [&'static str], cause: Cause, advice: &'static str) -> Rule {
    Rule { kind, patterns, cause, advice }
}

const OPERATOR: &str = "Try again. If it fails again, contact your operator.";
const RESTART: &str = "Start the server again. If that fails, contact your operator.";
const REBOOT: &str = "Hard reboot the server, and try again.";
const IMAGE: &str = "Check the image file and its disk_format, and upload it again.";
const PROPERTY: &str = "Change that property, or contact your operator.";

/// The rule for all other reasons.
pub(crate) const UNKNOWN: Rule =
    rule(Infrastructure, &[], Text("The operation failed in the cloud's infrastructure"), OPERATOR);

pub(crate) const RULES: &[Rule] = &[
    rule(
        Tenant,
        &["image has os_require_quiesce"],
        Text("The server's image has os_require_quiesce, and its guest agent did not freeze the file systems"),
        "Check that the image has hw_qemu_guest_agent=yes, and that qemu-guest-agent runs in the server.",
    ),
    rule(Infrastructure, &["the server did not stay quiesced while its disks were copied"], Matched, OPERATOR),
    rule(Tenant, &["the guest agent has not confirmed that the file systems are thawed"], Matched, REBOOT),
    rule(Tenant, &["the image was deleted, or has received other data"], Matched, "Create it again."),
    rule(Infrastructure, &["an administrator has set its status to error"], Matched, "Contact your operator."),
    rule(
        Infrastructure,
        &["scheduled backups were missed, because the cloud could not start them in time"],
        Matched,
        "The schedule continues. If this happens again, contact your operator.",
    ),
    rule(
        Tenant,
        &["the scheduled backup was skipped, because the previous one was still running"],
        Matched,
        "If this happens again, choose a longer interval.",
    ),
    rule(
        Tenant,
        &["the scheduled backup was skipped, because it would exceed the project's quota"],
        Matched,
        "Delete backups, or ask an administrator to raise the quotas backups and backup_gigabytes.",
    ),
    rule(
        Tenant,
        &[
            "the scheduled backup was skipped, because the server or volume was not ready for it",
            "the scheduled backup was refused",
        ],
        Matched,
        "Check its status, and create a backup yourself.",
    ),
    rule(Tenant, &["the backup policy is invalid, so no backups are taken"], Matched, "Set mainstay:backup again."),
    rule(
        Tenant,
        &["the scheduler hints of the volume {} exclude the server's host"],
        Matched,
        "A volume is stored on the host of its first server: attach it to a server on a host that they allow.",
    ),
    rule(
        Tenant,
        &["the volume is unchanged, because the image was deactivated or no longer fits"],
        Matched,
        "Reimage it with another image.",
    ),
    rule(
        Infrastructure,
        &["the volume is unchanged, because the image's data is damaged or unavailable"],
        Matched,
        "Reimage it with another image, or contact your operator.",
    ),
    rule(
        Tenant,
        &["the volume was deleted or migrated during the backup", "the volume was extended before the backup began"],
        Matched,
        "Create another backup.",
    ),
    rule(
        Tenant,
        &["the disks of the server could not be captured"],
        Matched,
        "Read the server's action list, and try again.",
    ),
    rule(Tenant, &["the guest's kernel panicked"], Matched, "Read the server's console log, and start it again."),
    rule(
        Infrastructure,
        &["the server is paused and continues when there is space"],
        Text("The server is paused, because the storage of its disk or of a volume is full"),
        "It continues when there is space. Contact your operator.",
    ),
    rule(
        Infrastructure,
        &["QEMU did not start", "KVM is forced", "is not installed on this node"],
        Text("The hypervisor on the host could not start the server"),
        OPERATOR,
    ),
    rule(
        Infrastructure,
        &["it has migrated, but does not start"],
        Text("The server has migrated, but did not start on its new host"),
        RESTART,
    ),
    rule(Tenant, &["the guest powered itself off"], Matched, "Start the server to run it again."),
    rule(
        Infrastructure,
        &["QEMU process", "killed by signal", "QEMU exited with", "QEMU was ended", "it ended while the agent"],
        Text("The server's process on its host ended unexpectedly"),
        RESTART,
    ),
    rule(
        Infrastructure,
        &["the machine that it ran on was restarted"],
        Text("The server's host was restarted"),
        RESTART,
    ),
    rule(
        Tenant,
        &["the flavor's disk of {} GiB is smaller than the image's disk of {} bytes"],
        Matched,
        "Choose a flavor with a larger disk.",
    ),
    rule(
        Tenant,
        &["the volume of {} GiB is smaller than the image's disk of {} bytes"],
        Matched,
        "Use a larger volume.",
    ),
    rule(
        Tenant,
        &[
            "the image refers to another file; it must stand alone",
            "the image describes a disk of {} bytes, not of {} as registered",
        ],
        Matched,
        IMAGE,
    ),
    rule(Tenant, &["cannot convert the image"], Text("The image is not a valid disk in its declared format"), IMAGE),
    rule(Tenant, &["its image {} no longer exists"], Matched, "Rebuild the server from another image."),
    rule(
        Infrastructure,
        &["is corrupt", "could not be fetched", "there is no blob"],
        Text("The data of the image or backup is missing or damaged"),
        "Try again, or upload the image again. If it fails again, contact your operator.",
    ),
    rule(
        Tenant,
        &["the image is larger than {} bytes, which is the limit of this cell"],
        Matched,
        "Free and trim space in the guest, use the disk format qcow2, or contact your operator.",
    ),
    rule(
        Capacity,
        &["no space is left for images"],
        Text("The storage for images and backups is full"),
        "Delete images or backups, or contact your operator.",
    ),
    rule(
        Infrastructure,
        &["is missing or damaged: create a full backup"],
        Text("The stored data of a backup is missing or damaged"),
        "Create a full backup, and contact your operator.",
    ),
    // Nodes of release 0.1.0 report this.
    rule(
        Tenant,
        &["the disk has {} GiB of data, and a backup, an image or a shelved server can have {} GiB"],
        Matched,
        "Free and trim space in the guest, or use a volume snapshot.",
    ),
    rule(Tenant, &["the server has more than {} disks and NICs"], Matched, "Detach some of them."),
    rule(
        Capacity,
        &["hw_machine_type"],
        Text("The host does not offer the hw_machine_type that the image or flavor requests"),
        PROPERTY,
    ),
    rule(
        Capacity,
        &["hw_firmware_type"],
        Text("The host does not offer the hw_firmware_type that the image requests"),
        PROPERTY,
    ),
    rule(
        Tenant,
        &[
            "the guest OS has not released the volume within {} seconds",
            "the guest OS has not released the NIC within {} seconds",
        ],
        Matched,
        "Stop using it in the guest, or stop the server, and try again.",
    ),
    rule(
        Tenant,
        &[
            "the guest OS has not released the NIC since it was detached",
            "the guest OS has not released the volume since it was detached",
        ],
        Matched,
        REBOOT,
    ),
    rule(Tenant, &["cannot hot-plug"], Text("The server cannot hot-plug this device until its next start"), REBOOT),
    rule(
        Tenant,
        &["shows its screen after its next start"],
        Text("The server has no screen until its next start"),
        REBOOT,
    ),
    rule(Tenant, &["fake guests have no screen"], Matched, "Use the serial console."),
    rule(
        Infrastructure,
        &["cannot read the guest's memory"],
        Text("The saved memory of the server cannot be read"),
        "Hard reboot the server.",
    ),
    rule(
        Tenant,
        &["the server has no channel to a guest agent: its image needs hw_qemu_guest_agent=yes"],
        Matched,
        "Rebuild it from such an image.",
    ),
    rule(Tenant, &["no guest agent answers"], Matched, "Install and start qemu-guest-agent in the server."),
    rule(
        Tenant,
        &["the guest agent could not set the password"],
        Matched,
        "Check the user and the password rules in the server.",
    ),
    rule(
        Tenant,
        &["the guest does not run", "the guest is no longer running", "the server does not run"],
        Text("The server does not run"),
        "Start it, and try again.",
    ),
    rule(
        Tenant,
        &["the volume that it boots from is encrypted, and images are not"],
        Matched,
        "Use a volume snapshot or a backup.",
    ),
    rule(
        Tenant,
        &["Quota exceeded for"],
        Text("A quota of the project is exceeded"),
        "Delete unused resources, or ask your operator for a larger quota.",
    ),
    rule(
        Tenant,
        &["no more addresses are free"],
        Text("The network has no free address"),
        "Delete unused ports, add a subnet, or choose another network.",
    ),
    rule(
        Tenant,
        &[
            "the address {} is in use",
            "the MAC address {} is in use",
            "the port {} is in use",
            "the network {} has no subnet",
            "no subnet of the network {} has addresses",
            "the address {} is in no subnet",
        ],
        Matched,
        "Choose another address, port or network.",
    ),
    rule(
        Tenant,
        &[
            "the network {} could not be found",
            "the port {} could not be found",
            "the subnet {} could not be found",
            "the security group {} could not be found",
            "the port no longer belongs to the server",
            "the volume that it boots from no longer exists",
            "the source of the copy no longer exists",
            "the source of the backup no longer exists",
            "the backup was deleted before the volume had its data",
            "the volume no longer exists",
            "a volume no longer exists",
            "the volume's attachment no longer exists",
        ],
        Matched,
        "Repeat the request with existing resources.",
    ),
    rule(
        Tenant,
        &[
            "the server is being deleted",
            "the server was deleted before this action ended",
            "the server no longer exists",
            "the migration was aborted",
        ],
        Matched,
        "No further action is needed.",
    ),
    rule(Tenant, &["its server group no longer allows its previous host"], Matched, "Confirm the resize instead."),
    rule(
        Infrastructure,
        &["its content is missing"],
        Text("The backup's content is missing, damaged or unreachable, and the volume is unchanged"),
        "Restore another backup, or contact your operator.",
    ),
    rule(
        Tenant,
        &["the volume is unchanged: it was deleted"],
        Text("The backup was deleted, and the volume is unchanged"),
        "Restore another backup.",
    ),
    rule(
        Infrastructure,
        &["while this server was being built"],
        Text("The cloud was restored from a backup while this server was being built"),
        "Delete it, and create it again.",
    ),
    rule(
        Infrastructure,
        &["was restored from a backup", "was recovered from its own backup"],
        Text("The cloud was restored from a backup during the operation"),
        OPERATOR,
    ),
    rule(
        Infrastructure,
        &["signature is not valid"],
        Text("The operation was refused because its signature is not valid"),
        "Contact your operator.",
    ),
    rule(
        Infrastructure,
        &["is missing on its host", "is not on this node", "is not in the pool", "the volume is damaged"],
        Text("The data of a volume, or another resource of the server, is missing or damaged on its host"),
        "Contact your operator.",
    ),
    rule(
        Tenant,
        &["has since been attached to another", "is attached to a server on", "is in use by the guest"],
        Text("The volume is in use by another server"),
        "Detach it there, and try again.",
    ),
    rule(
        Capacity,
        &["no space left", "No space left", "disk is full", "DISK_GB left"],
        Text("The host or the storage backend has too little free space"),
        "Try a smaller size, or ask your operator for capacity.",
    ),
    rule(
        Infrastructure,
        &["is unreachable", "does not answer"],
        Text("The host is unreachable"),
        "Try again later, or contact your operator.",
    ),
    rule(
        Infrastructure,
        &["of an earlier release", "this release does not know"],
        Text("The host does not support this operation until it is upgraded"),
        "Try again later, or contact your operator.",
    ),
    rule(
        Capacity,
        &["CPU lacks flags", "than the server's host", "only a cold migration"],
        Text("No other host is compatible with the running server"),
        "Use a cold migration, or contact your operator.",
    ),
    rule(
        Infrastructure,
        &["does not reach the pool", "cannot use volumes in pools", "no host reaches it"],
        Text("The host has no access to the storage backend of the volume type"),
        "Choose another volume type, or contact your operator.",
    ),
    rule(Capacity, &[" does not have "], Text("The host lacks a trait that the flavor or image requires"), PROPERTY),
    rule(
        Infrastructure,
        &["cannot send the guest", "the destination", "during the migration", "its memory has not arrived"],
        Text("The transfer of the server to another host failed"),
        OPERATOR,
    ),
    rule(Infrastructure, &["is not set up yet"], Text("The host could not set up the server's network"), OPERATOR),
    rule(
        Infrastructure,
        &["rbd", "Ceph", "ceph", "keyring", "the pool", "qemu-img", "cannot encrypt"],
        Text("The storage backend reported an error"),
        OPERATOR,
    ),
];
