//! Tests the volume API through HTTP, together with the image API, on the in-memory store.

mod backups;
mod cinder_inputs;
mod dashboards;
mod encryption;
mod long_lists;
mod messages;
mod pools;
mod requests;
mod statuses;
mod transfers;
mod types;
mod uploads;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::conformance::{Case, Family, assert_idempotent, without_case};
use axum::Router;
use axum::body::Body;
use dispatch::Owners;
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use identity::record::Project;
use images::{Images, Limits};
use names::Directory;
use serde_json::{Value, json};
use servers::{ServerRecords, Servers};
use store::{Record, Txn, View};
use telemetry::Ring;
use tower::ServiceExt;
use volumes::{Attachment, AttachmentId, Phase, VolumeRecord, Volumes};
use world::{Wall, World};

use crate::BlockStorage;

const ADMIN: &str = "admin:admin";
const BLUE: &str = "blue:member";
const RED: &str = "red:member";

struct TestResponse {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl TestResponse {
    #[track_caller]
    fn is(self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.body);
        self.body
    }
}

struct Cloud {
    router: Router,
    table: Vec<api::Route>,
    view: Arc<View>,
    world: World,
    /// A public image of 2 GiB.
    image: String,
    dir: PathBuf,
}

impl Drop for Cloud {
    fn drop(&mut self) {
        let _left_behind = std::fs::remove_dir_all(&self.dir);
    }
}

impl Cloud {
    async fn new() -> Cloud {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("mainstay-api-volume-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let world: World = world::os::OsHost::world(tokio::runtime::Handle::current(), &dir);
        let view = View::open(&world, Arc::new(store::memory::open(&world)), records::indexes()).await.unwrap();
        let image = populate(&world, &view).await;
        let platform = api::fixture::platform(&world, &view, Arc::new(api::fixture::RoleTokens));
        let images = Images::open(&world, Arc::clone(&view), &dir.join("images"), Limits::default()).await.unwrap();
        let owners = Owners::new(|| vec!["main".to_owned()]);
        let storage = Arc::new(BlockStorage {
            images: Arc::clone(&images),
            volumes: Volumes::new(&world, &view, &owners, Arc::new(ServerRecords)),
            servers: Servers::new(&view, &owners),
            directory: Directory::new(),
            ring: Ring::new(&world, "test"),
        });
        let (router, table) = api::Site::new(&platform)
            .nest("/volume", crate::discovery(), Arc::clone(&storage))
            .nest("/volume/v3", crate::routes(), storage)
            .nest("/image", api_image::routes(), images)
            .build();
        Cloud { router, table, view, world, image, dir }
    }

    async fn send(&self, token: &str, line: &str, headers: &[(&str, &str)], body: Value) -> TestResponse {
        let (method, path) = line.split_once(' ').unwrap();
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/volume/v3/{path}") };
        let mut request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        if !token.is_empty() {
            request = request.header("x-auth-token", token);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        TestResponse { status: parts.status.as_u16(), headers: parts.headers, body }
    }

    /// Sends a request with the newest microversion.
    async fn call(&self, token: &str, line: &str, body: Value) -> TestResponse {
        self.send(token, line, &[("openstack-api-version", "volume latest")], body).await
    }

    async fn get(&self, token: &str, path: &str) -> TestResponse {
        self.call(token, &format!("GET {path}"), Value::Null).await
    }

    /// A new volume of 1 GiB, with more members in its body.
    async fn volume(&self, token: &str, name: &str, more: Value) -> Value {
        let mut volume = json!({ "name": name, "size": 1 });
        volume.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.call(token, "POST volumes", json!({ "volume": volume })).await.is(202)["volume"].clone()
    }

    /// Changes a record as a node's operation would.
    async fn change(&self, id: &str, change: impl Fn(&mut VolumeRecord)) {
        let mut txn = Txn::new();
        self.view.try_complete().unwrap().peek(|reader| {
            let (mut volume, revision) = reader.get_by_text::<VolumeRecord>(&id).unwrap().unwrap();
            change(&mut volume);
            txn.replace(volume.key(), revision, volume.encode());
        });
        self.view.store().commit(txn).await.unwrap();
    }

    /// Marks the volume as attached to a server.
    async fn attach(&self, id: &str) {
        self.change(id, |volume| volume.node = Some("node-1".into())).await;
        let attachment = Attachment {
            attachment_epoch: 0,
            volume: id.parse().unwrap(),
            id: AttachmentId::random(&self.world),
            server: id.parse().unwrap(),
            phase: Phase::Attached,
            delete_on_termination: false,
            tag: None,
            device: "/dev/vdb".into(),
            bus: <_>::default(),
            is_root: false,
            since: self.world.wall(),
            is_new: false,
            is_fresh: false,
            is_spared: false,
            own_disk: None,
            is_cdrom: false,
            boot_index: None,
            export: None,
        };
        let mut txn = Txn::new();
        txn.create(attachment.key(), attachment.encode());
        self.view.store().commit(txn).await.unwrap();
    }
}

/// Creates projects and an image, and returns the image's id.
async fn populate(world: &World, view: &View) -> String {
    let image = images::Image {
        name: Some("small".into()),
        status: images::Status::Active(images::Content {
            size_bytes: 4096,
            virtual_bytes: (1 << 30) + 1,
            packed: false,
            sha256: images::Sha256([1; 32]),
            sha512: [0; 64],
            md5: [0; 16],
        }),
        visibility: images::Visibility::Public,
        disk_format: Some(images::DiskFormat::Qcow2),
        properties: BTreeMap::from([("os_distro".into(), "debian".into())]),
        ..images::Image::minimal(images::ImageId::random(world), images::Project::new("admin"), world.wall())
    };
    let mut txn = Txn::new();
    txn.create(image.key(), image.encode());
    let replica = images::Replica::new(images::Sha256([1; 32]), "control/other");
    txn.create(replica.key(), replica.encode());
    for name in ["blue", "red", "admin"] {
        let project = Project::minimal(name.parse().unwrap(), "default".parse().unwrap(), name.into());
        txn.create(project.key(), project.encode());
    }
    view.store().commit(txn).await.unwrap();
    image.id.to_string()
}

#[tokio::test]
async fn volume_is_created_shown_updated_and_deleted() {
    let cloud = Cloud::new().await;
    let created = cloud.volume(BLUE, "data", json!({ "metadata": { "a": "b" }, "volume_type": "__DEFAULT__" })).await;
    let path = format!("volumes/{}", created["id"].as_str().unwrap());
    assert_eq!(
        (&created["status"], &created["size"], &created["bootable"]),
        (&json!("available"), &json!(1), &json!("false"))
    );
    assert!(!created["created_at"].as_str().unwrap().ends_with('Z'), "{created}");
    // With the project id in the path, as older clients send it.
    let shown = cloud.get(BLUE, &format!("blue/{path}")).await.is(200)["volume"].clone();
    assert!(created.as_object().unwrap().iter().all(|(name, said)| shown[name] == *said), "{created} {shown}");
    assert_eq!(shown["os-vol-tenant-attr:tenant_id"], "blue");
    cloud.get(BLUE, &format!("red/{path}")).await.is(400);
    for (token, status) in [(RED, 404), ("blue:reader", 403)] {
        cloud.call(token, &format!("DELETE {path}"), Value::Null).await.is(status);
        let change = json!({ "volume": { "name": "mine" } });
        cloud.call(token, &format!("PUT {path}"), change).await.is(status);
    }
    let change = json!({ "volume": { "name": "<b>'new'</b>", "description": "d", "metadata": {} } });
    let changed = cloud.call(BLUE, &format!("PUT {path}"), change).await.is(200)["volume"].clone();
    assert_eq!((&changed["name"], &changed["metadata"]), (&json!("<b>'new'</b>"), &json!({})));
    cloud.call(BLUE, &format!("PUT {path}"), json!({ "volume": {} })).await.is(400);

    let act = async |body: Value| cloud.call(BLUE, &format!("POST {path}/action"), body).await;
    act(json!({ "os-extend": { "new_size": 1 } })).await.is(400);
    act(json!({ "os-extend": { "new_size": 3 } })).await.is(202);
    act(json!({ "os-set_bootable": { "bootable": true } })).await.is(200);
    act(json!({ "os-retype": { "new_type": "fast" } })).await.is(404);
    for unsupported in ["os-migrate_volume", "os-begin_detaching", "os-roll_detaching"] {
        act(json!({ unsupported: {} })).await.is(501);
    }
    act(json!({ "os-force_delete": {} })).await.is(403);
    act(json!({ "dance": null })).await.is(400);
    act(json!({ "os-force_detach": {} })).await.is(403);
    act(json!({ "os-update_readonly_flag": { "readonly": "True" } })).await.is(202);
    let set = act(json!({ "os-set_image_metadata": { "metadata": { "hw_firmware_type": "uefi", "a": "b" } } }));
    assert_eq!(set.await.is(200)["metadata"]["a"], "b");
    act(json!({ "os-unset_image_metadata": { "key": "a" } })).await.is(200);
    act(json!({ "os-unset_image_metadata": { "key": "a" } })).await.is(404);
    let system = act(json!({ "os-show_image_metadata": null })).await.is(200)["metadata"].clone();
    assert_eq!(system, json!({ "hw_firmware_type": "uefi" }));
    let shown = cloud.get(BLUE, &path).await.is(200)["volume"].clone();
    assert_eq!((&shown["metadata"]["readonly"], &shown["volume_image_metadata"]), (&json!("True"), &system));
    let shown = cloud.get(BLUE, &path).await.is(200)["volume"].clone();
    assert_eq!((&shown["size"], &shown["bootable"]), (&json!(3), &json!("true")));
    let usage = cloud.get(BLUE, "os-quota-sets/blue?usage=true").await.is(200)["quota_set"].clone();
    assert_eq!(usage["gigabytes"], json!({ "limit": 1000, "in_use": 3, "reserved": 0 }));

    cloud.call(BLUE, &format!("DELETE {path}?cascade=true"), Value::Null).await.is(202);
    cloud.get(BLUE, &path).await.is(404);
    let limits = cloud.get(BLUE, "limits").await.is(200)["limits"]["absolute"].clone();
    assert_eq!((&limits["totalVolumesUsed"], &limits["totalGigabytesUsed"]), (&json!(0), &json!(0)));
}

#[tokio::test]
async fn invalid_or_unsupported_requests_are_rejected() {
    let cloud = Cloud::new().await;
    let image = &cloud.image;
    for (member, status) in [
        (json!({ "size": null }), 400),
        (json!({ "size": 0 }), 400),
        (json!({ "size": "x" }), 400),
        (json!({ "colour": "red" }), 400),
        (json!({ "metadata": { "a": 1 } }), 400),
        (json!({ "availability_zone": "nowhere" }), 400),
        (json!({ "imageRef": "nonsense" }), 400),
        (json!({ "imageRef": image }), 400),
        (json!({ "volume_type": "fast" }), 404),
        (json!({ "snapshot_id": image }), 404),
        (json!({ "source_volid": image }), 404),
        (json!({ "source_volid": image, "imageRef": image }), 400),
        (json!({ "backup_id": image }), 404),
        (json!({ "consistencygroup_id": image }), 501),
        (json!({ "multiattach": true }), 501),
        (json!({ "size": 1001 }), 413),
    ] {
        let mut volume = json!({ "size": 1 });
        volume.as_object_mut().unwrap().extend(member.as_object().unwrap().clone());
        cloud.call(BLUE, "POST volumes", json!({ "volume": volume })).await.is(status);
    }
    let none = json!({ "volume": { "size": "1", "snapshot_id": null, "multiattach": "False", "imageRef": "" } });
    cloud.call(BLUE, "POST volumes", none).await.is(202);
    // Clients of old microversions send extra fields.
    let old = json!({ "volume": { "size": 1, "status": "creating", "attach_status": "detached", "project_id": null } });
    cloud.send(BLUE, "POST volumes", &[], old.clone()).await.is(202);
    cloud.call(BLUE, "POST volumes", old).await.is(400);
    let newer = cloud.send(BLUE, "GET volumes", &[("openstack-api-version", "volume 3.69")], Value::Null).await;
    newer.is(406);
    let versions = cloud.send("", "GET /volume/v3/", &[], Value::Null).await.is(200);
    assert_eq!(versions["versions"][0]["version"], "3.68");
    cloud.send("", "GET /volume", &[], Value::Null).await.is(300);
}

#[tokio::test]
async fn deleted_image_retains_its_data_for_foreign_volumes() {
    let cloud = Cloud::new().await;
    cloud.volume(BLUE, "root", json!({ "size": 2, "imageRef": cloud.image })).await;
    cloud.call(ADMIN, &format!("DELETE /image/v2/images/{}", cloud.image), Value::Null).await.is(204);
    cloud.call(BLUE, &format!("GET /image/v2/images/{}", cloud.image), Value::Null).await.is(404);
    let stored = cloud.view.read(|reader| reader.get_by_text::<images::Image>(&cloud.image).unwrap());
    let (retained, _) = stored.await.unwrap().expect("the volume still has to read it");
    assert!(images::needed::is_retained(&retained) && retained.content().is_some());
}

#[tokio::test]
async fn image_stays_until_its_volumes_have_their_data() {
    let cloud = Cloud::new().await;
    let slot = config::Slot { key: "bin.retention_seconds".into(), scope: config::Scope::Cell };
    config::change(&cloud.world, &cloud.view, "test", &config::ChangeRequest::Set(slot, "0".into())).await.unwrap();
    let created = cloud.volume(ADMIN, "root", json!({ "size": 2, "imageRef": cloud.image })).await;
    assert_eq!(created["bootable"], "true");
    let shown = cloud.get(ADMIN, &format!("volumes/{}", created["id"].as_str().unwrap())).await.is(200);
    let image = &shown["volume"]["volume_image_metadata"];
    assert_eq!((&image["image_id"], &image["os_distro"]), (&json!(cloud.image), &json!("debian")));
    let delete = async || cloud.call(ADMIN, &format!("DELETE /image/v2/images/{}", cloud.image), Value::Null).await;
    delete().await.is(409);
    cloud.change(created["id"].as_str().unwrap(), |volume| volume.node = Some("node-1".into())).await;
    delete().await.is(204);
    let left = cloud.view.read(|reader| {
        let keys = reader.range(store::KeyRange::all()).map(|(key, _)| key.to_text().into_owned());
        keys.filter(|key| key.contains("image") && key.contains(&cloud.image)).collect::<Vec<_>>()
    });
    assert_eq!(left.await.unwrap(), [format!("image-deleted/{}", cloud.image)], "only its tombstone is left");
}

#[tokio::test]
async fn status_reflects_the_running_operation() {
    let cloud = Cloud::new().await;
    let created = cloud.volume(BLUE, "data", json!({})).await;
    let id = created["id"].as_str().unwrap();
    let (path, action) = (format!("volumes/{id}"), format!("POST volumes/{id}/action"));
    let status = async || cloud.get(BLUE, &path).await.is(200)["volume"]["status"].clone();
    cloud.attach(id).await;
    let shown = cloud.get(BLUE, &path).await.is(200)["volume"].clone();
    let attachment = &shown["attachments"][0];
    assert_eq!((&shown["status"], &attachment["id"]), (&json!("in-use"), &json!(id)));
    assert_eq!((&attachment["device"], &attachment["host_name"]), (&json!("/dev/vdb"), &Value::Null));
    assert_eq!(cloud.get(BLUE, "attachments").await.is(200)["attachments"][0]["volume_id"], id);
    cloud.call(BLUE, &format!("DELETE {path}"), Value::Null).await.is(400);
    cloud.call(BLUE, &action, json!({ "os-extend": { "new_size": 2 } })).await.is(202);
    assert_eq!(status().await, "extending");
    cloud.call(BLUE, &action, json!({ "os-extend": { "new_size": 3 } })).await.is(409);
    let reset = json!({ "os-reset_status": { "status": "available" } });
    cloud.call(BLUE, &action, reset.clone()).await.is(403);
    cloud.call(ADMIN, &action, reset.clone()).await.is(409);

    let broken = cloud.volume(BLUE, "broken", json!({})).await["id"].as_str().unwrap().to_owned();
    cloud.change(&broken, |volume| volume.fault = Some("the disk is full".into())).await;
    assert_eq!(cloud.get(BLUE, &format!("volumes/{broken}")).await.is(200)["volume"]["status"], "error");
    cloud.call(ADMIN, &format!("POST volumes/{broken}/action"), reset).await.is(202);
    assert_eq!(cloud.get(BLUE, &format!("volumes/{broken}")).await.is(200)["volume"]["status"], "available");
}

#[tokio::test]
async fn lists_are_filtered_sorted_and_paged() {
    let cloud = Cloud::new().await;
    for (name, size) in [("a1", 3), ("b1", 1), ("b2", 2)] {
        cloud.volume(BLUE, name, json!({ "size": size, "metadata": { "n": name } })).await;
    }
    let foreign = cloud.volume(RED, "r1", json!({})).await;
    for (token, query, want) in [
        (BLUE, "", "b2 b1 a1"),
        (BLUE, "?all_tenants=true", "b2 b1 a1"),
        (BLUE, "?name=b1", "b1"),
        (BLUE, "?name~=1", "b1 a1"),
        (BLUE, "?status=available&sort=name:asc", "a1 b1 b2"),
        (BLUE, "?status=in-use", ""),
        (BLUE, "?bootable=true", ""),
        (BLUE, "?metadata=%7B%27n%27%3A%20%27b2%27%7D", "b2"),
        (BLUE, "?sort_key=size&sort_dir=desc", "a1 b2 b1"),
        (BLUE, "?sort=created_at:asc&limit=2", "a1 b1"),
        (BLUE, "?limit=1&offset=1", "b1"),
        (BLUE, "?created_at=gt:2000-01-01T00:00:00,lt:2001-01-01T00:00:00", ""),
        (BLUE, "?project_id=red", ""),
        (ADMIN, "", ""),
        (ADMIN, "?all_tenants=1", "r1 b2 b1 a1"),
        (ADMIN, "?all_tenants=1&project_id=red", "r1"),
    ] {
        let body = cloud.get(token, &format!("volumes/detail{query}")).await.is(200);
        let names = body["volumes"].as_array().unwrap().iter().map(|volume| volume["name"].as_str().unwrap());
        assert_eq!(names.collect::<Vec<_>>().join(" "), want, "{token} {query}");
    }
    let mut path = "blue/volumes?limit=2&with_count=true".to_owned();
    for (names, more) in [(["b2", "b1"].as_slice(), true), (&["a1"], false)] {
        let page = cloud.get(BLUE, &path).await.is(200);
        let found: Vec<_> = page["volumes"].as_array().unwrap().iter().map(|volume| volume["name"].clone()).collect();
        assert_eq!((found.as_slice() == names, &page["count"]), (true, &json!(3)), "{page}");
        let next = page["volumes_links"][0]["href"].as_str();
        assert_eq!(next.is_some(), more, "{page}");
        path = next.map(|next| next.trim_start_matches("https://cloud").to_owned()).unwrap_or_default();
    }
    let foreign = format!("?marker={}", foreign["id"].as_str().unwrap());
    for marker in [&foreign, "?marker=x"] {
        cloud.get(BLUE, &format!("volumes{marker}")).await.is(404);
    }
    for query in ["?limit=x", "?sort=colour", "?colour=red", "?metadata=x", "?created_at=x"] {
        cloud.get(BLUE, &format!("volumes{query}")).await.is(400);
    }
    let summary = cloud.get(BLUE, "volumes/summary").await.is(200)["volume-summary"].clone();
    let expected = json!({ "total_count": 3, "total_size": 6, "metadata": { "n": ["a1", "b1", "b2"] } });
    assert_eq!(summary, expected);
}

#[tokio::test]
async fn metadata_update_honors_if_match() {
    let cloud = Cloud::new().await;
    let created = cloud.volume(BLUE, "data", json!({ "metadata": { "a": "1" } })).await;
    let path = format!("volumes/{}/metadata", created["id"].as_str().unwrap());
    let tag = cloud.get(BLUE, &path).await.headers["etag"].to_str().unwrap().to_owned();
    let both = json!({ "metadata": { "a": "1", "b": "2" } });
    let merged = cloud.call(BLUE, &format!("POST {path}"), json!({ "metadata": { "b": "2" } })).await.is(200);
    assert_eq!(merged, both);
    let put = async |line: &str, tag: &str, body: Value| {
        let headers = [("openstack-api-version", "volume 3.15"), ("if-match", tag)];
        cloud.send(BLUE, line, &headers, body).await
    };
    put(&format!("PUT {path}"), &tag, json!({ "metadata": {} })).await.is(412);
    put(&format!("PUT {path}/a"), "*", json!({ "meta": { "a": "3" } })).await.is(200);
    cloud.call(BLUE, &format!("PUT {path}/a"), json!({ "meta": { "b": "3" } })).await.is(400);
    cloud.call(BLUE, &format!("DELETE {path}/b"), Value::Null).await.is(200);
    cloud.get(BLUE, &format!("{path}/b")).await.is(404);
    assert_eq!(cloud.get(BLUE, &path).await.is(200), json!({ "metadata": { "a": "3" } }));
}

#[tokio::test]
async fn copies_are_independent_and_count_against_quota() {
    let cloud = Cloud::new().await;
    let created = cloud.volume(BLUE, "data", json!({ "size": 2, "metadata": { "a": "b" } })).await;
    let volume = created["id"].as_str().unwrap();
    let snap = async |token: &str, body: Value| cloud.call(token, "POST snapshots", json!({ "snapshot": body })).await;
    snap(RED, json!({ "volume_id": volume })).await.is(404);
    snap(BLUE, json!({ "volume_id": "nothing" })).await.is(404);
    let snapshot =
        snap(BLUE, json!({ "volume_id": volume, "name": "s", "metadata": null })).await.is(202)["snapshot"].clone();
    assert_eq!((&snapshot["status"], &snapshot["size"]), (&json!("available"), &json!(2)), "{snapshot}");
    let id = snapshot["id"].as_str().unwrap();
    // In the API, a snapshot is not a volume.
    cloud.get(BLUE, &format!("volumes/{id}")).await.is(404);
    cloud.get(BLUE, &format!("snapshots/{volume}")).await.is(404);
    assert_eq!(cloud.get(BLUE, "volumes").await.is(200)["volumes"].as_array().unwrap().len(), 1);
    let named = cloud.call(BLUE, &format!("PUT snapshots/{id}"), json!({ "snapshot": { "name": "t" } })).await.is(200);
    assert_eq!(named["snapshot"]["name"], "t");
    for (query, count) in
        [("", 1), ("?name=s", 0), (&*format!("?volume_id={volume}"), 1), ("?status=error", 0), ("?limit=0", 0)]
    {
        let found = cloud.get(BLUE, &format!("snapshots/detail{query}")).await.is(200);
        assert_eq!(found["snapshots"].as_array().unwrap().len(), count, "{query}");
    }

    let copy = async |body: Value| cloud.call(BLUE, "POST volumes", json!({ "volume": body })).await;
    copy(json!({ "snapshot_id": id, "size": 1 })).await.is(400);
    copy(json!({ "snapshot_id": volume })).await.is(404);
    let of_snapshot = copy(json!({ "snapshot_id": id, "size": null })).await.is(202)["volume"].clone();
    assert_eq!((&of_snapshot["size"], &of_snapshot["snapshot_id"]), (&json!(2), &json!(id)));
    let of_volume = copy(json!({ "source_volid": volume, "size": 3 })).await.is(202)["volume"].clone();
    assert_eq!((&of_volume["size"], &of_volume["source_volid"]), (&json!(3), &json!(volume)));
    let usage = cloud.get(BLUE, "os-quota-sets/blue?usage=true").await.is(200)["quota_set"].clone();
    let used = |name: &str| usage[name]["in_use"].clone();
    assert_eq!((used("volumes"), used("snapshots"), used("gigabytes")), (json!(3), json!(1), json!(9)));

    cloud.call(BLUE, &format!("DELETE volumes/{volume}"), Value::Null).await.is(400);
    cloud.call(BLUE, &format!("DELETE volumes/{volume}?cascade=true"), Value::Null).await.is(202);
    cloud.get(BLUE, &format!("snapshots/{id}")).await.is(404);
    for copy in [of_snapshot, of_volume] {
        let path = format!("volumes/{}", copy["id"].as_str().unwrap());
        assert_eq!(cloud.get(BLUE, &path).await.is(200)["volume"]["status"], "available");
    }

    // An attached volume is copied only with `force`.
    let attached = cloud.volume(BLUE, "attached", json!({})).await["id"].as_str().unwrap().to_owned();
    cloud.attach(&attached).await;
    snap(BLUE, json!({ "volume_id": attached, "force": false })).await.is(400);
    let unforced = json!({ "snapshot": { "volume_id": attached } });
    cloud.send(BLUE, "POST snapshots", &[("openstack-api-version", "volume 3.65")], unforced).await.is(400);
    // A failed copy is unusable, and reports why.
    cloud
        .change(of_volume_id(&cloud).await.as_str(), |volume| {
            (volume.is_failed_copy, volume.fault) =
                (true, Some(node_spec::failure!(NoSpace, "cannot copy /srv/a: no space left")));
        })
        .await;
    let failed = of_volume_id(&cloud).await;
    assert_eq!(cloud.get(BLUE, &format!("volumes/{failed}")).await.is(200)["volume"]["status"], "error");
    let refused = copy(json!({ "source_volid": failed })).await.is(400);
    assert!(refused["badRequest"]["message"].as_str().unwrap().contains("too little free space"), "{refused}");
    cloud
        .call(ADMIN, &format!("POST volumes/{failed}/action"), json!({ "os-reset_status": { "status": "available" } }))
        .await
        .is(409);
}

/// The volume of 3 GiB.
async fn of_volume_id(cloud: &Cloud) -> String {
    let found = cloud.get(BLUE, "volumes/detail?size=3").await.is(200);
    found["volumes"][0]["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn every_list_route_answers() {
    let cloud = Cloud::new().await;
    let lists = cloud.table.iter().filter(|route| route.method == "GET" && route.path.starts_with("/volume/v3/"));
    for route in lists.filter(|route| !route.path.contains('{')) {
        let answer = cloud.get(ADMIN, &route.path).await;
        assert_eq!(answer.status, 200, "{}: {}", route.path, answer.body);
    }
    assert_eq!(cloud.get(BLUE, "types/default").await.is(200)["volume_type"]["name"], "__DEFAULT__");
    cloud.get(BLUE, "types/fast").await.is(404);
    cloud.get(BLUE, "os-services").await.is(403);
}

#[tokio::test]
async fn every_post_that_is_repeated_with_its_key_happens_once() {
    let cloud = Cloud::new().await;
    let id = cloud.volume(BLUE, "data", json!({})).await["id"].as_str().unwrap().to_owned();
    let snapshot = cloud.call(BLUE, "POST snapshots", json!({ "snapshot": { "volume_id": id } })).await.is(202);
    let snapshot = snapshot["snapshot"]["id"].as_str().unwrap().to_owned();
    let backup = cloud.call(BLUE, "POST backups", json!({ "backup": { "volume_id": id } })).await.is(202);
    let backup = backup["backup"]["id"].as_str().unwrap().to_owned();
    let volume_type = json!({ "volume_type": { "name": "own", "os-volume-type-access:is_public": false } });
    let volume_type =
        cloud.call(ADMIN, "POST types", volume_type).await.is(200)["volume_type"]["id"].as_str().unwrap().to_owned();
    let mut cases = Vec::new();
    for (at, project) in [("/volume/v3", "red"), ("/volume/v3/admin", "blue")] {
        let by_admin = |path: &str, body: Value, id: &'static str| {
            let headers = vec![("openstack-api-version", "volume 3.60".to_owned())];
            Case { path: format!("{at}{path}"), token: ADMIN.to_owned(), headers, body, id }
        };
        let at = at.replace("admin", "blue");
        let case = |path: &str, body: Value, id: &'static str| {
            let headers = vec![("openstack-api-version", "volume 3.60".to_owned())];
            Case { path: format!("{at}{path}"), token: BLUE.to_owned(), headers, body, id }
        };
        let size = if at.ends_with("v3") { 2 } else { 3 };
        let secret = format!("secret-{size}");
        cloud.call(ADMIN, "POST types", json!({ "volume_type": { "name": secret } })).await.is(200);
        cases.extend(crate::unsupported::UNSUPPORTED.map(|(path, _)| case(path, json!({}), "")));
        cases.extend(crate::unsupported::UNSUPPORTED_IMPORTS.map(|(path, _)| case(path, json!({}), "")));
        cases.extend(["/attachments/any/action", "/workers/cleanup"].map(|path| case(path, json!({}), "")));
        for place in ["/os-volume-transfer", "/volume-transfers"] {
            let [kept, taken] = ["kept", "taken"].map(|name| cloud.volume(BLUE, name, json!({})));
            let (kept, taken) = (kept.await["id"].clone(), taken.await["id"].clone());
            let offer = |id: &Value| json!({ "transfer": { "volume_id": id } });
            let offered = cloud.call(BLUE, "POST os-volume-transfer", offer(&taken)).await.is(202)["transfer"].clone();
            let accept = format!("{place}/{}/accept", offered["id"].as_str().unwrap());
            let key = json!({ "accept": { "auth_key": offered["auth_key"] } });
            cases.extend([case(place, offer(&kept), "/transfer/id"), case(&accept, key, "/transfer/volume_id")]);
        }
        cases.extend([
            case("/volumes", json!({ "volume": { "size": 1 } }), "/volume/id"),
            case(&format!("/volumes/{id}/action"), json!({ "os-extend": { "new_size": size } }), ""),
            case(&format!("/volumes/{id}/action"), json!({ "os-set_bootable": { "bootable": size == 2 } }), ""),
            case(&format!("/volumes/{id}/metadata"), json!({ "metadata": { "at": at } }), "/metadata/at"),
            case("/snapshots", json!({ "snapshot": { "volume_id": id } }), "/snapshot/id"),
            case(&format!("/snapshots/{snapshot}/metadata"), json!({ "metadata": { "at": at } }), "/metadata/at"),
            by_admin(
                &format!("/snapshots/{snapshot}/action"),
                json!({ "os-reset_status": { "status": "available" } }),
                "",
            ),
            by_admin("/types", json!({ "volume_type": { "name": at } }), "/volume_type/id"),
            by_admin(
                &format!("/types/{volume_type}/extra_specs"),
                json!({ "extra_specs": { "at": at } }),
                "/extra_specs/at",
            ),
            by_admin(
                &format!("/types/{volume_type}/action"),
                json!({ "addProjectAccess": { "project": project } }),
                "",
            ),
            by_admin(
                &format!("/types/{secret}/encryption"),
                json!({ "encryption": { "provider": "luks" } }),
                "/encryption/encryption_id",
            ),
            by_admin("/qos-specs", json!({ "qos_specs": { "name": at } }), "/qos_specs/id"),
            case("/backups", json!({ "backup": { "volume_id": id } }), "/backup/id"),
            case(&format!("/backups/{backup}/restore"), json!({ "restore": {} }), "/restore/volume_id"),
            by_admin(&format!("/backups/{backup}/action"), json!({ "os-reset_status": { "status": "available" } }), ""),
        ]);
    }
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    for case in &cases {
        assert_idempotent(&family, case).await;
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    let own: Vec<_> = cloud.table.iter().filter(|route| route.path.starts_with("/volume")).cloned().collect();
    assert_eq!(without_case(&own, &paths), Vec::<&str>::new());
}
