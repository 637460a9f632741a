//! Mainstay as operators run it: the Debian package on hosts with systemd, installed and maintained according to the
//! manual.
//!
//! A long suite. It needs root and the output of `cargo xtask host-image` and `cargo xtask package`; `cargo xtask test
//! --suite installed` builds both. The module `upgrade` also needs the previous release's package, and is run by `cargo
//! xtask upgrade`. Each test has its own network, and can run alone.

mod addresses;
mod adoption;
mod bucket;
mod checks;
mod cluster;
mod console;
mod disaster;
mod guides;
mod interruptions;
mod lan;
mod monitoring;
mod recovery;
mod replicated;
mod repository;
mod site;
mod upgrade;
mod virtual_ip;
mod workstation;

use cell_tests::rig::site::{Package, Release};
use cell_tests::until;
use site::{CONTROL, FirstGuest, SETTLES_WITHIN, Session, Site};

const INSTALL: &str = "operator/install.md";

#[test]
fn first_server_survives_setup_and_reboot() {
    let mut site = Site::new(30, Release::Bookworm, &["c1"]);
    site.copy_package(&Package::Current.file());
    let output = site.follow(INSTALL, "A first server");
    assert!(output.contains("The guest says:") && output.contains("Linux first"), "{output}");
    assert!(output.contains("The first server is at the floating IP "), "{output}");
    let guest = FirstGuest::watch(&site, &output);
    site.follow(INSTALL, "A permanent cell on one host");
    site.await_nodes(1);
    guest.assert_undisturbed(&site);

    guest.run(&site, "'echo kept > note'");
    site.host_mut("c1").reboot();
    assert_eq!(guest.run(&site, "cat note"), "kept");
    site.await_nodes(1);
}

#[test]
fn one_host_survives_recovery_and_package_removal() {
    let site = Site::new(31, Release::Trixie, &["c1"]);
    let host = site.host("c1");
    site.copy_package(&Package::Current.file());
    site.follow(INSTALL, "A first server");
    let bridges = || host.must("ip -brief link show type bridge");
    assert!(bridges().starts_with("mainstay-"), "floating IPs are behind a bridge of the host");
    host.must("mainstay down --purge");
    site.follow(INSTALL, "A permanent cell on one host");
    assert_eq!(bridges(), "");
    site.await_nodes(1);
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
fn guests_survive_restarts_and_reboots_of_hosts() {
    let mut site = Site::with_packages(32, Release::BookwormNode, &CONTROL);
    site.form_cluster();
    site.follow("operator/events.md", "Send events to NATS");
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
    assert_all_alive(&site, &sessions);
}
