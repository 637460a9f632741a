//! Faults at a sample of the boundaries of the longer scripts.

use sim::sweep::sample::{survives, survives_crashes};
use sim::sweep::trial::FaultKind;
use sim::sweep::{Change, Data, DeviceCase, Script};

const LONG_SCRIPT_STRIDE: usize = 13;

#[test]
fn live_migration_survives_crashes() {
    survives(Script::Change(Change::Live), FaultKind::Crash, 40, LONG_SCRIPT_STRIDE);
}

#[test]
fn guest_exit_around_resume_is_shown_as_stopped() {
    survives(Script::Change(Change::Resume), FaultKind::GuestsEnd, 20, 1);
}

#[test]
fn corrupt_backup_never_replaces_a_volume() {
    survives_crashes(Script::Data(Data::RestoreCorrupt), 10);
}

#[test]
fn drained_volumes_keep_their_content_across_crashes() {
    survives(Script::Data(Data::Drain), FaultKind::Crash, 40, LONG_SCRIPT_STRIDE);
}

#[test]
fn devices_are_not_leaked_by_crashes() {
    survives(Script::Device(DeviceCase::Boot), FaultKind::Crash, 5, LONG_SCRIPT_STRIDE);
    survives(Script::Device(DeviceCase::Delete), FaultKind::Crash, 5, LONG_SCRIPT_STRIDE);
}

#[test]
fn import_from_the_web_survives_crashes() {
    survives_crashes(Script::Import, 10);
}

#[test]
fn import_of_staged_data_survives_crashes() {
    survives_crashes(Script::ImportStaged, 10);
}
