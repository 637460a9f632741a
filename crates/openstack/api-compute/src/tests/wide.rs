//! Requests for servers that could never be built, or never finish, are rejected with the reason.

use images::{Image, Status};
use servers::NICS_MAX;
use store::{Record, Txn};

use super::*;

#[tokio::test]
async fn impossible_interfaces_are_refused_with_the_reason() {
    let cloud = Cloud::new().await;
    let id = "5f9c2c4e-8a58-4f0b-9b44-6a2f6f0c6a11";
    let (port, capitals) = (json!({ "port": id }), json!({ "port": id.to_uppercase() }));
    let network = json!({ "uuid": id });
    let address = json!({ "uuid": id, "fixed_ip": "10.0.0.9" });
    let cases = [
        (json!([port, port]), 1, "requested twice"),
        (json!([port, network, capitals]), 1, "requested twice"),
        (json!([address, address]), 1, "requested twice"),
        (json!([port]), 2, "single configured port"),
        (json!([network, address]), 2, "max_count cannot be greater than 1"),
        (json!(vec![network; NICS_MAX + 1]), 1, "at most 16"),
    ];
    for (networks, max_count, why) in cases {
        let server = json!({
            "name": "web", "flavorRef": "1", "imageRef": cloud.image, "networks": networks, "max_count": max_count,
        });
        let refused = cloud.send(BLUE, "2.96", "POST", "/servers", json!({ "server": server })).await.is(400);
        let text = refused["badRequest"]["message"].as_str().unwrap();
        assert!(text.contains(why), "{text}");
    }
    assert_eq!(cloud.live_servers().await, 0);
}

#[tokio::test]
async fn server_record_reserves_space_for_growth() {
    let cloud = Cloud::new().await;
    let path = format!("/servers/{}/metadata", cloud.server(BLUE, "web", json!({})).await);
    let metadata = |count: usize| {
        let item = |number| (format!("{number:0>3}{}", "\u{1f600}".repeat(252)), json!("\u{1f600}".repeat(255)));
        json!({ "metadata": (0..count).map(item).collect::<serde_json::Map<_, _>>() })
    };
    cloud.send(BLUE, "2.96", "PUT", &path, metadata(100)).await.is(200);
    let refused = cloud.send(BLUE, "2.96", "PUT", &path, metadata(128)).await.is(400);
    let text = refused["badRequest"]["message"].as_str().unwrap();
    assert!(text.contains("at most 229376 are possible") && !text.contains("s/"), "{text}");
}

#[tokio::test]
async fn deactivated_image_cannot_be_booted() {
    let cloud = Cloud::new().await;
    let mut txn = Txn::new();
    cloud.view.try_complete().unwrap().peek(|reader| {
        let (mut image, revision) = reader.get_by_text::<Image>(&cloud.image).unwrap().unwrap();
        image.status = Status::Deactivated(image.content().unwrap().clone());
        txn.replace(image.key(), revision, image.encode());
    });
    cloud.view.store().commit(txn).await.unwrap();
    let server = json!({ "name": "web", "flavorRef": "1", "imageRef": cloud.image, "networks": "none" });
    for token in [BLUE, ADMIN] {
        cloud.send(token, "2.96", "POST", "/servers", json!({ "server": server })).await.is(400);
    }
}
