//! A guest lets its watchdog expire under each action.

use std::time::Duration;

use cell_tests::{Cell, Guests, pause, until};
use serde_json::json;

use super::flavor_limits::{TestServer, create_flavor};

const WITHIN: Duration = Duration::from_secs(200);
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// The guest's kernel has no driver. Register 0x60 selects the fast clock, which expires in two seconds, and 0x68 starts it.
const ARM: &str = r"set -e
config=$(dirname $(grep -l 0x25ab /sys/bus/pci/devices/*/device))/config
sync
printf '\007\000' | dd of=$config bs=2 seek=48 conv=notrunc
(sleep 2; printf '\002' | dd of=$config bs=1 seek=104 conv=notrunc) < /dev/null > /dev/null 2>&1 &
";
/// Follows [`ARM`], and waits for the expiry, which restores the slow clock.
const AWAIT_EXPIRY: &str = "while [ $(dd if=$config bs=2 skip=48 count=1 | od -An -tu2) != 0 ]; do sleep 1; done";

/// Waits until these are the server's actions that no user has requested, newest first.
fn await_actions(guests: &Guests, server: &TestServer, expected: &[&str]) {
    let path = format!("/compute/v2.1/servers/{}/os-instance-actions", server.id);
    until("the expiry is listed", WITHIN, || {
        let body = guests.admin.get(&path).is(200).body;
        let all = body["instanceActions"].as_array().into_iter().flatten();
        let unrequested = all.filter(|it| it["user_id"].as_str().is_none_or(str::is_empty) && !it["message"].is_null());
        let names: Vec<_> = unrequested.filter_map(|it| it["action"].as_str()).collect();
        if names == expected { Ok(()) } else { Err(body.to_string()) }
    });
}

fn resize(guests: &Guests, server: &TestServer, action: &str) {
    create_flavor(&guests.admin, action, &json!({ "hw:watchdog_action": action }));
    server.run_action(guests, &json!({ "resize": { "flavorRef": action } }), "VERIFY_RESIZE");
    server.run_action(guests, &json!({ "confirmResize": null }), "ACTIVE");
}

#[test]
fn each_watchdog_action_has_its_status_and_event() {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let image = guests.admin.get("/image/v2/images?name=tiny").is(200).text("/images/0/id");
    let patch = [("/hw_watchdog_action", "reset"), ("/hw_video_ram", "32")]
        .map(|(path, value)| json!({ "op": "add", "path": path, "value": value }));
    let headers = [("content-type", "application/openstack-images-v2.1-json-patch")];
    let path = format!("/image/v2/images/{image}");
    guests.admin.send("PATCH", &path, &headers, Some(json!(patch).to_string().as_bytes())).unwrap().is(200);
    let devices = json!({
        "hw:boot_menu": "true", "hw:sound_model": "ich9", "hw:usb_model": "nec-xhci", "hw:viommu_model": "virtio",
    });
    create_flavor(&guests.admin, "plain", &devices);
    let server = TestServer::create(&mut guests, "plain", "");
    let classes = server.run(&guests, "echo $(cat /sys/bus/pci/devices/*:1d.?/class)");
    assert_eq!(classes, "0x00ff00 0x088000 0x0c0330 0x040300", "IOMMU, watchdog, USB and sound");
    let video_bytes = "stat -c %s $(dirname $(grep -l 0x030000 /sys/bus/pci/devices/*/class))/resource0";
    assert_eq!(server.run(&guests, video_bytes), (32 << 20).to_string());

    let boot = server.run(&guests, BOOT_ID);
    server.migrate_live(&guests, "ACTIVE");
    server.run(&guests, ARM);
    await_actions(&guests, &server, &["reboot"]);
    assert_ne!(server.run(&guests, BOOT_ID), boot);

    resize(&guests, &server, "none");
    let boot = server.run(&guests, BOOT_ID);
    assert_eq!(server.run(&guests, &format!("{ARM}{AWAIT_EXPIRY}\n{BOOT_ID}")), boot);

    resize(&guests, &server, "pause");
    let boot = server.run(&guests, BOOT_ID);
    server.run(&guests, ARM);
    await_actions(&guests, &server, &["pause", "reboot"]);
    assert_eq!(guests.admin.reaches(&server.id, "ACTIVE")["OS-EXT-STS:power_state"], 3);
    server.run_action(&guests, &json!({ "pause": null }), "PAUSED");
    assert_eq!(server.run_action(&guests, &json!({ "unpause": null }), "ACTIVE")["OS-EXT-STS:power_state"], 1);
    assert_eq!(server.run(&guests, BOOT_ID), boot);

    server.run(&guests, ARM);
    await_actions(&guests, &server, &["pause", "pause", "reboot"]);
    server.migrate_live(&guests, "PAUSED");
    server.run_action(&guests, &json!({ "unpause": null }), "ACTIVE");
    assert_eq!(server.run(&guests, BOOT_ID), boot);

    resize(&guests, &server, "poweroff");
    server.run(&guests, ARM);
    // It expires while no agent runs. Only an agent could observe that moment.
    guests.cell.kill_all();
    pause(Duration::from_secs(6));
    guests.cell.run();
    await_actions(&guests, &server, &["stop", "pause", "pause", "reboot"]);
    guests.admin.reaches(&server.id, "SHUTOFF");
    guests.end_empty();
}
