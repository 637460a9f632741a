//! The size and free space of pools, from the monitors.

use std::collections::BTreeSet;

use driver::pool::PoolSpace;
use qemu::Result;
use serde::Deserialize;

use super::{Ceph, read, run};

#[derive(Deserialize)]
struct PoolFlags {
    pool_name: String,
    /// Comma-separated.
    flags_names: String,
}

#[derive(Deserialize)]
struct ClusterUsage {
    pools: Vec<PoolUsage>,
}

#[derive(Deserialize)]
struct PoolUsage {
    name: String,
    stats: PoolStats,
}

#[derive(Deserialize)]
struct PoolStats {
    stored: u64,
    /// It ignores the quota.
    max_avail: u64,
    /// 0: no quota.
    #[serde(default)]
    quota_bytes: u64,
}

impl PoolStats {
    /// In bytes of data before replication. Pools on the same disks share their free space, so the total varies.
    fn space(&self) -> PoolSpace {
        let quota = if self.quota_bytes == 0 { u64::MAX } else { self.quota_bytes };
        let total_bytes = self.stored.saturating_add(self.max_avail).min(quota);
        PoolSpace { total_bytes, free_bytes: total_bytes.saturating_sub(self.stored) }
    }
}

impl Ceph {
    /// The space of a pool, within its quota. `None`: the cluster has no statistics for it, as without a manager daemon.
    pub async fn capacity(&self, pool: &str) -> Result<Option<PoolSpace>> {
        let listed = self.monitor_command("cannot measure the pool", &["df", "detail", "--format", "json"]).await?;
        space_in(&listed, driver::pool::display_name(pool))
    }

    /// Creates the object that lists a pool's trash. `rbd rm` passes each image through the trash, and cannot create that
    /// object once the pool is full.
    pub(crate) async fn ensure_trash(&self, pool: &str) -> Result<()> {
        let create = ["--pool", driver::pool::display_name(pool), "create", "rbd_trash"];
        match run(&mut self.client_command("rados", &create)).await? {
            // The tool exits with 1 after every error, also if the object exists.
            Err(error) if !error.text.contains("(17) ") => Err(error.into_driver_error("cannot prepare the pool")),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The pools that accept no writes, because of their quota or full disks.
    pub(crate) async fn full_pools(&self) -> Result<BTreeSet<String>> {
        let list = ["osd", "pool", "ls", "detail", "--format", "json"];
        let pools: Vec<PoolFlags> = read(&self.monitor_command("cannot list the pools", &list).await?)?;
        let is_full = |pool: &PoolFlags| pool.flags_names.split(',').any(|flag| flag == "full");
        Ok(pools.into_iter().filter(is_full).map(|pool| pool.pool_name).collect())
    }
}

fn space_in(listed: &str, pool: &str) -> Result<Option<PoolSpace>> {
    let usage: ClusterUsage = read(listed)?;
    let space = usage.pools.iter().find(|usage| usage.name == pool).map(|usage| usage.stats.space());
    // A manager that has just started reports zeros.
    Ok(space.filter(|space| space.total_bytes > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_space_respects_the_quota() {
        let space = |quota: u64, pool: &str| {
            let stats = format!(r#"{{"stored":40,"bytes_used":120,"max_avail":960,"quota_bytes":{quota}}}"#);
            let found = space_in(&format!("\n{{\"pools\":[{{\"name\":\"p\",\"stats\":{stats}}}]}}"), pool).unwrap();
            found.map(|space| (space.total_bytes, space.free_bytes))
        };
        assert_eq!([0, 500, 30].map(|quota| space(quota, "p")), [Some((1000, 960)), Some((500, 460)), Some((30, 0))]);
        assert_eq!(space(0, "other"), None);
    }
}
