//! Per-project image quotas, set through identity's unified limits.

use std::sync::Arc;

use auth::ProjectId;
use futures_util::future::join_all;
use identity::ops::project_limits::NewLimit;
use identity::record::{LimitOwner, LimitScope, RegisteredLimit, Service};
use identity::{BootstrapParams, Identity, Passwords};
use serde_json::{Value, json};

use super::{Cloud, TestResponse};

const MIB: usize = 1024 * 1024;

/// An identity service on the cloud's store, with one project.
struct Admin {
    identity: Arc<Identity>,
    project: ProjectId,
    service: String,
}

impl Admin {
    async fn of(cloud: &Cloud) -> Admin {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &cloud.dir);
        let identity = Identity::new(&world, Arc::clone(&cloud.view), Passwords::start(1).unwrap());
        let params = BootstrapParams { admin_password: "Secret-0".to_owned(), region: "RegionOne".to_owned() };
        identity.bootstrap(&params).await.unwrap();
        let services = identity.all::<Service>().await.unwrap();
        let service = services.into_iter().find(|service| service.kind == "image").unwrap().id;
        let project = identity.all::<identity::record::Project>().await.unwrap()[0].id.clone();
        Admin { identity, project, service }
    }

    fn of_resource(&self, resource: &str) -> LimitScope {
        LimitScope { service: self.service.clone(), region: None, resource: resource.to_owned() }
    }

    /// Sets a limit of the project.
    async fn limit(&self, resource: &str, limit: i64) {
        let holder = LimitOwner::Project(self.project.clone());
        let new = NewLimit { owner: holder, of: self.of_resource(resource), limit, description: String::new() };
        if let Ok(created) = self.identity.created_limits(std::slice::from_ref(&new)).await {
            self.identity.update_limit(&created[0].id, Some(limit), None).await.unwrap();
        } else {
            self.identity.create_limits(&[new]).await.unwrap();
        }
    }
}

async fn create(cloud: &Cloud, token: &str) -> TestResponse {
    let body = json!({ "disk_format": "raw", "container_format": "bare" });
    cloud.json(token, "POST", "/v2/images", body).await
}

#[tokio::test]
async fn image_count_limit_is_enforced() {
    let cloud = Cloud::new().await;
    let admin = Admin::of(&cloud).await;
    let token = format!("{}:member", admin.project);
    let registered = RegisteredLimit {
        id: "1".repeat(32),
        of: admin.of_resource("image_count_total"),
        default_limit: 1,
        description: String::new(),
    };
    admin.identity.create_registered_limits(&[registered]).await.unwrap();
    let first = create(&cloud, &token).await.is(201).json();
    create(&cloud, &token).await.is(413).assert_contains("image_count_total");
    create(&cloud, "other:member").await.is(201);
    create(&cloud, "other:member").await.is(413);

    admin.limit("image_count_total", 4).await;
    let tries = join_all((0..8).map(|_| create(&cloud, &token))).await;
    assert_eq!(tries.iter().filter(|created| created.status == 201).count(), 3, "one image existed already");
    let usage = cloud.get(&token, "/v2/info/usage").await.is(200).json()["usage"].clone();
    assert_eq!(usage["image_count_total"], json!({ "limit": 4, "usage": 4 }));
    assert_eq!(usage["image_size_total"], json!({ "limit": -1, "usage": 0 }));
    cloud
        .send(&token, "DELETE", &format!("/v2/images/{}", first["id"].as_str().unwrap()), &[], Vec::new())
        .await
        .is(204);
    create(&cloud, &token).await.is(201);
}

#[tokio::test]
async fn size_and_staging_limits_are_enforced() {
    let cloud = Cloud::new().await;
    let admin = Admin::of(&cloud).await;
    let token = &format!("{}:member", admin.project);
    let data = vec![0; MIB];
    let image = async || create(&cloud, token).await.is(201).json()["id"].as_str().unwrap().to_owned();
    let stage = async |id: &str| {
        let octets = [("content-type", "application/octet-stream")];
        cloud.send(token, "PUT", &format!("/v2/images/{id}/stage"), &octets, data.clone()).await
    };
    admin.limit("image_size_total", 0).await;
    let [first, second, third] = [image().await, image().await, image().await];
    cloud.put_file(token, &first, b"few").await.is(413).assert_contains("image_size_total");
    admin.limit("image_size_total", 1).await;
    cloud.put_file(token, &first, &data).await.is(204);
    let announced = [("content-type", "application/octet-stream"), ("x-openstack-image-size", "1048576")];
    cloud.send(token, "PUT", &format!("/v2/images/{second}/file"), &announced, data.clone()).await.is(413);
    // The size is not declared, so one upload may exceed the limit.
    cloud.put_file(token, &second, &data).await.is(204);
    cloud.put_file(token, &third, &data).await.is(413);
    assert_eq!(cloud.get(token, &format!("/v2/images/{third}")).await.json()["status"], "queued");

    admin.limit("image_count_uploading", 1).await;
    stage(&third).await.is(204);
    let fourth = image().await;
    stage(&fourth).await.is(413).assert_contains("image_count_uploading");
    admin.limit("image_count_uploading", -1).await;
    admin.limit("image_stage_total", 0).await;
    stage(&fourth).await.is(413).assert_contains("image_stage_total");
    let import = async || {
        let direct = json!({ "method": { "name": "glance-direct" } });
        cloud.json(token, "POST", &format!("/v2/images/{third}/import"), direct).await
    };
    import().await.is(413).assert_contains("image_size_total");
    admin.limit("image_size_total", 3).await;
    import().await.is(202);
    let usage = cloud.get(token, "/v2/info/usage").await.is(200).json()["usage"].clone();
    assert_eq!(usage["image_size_total"], json!({ "limit": 3, "usage": 3 }));
    assert_eq!(usage["image_stage_total"]["usage"], Value::from(0));
}
