//! Warns long before etcd runs out of space.

use futures_util::FutureExt;
use tonic::Status;
use world::BoxFuture;

use crate::cluster::Call;
use crate::open::EtcdStore;
use crate::wire::pb::maintenance_client::MaintenanceClient;
use crate::wire::pb::{StatusRequest, StatusResponse};

/// etcd's default space quota. Releases before 3.6 do not report theirs.
const QUOTA_BYTES: i64 = 2 << 30;
/// The warning threshold, in per cent of the quota: a healthy cell uses a fifth.
const LOW_PERCENT: i64 = 60;

impl EtcdStore {
    /// A warning for operators about etcd's space, with the fix. `None` also if etcd cannot be queried: some releases
    /// answer only root.
    pub async fn space_warning(&self) -> Option<String> {
        let ask = |call: Call| -> BoxFuture<'static, Result<StatusResponse, Status>> {
            let mut client = MaintenanceClient::new(call.connection.clone());
            async move { Ok(client.status(call.with(StatusRequest {})?).await?.into_inner()) }.boxed()
        };
        space_warning(&self.reader.etcd.query(&ask).await.ok()?)
    }
}

fn space_warning(status: &StatusResponse) -> Option<String> {
    let quota = if status.db_size_quota > 0 { status.db_size_quota } else { QUOTA_BYTES };
    let alarms = status.errors.join("; ");
    let mebibytes = |bytes: i64| bytes >> 20;
    let what = match (alarms.as_str(), status.db_size >= quota / 100 * LOW_PERCENT) {
        ("", false) => return None,
        ("", true) => String::new(),
        (alarms, _) => format!(" and raises an alarm ({alarms})"),
    };
    Some(format!(
        "etcd uses {} of {} MiB{what}: see that its history is compacted (--auto-compaction-retention), defragment each member (etcdctl \
         defrag), and disarm alarms (etcdctl alarm disarm)",
        mebibytes(status.db_size),
        mebibytes(quota)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_space_and_alarms_cause_warnings() {
        let warning = |db_size, db_size_quota, errors: &[&str]| {
            let errors = errors.iter().map(|error| (*error).to_owned()).collect();
            space_warning(&StatusResponse { db_size, db_size_quota, errors, ..StatusResponse::default() })
        };
        assert_eq!(warning(400 << 20, 0, &[]), None);
        assert!(warning(1300 << 20, 0, &[]).unwrap().contains("1300 of 2048 MiB"));
        assert_eq!(warning(1300 << 20, 8 << 30, &[]), None, "the quota was raised");
        assert!(warning(1 << 20, 0, &["alarm:NOSPACE"]).unwrap().contains("NOSPACE"));
    }
}
