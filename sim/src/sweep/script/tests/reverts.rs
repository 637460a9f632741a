//! A server is deleted after its revert has reset its volumes, and before a node has populated them.

use std::sync::Arc;
use std::time::Duration;

use node_spec::VolumeLocation;
use parking_lot::Mutex;
use volumes::VolumeRecord;

use super::{SIZE, run_in};
use crate::cell::{Cell, Daemon, Size};
use crate::churn::{self, Oracle};
use crate::sweep::script::create::{ServerVariant, create_with};
use crate::sweep::script::server_backups::{EARLIER, attach_to, delete_image};
use crate::sweep::script::{Script, ServerBackupCase, delete, disks, id_of};
use crate::sweep::trial::wait_idle;

const TWO_HOSTS: Size = Size { agents: 2, nodes: 1, ..SIZE };
const REVERT: Script = Script::ServerBackup(ServerBackupCase::Revert);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const SETTLING: Duration = Duration::from_secs(30);

/// The tenant's volumes that have no data but their snapshot's.
fn list_unpopulated(cell: &Cell) -> Vec<VolumeRecord> {
    let volumes = disks::all::<VolumeRecord>(cell).into_iter();
    volumes.filter(|volume| volume.awaited_snapshot().is_some() && !volume.is_server_disk()).collect()
}

async fn delete_before_placement(cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
    REVERT.prepare(cell, 0, oracle).await;
    wait_idle(cell).await.unwrap();
    REVERT.execute(cell, oracle).await;
    while list_unpopulated(cell).is_empty() {
        cell.outside.sleep(POLL_INTERVAL).await;
    }
    cell.kill(Daemon::Scheduler);
    cell.outside.sleep(Duration::from_secs(1)).await;
    delete(cell, oracle).await;
    cell.start(Daemon::Scheduler);
    wait_idle(cell).await.unwrap();
    cell.outside.sleep(SETTLING).await;
}

#[test]
fn volumes_of_a_deleted_server_get_their_snapshots_data() {
    run_in(TWO_HOSTS, |cell| async move {
        let oracle = Mutex::default();
        delete_before_placement(&cell, &oracle).await;
        // This is refused, because the snapshot has the only data of the volumes.
        delete_image(&cell, EARLIER).await;
        assert_eq!(churn::judge(&cell, &oracle, false).await, Vec::<String>::new());

        // The snapshot is on the host of the deleted server, which was not that of the first one.
        let first = id_of(&oracle, "first").unwrap().parse().unwrap();
        create_with(&cell, &oracle, "next", ServerVariant::AntiAffinity(first)).await;
        wait_idle(&cell).await.unwrap();

        let unpopulated = list_unpopulated(&cell);
        assert_eq!(unpopulated.len(), 2);
        for volume in unpopulated {
            let expected = cell.machine.acknowledged(volume.awaited_snapshot().unwrap());
            assert_ne!(expected, 0);
            attach_to(&cell, &oracle, "next", volume.id.to_string()).await;
            // Guests would write during `wait_idle`.
            cell.outside.sleep(SETTLING).await;
            let attached = disks::all::<VolumeRecord>(&cell).into_iter().find(|it| it.id == volume.id).unwrap();
            let location = VolumeLocation { volume: attached.id, pool: attached.pool };
            assert_eq!(cell.machine.content(&attached.node.unwrap(), &location), Some(expected));
        }
    });
}
