//! A real guest reads its data after a rollback, a rebuild and failed writes, on local disks and in a pool.

use std::process::Command;
use std::time::Duration;

use cell_tests::ceph::{Ceph, POOL};
use cell_tests::{Cell, Guests, Storage, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(300);
/// Nova's power state of a guest that a failed write has paused.
const PAUSED: u8 = 3;

/// A server with its root disk in a pool, and the volume types `local`, `secret` and `ceph`.
struct Scenario {
    guests: Guests,
    storage: Storage,
    server: String,
    ceph: Ceph,
    _ceph_dir: tempfile::TempDir,
    _ceph_port: tokio::sync::MutexGuard<'static, ()>,
}

/// The guest's device of a volume, as a shell expression.
fn find_device(volume: &str) -> String {
    format!("/dev/$(grep -l {volume:.20} /sys/block/*/serial | cut -d/ -f4)")
}

fn format_write(volume: &str, text: &str) -> String {
    format!("echo {text} | sudo dd of={} bs=4096 conv=sync,fsync", find_device(volume))
}

/// Allows for more time than the client does: a rollback copies, erases and writes each disk.
fn await_status(guests: &Guests, server: &str, status: &str) {
    until(status, WITHIN, || {
        let shown = guests.admin.show(server).body["server"].clone();
        let is_done = shown["status"] == status && shown["OS-EXT-STS:task_state"].is_null();
        if is_done { Ok(()) } else { Err(shown.to_string()) }
    });
}

impl Scenario {
    fn start() -> Scenario {
        let port = super::clones::ONE_CLUSTER.blocking_lock();
        let dir = tempfile::tempdir().expect("a directory");
        let ceph = Ceph::start(dir.path(), "127.0.0.1");
        let mut cell = Cell::of_guests_on(1);
        cell.set_variable("CEPH_CONF", ceph.conf_anywhere().as_ref());
        let mut guests = Guests::start(cell);
        for key in ["volume.pools", "server.root_disk_pool"] {
            guests.cell.operator(&["config", "set", key, POOL]);
        }
        let admin = guests.admin.clone();
        for (name, backend) in [("local", "local"), ("secret", "local"), ("ceph", POOL)] {
            let fields = json!({ "name": name, "extra_specs": { "volume_backend_name": backend } });
            admin.post("/volume/v3/types", &json!({ "volume_type": fields })).is(200);
        }
        admin.post("/volume/v3/types/secret/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
        let server = guests.create("db", "");
        await_status(&guests, &server, "ACTIVE");
        Scenario { guests, storage: Storage(admin), server, ceph, _ceph_dir: dir, _ceph_port: port }
    }

    /// Repeats `command` until it succeeds.
    fn run(&self, command: &str) -> String {
        self.guests.ssh_output(&self.guests.address(&self.server), command).trim().to_owned()
    }

    fn perform(&self, action: &Value, status: &str) {
        self.guests.admin.server_action(&self.server, action);
        await_status(&self.guests, &self.server, status);
    }

    fn add_volume(&self, volume_type: &str) -> String {
        let volume = self.storage.create(&json!({ "size": 1, "name": volume_type, "volume_type": volume_type }));
        self.storage.attach(&self.server, &volume);
        self.run(&format_write(&volume, "monday"));
        volume
    }

    fn read(&self, volume: &str) -> String {
        self.run(&format!(
            "sudo dd if={} of=/tmp/block count=1 iflag=direct 2> /dev/null && head -1 /tmp/block",
            find_device(volume)
        ))
    }

    /// Restores a volume from the recycle bin.
    fn recover(&self, name: &str) -> String {
        let listed = self.guests.admin.get(&format!("/recycle-bin/v1/entries?resource_id={name}")).is(200);
        let volume = listed.text("/entries/0/resource_id");
        self.guests.cell.operator(&["undo", "--resource", &volume, "--yes"]);
        volume
    }

    /// Begins one write, and waits until that has paused the guest.
    fn stall_on_write(&self, volume: &str) {
        // The delay lets SSH disconnect.
        let write = format_write(volume, "tuesday");
        self.run(&format!(
            "rm -f /tmp/status; (sleep 3; {write}; echo $? > /tmp/status) < /dev/null > /dev/null 2>&1 &"
        ));
        self.await_pause(true);
    }

    fn await_pause(&self, is_paused: bool) {
        until("the guest pauses or continues", WITHIN, || {
            let shown = self.guests.admin.show(&self.server).body;
            if (shown["server"]["OS-EXT-STS:power_state"] == PAUSED) == is_paused {
                Ok(())
            } else {
                Err(shown.to_string())
            }
        });
    }
}

#[test]
fn stopped_rollback_outlives_its_backup_and_has_an_undo() {
    const TYPES: [&str; 3] = ["local", "secret", "ceph"];
    let it = Scenario::start();
    let admin = &it.guests.admin;
    let volumes = TYPES.map(|name| it.add_volume(name));
    it.run("echo monday > day && sync");
    let request = json!({ "createBackup": { "name": "monday", "backup_type": "daily", "rotation": 1 } });
    let backup = admin.begin_image(&it.server, &request);
    admin.await_image(&backup).expect("it is complete");
    for volume in &volumes {
        it.run(&format_write(volume, "tuesday"));
    }
    it.run("echo tuesday > day && sync");

    it.perform(&json!({ "os-stop": null }), "SHUTOFF");
    it.perform(
        &json!({ "rebuild": { "imageRef": backup, "metadata": { "mainstay:restore": "all-disks" } } }),
        "SHUTOFF",
    );
    it.guests.cell.audits_clean(WITHIN);
    let replaced = TYPES.map(|name| it.recover(&format!("{name}-before-rollback")));
    admin.delete(&format!("/image/v2/images/{backup}")).is(204);
    it.guests.cell.purge_bin();
    it.perform(&json!({ "os-start": null }), "ACTIVE");
    assert_eq!(it.run("cat day"), "monday");
    for (volume, replaced) in volumes.iter().zip(&replaced) {
        it.storage.attach(&it.server, replaced);
        assert_eq!([it.read(volume), it.read(replaced)], ["monday", "tuesday"]);
    }

    it.perform(&json!({ "rebuild": { "imageRef": admin.server("")["server"]["imageRef"] } }), "ACTIVE");
    it.run("test ! -e day");
    let root = it.recover("db-volume-before-rebuild");
    it.storage.attach(&it.server, &root);
    it.run(&format!("sudo mkdir -p /mnt && sudo mount -t ext4 $(ls {}? | tail -1) /mnt", find_device(&root)));
    assert_eq!(it.run("cat /mnt$HOME/day"), "monday");
    it.guests.cell.audits_clean(WITHIN);
}

#[test]
fn failed_write_pauses_until_its_repair_or_detach() {
    let it = Scenario::start();
    let retyped = it.add_volume("ceph");
    let retype = json!({ "os-retype": { "new_type": "local", "migration_policy": "on-demand" } });
    it.storage.post(&format!("volumes/{retyped}/action"), &retype);
    assert_eq!(it.storage.becomes("volume", &retyped, "in-use")["volume_type"], "local");
    // On ext4, this also fails the writes through open descriptors.
    let set_immutable = |change: &str| {
        let dir = it.guests.cell.path(&format!("agents/node-1/volumes/{retyped}"));
        assert!(Command::new("chattr").args(["-R", change]).arg(dir).status().expect("chattr is installed").success());
    };
    set_immutable("+i");
    it.stall_on_write(&retyped);
    set_immutable("-i");
    it.await_pause(false);
    assert_eq!([it.run("cat /tmp/status"), it.read(&retyped)], ["0", "tuesday"]);

    let fenced = it.add_volume("ceph");
    let status = it.ceph.tool("rbd", &["status", "--format=json", &format!("{POOL}/volume-{fenced}")]);
    let status: Value = serde_json::from_str(&status).expect("JSON");
    it.ceph.tool(
        "ceph",
        &["osd", "blocklist", "add", status["watchers"][0]["address"].as_str().expect("QEMU watches it")],
    );
    it.stall_on_write(&fenced);
    it.storage.post(&format!("volumes/{fenced}/action"), &json!({ "os-force_detach": {} }));
    it.storage.becomes("volume", &fenced, "available");
    assert_eq!(it.run("cat /tmp/status"), "1", "the guest learns that its write is lost");
    it.storage.attach(&it.server, &fenced);
    assert_eq!(it.read(&fenced), "monday");
}
