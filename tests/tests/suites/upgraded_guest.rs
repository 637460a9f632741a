//! A Debian guest that the previous release has started gets a snapshot, a revert and a clone, and moves into Ceph.
//!
//! `cargo xtask upgrade --only guest` provides the image, Ceph and that release's binary.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use cell_tests::ceph::{Ceph, POOL};
use cell_tests::{Cell, Guests, until};
use serde_json::{Value, json};

use crate::distributions::{DONE_WITHIN, USER, create, ssh_output, upload};

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
const IDENTITY: &str = "hostname; cloud-init query instance_id; cat /etc/ssh/ssh_host_ed25519_key.pub";
/// Appends numbered lines, each of which is synced.
const START_WRITER: &str = "(n=0; while [ ! -e stop ]; do n=$((n + 1)); echo $n >> count; sync count; sleep 0.1; done; \
    echo $n > last) < /dev/null > /dev/null 2>&1 &";
/// Compares them as they are on the disk.
const CHECK_WRITER: &str = "touch stop; until [ -s last ]; do sleep 0.1; done; sync; \
    echo 3 | sudo tee /proc/sys/vm/drop_caches > /dev/null; seq $(cat last) | cmp - count && cat last";

#[track_caller]
fn run(guests: &Guests, args: &[&str]) -> Value {
    guests.cell.try_tenant(&[&["server"], args].concat()).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

#[test]
fn debian_is_reverted_cloned_and_moved_after_an_upgrade() {
    let previous = std::env::var_os("MAINSTAY_PREVIOUS").expect("`cargo xtask upgrade --only guest` sets it");
    let dir = tempfile::tempdir().expect("a directory");
    // The guest's user reads Ceph's configuration.
    std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("the directory is ours");
    let ceph = Ceph::start(dir.path(), "127.0.0.1");
    let mut cell = Cell::of_guests();
    let current = cell.command(&[]).get_program().to_owned();
    cell.set_program(Path::new(&previous));
    cell.set_variable("CEPH_CONF", ceph.conf_anywhere().as_ref());
    let mut guests = Guests::start(cell);
    let properties = json!({ "hw_qemu_guest_agent": "yes", "os_require_quiesce": "yes" });
    let image = upload(&guests, "debian.qcow2", &properties);
    let (server, address) = create(&mut guests, "web-1", &image, &json!({}));
    let first_boot = ssh_output(&guests, &address, BOOT_ID);
    let identity = ssh_output(&guests, &address, &format!("cloud-init status --wait > /dev/null; {IDENTITY}"));

    guests.cell.stop();
    guests.cell.wait_agents_exit();
    guests.cell.set_program(Path::new(&current));
    guests.cell.run();
    guests.cell.all_nodes_up();
    assert!(guests.cell.try_tenant(&["server", "snapshot", "web-1"]).is_err_and(|error| error.contains("upgrade")));
    until("the upgrade is finished", DONE_WITHIN, || guests.cell.try_operator(&["upgrade", "finish"]));
    let snapshot = run(&guests, &["snapshot", "web-1", "intact"])["snapshot"]["id"].take();
    assert_eq!(ssh_output(&guests, &address, BOOT_ID), first_boot);

    ssh_output(&guests, &address, "sudo sh -c 'rm -rf /etc; sync'");
    assert!(guests.login.run_as(USER, &address, "true").is_err());
    run(&guests, &["revert", "web-1", "intact", "--yes"]);
    let clone = run(&guests, &["clone", "web-1", "web-2", "--snapshot", "intact"])["server"].take();
    let clone = clone.as_str().expect("an id").to_owned();
    guests.servers.push(clone.clone());
    let reverted = until("the reverted guest boots", DONE_WITHIN, || guests.login.run_as(USER, &address, BOOT_ID));
    assert_eq!(ssh_output(&guests, &address, &format!("cloud-init status --wait > /dev/null; {IDENTITY}")), identity);
    let clone_address = guests.address(&clone);
    let booted = format!("cloud-init status --wait > /dev/null; {IDENTITY}");
    let other = until("the clone boots", DONE_WITHIN, || guests.login.run_as(USER, &clone_address, &booted));
    assert!(other.lines().zip(identity.lines()).all(|(one, another)| one != another), "{other}");
    assert_eq!(ssh_output(&guests, &clone_address, "cat /etc/motto"), "Grüße, world");
    guests.delete(&clone);

    guests.cell.operator(&["config", "set", "volume.pools", POOL]);
    let request = ["storage", "move", "--to", POOL, "--server", &server];
    until("the node reaches the pool", DONE_WITHIN, || guests.cell.try_operator(&[&request[..], &["--plan"]].concat()));
    ssh_output(&guests, &address, START_WRITER);
    guests.cell.operator(&[&request[..], &["--yes"]].concat());
    // The pool is smaller than the disk, so the copy has to stay thin.
    assert_eq!(ceph.images().len(), 1);
    assert!(ssh_output(&guests, &address, CHECK_WRITER).parse::<u32>().expect("a number") > 1);
    assert_eq!(ssh_output(&guests, &address, BOOT_ID), reverted);
    guests.admin.delete(&format!("/image/v2/images/{}", snapshot.as_str().expect("an id"))).is(204);
    guests.end_empty();
}
