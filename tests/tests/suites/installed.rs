//! Mainstay as operators run it: the Debian package on hosts with systemd, installed and maintained according to the
//! manual.
//!
//! A long suite. It needs root and the output of `cargo xtask host-image` and `cargo xtask package`; `cargo xtask test
//! --suite installed` builds both. The module `upgrade` also needs the previous release's package, and is run by `cargo
//! xtask upgrade`.

mod monitoring;
mod recovery;
mod site;
mod upgrade;

use std::time::Duration;

use cell_tests::rig::site::{Package, Release, commands, section};
use cell_tests::until;
use site::{Session, Site};

const SETTLES_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn first_server_and_one_host_as_the_manual_says() {
    let site = Site::new(31, Release::Trixie, &["c1"]);
    let host = site.host("c1");
    site.install_package_file(Package::Current);
    let mut blocks = commands("operator/install.md").into_iter();
    let output = site.run_manual_block(&blocks.next().expect("the first server"));
    assert!(output.contains("The guest says:") && output.contains("Linux first"), "{output}");
    assert!(output.contains("The first server is at the floating IP "), "{output}");
    let bridges = || host.must("ip -brief link show type bridge");
    assert!(bridges().starts_with("mainstay-"), "floating IPs are behind a bridge of the host");
    // The remaining blocks begin by removing the first cell.
    blocks.for_each(|block| drop(site.run_manual_block(&block)));
    assert_eq!(bridges(), "");
    until("the node is up", SETTLES_WITHIN, || site.nodes_up(1));
    let server = site.server("stays");
    recovery::recover_one_host(&site, &server);

    // Removing the package shuts guests down and leaves the stored data.
    host.must("apt-get -y remove mainstay");
    assert_eq!(host.must("pgrep -c qemu || true"), "0");
    assert_eq!(host.must("ip netns"), "");
    host.must("test -e /var/lib/mainstay/store/cell.db && ls /var/lib/mainstay-node/agents/c1/guests/*");
    host.must("apt-get -y install ~/mainstay_*_amd64.deb && systemctl start mainstay-control mainstay-agent");
    until("the node is up again", SETTLES_WITHIN, || site.nodes_up(1));
    server.ssh_output(host, "uname");
}

#[test]
fn three_host_cluster_follows_the_manual() {
    let mut site = Site::new(32, Release::Bookworm, &["c1", "c2", "c3", "n1"]);
    site.install_package_file(Package::Current);
    for page in ["operator/cluster.md", "operator/events.md"] {
        commands(page).iter().for_each(|block| drop(site.run_manual_block(block)));
    }
    until("every node is up", SETTLES_WITHIN, || site.nodes_up(3));
    let servers: Vec<_> = (1..=3).map(|number| site.server(&format!("web-{number}"))).collect();
    until("events are published", SETTLES_WITHIN, || site.events_published());
    monitoring::connect_prometheus(&site);
    let mut placed: Vec<&str> = servers.iter().map(|server| server.host.as_str()).collect();
    placed.sort_unstable();
    assert_eq!(placed, ["c1", "c2", "c3"]);
    let mut sessions: Vec<Session> = servers.iter().map(|server| server.session(site.host(&server.host))).collect();
    let assert_all_alive =
        |site: &Site, sessions: &[Session]| sessions.iter().for_each(|session| session.assert_alive(site));

    // Agents are restarted and killed.
    for name in ["c1", "c2", "c3"] {
        site.host(name).must("systemctl restart mainstay-agent");
        site.host(name).must("systemctl kill --signal=KILL mainstay-agent");
    }
    until("every node is up again", SETTLES_WITHIN, || site.nodes_up(3));
    assert_all_alive(&site, &sessions);

    // Each host is rebooted in turn: its guest flushes its pending writes, and the other guests keep running.
    for name in ["c2", "c3", "c1"] {
        let server = servers.iter().find(|server| server.host == name).expect("each has one");
        server.ssh_output(site.host(name), "echo kept > note");
        site.host_mut(name).reboot();
        until("every node is up after the reboot", SETTLES_WITHIN, || site.nodes_up(3));
        sessions.retain(|session| session.host != name);
        assert_all_alive(&site, &sessions);
        assert_eq!(server.ssh_output(site.host(name), "cat note"), "kept");
        sessions.push(server.session(site.host(name)));
    }
    site.host_mut("c2").lose_power();
    until("every node is up after the power loss", SETTLES_WITHIN, || site.nodes_up(3));
    sessions.retain(|session| session.host != "c2");

    site.run_manual_block(&section("operator/keys.md", "Keep the unlock key elsewhere"));
    site.run_manual_block(&section("operator/certificates.md", "Certificates"));
    until("every node is up after the maintenance", SETTLES_WITHIN, || site.nodes_up(3));
    recovery::back_up_and_recover(&site);
    assert_all_alive(&site, &sessions);
}
