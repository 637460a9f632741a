//! A guest migrates back and forth while agents and the control plane are killed, alone and together. `MAINSTAY_SEED`
//! varies the timing.

use std::time::Duration;

use cell_tests::rig::{Daemon, Rig, Shape};
use cell_tests::{SeededRng, pause, until};
use serde_json::json;

use super::witness::Witness;

const ROUNDS: usize = 14;
/// About the duration of a migration.
const MOMENTS_MS: usize = 2500;
const SETTLED_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn guest_survives_daemon_kills_during_migration() {
    let dir = tempfile::tempdir().expect("a directory");
    // The other rig of this process uses the preceding number.
    let number = 3 + u8::try_from(std::process::id() % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let mut rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let [control, n1, n2] = &rig.hosts()[..] else { panic!("three hosts") };
    let parts = [(control.clone(), Daemon::Control), (n1.clone(), Daemon::Agent), (n2.clone(), Daemon::Agent)];
    let (admin, mut rng) = (rig.admin(control), SeededRng::new(SeededRng::seed_of_test(1)));
    let it = Witness::start(&admin, "it", &[]);
    let report = it.next_report();
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    for round in 0..ROUNDS {
        let (from, moment) = (it.host(), rng.below(MOMENTS_MS));
        // Cycles through the seven non-empty subsets of the daemons.
        let killed: Vec<_> =
            parts.iter().enumerate().filter(|(at, _)| (round % 7 + 1) >> at & 1 == 1).map(|(_, part)| part).collect();
        it.post_action(&live).is(202);
        pause(Duration::from_millis(moment as u64));
        killed.iter().for_each(|(host, daemon)| rig.kill(host, *daemon));
        killed.iter().for_each(|(host, daemon)| rig.start_ready(host, *daemon));
        rig.all_nodes_up(control);
        assert_eq!(it.wait_idle(), "ACTIVE");
        it.assert_same_boot(&report);
        until("one copy is left", SETTLED_WITHIN, || {
            let operations = rig.operator(control, &["work", "list"])?;
            if operations == json!([]) { rig.operator(control, &["audit"]) } else { Err(operations.to_string()) }
        });
        let names: Vec<_> = killed.iter().map(|(host, _)| host.name()).collect();
        println!("{names:?} killed after {moment} ms: from {from} to {}", it.host());
    }
}
