//! No guest ever ran on two nodes, without its data, or from stale memory; and no migration is left half done.

use servers::migration::MigrationStage;
use servers::{Migration, VmState};

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(migrations) = all::<Migration>(scene.reader) else { return vec!["migrations cannot be read".to_owned()] };
    let mut complaints = scene.machine.wrong_copies();
    for migration in migrations {
        let state = scene.servers.get(&migration.server.guest()).map(|server| server.state.kind());
        let awaits_its_owner = migration.stage == MigrationStage::Finished && state == Some(VmState::Resized);
        let is_settled = migration.stage.is_over() && migration.stale_copy.is_none() && migration.claims.is_empty();
        if !awaits_its_owner && !is_settled {
            complaints.push(format!("a migration is left: {migration:?}"));
        }
    }
    complaints
}
