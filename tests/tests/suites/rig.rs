//! Rotation of both CAs, then failure of each component, in a cell of three control hosts and two nodes, each a network namespace.
//!
//! All scenarios share one rig, because creating it takes longer than any of them. `cargo xtask cell storm` runs them
//! for longer.

use std::time::Duration;

use cell_tests::rig::{FaultSchedule, Rig, Shape, access, ca_rotation, failures, store_migration};

#[test]
fn multi_host_cell_survives_loss_of_any_component() {
    let dir = tempfile::tempdir().expect("a directory");
    let number = 2 + u8::try_from(std::process::id() % 250).expect("a small number");
    let shape = Shape { control: 3, nodes: 2, real: false, small_disks: true };
    let mut rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    access::assert_access_denied(&rig);
    ca_rotation::rotate_both(&mut rig);
    let seconds = Duration::from_secs;
    let schedule = FaultSchedule {
        killing: seconds(12),
        between: seconds(2),
        outage: seconds(6),
        seed: harness::SeededRng::seed_of_test(1),
    };
    println!("{schedule:?}");
    println!("{}", failures::all(&mut rig, schedule));
    failures::lose_quorum(&mut rig);
    failures::lose_all_control(&mut rig, seconds(8));
    store_migration::migrate_and_restore(&mut rig);
}
