//! User messages.

use store::Generation;
use store_format::Mark;
use volumes::{FailedAction, MessageId, UserMessage};

use super::*;

const DAY_US: u64 = 24 * 60 * 60 * 1_000_000;

impl Cloud {
    pub(super) async fn at_current_format() -> Cloud {
        let (cloud, mut txn) = (Cloud::new().await, Txn::new());
        txn.create(Mark::KEY, Mark::of_new_cell(Generation::FIRST, cloud.world.wall()).encode());
        cloud.view.store().commit(txn).await.unwrap();
        cloud
    }

    /// Records a failed extension of `volume` that many microseconds ago, and returns the id of its message.
    async fn fail(&self, volume: &Value, request: &str, age_us: u64) -> String {
        let (id, at) = (MessageId::random(&self.world), Wall::from_micros(self.world.wall().as_micros() - age_us));
        let added = self.view.read(|reader| {
            let (volume, _) = reader.get_by_text::<VolumeRecord>(&volume["id"].as_str().unwrap()).unwrap().unwrap();
            let message = UserMessage::new(
                id,
                &volume,
                FailedAction::Extend,
                &node_spec::failure!(NoSpace, "node-1 has 1 DISK_GB left, 9 wanted"),
                at,
            );
            let mut txn = Txn::new();
            UserMessage { request_id: request.to_owned(), ..message }.add(reader, &mut txn);
            volumes::message::delete_expired(reader, world::TimeBounds::exact(message.created), &mut txn);
            txn
        });
        let txn = added.await.unwrap();
        if txn.operations() > 0 {
            self.view.store().commit(txn).await.unwrap();
        }
        id.to_string()
    }

    /// The request ids of the listed messages.
    async fn failed_requests(&self, token: &str, query: &str) -> Vec<String> {
        let listed = self.get(token, &format!("messages?{query}")).await.is(200);
        listed["messages"].as_array().unwrap().iter().map(|it| it["request_id"].as_str().unwrap().to_owned()).collect()
    }

    async fn stored_messages(&self) -> usize {
        self.view.read(|reader| reader.all::<UserMessage>().count()).await.unwrap()
    }
}

#[tokio::test]
async fn messages_are_filtered_paged_and_isolated() {
    let cloud = Cloud::at_current_format().await;
    let (one, two) = (cloud.volume(BLUE, "one", json!({})).await, cloud.volume(BLUE, "two", json!({})).await);
    let oldest = cloud.fail(&one, "req-a", 3 * DAY_US).await;
    let middle = cloud.fail(&two, "req-b", 2 * DAY_US).await;
    cloud.fail(&one, "req-c", DAY_US).await;
    cloud.fail(&cloud.volume(RED, "other", json!({})).await, "req-red", 0).await;

    for (token, query, wanted) in [
        (BLUE, String::new(), "req-c req-b req-a"),
        (BLUE, format!("resource_uuid={}", one["id"].as_str().unwrap()), "req-c req-a"),
        (BLUE, "request_id~=-B&message_level=error".into(), "req-b"),
        (BLUE, format!("marker={middle}"), "req-a"),
        (BLUE, format!("sort=created_at:asc&marker={oldest}&limit=1"), "req-b"),
        (BLUE, "sort=request_id:asc&offset=2".into(), "req-c"),
        (BLUE, "project_id=red&all_tenants=1".into(), ""),
        (ADMIN, String::new(), "req-red req-c req-b req-a"),
        (ADMIN, "project_id=red".into(), "req-red"),
    ] {
        assert_eq!(cloud.failed_requests(token, &query).await.join(" "), wanted, "{token} {query}");
    }
    let page = cloud.get(BLUE, "messages?limit=2").await.is(200);
    assert!(page["messages_links"][0]["href"].as_str().unwrap().ends_with(&middle), "{page}");
    cloud.get(BLUE, "messages?colour=red").await.is(400);
    cloud.get(RED, &format!("messages?marker={middle}")).await.is(404);

    let path = format!("messages/{middle}");
    let shown = cloud.get(BLUE, &path).await.is(200)["message"].clone();
    assert_eq!((&shown["event_id"], &shown["resource_uuid"]), (&json!("VOLUME_VOLUME_007_003"), &two["id"]));
    let text = shown["user_message"].as_str().unwrap();
    assert!(text.starts_with("extend volume: ") && !text.contains("node-1"), "{text}");
    cloud.get(RED, &path).await.is(404);
    for (token, status) in [(RED, 404), ("blue:reader", 403), (BLUE, 204), (BLUE, 404)] {
        cloud.call(token, &format!("DELETE {path}"), Value::Null).await.is(status);
    }
}

#[tokio::test]
async fn new_message_replaces_expired_and_oldest_ones() {
    let cloud = Cloud::at_current_format().await;
    let expired = cloud.fail(&cloud.volume(RED, "old", json!({})).await, "req-old", 31 * DAY_US).await;
    assert_eq!((cloud.failed_requests(RED, "").await.len(), cloud.stored_messages().await), (0, 1));
    cloud.get(RED, &format!("messages/{expired}")).await.is(404);
    let volume = cloud.volume(BLUE, "data", json!({})).await;
    for number in 0..203 {
        cloud.fail(&volume, &format!("req-{number}"), DAY_US - number * 1_000_000).await;
    }
    let listed = cloud.failed_requests(BLUE, "").await;
    assert_eq!((listed[0].as_str(), listed[199].as_str(), cloud.stored_messages().await), ("req-202", "req-3", 200));
}
