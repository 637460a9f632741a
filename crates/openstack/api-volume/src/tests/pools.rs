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
            PoolReport { measured_us, space, marker: Some(marker.into()), error: None }.to_fact(pool)
        };
        let facts = ["nfs:one", "nfs:two"].into_iter().zip(free_gib).map(fact).collect();
        let node = Node { endpoint: "at:1".into(), facts, ..Node::new(name, ProviderId::random(&self.world)) };
        let mut txn = Txn::new();
        txn.create(Key::from(format!("x/{measured_us}")), Vec::new()).put(node.key(), node.encode());
        self.view.store().commit(txn).await.unwrap();
        node
    }

    async fn pool_of_new_volume(&self, volume_type: &str) -> String {
        let volume = self.volume(BLUE, "a", json!({ "volume_type": volume_type })).await;
        let found = self.view.read(|reader| reader.get::<VolumeRecord>(&volume["id"].as_str().unwrap())).await;
        found.unwrap().unwrap().unwrap().0.pool.unwrap()
    }
}

#[tokio::test]
async fn nfs_pools_wait_for_the_end_of_an_upgrade() {
    assert!(Cloud::new().await.set_nfs_pools().await.unwrap_err().contains("upgrade finish"));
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
