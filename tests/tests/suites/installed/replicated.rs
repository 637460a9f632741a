//! The manual's page on replicated storage, with BlueStore on loop devices.

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::Release;
use cell_tests::until;
use serde_json::Value;

use super::interruptions::{AT_THE_START, run_with_kills};
use super::site::{CONTROL, SETTLES_WITHIN, Site};

const PAGE: &str = "operator/replicated-storage.md";
const DISK_BYTES: u64 = 4 << 30;

#[test]
fn server_moves_into_the_pool_on_debian_12() {
    let mut site = set_up(52, Release::BookwormNode, |site| {
        let block = format!("c1# {}", Page::read(PAGE).find_commands("Set up"));
        let kills = run_with_kills(site, &block, AT_THE_START);
        assert!(kills >= 10, "only {kills} kills");
    });
    disks_are_added_and_removed(&mut site);
    host_changes_its_address(&site);
}

#[test]
fn server_moves_into_the_pool_on_debian_13() {
    set_up(53, Release::Trixie, |site| println!("{}", site.follow(PAGE, "Set up")));
}

#[track_caller]
fn assert_refused(site: &Site, host: &str, command: &str, cause: &str) {
    let output = site.host(host).run(command).expect_err(command);
    assert!(output.contains(cause), "`{cause}` is not in: {output}");
}

fn set_up(number: u8, release: Release, run_setup: impl FnOnce(&Site)) -> Site {
    let mut site = Site::with_packages(number, release, &CONTROL);
    let disks = CONTROL.map(|name| site.host_mut(name).insert_disk(DISK_BYTES));
    site.form_cluster();
    site.allow_unencrypted_networks();
    site.await_cluster();
    let server = site.server("older");
    let incarnation = server.incarnation(site.host(&server.host));
    let session = server.session(site.host(&server.host));
    for name in CONTROL {
        site.run_manual_block_on(name, &Page::read(PAGE).find_commands("Install"));
    }

    let used = &disks[2];
    site.host("c3").must(&format!("mkswap {used}"));
    assert_refused(&site, "c1", "mainstay storage setup --yes", "skip: it has the signature swap");
    assert_refused(&site, "c1", &format!("mainstay storage setup --yes --disk c3:{used}"), "mainstay storage wipe");
    assert_refused(&site, "c1", &format!("mainstay storage wipe {used} --yes"), "no whole disk");
    site.host("c3").must(&format!("mainstay storage wipe {used} --yes"));
    assert!(site.host("c1").must("mainstay storage setup --plan").contains("with three replicas: 3.8 GiB"));
    site.host("c1").must("test ! -e /etc/ceph/ceph.conf");
    run_setup(&site);

    let moved = site.follow(PAGE, "Move existing servers");
    assert!(moved.contains("1 of 1 servers recover"), "{moved}");
    site.await_cluster();
    println!("{}", site.follow(PAGE, "Disks"));
    session.assert_alive(&site);
    assert_eq!(server.incarnation(site.host(&server.host)), incarnation);
    assert_refused(&site, "c3", &format!("mainstay storage wipe {used} --yes"), "of the pool");
    assert_refused(&site, "c1", "mainstay storage remove-disk osd.0 --yes", "third replica");
    assert_refused(&site, "c1", "mainstay host remove c3", "the pool needs c3");
    site.host("c1").must("ceph config show osd.0 ms_cluster_mode | grep -x secure; ! ceph mon dump | grep v1:");
    site
}

fn disks_are_added_and_removed(site: &mut Site) {
    let list_hosts = |site: &Site| {
        let status: Value =
            serde_json::from_str(&site.host("c2").must("mainstay storage status --json")).expect("it is JSON");
        status["disks"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|disk| format!("{} {}", disk["osd"], disk["host"]))
            .collect::<Vec<_>>()
    };
    site.host_mut("c1").insert_disk(DISK_BYTES);
    site.host("c2").must("mainstay storage replace-disk osd.0 --yes");
    assert_eq!(list_hosts(site), ["1 \"c2\"", "2 \"c3\"", "3 \"c1\""]);
    assert!(
        site.host("c2").must("mainstay storage add-disk --plan").contains("skip: it has the signature ceph_bluestore")
    );
    site.await_cluster();
}

fn host_changes_its_address(site: &Site) {
    let address = site.net().address(23);
    site.host("c3").must(&format!("ip address add {address}/24 dev eth0; mainstay host set-address {address}"));
    site.host("c3").must(&format!(
        "sysctl net.ipv4.conf.all.promote_secondaries=1; ip address delete {}/24 dev eth0",
        site.address("c3")
    ));
    site.host("c1").must(&format!("grep {address}:3300 /etc/ceph/ceph.conf"));
    until("the cell is healthy", SETTLES_WITHIN, || site.host("c1").run("mainstay status --check"));
}
