//! Before its adoption and after its return, a disk is with the other cloud, and has its last acknowledged write.
//!
//! That cloud's guest runs then. A late command that renames or erases the disk would destroy its data.

use driver_fake::FakeMachine;
use harness::source_project::POOL;
use node_spec::VolumeId;

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    list_violations(scene.machine, &scene.oracle.foreign_volumes)
}

pub(crate) fn list_violations(machine: &FakeMachine, volumes: &[VolumeId]) -> Vec<String> {
    let pool = node_spec::pool::openstack_id(POOL);
    let describe = |volume: &VolumeId| {
        let found = machine.foreign_content(&pool, *volume);
        let acknowledged = machine.acknowledged(*volume);
        (found != Some(acknowledged))
            .then(|| format!("the other cloud has the content {found:?} of volume {volume}, and not {acknowledged}"))
    };
    volumes.iter().filter_map(describe).collect()
}
