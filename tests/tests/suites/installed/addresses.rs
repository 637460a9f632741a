//! A cluster moves to another subnet, shares its fence files, and has a host purged and set up again.

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{Package, Release};
use cell_tests::until;

use super::interruptions::{AT_THE_START, run_with_kills};
use super::site::{CONTROL, Members, SETTLES_WITHIN, Site};

const PAGE: &str = "operator/cluster.md";
const FENCE_FILE: &str = "/var/lib/mainstay/fence/c3";

#[test]
fn cluster_moves_to_another_subnet_despite_kills() {
    let site = Site::with_packages(50, Release::BookwormNode, &CONTROL);
    site.form_cluster();
    site.await_cluster();
    let server = site.server("stays");
    let session = server.session(site.host(&server.host));
    for (number, name) in (1..).zip(CONTROL) {
        let rules = Page::read("reference/ports.md").find_commands("Host firewalls").replace("10.0.0.", "10.1.0.");
        site.host(name).must(&format!("{rules}\nip address add 10.1.0.{number}/24 dev eth0"));
    }
    let block = Page::read(PAGE).find_commands("Move to another subnet");
    let kills = run_with_kills(&site, &block, AT_THE_START);
    assert!(kills >= 6, "only {kills} kills");
    for name in CONTROL {
        site.host(name).must(&format!("ip address delete {}/24 dev eth0", site.address(name)));
    }
    site.await_cluster();
    site.host("c2").must("mainstay status --wait --check; grep 10.1.0.50 /var/lib/mainstay/clouds.yaml");
    session.assert_alive(&site);
    // Each pair of members has a quorum.
    for (stopped, other) in CONTROL.into_iter().zip(["c2", "c3", "c1"]) {
        site.host(stopped).must("systemctl stop mainstay-etcd");
        let write = format!("mainstay config set node.fence_seconds 10{}", &stopped[1..]);
        until("the others accept a change", SETTLES_WITHIN, || site.host(other).run(&write));
        site.host(stopped).must("systemctl start mainstay-etcd");
    }
}

#[test]
fn fence_files_spread_and_a_purged_host_returns() {
    let site = Site::with_packages(51, Release::BookwormNode, &CONTROL);
    site.form_cluster();
    site.await_cluster();
    let await_everywhere = |check: &str| {
        for name in CONTROL {
            until(&format!("`{check}` on {name}"), SETTLES_WITHIN, || site.host(name).run(check));
        }
    };
    let write = format!("umask 077; mkdir -p /var/lib/mainstay/fence; echo agent=/bin/true > {FENCE_FILE}");
    site.host("c1").must(&format!("runuser -u mainstay -- sh -c '{write}'"));
    await_everywhere(&format!("runuser -u mainstay grep true {FENCE_FILE}"));
    site.host("c2")
        .must("cd /var/lib/mainstay; install -d -o mainstay shared; install -o mainstay cell.json shared/copy");
    await_everywhere("runuser -u mainstay cat /var/lib/mainstay/shared/copy");
    site.host("c2").must("rm -r /var/lib/mainstay/fence; mainstay host save");
    await_everywhere(&format!("grep true {FENCE_FILE}"));

    // The purged host misses this edit.
    site.host("c3")
        .must("apt-get -y purge mainstay; ! systemctl list-units --state=active 'mainstay-*' | grep mainstay-");
    site.host("c2").must(&format!("echo agent=/bin/false > {FENCE_FILE}"));
    site.install("c3", &Package::Current.file());
    site.host("c3").must("mainstay host setup");
    site.await_members(Members { voters: 3, learners: 0 });
    site.await_cluster();
    await_everywhere(&format!("grep false {FENCE_FILE}"));
    site.host("c3").must(&format!("rm {FENCE_FILE}"));
    await_everywhere(&format!("test ! -e {FENCE_FILE}"));
}
