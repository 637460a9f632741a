//! Guests count their disks by the driver of each controller, and find their data again after every change.

use std::collections::BTreeMap;
use std::time::Duration;

use cell_tests::{Cell, Guests, Signal, Storage, base64, signal, until};
use serde_json::{Value, json};

const GENERIC_IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/guest/generic.qcow2");
const WITHIN: Duration = Duration::from_secs(300);
/// Only data disks have 1 GiB, less the header of an encrypted one.
const PRELUDE: &str = r"set -e
disks=$(grep -lx 209.... /sys/block/[sv]d*/size | cut -d/ -f4)
driver() { basename $(readlink $(readlink -f /sys/class/block/$1 | sed -E 's|(.*/0000:[^/]*)/.*|\1|')/driver); }
";
const LIST_DRIVERS: &str = "for disk in $disks; do driver $disk; done";
const WRITE_MARKS: &str = "for disk in $disks; do echo mark-$disk | dd of=/dev/$disk conv=sync,fsync; done; sync";
const COUNT_MARKS: &str =
    "for disk in $disks; do dd if=/dev/$disk count=1 iflag=direct; done | strings | sort -u | grep -c mark-";
/// Has requests in flight until [`STOP_WRITER`].
const START_WRITER: &str = "rm -f /tmp/stop*; (while [ ! -e /tmp/stop ]; do for disk in $disks; do
dd if=/dev/zero of=/dev/$disk bs=4k seek=1 count=8 oflag=direct; done; done; touch /tmp/stopped) < /dev/null > /dev/null 2>&1 &";
const STOP_WRITER: &str = "touch /tmp/stop; test -e /tmp/stopped";

/// A volume-backed server with an ephemeral disk, in a cell of its own.
struct Scenario {
    guests: Guests,
    storage: Storage,
    server: String,
}

pub(super) fn upload_image(guests: &Guests, mut properties: Value) -> String {
    properties["disk_format"] = json!("qcow2");
    properties["container_format"] = json!("bare");
    let id = guests.admin.post("/image/v2/images", &properties).is(201).text("/id");
    let data = std::fs::read(GENERIC_IMAGE).expect("`cargo xtask test --suite migration` builds the image");
    let octets = [("content-type", "application/octet-stream")];
    guests.admin.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(&data)).expect("an answer").is(204);
    id
}

/// Creates the volume type `special`, which is encrypted and throttled.
fn create_special_type(guests: &Guests) {
    let admin = &guests.admin;
    let id = admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "special" } })).text("/volume_type/id");
    admin.post("/volume/v3/types/special/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
    let limits = json!({ "qos_specs": { "name": "slow", "consumer": "front-end", "write_iops_sec": "500" } });
    let limits = admin.post("/volume/v3/qos-specs", &limits).text("/qos_specs/id");
    admin.get(&format!("/volume/v3/qos-specs/{limits}/associate?vol_type_id={id}")).is(202);
}

fn find_exporter(volume: &str) -> u32 {
    let marker = format!("guest={volume}-run-");
    let mut processes = std::fs::read_dir("/proc").expect("a list of processes").flatten();
    let found = processes
        .find(|it| std::fs::read_to_string(it.path().join("cmdline")).is_ok_and(|line| line.contains(&marker)));
    found.and_then(|it| it.file_name().to_str()?.parse().ok()).expect("the volume is exported")
}

impl Scenario {
    /// `buses` has the `disk_bus` of each data volume. The first is of the special type.
    fn start(properties: Value, buses: &[Option<&str>]) -> Scenario {
        let mut cell = Cell::of_guests_on(2);
        // A tmpfs of 1 TiB uses memory only for its data.
        for node in ["agents/node-1", "agents/node-2"] {
            cell.mount_disk_at(node, 1 << 20);
        }
        let mut guests = Guests::start(cell);
        let admin = guests.admin.clone();
        let storage = Storage(admin.clone());
        let quota = json!({ "quota_set": { "volumes": -1, "snapshots": -1 } });
        admin
            .ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota))
            .expect("an answer")
            .is(200);
        for (id, swap) in [("first", 0), ("with-swap", 16)] {
            let flavor = json!({
                "id": id, "name": id, "vcpus": 1, "ram": 384, "disk": 0, "swap": swap, "OS-FLV-EXT-DATA:ephemeral": 1,
            });
            admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
        }
        create_special_type(&guests);
        let root = storage.create(&json!({ "size": 2, "imageRef": upload_image(&guests, properties) }));
        let mut mappings = vec![json!({ "source_type": "volume", "uuid": root, "boot_index": 0 })];
        for (position, bus) in buses.iter().enumerate() {
            let volume = storage.create(&json!({ "size": 1, "volume_type": (position == 0).then_some("special") }));
            mappings.push(json!({ "source_type": "volume", "uuid": volume, "disk_bus": bus }));
        }
        let mut body = guests.server("disks", "");
        body["server"]["flavorRef"] = json!("first");
        body["server"]["block_device_mapping_v2"] = json!(mappings);
        let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        guests.servers.push(server.clone());
        let scenario = Scenario { guests, storage, server };
        scenario.await_status("ACTIVE");
        scenario
    }

    fn await_status(&self, status: &str) -> Value {
        until(status, WITHIN, || {
            let shown = self.guests.admin.show(&self.server).body["server"].clone();
            assert_ne!(shown["status"], "ERROR", "{shown}");
            let is_done = shown["status"] == status && shown["OS-EXT-STS:task_state"].is_null();
            if is_done { Ok(shown) } else { Err(shown.to_string()) }
        })
    }

    fn run_action(&self, action: &Value, status: &str) -> Value {
        println!("{action}");
        let answer = self.guests.admin.post(&format!("/compute/v2.1/servers/{}/action", self.server), action);
        assert!((200..300).contains(&answer.status), "{}", answer.body);
        self.await_status(status)
    }

    /// Runs `script` as root, until it succeeds.
    fn run(&self, script: &str) -> String {
        let encoded = base64(format!("{PRELUDE}{script}").as_bytes());
        let command = format!("echo {encoded} | base64 -d > /tmp/script && sudo sh /tmp/script");
        self.guests.ssh_output(&self.guests.address(&self.server), &command)
    }

    fn await_drivers(&self, expected: &[(&str, usize)]) {
        let expected = BTreeMap::from_iter(expected.iter().copied());
        until(&format!("the guest has the disks {expected:?}"), WITHIN, || {
            let listed = self.run(LIST_DRIVERS);
            let mut counts = BTreeMap::new();
            listed.lines().for_each(|driver| *counts.entry(driver).or_insert(0) += 1);
            if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
        });
        println!("{expected:?}");
    }

    fn attach(&self) -> String {
        let volume = self.storage.create(&json!({ "size": 1 }));
        self.storage.attach(&self.server, &volume);
        volume
    }

    /// Marks each disk, and reads all marks after a live migration under writes.
    fn migrate(&self, drivers: &[(&str, usize)]) {
        self.await_drivers(drivers);
        self.run(WRITE_MARKS);
        self.run(START_WRITER);
        let source = self.await_status("ACTIVE")["OS-EXT-SRV-ATTR:host"].clone();
        let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
        assert_ne!(self.run_action(&live, "ACTIVE")["OS-EXT-SRV-ATTR:host"], source);
        self.run(STOP_WRITER);
        self.assert_marks(drivers);
    }

    /// Kills the process that exports `volume` from the server's previous host. No write may fail.
    fn kill_exporter(&self, volume: &str, drivers: &[(&str, usize)]) {
        self.await_drivers(drivers);
        self.run(WRITE_MARKS);
        self.run(START_WRITER);
        signal(find_exporter(volume), Signal::KILL);
        self.assert_marks(drivers);
        self.run(STOP_WRITER);
    }

    fn assert_marks(&self, drivers: &[(&str, usize)]) {
        self.await_drivers(drivers);
        assert_eq!(self.run(COUNT_MARKS), drivers.iter().map(|(_, count)| count).sum::<usize>().to_string());
    }

    fn create_image(&self) {
        // The snapshots of a running guest have a deadline, which a busy machine misses.
        self.run_action(&json!({ "pause": null }), "PAUSED");
        let image = self.guests.admin.begin_image(&self.server, &json!({ "createImage": { "name": "all" } }));
        self.guests.admin.await_image(&image).expect("all volumes have snapshots");
        self.run_action(&json!({ "unpause": null }), "ACTIVE");
    }
}

#[test]
fn sata_disks_span_three_controllers() {
    let it = Scenario::start(json!({ "hw_disk_bus": "sata", "hw_machine_type": "q35" }), &[None; 13]);
    it.await_drivers(&[("ahci", 14)]);
    it.run_action(&json!({ "os-stop": null }), "SHUTOFF");
    let gap = it.attach();
    it.attach();
    it.storage.detach(&it.server, &gap);
    it.run_action(&json!({ "os-start": null }), "ACTIVE");
    it.await_drivers(&[("ahci", 15)]);
    it.attach();
    it.migrate(&[("ahci", 15), ("xhci_hcd", 1)]);
    it.create_image();
    it.run_action(&json!({ "os-stop": null }), "SHUTOFF");
    it.storage.attach(&it.server, &gap);
    it.run_action(&json!({ "os-start": null }), "ACTIVE");
    it.kill_exporter(&gap, &[("ahci", 16), ("xhci_hcd", 1)]);
    it.guests.delete(&it.server);
}

#[test]
fn full_ide_bus_continues_on_sata_in_resize_and_rescue() {
    let it = Scenario::start(
        json!({ "hw_disk_bus": "ide", "hw_scsi_model": "lsilogic" }),
        &[None, None, None, Some("scsi")],
    );
    it.migrate(&[("ata_piix", 3), ("ahci", 1), ("sym53c8xx", 1)]);
    it.create_image();
    it.run_action(&json!({ "resize": { "flavorRef": "with-swap" } }), "VERIFY_RESIZE");
    let displaced = [("ata_piix", 2), ("ahci", 2), ("sym53c8xx", 1)];
    it.assert_marks(&displaced);
    it.run_action(&json!({ "confirmResize": null }), "ACTIVE");
    let rescue =
        json!({ "rescue": { "rescue_image_ref": upload_image(&it.guests, json!({ "hw_rescue_bus": "usb" })) } });
    let headers = [("openstack-api-version", "compute 2.87"), ("content-type", "application/json")];
    let path = format!("/compute/v2.1/servers/{}/action", it.server);
    it.guests.admin.send("POST", &path, &headers, Some(rescue.to_string().as_bytes())).expect("an answer").is(200);
    it.await_status("RESCUE");
    it.assert_marks(&displaced);
    assert_eq!(it.run("for disk in /sys/block/sd*; do driver ${disk##*/}; done | grep -c xhci"), "1");
    it.guests.delete(&it.server);
}

#[test]
fn usb_disks_are_hot_plugged() {
    let it = Scenario::start(json!({ "hw_disk_bus": "usb" }), &[]);
    it.await_drivers(&[("xhci_hcd", 1)]);
    let gap = it.attach();
    it.storage.attach(&it.server, &it.storage.create(&json!({ "size": 1, "volume_type": "special" })));
    it.await_drivers(&[("xhci_hcd", 3)]);
    it.storage.detach(&it.server, &gap);
    it.migrate(&[("xhci_hcd", 2)]);
    it.create_image();
    it.storage.attach(&it.server, &gap);
    it.kill_exporter(&gap, &[("xhci_hcd", 3)]);
    it.guests.delete(&it.server);
}

#[test]
fn pvscsi_guest_gets_a_disk_after_a_migration() {
    let it = Scenario::start(json!({ "hw_disk_bus": "scsi", "hw_scsi_model": "vmpvscsi" }), &[None; 2]);
    it.await_drivers(&[("vmw_pvscsi", 3)]);
    let remote = it.attach();
    it.storage.detach(&it.server, &remote);
    it.migrate(&[("vmw_pvscsi", 3)]);
    it.create_image();
    it.storage.attach(&it.server, &remote);
    it.kill_exporter(&remote, &[("vmw_pvscsi", 3), ("virtio-pci", 1)]);
    it.guests.delete(&it.server);
}

#[test]
fn sixty_four_virtio_volumes_reach_the_guest() {
    // Leaves the second bridge empty at boot.
    let it = Scenario::start(json!({}), &[None; 40]);
    it.await_drivers(&[("virtio-pci", 41)]);
    let added: Vec<String> = (0..23).map(|_| it.attach()).collect();
    it.await_drivers(&[("virtio-pci", 64)]);
    it.storage.detach(&it.server, &added[20]);
    it.migrate(&[("virtio-pci", 63)]);
    it.create_image();
    it.guests.delete(&it.server);
}
