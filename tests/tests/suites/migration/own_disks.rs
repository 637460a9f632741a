//! The revert of a resize restores the disks of a server also after a snapshot has made them volumes.

use cell_tests::{Cell, Guests};
use serde_json::{Value, json};

const USER_DATA: &str = "#!/bin/sh\necho 'chmod 666 /dev/vdb' >> /lib/tiny/boot; chmod 666 /dev/vdb\n";
/// Prints the sectors of both disks, and the mark on each.
const REPORT: &str = "echo $(cat /sys/block/vd[ab]/size mark) $(dd if=/dev/vdb count=1 2> /dev/null | strings)";

#[test]
fn resize_is_reverted_after_a_snapshot() {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let admin = guests.admin.clone();
    for (id, gib) in [("small", 1), ("large", 2)] {
        let flavor =
            json!({ "id": id, "name": id, "vcpus": 1, "ram": 256, "disk": gib, "OS-FLV-EXT-DATA:ephemeral": gib });
        admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    }
    let mut body = guests.server("web", USER_DATA);
    body["server"]["flavorRef"] = json!("small");
    let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(server.clone());
    let host = admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].take();
    let address = guests.address(&server);
    let run =
        |command: &str| guests.ssh_output(&address, &format!("until [ -w /dev/vdb ]; do sleep 0.1; done; {command}"));
    let mark = |text: &str| run(&format!("echo {text} | tee mark | dd of=/dev/vdb conv=sync,fsync 2> /dev/null; sync"));
    let act = |action: Value, status: &str| {
        assert!(admin.post(&format!("/compute/v2.1/servers/{server}/action"), &action).status < 300);
        admin.reaches(&server, status)["OS-EXT-SRV-ATTR:host"].take()
    };
    mark("first");
    let image = admin.begin_image(&server, &json!({ "createSnapshot": { "name": "before" } }));
    admin.await_image(&image).expect("it is complete");

    let node = host.as_str().expect("a name");
    for (text, is_elsewhere) in [("here", false), ("elsewhere", true)] {
        mark(text);
        let set_status = |verb: &str| {
            let request = json!({ "host": node, "binary": "nova-compute" });
            admin.ask("PUT", &format!("/compute/v2.1/os-services/{verb}"), Some(&request)).expect("an answer").is(200);
        };
        set_status(if is_elsewhere { "disable" } else { "enable" });
        assert_eq!(act(json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE") != host, is_elsewhere);
        set_status("enable");
        assert_eq!(run(REPORT), format!("4194304 4194304 {text} {text}"));
        mark("resized");
        assert_eq!(act(json!({ "revertResize": null }), "ACTIVE"), host);
        assert_eq!(run(REPORT), format!("2097152 2097152 {text} {text}"));
    }
    act(json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE");
    mark("confirmed");
    act(json!({ "confirmResize": null }), "ACTIVE");
    assert_eq!(run(REPORT), "4194304 4194304 confirmed confirmed");
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    guests.end_empty();
}
