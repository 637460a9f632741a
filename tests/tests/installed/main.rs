//! Mainstay as operators have it: the Debian package on hosts with systemd, installed and kept as the manual says.
//!
//! A long suite. It needs root, and what `cargo xtask host-image` and `cargo xtask package` make; `cargo xtask test --suite
//! installed` makes both. The module `upgrade` also needs the previous release's package, and is run by `cargo xtask upgrade`.

mod site;
mod upgrade;

use std::time::Duration;

use cell_tests::rig::site::{Package, Release, commands};
use cell_tests::until;
use site::{Session, Site};

const SETTLES_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn first_server_and_one_host_as_the_manual_says() {
    let site = Site::new(31, Release::Trixie, &["c1"]);
    let host = site.host("c1");
    site.bring(Package::Current);
    let mut blocks = commands("install.md").into_iter();
    let said = site.follow(&blocks.next().expect("the first server"));
    assert!(said.contains("The guest says:") && said.contains("Linux first"), "{said}");
    assert!(said.contains("The first server is at the floating IP "), "{said}");
    let bridges = || host.must("ip -brief link show type bridge");
    assert!(bridges().starts_with("mainstay-"), "floating IPs are behind a bridge of the host");
    // It begins with the end of the first cell.
    blocks.for_each(|block| drop(site.follow(&block)));
    assert_eq!(bridges(), "");
    until("the node is there", SETTLES_WITHIN, || site.nodes_up(1));
    let server = site.server("stays");
    server.says(host, "uname");

    // A removal shuts guests down and leaves what was stored.
    host.must("apt-get -y remove mainstay");
    assert_eq!(host.must("pgrep -c qemu || true"), "0");
    assert_eq!(host.must("ip netns"), "");
    host.must("test -e /var/lib/mainstay/store/cell.db && ls /var/lib/mainstay-node/agents/c1/guests/*");
    host.must("apt-get -y install ~/mainstay_*_amd64.deb && systemctl start mainstay-control mainstay-agent");
    until("the node is there again", SETTLES_WITHIN, || site.nodes_up(1));
    server.starts();
    server.says(host, "uname");
}

#[test]
fn three_hosts_live_as_the_manual_says() {
    let mut site = Site::new(32, Release::Bookworm, &["c1", "c2", "c3", "n1"]);
    site.bring(Package::Current);
    for page in ["cluster.md", "events.md"] {
        commands(page).iter().for_each(|block| drop(site.follow(block)));
    }
    until("every node is there", SETTLES_WITHIN, || site.nodes_up(3));
    let servers: Vec<_> = (1..=3).map(|number| site.server(&format!("web-{number}"))).collect();
    until("events are published", SETTLES_WITHIN, || site.events_published());
    let mut placed: Vec<&str> = servers.iter().map(|server| server.host.as_str()).collect();
    placed.sort_unstable();
    assert_eq!(placed, ["c1", "c2", "c3"]);
    let mut sessions: Vec<Session> = servers.iter().map(|server| server.session(site.host(&server.host))).collect();
    let all_go_on = |site: &Site, sessions: &[Session]| sessions.iter().for_each(|session| session.goes_on(site));

    // Agents are restarted and killed.
    for name in ["c1", "c2", "c3"] {
        site.host(name).must("systemctl restart mainstay-agent");
        site.host(name).must("systemctl kill --signal=KILL mainstay-agent");
    }
    until("every node is there again", SETTLES_WITHIN, || site.nodes_up(3));
    all_go_on(&site, &sessions);

    // Each host is rebooted in turn: its guest has written what it had in mind, and everybody else's goes on.
    for name in ["c2", "c3", "c1"] {
        let server = servers.iter().find(|server| server.host == name).expect("each has one");
        server.says(site.host(name), "echo kept > note");
        site.host_mut(name).reboot();
        until("every node is there after the reboot", SETTLES_WITHIN, || site.nodes_up(3));
        sessions.retain(|session| session.host != name);
        all_go_on(&site, &sessions);
        server.starts();
        assert_eq!(server.says(site.host(name), "cat note"), "kept");
        sessions.push(server.session(site.host(name)));
    }
    site.host_mut("c2").lose_power();
    until("every node is there after the loss of power", SETTLES_WITHIN, || site.nodes_up(3));

    commands("maintenance.md").iter().for_each(|block| drop(site.follow(block)));
    until("the cell is as it was", SETTLES_WITHIN, || site.nodes_up(3));
    until("nothing is amiss", SETTLES_WITHIN, || site.host("c1").run("mainstay audit"));
}
