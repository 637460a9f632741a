//! Scheduled server backups have all volumes at one moment, whenever the agent is killed.

use cell_tests::numbered_records::KillPoint::{BetweenCaptures, Paused, RootDiskStream, VolumeStream};
use cell_tests::numbered_records::back_up_and_restore;

#[test]
fn backups_are_consistent_after_a_kill_in_each_phase() {
    back_up_and_restore(&[Paused, BetweenCaptures, RootDiskStream, VolumeStream]);
}

#[test]
fn backup_is_consistent_after_a_kill_between_captures() {
    back_up_and_restore(&[BetweenCaptures]);
}
