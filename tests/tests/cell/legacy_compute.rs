//! The compute API's version 2.0, and paths with a project's id.

use cell_tests::Cell;
use serde_json::json;

#[test]
fn version_2_0_is_a_lenient_2_1() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let project = admin.get("/identity/v3/projects?name=admin").text("/projects/0/id");
    assert_eq!(admin.get("/compute").text("/versions/0/id"), "v2.0");
    assert_eq!(admin.get("/compute/v2/").is(200).text("/version/id"), "v2.0");
    admin.get("/compute//v2//flavors").is(200);
    assert_eq!(admin.get(&format!("/compute/v2.1/{project}")).is(200).text("/version/id"), "v2.1");
    admin.get("/compute/v20/servers").is(404);

    let mut body = admin.server(" web ");
    body["server"]["colour"] = json!("red");
    body["server"]["metadata"] = json!({ "name": " kept " });
    body["server"].as_object_mut().expect("it is an object").remove("networks");
    admin.post("/compute/v2.1/servers", &body).is(400);
    let id = admin.post(&format!("/compute/v2/{project}/servers"), &body).is(202).text("/server/id");

    let get_latest = |path: String| {
        admin.send("GET", &path, &[("OpenStack-API-Version", "compute latest")], None).expect("it responds")
    };
    // In the latest microversion, a server's flavor has no id.
    let shown = get_latest(format!("/compute/v2/servers/{id}.json")).is(200);
    assert!(shown.body["server"]["flavor"]["id"].is_string(), "{}", shown.body);
    assert!(!shown.headers.contains_key("openstack-api-version"));
    assert_eq!(shown.text("/server/name"), "web");
    assert_eq!(shown.text("/server/metadata/name"), " kept ");
    assert_eq!(admin.get(&format!("/compute/v2/{project}/servers?name=other")).body["servers"], json!([]));
    for list in ["servers", "flavors", "os-keypairs", "os-hypervisors", "os-migrations"] {
        let listed = get_latest(format!("/compute/v2.1/{list}?limit=0")).is(200);
        assert_eq!(listed.body, json!({ list.trim_start_matches("os-"): [] }));
    }

    admin.post(&format!("/compute/v2/servers/{id}/action"), &json!({ "unknown": null })).is(400);
    admin.post(&format!("/compute/v2/servers/{id}/metadata"), &json!({ "metadata": { "": "x" } })).is(400);
    let refused = admin.get(&format!("/compute/v2.1/{}/servers", "0".repeat(32))).is(400);
    assert!(refused.text("/badRequest/message").starts_with("Malformed request URL"));
}
