//! Passes the configured volume pools to the driver of a node.

use std::sync::Arc;

use config::restored::check_confirmed;
use config::{Settings, keys};
use driver::pool::{nfs_id, openstack_id};
use driver_qemu::QemuDriver;
use world::World;

pub fn follow(world: &World, settings: &Arc<Settings>, driver: &QemuDriver) {
    let driver = driver.clone();
    settings.follow(world, move |settings| {
        driver.set_cell_owns_pools(settings.revision() > 0 && check_confirmed(settings).is_ok());
        // The defaults, which have no pools, would make the node forget its shares.
        if settings.revision() == 0 {
            return;
        }
        let (ceph, nfs) = (settings.get(&keys::POOLS), settings.get(&keys::NFS_POOLS));
        let nfs = nfs.all().map(|(name, path)| (nfs_id(name), Some(path.into())));
        let shared = settings.get(&keys::OPENSTACK_POOLS).into_names().into_iter().map(|name| openstack_id(&name));
        driver.set_pools(ceph.into_names().into_iter().chain(shared).map(|id| (id, None)).chain(nfs).collect());
    });
}
