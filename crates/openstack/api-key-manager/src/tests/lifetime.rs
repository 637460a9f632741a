//! Expiry and quotas, with wrong clocks, concurrent requests and lost responses of the store.

use std::sync::Arc;
use std::time::Duration;

use key_manager::{EncryptedPayload, Secret};
use serde_json::{Value, json};
use store::double::ForgetfulStore;
use store::{Key, Record};
use world::clock_guard::ClockGuard;

use super::{ADMIN, Cloud, OWNER, describe_consumer};

const HOUR: Duration = Duration::from_secs(3600);
const YEAR_MICROS: i64 = 365 * 24 * 3600 * 1_000_000;

#[test]
fn wrong_clock_neither_deletes_nor_revives_a_secret() {
    world_sim::run(async {
        let (exec, _, host) = world_sim::process("api");
        let world = ClockGuard::new(&host).world();
        let cloud = Cloud::start_on(&world, Arc::new(store::memory::open(&world))).await;
        let expiration = api::time::rfc3339(world.wall() + HOUR);
        let body = json!({ "expiration": expiration, "payload": "a", "payload_content_type": "text/plain" });
        let read = format!("GET {}/payload", cloud.create("secret", body).await);

        exec.skew_wall("api", YEAR_MICROS);
        cloud.check(OWNER, &read, Value::Null, 404).await;
        // A creation deletes the expired secrets of its project.
        cloud.create("secret", json!({})).await;
        exec.skew_wall("api", 0);
        cloud.check(OWNER, &read, Value::Null, 200).await;

        world_sim::world().sleep(HOUR * 2).await;
        assert_eq!(cloud.get("secrets").await["total"], 1);
        exec.skew_wall("api", -YEAR_MICROS);
        cloud.check(OWNER, &read, Value::Null, 404).await;
        exec.skew_wall("api", 0);

        cloud.check(ADMIN, "PUT project-quotas/blue", json!({ "project_quotas": { "secrets": 2 } }), 204).await;
        cloud.create("secret", json!({})).await;
        assert_eq!(cloud.count_stored(EncryptedPayload::TABLE).await, 0);
    });
}

#[test]
fn quota_is_exact_with_races_and_lost_responses() {
    for seed in 0..4 {
        world_sim::run_seed(seed, async {
            let world = world_sim::world();
            let store = ForgetfulStore::new(Arc::new(store::memory::open(&world)));
            let cloud = Cloud::start_on(&world, Arc::new(store)).await;
            let quotas = json!({ "project_quotas": { "secrets": 5, "containers": 0, "consumers": 1 } });
            cloud.check(ADMIN, "PUT project-quotas/blue", quotas, 204).await;
            let secret = cloud.store_text("a").await;
            let racing: Vec<_> = (0..12).map(|_| cloud.send(OWNER, "POST secrets", &[], b"{}")).collect();
            let responses = futures_util::future::join_all(racing).await;
            assert_eq!(responses.iter().filter(|response| response.status() == 403).count(), 8);
            assert_eq!(cloud.count_stored(Secret::TABLE).await, 5);
            cloud.check(OWNER, "POST containers", json!({ "type": "generic" }), 403).await;
            for (consumer, status) in [("1", 200), ("1", 200), ("2", 403)] {
                cloud.check(OWNER, &format!("POST {secret}/consumers"), describe_consumer(consumer), status).await;
            }

            cloud.check(OWNER, &format!("DELETE {secret}"), Value::Null, 204).await;
            let usage = cloud.view.read(|reader| {
                ["secrets", "consumers"].map(|name| reader.counter(&Key::from(format!("km/use/blue/{name}"))))
            });
            assert_eq!(usage.await.unwrap(), [4, 0]);
            assert_eq!(cloud.count_stored(EncryptedPayload::TABLE).await, 0);
        });
    }
}
