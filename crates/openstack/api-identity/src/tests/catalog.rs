//! The endpoints API, and endpoint filtering of project catalogs.

use serde_json::{Value, json};

use super::{Cloud, cloud};

impl Cloud {
    /// The types of the services in the catalog of a token.
    async fn catalog(&self, token: &str) -> String {
        let found = self.check(token, "GET /auth/catalog", Value::Null, 200).await;
        let mut types: Vec<_> =
            found["catalog"].as_array().unwrap().iter().map(|it| it["type"].as_str().unwrap().to_owned()).collect();
        types.sort();
        types.join(" ")
    }

    async fn endpoint(&self, admin: &str, service: &str) -> Value {
        let service = self.check(admin, &format!("GET /services?type={service}"), Value::Null, 200).await;
        let service = service["services"][0]["id"].as_str().unwrap().to_owned();
        let path = format!("GET /endpoints?service_id={service}&interface=public&region=RegionOne");
        self.check(admin, &path, Value::Null, 200).await["endpoints"][0].clone()
    }
}

#[tokio::test]
async fn endpoint_urls_match_the_catalog() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let endpoint = cloud.endpoint(&admin, "compute").await;
    let url = endpoint["url"].as_str().unwrap();
    assert!(url.starts_with("https://here:1/compute"), "{url}");
    let path = format!("/endpoints/{}", endpoint["id"].as_str().unwrap());
    let same = json!({ "endpoint": { "url": url, "name": "Compute" } });
    let same = cloud.check(&admin, &format!("PATCH {path}"), same, 200).await;
    assert_eq!((&same["endpoint"]["url"], &same["endpoint"]["name"]), (&endpoint["url"], &json!("Compute")));
    let stored = cloud.view.read(|reader| {
        let id = endpoint["id"].as_str().unwrap();
        reader.get::<identity::record::Endpoint>(id).unwrap().unwrap().0.url
    });
    let stored = stored.await.unwrap();
    assert!(
        stored.starts_with(identity::record::PUBLIC_ENDPOINT),
        "the stored URL must retain the placeholder: {stored}"
    );
    let other = json!({ "endpoint": { "url": "https://elsewhere/compute" } });
    let other = cloud.check(&admin, &format!("PATCH {path}"), other, 200).await;
    assert_eq!(other["endpoint"]["url"], "https://elsewhere/compute");
}

#[tokio::test]
async fn catalog_has_only_associated_endpoints() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.check(&admin, "GET /projects?name=admin", Value::Null, 200).await["projects"][0]["id"].clone();
    let project = project.as_str().unwrap();
    let all = "block-storage compute identity image network placement volumev3";
    assert_eq!(cloud.catalog(&admin).await, all);

    let (image, network) = (cloud.endpoint(&admin, "image").await, cloud.endpoint(&admin, "network").await);
    let one = format!("/OS-EP-FILTER/projects/{project}/endpoints/{}", image["id"].as_str().unwrap());
    cloud.check(&admin, &format!("GET {one}"), Value::Null, 404).await;
    cloud.check(&admin, &format!("PUT {one}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("GET {one}"), Value::Null, 204).await;
    assert_eq!(cloud.catalog(&admin).await, "image");

    let filters = json!({ "service_id": network["service_id"], "interface": "public" });
    let group = json!({ "name": "g", "filters": filters });
    let group = cloud.create(&admin, "/OS-EP-FILTER/endpoint_groups", "endpoint_group", group).await;
    let group = format!("/OS-EP-FILTER/endpoint_groups/{group}");
    cloud.check(&admin, &format!("PUT {group}/projects/{project}"), Value::Null, 204).await;
    assert_eq!(cloud.catalog(&admin).await, "image network");
    for (list, kind, expected) in [
        (format!("{group}/endpoints"), "endpoints", 1),
        (format!("{group}/projects"), "projects", 1),
        (format!("/OS-EP-FILTER/projects/{project}/endpoint_groups"), "endpoint_groups", 1),
        (format!("/OS-EP-FILTER/projects/{project}/endpoints"), "endpoints", 2),
        (format!("/OS-EP-FILTER/endpoints/{}/projects", image["id"].as_str().unwrap()), "projects", 1),
    ] {
        let found = cloud.check(&admin, &format!("GET {list}"), Value::Null, 200).await;
        assert_eq!(found[kind].as_array().unwrap().len(), expected, "{list}: {found}");
    }
    cloud.check(&admin, &format!("DELETE {one}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("DELETE {group}"), Value::Null, 204).await;
    assert_eq!(cloud.catalog(&admin).await, all, "its associations are deleted");
}

#[tokio::test]
async fn endpoint_groups_need_filters_that_can_match() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    for filters in [json!({}), json!({ "service_id": "none" }), json!({ "interface": "secret" }), json!({ "url": "x" })]
    {
        let group = json!({ "endpoint_group": { "name": "g", "filters": filters } });
        cloud.check(&admin, "POST /OS-EP-FILTER/endpoint_groups", group, 400).await;
    }
}

#[tokio::test]
async fn operators_own_load_balancer_service_is_not_shadowed() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let own = cloud.create(&admin, "/services", "service", json!({ "type": "load-balancer", "name": "own" })).await;
    cloud.identity.publish_load_balancers(identity::REGION).await.unwrap();
    let listed = cloud.check(&admin, "GET /services?type=load-balancer", Value::Null, 200).await;
    assert_eq!(listed["services"].as_array().unwrap().len(), 1, "{listed}");

    cloud.check(&admin, &format!("DELETE /services/{own}"), Value::Null, 204).await;
    cloud.identity.publish_load_balancers(identity::REGION).await.unwrap();
    assert!(cloud.catalog(&admin).await.contains("load-balancer"));
}
