//! Tests the choice of a pool by its capacity, from the reports of nodes.

use config::{ChangeRequest, Scope, Slot};
use node_spec::pool::{PoolReport, PoolSpace};
use placement::{Node, ProviderId};
use serde_json::{Value, json};
use store::{Key, Record, Txn};
use volumes::{VolumeRecord, reach};

use super::{ADMIN, BLUE, Cloud};

const POOLS: &str = "one:/mnt/one, two:/mnt/two";

impl Cloud {
    async fn set_nfs_pools(&self) -> Result<(), String> {
        let request = ChangeRequest::Set(Slot { key: "volume.nfs_pools".into(), scope: Scope::Cell }, POOLS.into());
        config::change(&self.world, &self.view, "operator", &request).await.map(drop).map_err(|error| error.to_string())
    }

    /// Stores a node that has measured the free GiB of both pools, out of 100.
    async fn report(&self, name: &str, marker: &str, measured_us: u64, free_gib: [u64; 2]) -> Node {
        let fact = |(pool, free): (&str, u64)| {
            let space = Some(PoolSpace { total_bytes: 100 << 30, free_bytes: free << 30 });
            PoolReport { measured_us, space, marker: Some(marker.into()), ..PoolReport::default() }.to_fact(pool)
        };
        let facts = ["nfs:one", "nfs:two"].into_iter().zip(free_gib).map(fact).collect();
        let node = Node { endpoint: "at:1".into(), facts, ..Node::new(name, ProviderId::random(&self.world)) };
        let mut txn = Txn::new();
        txn.create(Key::from(format!("x/{measured_us}")), Vec::new()).put(node.key(), node.encode());
        self.view.store().commit(txn).await.unwrap();
        node
    }

    /// Creates a type with the name of the pool that it selects.
    async fn add_type_for(&self, pool: &str) {
        let volume_type = json!({ "name": pool, "extra_specs": { "volume_backend_name": pool } });
        self.call(ADMIN, "POST types", json!({ "volume_type": volume_type })).await.is(200);
    }

    async fn pool_of_new_volume(&self, volume_type: &str) -> String {
        let volume = self.volume(BLUE, "a", json!({ "volume_type": volume_type })).await;
        let found = self.view.read(|reader| reader.get_by_text::<VolumeRecord>(&volume["id"].as_str().unwrap())).await;
        found.unwrap().unwrap().unwrap().0.pool.unwrap()
    }
}

#[tokio::test]
async fn volume_gets_the_pool_with_most_free_space() {
    let cloud = Cloud::at_current_format().await;
    cloud.set_nfs_pools().await.unwrap();
    for (name, specs) in
        [("any", json!({ "storage_protocol": "nfs" })), ("one", json!({ "volume_backend_name": "one" }))]
    {
        cloud.call(ADMIN, "POST types", json!({ "volume_type": { "name": name, "extra_specs": specs } })).await.is(200);
    }
    let right = cloud.report("n1", "1-a", 1, [60, 40]).await;
    assert_eq!(cloud.pool_of_new_volume("any").await, "nfs:one");
    cloud.report("n2", "1-a", 2, [1, 40]).await;
    let wrong = cloud.report("n3", "2-b", 3, [99, 0]).await;
    assert_eq!(cloud.pool_of_new_volume("any").await, "nfs:two", "the latest report about the right share counts");

    let refused =
        cloud.call(BLUE, "POST volumes", json!({ "volume": { "size": 1, "volume_type": "one" } })).await.is(409);
    assert!(refused.to_string().contains("Backend one is full"), "{refused}");
    let obstacles =
        cloud.view.read(|reader| [&right, &wrong].map(|node| reach::pool_obstacle(reader, node, "nfs:two")));
    let [none, other_share] = obstacles.await.unwrap();
    assert!(none.is_none() && other_share.is_some_and(|why| why.contains("another share")));

    let listed = cloud.get(ADMIN, "scheduler-stats/get_pools?detail=true").await.is(200);
    let two = listed["pools"].as_array().unwrap().iter().find(|pool| pool["name"] == "shared@two#two").unwrap();
    let shown =
        ["storage_protocol", "total_capacity_gb", "free_capacity_gb"].map(|name| two["capabilities"][name].clone());
    assert_eq!(Value::from(shown.to_vec()), json!(["nfs", 100, 40]));
}

#[tokio::test]
async fn shared_pool_is_a_host_with_a_service() {
    let cloud = Cloud::at_current_format().await;
    cloud.set_nfs_pools().await.unwrap();
    cloud.report("n1", "1-a", 1, [60, 40]).await;
    cloud.add_type_for("two").await;
    let volume = cloud.volume(BLUE, "a", json!({ "volume_type": "two", "size": 3 })).await;
    let shown = cloud.get(ADMIN, &format!("volumes/{}", volume["id"].as_str().unwrap())).await.is(200);
    assert_eq!(shown["volume"]["os-vol-host-attr:host"], "shared@two#two", "even before its first attachment");

    let services = cloud.get(ADMIN, "os-services?host=shared&binary=cinder-volume").await.is(200);
    let hosts: Vec<_> = services["services"].as_array().unwrap().iter().map(|it| it["host"].clone()).collect();
    assert_eq!(hosts, ["shared@one", "shared@two"]);
    for (host, gib) in [("shared@one", "0"), ("shared@two", "3"), ("n1@local", "0")] {
        let usage = cloud.get(ADMIN, &format!("os-hosts/{host}")).await.is(200);
        assert_eq!(usage["host"][0]["resource"]["total_volume_gb"], gib, "{host}");
    }
    let capabilities = cloud.get(ADMIN, "capabilities/shared@two%23two").await.is(200);
    assert_eq!(capabilities["volume_backend_name"], "two");
    assert_eq!(capabilities["storage_protocol"], "nfs");
    for (host, status) in [("shared@two", 501), ("n1@local", 501), ("shared@three", 404), ("n2", 404)] {
        cloud
            .call(ADMIN, "PUT os-services/disable", json!({ "host": host, "binary": "cinder-volume" }))
            .await
            .is(status);
    }
}

#[tokio::test]
async fn retype_to_another_backend_has_a_migration_status() {
    let cloud = Cloud::at_current_format().await;
    cloud.set_nfs_pools().await.unwrap();
    cloud.report("n1", "1-a", 1, [60, 40]).await;
    for pool in ["one", "two"] {
        cloud.add_type_for(pool).await;
    }
    let id = cloud.volume(BLUE, "a", json!({ "volume_type": "one" })).await["id"].as_str().unwrap().to_owned();
    let retype = async |to: &str, policy: &str| {
        let request = json!({ "os-retype": { "new_type": to, "migration_policy": policy } });
        cloud.call(BLUE, &format!("POST volumes/{id}/action"), request).await.is(202);
        cloud.get(ADMIN, &format!("volumes/{id}")).await.is(200)["volume"]["migration_status"].clone()
    };
    assert_eq!(retype("two", "never").await, Value::Null);
    assert_eq!(retype("one", "on-demand").await, "success", "a volume without data migrates at once");
    cloud.change(&id, |volume| volume.node = Some("n1".into())).await;
    assert_eq!(retype("two", "on-demand").await, "migrating");
}
