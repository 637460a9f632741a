//! A process that has just started, whose view is not loaded yet.

use serde_json::{Value, json};

use super::BLUE;
use super::cloud::Cloud;

#[tokio::test]
async fn new_process_answers_like_an_old_one() {
    let before = Cloud::new().await;
    let id = before.server(BLUE, "web", json!({ "metadata": { "made": "here" } })).await;
    before.build(&id).await;
    before.plug(&id).await;
    let path = format!("/servers/{id}");
    let guard = before.store.listing.lock().await;
    let after = before.restarted().await;
    for path in [path.clone(), format!("{path}/ips"), "/flavors/1".to_owned(), "/limits".to_owned()] {
        let shown = after.get(BLUE, "2.96", &path).await.is(200);
        assert_eq!(shown, before.get(BLUE, "2.96", &path).await.is(200), "{path}");
    }
    after.get("red:member", "2.96", &path).await.is(404);

    // Each process sees the other's writes, and both can write.
    before.send(BLUE, "2.96", "PUT", &path, json!({ "server": { "name": "one" } })).await.is(200);
    let renamed = json!({ "server": { "name": "two" } });
    assert_eq!(after.get(BLUE, "2.96", &path).await.is(200)["server"]["name"], "one");
    after.send(BLUE, "2.96", "PUT", &path, renamed).await.is(200);
    assert_eq!(before.get(BLUE, "2.96", &path).await.is(200)["server"]["name"], "two");
    let another = after.server(BLUE, "another", json!({})).await;
    let another = format!("/servers/{another}");
    before.get(BLUE, "2.96", &another).await.is(200);
    before.send(BLUE, "2.96", "DELETE", &another, Value::Null).await.is(204);
    let shown = after.get(BLUE, "2.96", &another).await.is(200);
    assert_eq!(shown["server"]["OS-EXT-STS:task_state"], "deleting");
    assert!(!after.view.is_complete(), "all requests were answered before the view was loaded");

    drop(guard);
    after.view.complete().await;
    let list = "/servers/detail";
    assert_eq!(after.get(BLUE, "2.96", list).await.is(200), before.get(BLUE, "2.96", list).await.is(200));
}
