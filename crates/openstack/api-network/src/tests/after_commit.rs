//! Creates whose commit is acknowledged, and never reaches the view.

use std::sync::Arc;

use serde_json::{Value, json};
use store::double::LossyWatches;

use super::{ME, site_over};

/// The responses to a create, and to its repetition, which cannot read the store.
async fn create_twice(kind: &str) -> [(u16, Value); 2] {
    let world = world_sim::world();
    let store = LossyWatches::new(Arc::new(store::memory::open(&world)), Vec::clear);
    let site = site_over(world, Arc::new(store)).await;
    let line = format!("POST {kind}s");
    let body = json!({ kind: { "name": "web" } });
    [site.call(ME, &line, body.clone()).await, site.call(ME, &line, body).await]
}

#[test]
fn committed_create_never_asks_for_a_retry() {
    world_sim::run(async {
        let [(status, created), (_, refused)] = create_twice("network").await;
        assert_eq!((status, &created["network"]["name"]), (201, &json!("web")));
        assert_eq!(refused["NeutronError"]["message"], store::UNREADABLE);

        let [(status, incomplete), _] = create_twice("router").await;
        assert!(status == 503 && incomplete.to_string().contains("has taken effect"), "{incomplete}");
    });
}
