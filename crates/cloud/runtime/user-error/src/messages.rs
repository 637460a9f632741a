//! The tenant's message for each code. The matches have no wildcard, so a code without a message does not compile.

use proto::failure::v1::{FailureCode as Code, Rejection};

use crate::FailureKind::{self, Capacity, Infrastructure, Tenant};

/// An explanation, with `{}` in the place of each value.
pub(crate) struct Template {
    pub(crate) kind: FailureKind,
    pub(crate) cause: &'static str,
    pub(crate) advice: &'static str,
}

const OPERATOR: &str = "Try again. If it fails again, contact your operator.";
const RESTART: &str = "Start the server again. If that fails, contact your operator.";
const REBOOT: &str = "Hard reboot the server, and try again.";
const IMAGE: &str = "Check the image file and its disk_format, and upload it again.";
const PROPERTY: &str = "Change that property, or contact your operator.";
const LATER: &str = "Try again later, or contact your operator.";
pub(crate) const SMALLER: &str =
    "Try a smaller flavor, another zone or fewer constraints, or ask your operator for capacity.";
pub(crate) const LOOSER: &str = "Try another zone, flavor or image, or fewer constraints, or contact your operator.";
pub(crate) const NO_VALID_HOST: &str = "No valid host was found";
const TOGETHER: &str = "No valid host was found for all servers together, so none was created";

pub(crate) fn template(code: Code) -> Template {
    let (kind, cause, advice) = match code {
        Code::Unspecified | Code::General => {
            (Infrastructure, "The operation failed in the cloud's infrastructure", OPERATOR)
        }
        Code::NoValidHost => (Capacity, NO_VALID_HOST, LATER),
        Code::NoValidHostTogether => (Capacity, TOGETHER, LATER),
        Code::NoCapacityTogether => (Capacity, TOGETHER, SMALLER),
        Code::FreezeRequired => (
            Tenant,
            "The server's image has os_require_quiesce, and its guest agent did not freeze the file systems",
            "Check that the image has hw_qemu_guest_agent=yes, and that qemu-guest-agent runs in the server.",
        ),
        Code::QuiesceLost => (Infrastructure, "The server did not stay quiesced while its disks were copied", OPERATOR),
        Code::ThawUnconfirmed => (Tenant, "The guest agent has not confirmed that the file systems are thawed", REBOOT),
        Code::ImageReplaced => (Tenant, "The image was deleted, or has received other data", "Create it again."),
        Code::SetByAdministrator => {
            (Infrastructure, "An administrator has set its status to error", "Contact your operator.")
        }
        Code::ScheduledBackupLate => (
            Infrastructure,
            "Scheduled backups were missed, because the cloud could not start them in time",
            "The schedule continues. If this happens again, contact your operator.",
        ),
        Code::ScheduledBackupOverlap => (
            Tenant,
            "The scheduled backup was skipped, because the previous one was still running",
            "If this happens again, choose a longer interval.",
        ),
        Code::ScheduledBackupOverQuota => (
            Tenant,
            "The scheduled backup was skipped, because it would exceed the project's quota",
            "Delete backups, or ask an administrator to raise the quotas backups and backup_gigabytes.",
        ),
        Code::ScheduledBackupNotReady => (
            Tenant,
            "The scheduled backup was skipped, because the server or volume was not ready for it",
            "Check its status, and create a backup yourself.",
        ),
        Code::ScheduledBackupRefused => {
            (Tenant, "The scheduled backup was refused", "Check its status, and create a backup yourself.")
        }
        Code::BackupPolicyInvalid => {
            (Tenant, "The backup policy is invalid, so no backups are taken", "Set mainstay:backup again.")
        }
        Code::VolumeHintsExcludeHost => (
            Tenant,
            "The scheduler hints of the volume {} exclude the server's host",
            "A volume is stored on the host of its first server: attach it to a server on a host that they allow.",
        ),
        Code::ReimageImageUnusable => (
            Tenant,
            "The volume is unchanged, because the image was deactivated or no longer fits",
            "Reimage it with another image.",
        ),
        Code::ReimageImageDamaged => (
            Infrastructure,
            "The volume is unchanged, because the image's data is damaged or unavailable",
            "Reimage it with another image, or contact your operator.",
        ),
        Code::BackupSourceChanged => {
            (Tenant, "The volume was deleted or migrated during the backup", "Create another backup.")
        }
        Code::BackupSourceExtended => {
            (Tenant, "The volume was extended before the backup began", "Create another backup.")
        }
        Code::DisksNotCaptured => {
            (Tenant, "The disks of the server could not be captured", "Read the server's action list, and try again.")
        }
        Code::GuestPanicked => {
            (Tenant, "The guest's kernel panicked", "Read the server's console log, and start it again.")
        }
        Code::PausedForWriteError => (
            Infrastructure,
            "The server is paused, because the storage of its disk or of a volume refuses a write",
            "It continues when the write succeeds. Contact your operator.",
        ),
        Code::ServerNeedsRestart => (
            Infrastructure,
            "The server's hypervisor process cannot do this safely while the server runs",
            "Stop or hard-reboot the server, and try again.",
        ),
        Code::PausedForSpace => (
            Infrastructure,
            "The server is paused, because the storage of its disk or of a volume is full",
            "It continues when there is space. Contact your operator.",
        ),
        Code::HypervisorStartFailed => {
            (Infrastructure, "The hypervisor on the host could not start the server", OPERATOR)
        }
        Code::StartAfterMigrationFailed => {
            (Infrastructure, "The server has migrated, but did not start on its new host", RESTART)
        }
        Code::WatchdogReset => {
            (Tenant, "The guest's watchdog expired, and reset the server", "Read the server's console log.")
        }
        Code::WatchdogPaused => (
            Tenant,
            "The guest's watchdog expired, and paused the server",
            "Hard-reboot the server, or pause and unpause it to let it continue.",
        ),
        Code::WatchdogPoweredOff => (
            Tenant,
            "The guest's watchdog expired, and powered the server off",
            "Read the server's console log, and start it again.",
        ),
        Code::GuestPoweredOff => (Tenant, "The guest powered itself off", "Start the server to run it again."),
        Code::GuestProcessEnded => (Infrastructure, "The server's process on its host ended unexpectedly", RESTART),
        Code::RootDiskLost => (
            Infrastructure,
            "The server's root disk was lost on its host",
            "Roll the server back to one of its backups. Without a backup, rebuild it from an image.",
        ),
        Code::EphemeralDiskLost => (
            Infrastructure,
            "An ephemeral disk of the server was lost on its host",
            "Shelve and unshelve the server to start it with empty ephemeral disks.",
        ),
        Code::GuestLost => (
            Infrastructure,
            "The server's host was removed or replaced",
            "Hard-reboot the server to start it on another host with its volumes.",
        ),
        Code::CellShutdown => {
            (Infrastructure, "The operator has shut the cloud down", "The server starts again with the cloud.")
        }
        Code::HostRestarted => (Infrastructure, "The server's host was restarted", RESTART),
        Code::FlavorDiskTooSmall => (
            Tenant,
            "The flavor's disk of {} GiB is smaller than the image's disk of {} bytes",
            "Choose a flavor with a larger disk.",
        ),
        Code::VolumeTooSmall => {
            (Tenant, "The volume of {} GiB is smaller than the image's disk of {} bytes", "Use a larger volume.")
        }
        Code::ImageNotStandalone => (Tenant, "The image refers to another file; it must stand alone", IMAGE),
        Code::ImageSizeMismatch => (Tenant, "The image describes a disk of {} bytes, not of {} as registered", IMAGE),
        Code::ImageInvalid => (Tenant, "The image is not a valid disk in its declared format", IMAGE),
        Code::ImageNotFound => (Tenant, "Its image {} no longer exists", "Rebuild the server from another image."),
        Code::ImageDataDamaged => (
            Infrastructure,
            "The data of the image or backup is missing or damaged",
            "Try again, or upload the image again. If it fails again, contact your operator.",
        ),
        Code::ImageTooLarge => (
            Tenant,
            "The image is larger than {} bytes, which is the limit of this cell",
            "Free and trim space in the guest, use the disk format qcow2, or contact your operator.",
        ),
        Code::ImageStorageFull => (
            Capacity,
            "The storage for images and backups is full",
            "Delete images or backups, or contact your operator.",
        ),
        Code::BackupPackLost => (
            Infrastructure,
            "The stored data of a backup is missing or damaged",
            "Create a full backup, and contact your operator.",
        ),
        Code::DiskTooLarge => (
            Tenant,
            "The disk has {} GiB of data, and a backup, an image or a shelved server can have {} GiB",
            "Free and trim space in the guest, or use a volume snapshot.",
        ),
        Code::TooManyDevices => (Tenant, "The server has more than {} disks and NICs", "Detach some of them."),
        Code::MachineTypeUnavailable => {
            (Capacity, "The host does not offer the hw_machine_type that the image or flavor requests", PROPERTY)
        }
        Code::FirmwareUnavailable => {
            (Capacity, "The host does not offer the hw_firmware_type that the image requests", PROPERTY)
        }
        Code::VolumeReleaseTimeout => (
            Tenant,
            "The guest OS has not released the volume within {} seconds",
            "Stop using it in the guest, or stop the server, and try again.",
        ),
        Code::NicReleaseTimeout => (
            Tenant,
            "The guest OS has not released the NIC within {} seconds",
            "Stop using it in the guest, or stop the server, and try again.",
        ),
        Code::ServerPaused => (Tenant, "A paused guest cannot release a device", "Unpause or stop the server first."),
        Code::DiskIsVolume => (Tenant, "The cloud had to repair its record of the disk {}", "Try again."),
        Code::SnapshotUnreachable => (
            Tenant,
            "The snapshot cannot be copied to the server's host",
            "The server is unchanged. Try again, or contact your operator.",
        ),
        Code::NicNotReleased => (Tenant, "The guest OS has not released the NIC since it was detached", REBOOT),
        Code::VolumeNotReleased => (Tenant, "The guest OS has not released the volume since it was detached", REBOOT),
        Code::HotPlugUnavailable => (Tenant, "The server cannot hot-plug this device until its next start", REBOOT),
        Code::ScreenNeedsRestart => (Tenant, "The server has no screen until its next start", REBOOT),
        Code::NoScreen => (Tenant, "Fake guests have no screen", "Use the serial console."),
        Code::SavedMemoryUnreadable => {
            (Infrastructure, "The saved memory of the server cannot be read", "Hard reboot the server.")
        }
        Code::NoGuestAgentChannel => (
            Tenant,
            "The server has no channel to a guest agent: its image needs hw_qemu_guest_agent=yes",
            "Rebuild it from such an image.",
        ),
        Code::GuestAgentUnresponsive => {
            (Tenant, "No guest agent answers", "Install and start qemu-guest-agent in the server.")
        }
        Code::PasswordRejected => (
            Tenant,
            "The guest agent could not set the password",
            "Check the user and the password rules in the server.",
        ),
        Code::ServerNotRunning => (Tenant, "The server does not run", "Start it, and try again."),
        Code::BootVolumeEncrypted => (
            Tenant,
            "The volume that it boots from is encrypted, and images are not",
            "Use a volume snapshot or a backup.",
        ),
        Code::QuotaExceeded => (
            Tenant,
            "A quota of the project is exceeded",
            "Delete unused resources, or ask your operator for a larger quota.",
        ),
        Code::NoFreeAddress => {
            (Tenant, "The network has no free address", "Delete unused ports, add a subnet, or choose another network.")
        }
        Code::AddressInUse => (Tenant, "The address {} is in use", "Choose another address, port or network."),
        Code::MacInUse => (Tenant, "The MAC address {} is in use", "Choose another address, port or network."),
        Code::PortInUse => (Tenant, "The port {} is in use", "Choose another address, port or network."),
        Code::NetworkWithoutSubnet => {
            (Tenant, "The network {} has no subnet", "Choose another address, port or network.")
        }
        Code::NoSubnetForPort => {
            (Tenant, "No subnet of the network {} has addresses", "Choose another address, port or network.")
        }
        Code::AddressOutsideSubnets => {
            (Tenant, "The address {} is in no subnet", "Choose another address, port or network.")
        }
        Code::NetworkNotFound => {
            (Tenant, "The network {} could not be found", "Repeat the request with existing resources.")
        }
        Code::PortNotFound => (Tenant, "The port {} could not be found", "Repeat the request with existing resources."),
        Code::SubnetNotFound => {
            (Tenant, "The subnet {} could not be found", "Repeat the request with existing resources.")
        }
        Code::SecurityGroupNotFound => {
            (Tenant, "The security group {} could not be found", "Repeat the request with existing resources.")
        }
        Code::PortDetached => {
            (Tenant, "The port no longer belongs to the server", "Repeat the request with existing resources.")
        }
        Code::BootVolumeNotFound => {
            (Tenant, "The volume that it boots from no longer exists", "Repeat the request with existing resources.")
        }
        Code::CopySourceNotFound => {
            (Tenant, "The source of the copy no longer exists", "Repeat the request with existing resources.")
        }
        Code::BackupSourceNotFound => {
            (Tenant, "The source of the backup no longer exists", "Repeat the request with existing resources.")
        }
        Code::BackupDeletedDuringRestore => (
            Tenant,
            "The backup was deleted before the volume had its data",
            "Repeat the request with existing resources.",
        ),
        Code::VolumeNotFound => (Tenant, "The volume no longer exists", "Repeat the request with existing resources."),
        Code::AttachedVolumeNotFound => {
            (Tenant, "A volume no longer exists", "Repeat the request with existing resources.")
        }
        Code::AttachmentNotFound => {
            (Tenant, "The volume's attachment no longer exists", "Repeat the request with existing resources.")
        }
        Code::ServerDeleting => (Tenant, "The server is being deleted", "No further action is needed."),
        Code::ServerDeletedDuringAction => {
            (Tenant, "The server was deleted before this action ended", "No further action is needed.")
        }
        Code::ServerNotFound => (Tenant, "The server no longer exists", "No further action is needed."),
        Code::MigrationAborted => (Tenant, "The migration was aborted", "No further action is needed."),
        Code::GroupForbidsRevert => {
            (Tenant, "Its server group no longer allows its previous host", "Confirm the resize instead.")
        }
        Code::BackupContentMissing => (
            Infrastructure,
            "The backup's content is missing, damaged or unreachable, and the volume is unchanged",
            "Restore another backup, or contact your operator.",
        ),
        Code::BackupDeletedBeforeRestore => {
            (Tenant, "The backup was deleted, and the volume is unchanged", "Restore another backup.")
        }
        Code::CloudRestoredDuringBuild => (
            Infrastructure,
            "The cloud was restored from a backup while this server was being built",
            "Delete it, and create it again.",
        ),
        Code::CloudRestored => (Infrastructure, "The cloud was restored from a backup during the operation", OPERATOR),
        Code::SignatureInvalid => {
            (Infrastructure, "The operation was refused because its signature is not valid", "Contact your operator.")
        }
        Code::DataMissing => (
            Infrastructure,
            "The data of a volume, or another resource of the server, is missing or damaged on its host",
            "Contact your operator.",
        ),
        Code::MappedVolumeUnavailable => (
            Tenant,
            "A volume of the request, or its source, became unavailable while the server was created",
            "Repeat the request with available resources.",
        ),
        Code::BusNotHotPluggable => {
            (Tenant, "SATA and IDE disks cannot be attached to a running server", "Stop the server, and try again.")
        }
        Code::VolumeInUse => (Tenant, "The volume is in use by another server", "Detach it there, and try again."),
        Code::NoSpace => (
            Capacity,
            "The host or the storage backend has too little free space",
            "Try a smaller size, or ask your operator for capacity.",
        ),
        Code::HostUnreachable => (Infrastructure, "The host is unreachable", LATER),
        Code::HostNeedsUpgrade => {
            (Infrastructure, "The host does not support this operation until it is upgraded", LATER)
        }
        Code::HostIncompatible => (
            Capacity,
            "No other host is compatible with the running server",
            "Use a cold migration, or contact your operator.",
        ),
        Code::PoolInaccessible => (
            Infrastructure,
            "The host has no access to the storage backend of the volume type",
            "For a volume, choose another volume type. For a root disk, contact your operator.",
        ),
        Code::PhysicalNetworkMissing => {
            (Capacity, "The host is not connected to the server's provider networks", LATER)
        }
        Code::TraitMissing => (Capacity, "The host lacks a trait that the flavor or image requires", PROPERTY),
        Code::TransferFailed => (Infrastructure, "The transfer of the server to another host failed", OPERATOR),
        Code::NetworkSetupFailed => (Infrastructure, "The host could not set up the server's network", OPERATOR),
        Code::StorageBackendFailed => (Infrastructure, "The storage backend reported an error", OPERATOR),
    };
    Template { kind, cause, advice }
}

/// The words after a count of hosts. `{}` stands for a resource class or a trait.
pub(crate) fn rejection_template(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::Unspecified | Rejection::Unavailable => "unavailable",
        Rejection::Broken => "it cannot start guests",
        Rejection::Tried => "it was tried already",
        Rejection::OtherHost => "the request names another host",
        Rejection::OtherZone => "the request names another availability zone",
        Rejection::AntiAffinity => "its server group allows no other member there",
        Rejection::Affinity => "its server group is elsewhere",
        Rejection::DifferentHost => "a server is there that the hint different_host names",
        Rejection::SameHost => "no server is there that the hint same_host names",
        Rejection::OutOfRange => "its address is not in the range of the hint build_near_host_ip",
        Rejection::OtherAggregate => "it is in none of the requested aggregates",
        Rejection::MetadataMismatch => "it is in no aggregate that the flavor requires",
        Rejection::Disconnected => "it is not connected to the server's provider networks",
        Rejection::Reserved => "it is reserved for other projects",
        Rejection::Insufficient => "too little {}",
        Rejection::MissingTrait => "it lacks the trait {}",
        Rejection::ForbiddenTrait => "it has the forbidden trait {}",
    }
}
