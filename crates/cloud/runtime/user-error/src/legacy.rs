//! Classifies the texts of release 0.2.0 and older, whose records, agents and schedulers have no codes.
//!
//! Frozen: the patterns quote those releases. A new or reworded error needs no change here.

use proto::failure::v1::{Cause, FailureCode as Code, RejectedHosts, Rejection};

use crate::{is_value, is_value_char};

/// The first row with a pattern that occurs in a text applies. `{}` stands for a value.
pub(crate) const PATTERNS: &[(Code, &[&str])] = &[
    (Code::FreezeRequired, &["image has os_require_quiesce"]),
    (Code::QuiesceLost, &["the server did not stay quiesced while its disks were copied"]),
    (Code::ThawUnconfirmed, &["the guest agent has not confirmed that the file systems are thawed"]),
    (Code::ImageReplaced, &["the image was deleted, or has received other data"]),
    (Code::SetByAdministrator, &["an administrator has set its status to error"]),
    (Code::ScheduledBackupLate, &["scheduled backups were missed, because the cloud could not start them in time"]),
    (Code::ScheduledBackupOverlap, &["the scheduled backup was skipped, because the previous one was still running"]),
    (
        Code::ScheduledBackupOverQuota,
        &["the scheduled backup was skipped, because it would exceed the project's quota"],
    ),
    (
        Code::ScheduledBackupNotReady,
        &["the scheduled backup was skipped, because the server or volume was not ready for it"],
    ),
    (Code::ScheduledBackupRefused, &["the scheduled backup was refused"]),
    (Code::BackupPolicyInvalid, &["the backup policy is invalid, so no backups are taken"]),
    (Code::VolumeHintsExcludeHost, &["the scheduler hints of the volume {} exclude the server's host"]),
    (Code::ReimageImageUnusable, &["the volume is unchanged, because the image was deactivated or no longer fits"]),
    (Code::ReimageImageDamaged, &["the volume is unchanged, because the image's data is damaged or unavailable"]),
    (Code::BackupSourceChanged, &["the volume was deleted or migrated during the backup"]),
    (Code::BackupSourceExtended, &["the volume was extended before the backup began"]),
    (Code::DisksNotCaptured, &["the disks of the server could not be captured"]),
    (Code::GuestPanicked, &["the guest's kernel panicked"]),
    (Code::PausedForSpace, &["the server is paused and continues when there is space"]),
    (Code::HypervisorStartFailed, &["QEMU did not start", "KVM is forced", "is not installed on this node"]),
    (Code::StartAfterMigrationFailed, &["it has migrated, but does not start"]),
    (Code::GuestPoweredOff, &["the guest powered itself off"]),
    (
        Code::GuestProcessEnded,
        &["QEMU process", "killed by signal", "QEMU exited with", "QEMU was ended", "it ended while the agent"],
    ),
    (Code::HostRestarted, &["the machine that it ran on was restarted"]),
    (Code::FlavorDiskTooSmall, &["the flavor's disk of {} GiB is smaller than the image's disk of {} bytes"]),
    (Code::VolumeTooSmall, &["the volume of {} GiB is smaller than the image's disk of {} bytes"]),
    (Code::ImageNotStandalone, &["the image refers to another file; it must stand alone"]),
    (Code::ImageSizeMismatch, &["the image describes a disk of {} bytes, not of {} as registered"]),
    (Code::ImageInvalid, &["cannot convert the image"]),
    (Code::ImageNotFound, &["its image {} no longer exists"]),
    (Code::ImageDataDamaged, &["is corrupt", "could not be fetched", "there is no blob"]),
    (Code::ImageTooLarge, &["the image is larger than {} bytes, which is the limit of this cell"]),
    (Code::ImageStorageFull, &["no space is left for images"]),
    (Code::BackupPackLost, &["is missing or damaged: create a full backup"]),
    (Code::DiskTooLarge, &["the disk has {} GiB of data, and a backup, an image or a shelved server can have {} GiB"]),
    (Code::TooManyDevices, &["the server has more than {} disks and NICs"]),
    (Code::MachineTypeUnavailable, &["hw_machine_type"]),
    (Code::FirmwareUnavailable, &["hw_firmware_type"]),
    (Code::VolumeReleaseTimeout, &["the guest OS has not released the volume within {} seconds"]),
    (Code::NicReleaseTimeout, &["the guest OS has not released the NIC within {} seconds"]),
    (Code::NicNotReleased, &["the guest OS has not released the NIC since it was detached"]),
    (Code::VolumeNotReleased, &["the guest OS has not released the volume since it was detached"]),
    (Code::HotPlugUnavailable, &["cannot hot-plug"]),
    (Code::ScreenNeedsRestart, &["shows its screen after its next start"]),
    (Code::NoScreen, &["fake guests have no screen"]),
    (Code::SavedMemoryUnreadable, &["cannot read the guest's memory"]),
    (
        Code::NoGuestAgentChannel,
        &["the server has no channel to a guest agent: its image needs hw_qemu_guest_agent=yes"],
    ),
    (Code::GuestAgentUnresponsive, &["no guest agent answers"]),
    (Code::PasswordRejected, &["the guest agent could not set the password"]),
    (Code::ServerNotRunning, &["the guest does not run", "the guest is no longer running", "the server does not run"]),
    (Code::BootVolumeEncrypted, &["the volume that it boots from is encrypted, and images are not"]),
    (Code::QuotaExceeded, &["Quota exceeded for"]),
    (Code::NoFreeAddress, &["no more addresses are free"]),
    (Code::AddressInUse, &["the address {} is in use"]),
    (Code::MacInUse, &["the MAC address {} is in use"]),
    (Code::PortInUse, &["the port {} is in use"]),
    (Code::NetworkWithoutSubnet, &["the network {} has no subnet"]),
    (Code::NoSubnetForPort, &["no subnet of the network {} has addresses"]),
    (Code::AddressOutsideSubnets, &["the address {} is in no subnet"]),
    (Code::NetworkNotFound, &["the network {} could not be found"]),
    (Code::PortNotFound, &["the port {} could not be found"]),
    (Code::SubnetNotFound, &["the subnet {} could not be found"]),
    (Code::SecurityGroupNotFound, &["the security group {} could not be found"]),
    (Code::PortDetached, &["the port no longer belongs to the server"]),
    (Code::BootVolumeNotFound, &["the volume that it boots from no longer exists"]),
    (Code::CopySourceNotFound, &["the source of the copy no longer exists"]),
    (Code::BackupSourceNotFound, &["the source of the backup no longer exists"]),
    (Code::BackupDeletedDuringRestore, &["the backup was deleted before the volume had its data"]),
    (Code::VolumeNotFound, &["the volume no longer exists"]),
    (Code::AttachedVolumeNotFound, &["a volume no longer exists"]),
    (Code::AttachmentNotFound, &["the volume's attachment no longer exists"]),
    (Code::ServerDeleting, &["the server is being deleted"]),
    (Code::ServerDeletedDuringAction, &["the server was deleted before this action ended"]),
    (Code::ServerNotFound, &["the server no longer exists"]),
    (Code::MigrationAborted, &["the migration was aborted"]),
    (Code::GroupForbidsRevert, &["its server group no longer allows its previous host"]),
    (Code::BackupContentMissing, &["its content is missing"]),
    (Code::BackupDeletedBeforeRestore, &["the volume is unchanged: it was deleted"]),
    (Code::CloudRestoredDuringBuild, &["while this server was being built"]),
    (Code::CloudRestored, &["was restored from a backup", "was recovered from its own backup"]),
    (Code::SignatureInvalid, &["signature is not valid"]),
    (
        Code::DataMissing,
        &["is missing on its host", "is not on this node", "is not in the pool", "the volume is damaged"],
    ),
    (
        Code::VolumeInUse,
        &["has since been attached to another", "is attached to a server on", "is in use by the guest"],
    ),
    (Code::NoSpace, &["no space left", "No space left", "disk is full", "DISK_GB left"]),
    (Code::HostUnreachable, &["is unreachable", "does not answer"]),
    (Code::HostNeedsUpgrade, &["of an earlier release", "this release does not know"]),
    (Code::HostIncompatible, &["CPU lacks flags", "than the server's host", "only a cold migration"]),
    (Code::PoolInaccessible, &["does not reach the pool", "cannot use volumes in pools", "no host reaches it"]),
    (Code::TraitMissing, &[" does not have "]),
    (
        Code::TransferFailed,
        &["cannot send the guest", "the destination", "during the migration", "its memory has not arrived"],
    ),
    (Code::NetworkSetupFailed, &["is not set up yet"]),
    (Code::StorageBackendFailed, &["rbd", "Ceph", "ceph", "keyring", "the pool", "qemu-img", "cannot encrypt"]),
];

/// The starts of a scheduler's reasons. After a final space follows a resource class or a trait.
const REJECTIONS: &[(Rejection, &str)] = &[
    (Rejection::Tried, "it was tried already"),
    (Rejection::OtherHost, "the request names another host"),
    (Rejection::OtherZone, "the request names another availability zone"),
    (Rejection::AntiAffinity, "its server group allows no other member there"),
    (Rejection::Affinity, "its server group is elsewhere"),
    (Rejection::DifferentHost, "a server is there that the hint different_host names"),
    (Rejection::SameHost, "no server is there that the hint same_host names"),
    (Rejection::OutOfRange, "its address is not in"),
    (Rejection::OtherAggregate, "it is in none of the requested aggregates"),
    (Rejection::MetadataMismatch, "none of its aggregates"),
    (Rejection::Reserved, "it is reserved for other projects"),
    (Rejection::Insufficient, "too little "),
    (Rejection::MissingTrait, "it lacks the trait "),
    (Rejection::ForbiddenTrait, "it has the forbidden trait "),
];

pub(crate) fn classify(text: &str) -> Cause {
    let Some((_, rest)) = text.split_once("No valid host was found") else { return match_patterns(text) };
    if let Some((_, error)) = rest.split_once("; the last host tried: ") {
        return Cause { is_of_last_host: true, ..match_patterns(error) };
    }
    // The list is `2 × too little VCPU, 1 × disabled: TEXT`. An operator's text may contain commas: its further parts
    // have no count.
    let items = rest.trim_start_matches(['.', ' ']).split(", ").filter_map(|item| item.split_once(" × "));
    let rejected = items.filter_map(|(count, reason)| Some(classify_rejection(reason, count.parse().ok()?)));
    Cause { code: Code::NoValidHost.into(), rejected: rejected.collect(), ..Cause::default() }
}

pub(crate) fn classify_rejection(reason: &str, count: u32) -> RejectedHosts {
    for &(rejection, start) in REJECTIONS {
        if let Some(rest) = reason.strip_prefix(start) {
            let name = if start.ends_with(' ') { rest } else { "" };
            return RejectedHosts { rejection: rejection.into(), name: name.to_owned(), count };
        }
    }
    let rejection = if reason.contains("it cannot start guests") { Rejection::Broken } else { Rejection::Unavailable };
    RejectedHosts { rejection: rejection.into(), name: String::new(), count }
}

fn match_patterns(text: &str) -> Cause {
    for &(code, patterns) in PATTERNS {
        if let Some(values) = patterns.iter().find_map(|pattern| capture(pattern, text)) {
            return Cause { code: code.into(), values, ..Cause::default() };
        }
    }
    Cause { code: Code::General.into(), ..Cause::default() }
}

/// The values in the first part of `text` that matches `pattern`.
fn capture(pattern: &str, text: &str) -> Option<Vec<String>> {
    let mut literals = pattern.split("{}");
    let first = literals.next()?;
    text.match_indices(first).find_map(|(start, _)| {
        let mut rest = &text[start + first.len()..];
        let mut values = Vec::new();
        for literal in literals.clone() {
            let after = rest.trim_start_matches(is_value_char);
            let value = &rest[..rest.len() - after.len()];
            values.push(is_value(value).then(|| value.to_owned())?);
            rest = after.strip_prefix(literal)?;
        }
        Some(values)
    })
}
