//! The setting that names the cell's region.

use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

#[test]
fn new_name_applies_to_catalog_limits_and_client_files() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let get = |path: &str| admin.get(&format!("/identity/v3/{path}"));
    let images = get("services?type=image").text("/services/0/id");
    let limit_images = |region: &str| {
        let limit = json!({ "service_id": images, "region_id": region, "resource_name": "image_count_total", "default_limit": 0 });
        admin.post("/identity/v3/registered_limits", &json!({ "registered_limits": [limit] }))
    };
    limit_images("RegionOne").is(201);
    admin
        .post("/identity/v3/regions", &json!({ "region": { "id": "other", "parent_region_id": "RegionOne" } }))
        .is(201);
    let group = json!({ "endpoint_group": { "name": "here", "filters": { "region_id": "RegionOne" } } });
    let group = admin.post("/identity/v3/OS-EP-FILTER/endpoint_groups", &group).text("/endpoint_group/id");
    let members = format!("OS-EP-FILTER/endpoint_groups/{group}/endpoints");
    let paths =
        ["auth/catalog", "endpoints", "regions/other", "registered_limits", "OS-EP-FILTER/endpoint_groups", &members];
    let read_all = || paths.map(|path| get(path).is(200).body.to_string());
    let before = read_all();
    assert!(before.iter().all(|body| body.contains("RegionOne")), "{before:?}");

    for (name, cause) in [("", "1 to 64"), ("eu/1", "1 to 64"), ("other", "has the region other")] {
        let error = cell.try_operator(&["config", "set", "identity.region", name]).expect_err("it is refused");
        assert!(error.contains(cause), "{name}: {error}");
    }
    // Without quotes, YAML would read this name as a boolean.
    cell.operator(&["config", "set", "identity.region", "no"]);
    until("clouds.yaml has the name", Duration::from_secs(30), || {
        let clouds = std::fs::read_to_string(cell.home().join("clouds.yaml")).expect("the home has it");
        if clouds.contains("region_name: \"no\"\n") { Ok(()) } else { Err(clouds) }
    });

    assert_eq!(read_all(), before.map(|body| body.replace("RegionOne", "no")));
    assert_eq!(get("endpoints?region_id=no").body["endpoints"], get("endpoints").body["endpoints"]);
    assert_eq!(get("regions/no").text("/region/id"), "no");
    assert_eq!(get("regions/RegionOne").is(404).text("/error/message"), "Could not find region: RegionOne.");
    limit_images("no").is(409);
    admin.post("/image/v2/images", &json!({ "name": "beyond the limit" })).is(413);
}
