//! The export's cursor, with a bucket in memory.

use std::sync::atomic::Ordering;

use futures_util::TryStreamExt;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde_json::Value;

use super::cluster::{Cluster, numbers, pass};

/// The numbers of the exported entries, in the order of the objects' names.
async fn exported(cluster: &Cluster) -> Vec<u64> {
    let (bucket, mut numbers) = (&cluster.bucket.objects, Vec::new());
    let objects: Vec<ObjectMeta> = bucket.list(None).try_collect().await.unwrap();
    for object in objects {
        let content = bucket.get(&object.location).await.unwrap().bytes().await.unwrap();
        for line in std::str::from_utf8(&content).unwrap().lines() {
            let entry: Value = serde_json::from_str(line).unwrap();
            let number: u64 = entry["request_id"].as_str().unwrap().parse().unwrap();
            assert_eq!(entry["sequence"], number + 1);
            numbers.push(number);
        }
    }
    numbers
}

#[test]
fn export_resumes_on_another_host_after_an_outage() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        cluster.write_days(2, 5).await;
        cluster.configure("audit.bucket", "s3://audit");
        pass(60).await;
        assert_eq!(exported(&cluster).await, numbers(10), "a new destination receives the whole log");

        cluster.bucket.is_down.store(true, Ordering::Relaxed);
        cluster.write(5).await;
        pass(60).await;
        assert_eq!(cluster.backlog(), 0);
        assert!(cluster.problems().contains("to s3://audit fails (outage)"), "{}", cluster.problems());

        cluster.kill(0);
        cluster.write(5).await;
        pass(60).await;
        cluster.bucket.is_down.store(false, Ordering::Relaxed);
        pass(120).await;
        assert_eq!((exported(&cluster).await, cluster.problems()), (numbers(20), String::new()));
        let commits = cluster.commits.load(Ordering::Relaxed);
        pass(86_400).await;
        assert_eq!(cluster.commits.load(Ordering::Relaxed), commits);
    });
}

#[test]
fn export_skips_a_lost_block_only_after_an_hour() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.write_days(3, 5).await;
        cluster.kill(0);
        let mut files = cluster.hosts[0].disk.copy();
        files.remove("audit/0000-000000000002.segment").unwrap();
        cluster.hosts[0].disk.replace(files);
        cluster.boot_all().await;
        cluster.configure("audit.bucket", "s3://audit");
        pass(3000).await;
        assert_eq!(exported(&cluster).await, numbers(5));
        pass(1000).await;
        assert_eq!(exported(&cluster).await, [0, 1, 2, 3, 4, 10, 11, 12, 13, 14]);
    });
}

#[test]
fn restored_copy_exports_only_after_its_confirmation() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.configure("cell.replaces_original", "false");
        cluster.configure("audit.bucket", "s3://audit");
        cluster.write(5).await;
        pass(120).await;
        assert_eq!(exported(&cluster).await, numbers(0));
        cluster.configure("cell.replaces_original", "true");
        pass(120).await;
        assert_eq!(exported(&cluster).await, numbers(5));
    });
}
