//! The controller service of the Cinder CSI plugin, called as Kubernetes' sidecars call it.

use std::path::Path;
use std::process::Command;

use cell_tests::{Client, until};
use serde_json::{Value, json};

use super::api_server::json_output;
use super::{WITHIN, start};

const GIB: u64 = 1 << 30;

pub(super) fn volume_is_created_attached_grown_and_snapshotted(
    admin: &Client,
    config: &Path,
    server: &str,
    dir: &Path,
) {
    let endpoint = format!("unix://{}", dir.join("csi.sock").display());
    let arguments = [
        format!("--endpoint={endpoint}"),
        format!("--cloud-config={}", config.display()),
        "--provide-node-service=false".to_owned(),
    ];
    let plugin = start("cinder-csi-plugin", &arguments, dir);
    let specification = std::env::var_os("CSI_SPEC").expect("the suite names the directory of csi.proto");
    let try_call = |method: &str, request: &Value| {
        let mut grpcurl = Command::new("grpcurl");
        grpcurl.args(["-plaintext", "-max-time", "180", "-proto", "csi.proto", "-import-path"]).arg(&specification);
        grpcurl.args(["-d", &request.to_string(), &endpoint, &format!("csi.v1.Controller/{method}")]);
        json_output(&mut grpcurl).map_err(|error| format!("{method}: {error}\n{}", plugin.log_end()))
    };
    until("the plugin listens", WITHIN, || try_call("ControllerGetCapabilities", &json!({})));
    let call = |method: &str, request: &Value| try_call(method, request).unwrap_or_else(|error| panic!("{error}"));

    let capability = json!({ "mount": {}, "access_mode": { "mode": "SINGLE_NODE_WRITER" } });
    let new =
        json!({ "name": "pvc", "capacity_range": { "required_bytes": GIB }, "volume_capabilities": [capability] });
    let volume = call("CreateVolume", &new)["volume"]["volumeId"].as_str().expect("an id").to_owned();
    let shown = || admin.get(&format!("/volume/v3/volumes/{volume}")).is(200).body["volume"].clone();

    call(
        "ControllerPublishVolume",
        &json!({ "volume_id": volume, "node_id": server, "volume_capability": capability }),
    );
    assert_eq!(shown()["attachments"][0]["server_id"], server);
    call("ControllerExpandVolume", &json!({ "volume_id": volume, "capacity_range": { "required_bytes": 2 * GIB } }));
    assert_eq!((&shown()["size"], &shown()["status"]), (&json!(2), &json!("in-use")));
    // As with Cinder, the snapshot class of attached volumes needs this parameter.
    let new = json!({ "name": "snapshot", "source_volume_id": volume, "parameters": { "force-create": "true" } });
    let snapshot = call("CreateSnapshot", &new)["snapshot"].clone();
    assert_eq!(snapshot["readyToUse"], true, "{snapshot}");

    call("ControllerUnpublishVolume", &json!({ "volume_id": volume, "node_id": server }));
    assert_eq!(shown()["attachments"], json!([]));
    call("DeleteSnapshot", &json!({ "snapshot_id": snapshot["snapshotId"] }));
    // The sidecar retries too: the snapshot's deletion may not have finished.
    until("the volume is deleted", WITHIN, || try_call("DeleteVolume", &json!({ "volume_id": volume })));
    println!("the CSI plugin has created, attached, grown and snapshotted a volume");
}
