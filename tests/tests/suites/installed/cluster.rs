//! A cell grows from one host to three, and loses hosts, with the `mainstay host` commands.

use std::time::Duration;

use cell_tests::binary::target_dir;
use cell_tests::rig::manual::{HostCommand, Page};
use cell_tests::rig::site::{Package, Release};
use cell_tests::{Client, timed, until};
use serde_json::json;

use super::site::{CONTROL, FirstGuest, Members, SETTLES_WITHIN, Site};
use super::workstation;

const DISABLE_SSH: &str = "systemctl mask --now ssh.socket ssh.service; ! pgrep -x sshd";
/// As an operator would, without a command that saves them.
const CHANGE_SETTINGS: &str = "echo RUST_BACKTRACE=full >> /etc/mainstay/agent.env
    (umask 077; echo AWS_SECRET_ACCESS_KEY=only-on-c1 > /etc/mainstay/backup.env)";
const SHOW_SETTINGS: &str = "cd /etc/mainstay; cat agent.env backup.env; stat --format '%U %a' backup.env";

/// The suite `outages` forms a cluster and replaces its first host on Debian 12.
#[test]
fn grows_and_replaces_first_host_on_debian_13() {
    let mut site = Site::with_packages(46, Release::Trixie, &CONTROL);
    CONTROL.iter().for_each(|name| drop(site.host(name).must(DISABLE_SSH)));
    let guest = FirstGuest::watch(&site, &site.host("c1").must("mainstay up"));
    assert!(count_and_follow(&site, "operator/cluster.md", "Form the cluster") <= 5);
    site.await_cluster();
    guest.assert_undisturbed(&site);
    site.allow_unencrypted_networks();

    site.host("c1").must(CHANGE_SETTINGS);
    let settings = site.host("c1").must(SHOW_SETTINGS);
    let survivor = site.server("survivor");
    let session = survivor.session(site.host(&survivor.host));
    until("the settings are saved", SETTLES_WITHIN, || site.host("c2").run("mainstay host show c1 | grep backup.env"));

    site.net().plug("client", 2);
    let client = workstation::set_up(&site, "client");
    let openstack = |command: &str| client.run(&format!("openstack --os-cloud mainstay {command}"));
    openstack("network create before");
    let floating = openstack("floating ip create public -f value -c floating_ip_address");
    openstack(&format!("server add floating ip survivor {floating}"));
    // The external network of `up` is a bridge of c1.
    let await_floating_ip = |site: &Site| {
        let login = format!("ssh -o ConnectTimeout=5 tiny@{floating} true");
        until("c1 reaches the floating IP of another host's server", SETTLES_WITHIN, || site.host("c1").run(&login));
    };
    await_floating_ip(&site);
    lose_first_host(&mut site);
    openstack("server create --image tiny --flavor m1.tiny --network private --wait meanwhile");

    site.replace_host("c1");
    site.host("c1").must(DISABLE_SSH);
    site.install("c1", &Package::Current.file());
    std::thread::scope(|scope| {
        let replacement = scope.spawn(|| count_and_follow(&site, "operator/recovery.md", "Replace a control host"));
        let mut writes = 0;
        while !replacement.is_finished() {
            writes += 1;
            openstack(&format!("network set --description {writes} before"));
        }
        assert_eq!(replacement.join().expect("the host is replaced"), 3);
        assert_eq!(openstack("network show before -f value -c description"), writes.to_string());
        println!("meanwhile the client made {writes} changes without an error");
    });
    assert_eq!(site.host("c1").must(SHOW_SETTINGS), settings);
    site.host("c1").must("grep -z RUST_BACKTRACE=full /proc/$(systemctl show -P MainPID mainstay-agent)/environ");

    // Its disk was on the lost host.
    assert_eq!(openstack("server show first -f value -c status"), "ERROR");
    openstack("server delete --wait first meanwhile");
    site.await_cluster();
    site.follow("operator/cluster.md", "Check the cluster");
    await_floating_ip(&site);
    session.assert_alive(&site);

    // The successor is a full member: with it, the cell survives the next loss.
    site.lose_host(if survivor.host == "c2" { "c3" } else { "c2" });
    client.run("until openstack --os-cloud mainstay network create after; do ((SECONDS < 120)); done");
    session.assert_alive(&site);
}

/// Runs a section of the manual, prints the time, and returns the number of its commands.
fn count_and_follow(site: &Site, page: &str, heading: &str) -> usize {
    let block = Page::read(page).find_commands(heading);
    assert!(!block.contains([';', '&', '|', '$', '`']), "a line has several commands:\n{block}");
    let count = HostCommand::parse_all(&block).expect("each line has a prompt").len();
    let time = timed(|| drop(site.run_manual_block(&block)));
    println!("{heading}: {count} commands, {time:.1?}");
    count
}

/// Cuts off the host that has the virtual IP, and prints the time until that address accepts a change.
fn lose_first_host(site: &mut Site) {
    let address = site.translate_addresses("10.0.0.50");
    let holds_address = |name: &&str| site.host(name).must("ip -brief address").contains(&format!(" {address}/"));
    until("only c1 has the virtual IP", SETTLES_WITHIN, || {
        let holders: Vec<&str> = CONTROL.into_iter().filter(holds_address).collect();
        // A host gives the address up while its API is stopped.
        for name in holders.iter().filter(|name| **name != "c1") {
            site.host(name).must(&format!(
                "systemctl stop mainstay-control
                 while ip -brief address | grep ' {address}/'; do ((SECONDS < 60)); sleep 1; done
                 systemctl start mainstay-control; mainstay status --wait"
            ));
        }
        if holders == ["c1"] { Ok(()) } else { Err(format!("{holders:?}")) }
    });
    let authority = tempfile::NamedTempFile::new_in(target_dir()).expect("a file for the CA");
    std::fs::write(&authority, site.host("c1").must("cat /var/lib/mainstay/pki/authority.crt")).expect("it is written");
    let probe = Client::with_timeout(&format!("https://{address}:8774"), authority.path(), Duration::from_secs(1));
    let probe = probe.with_token(site.admin().token());
    let time = timed(|| {
        site.lose_host("c1");
        until("the virtual IP accepts a change", SETTLES_WITHIN, || {
            let answer = probe.ask("POST", "/network/v2.0/networks", Some(&json!({ "network": {} })))?;
            if answer.status == 201 { Ok(()) } else { Err(answer.body.to_string()) }
        });
    });
    println!("the virtual IP accepted a change {time:.1?} after the loss of its host");
    // Until then the scheduler may choose the lost node.
    until("the cell reports the loss", SETTLES_WITHIN, || site.host("c2").run("mainstay status | grep node-down"));
}

#[test]
fn first_of_two_hosts_serves_without_the_second() {
    let mut site = Site::with_packages(40, Release::BookwormNode, &["c1", "c2"]);
    let join = "c1# mainstay host add c2\nc2# mainstay host join --name c2 TOKEN";
    site.host("c1").must("mainstay host setup");
    site.run_manual_block(join);
    site.await_nodes(2);
    site.await_members(Members { voters: 1, learners: 1 });

    site.lose_host("c2");
    site.admin().post("/network/v2.0/networks", &json!({ "network": { "name": "alone" } })).is(201);
    site.host_mut("c1").lose_power();
    until("c1 starts alone", SETTLES_WITHIN, || site.host("c1").run("mainstay config set network.encryption off"));

    site.host("c1").must("mainstay host remove c2 --powered-off");
    site.await_members(Members { voters: 1, learners: 0 });
    site.await_nodes(1);
    site.replace_host("c2");
    site.install("c2", &Package::Current.file());
    site.run_manual_block(join);
    site.await_members(Members { voters: 1, learners: 1 });
    site.await_nodes(2);
}

#[test]
fn hosts_join_concurrently_and_one_leaves() {
    let site = Site::with_packages(41, Release::BookwormNode, &["c1", "c2", "c3", "n1"]);
    let first = site.host("c1");
    first.must("mainstay host setup");
    let lines = first.must("mainstay host add c2 c3; mainstay host add n1 --role node");
    assert_eq!(lines.lines().count(), 3, "{lines}");
    std::thread::scope(|scope| {
        for (name, line) in ["c2", "c3", "n1"].into_iter().zip(lines.lines()) {
            let host = site.host(name);
            scope.spawn(move || host.must(line));
        }
    });
    site.await_nodes(4);
    site.host("n1").must("test ! -e /var/lib/mainstay/pki; test ! -e /etc/mainstay/quorum");
    site.follow("operator/nodes.md", "Remove a host");
    site.await_cluster();

    site.follow("operator/cluster.md", "Remove a control host");
    site.await_members(Members { voters: 2, learners: 0 });
    let status = first.must("mainstay status --wait 3m");
    assert!(status.contains("nodes 2 of 2 up") && status.contains("[etcd-two-voters]"), "{status}");
}

/// The host stays silent, so liveness never gets the proof that its processes are dead.
#[test]
fn removed_first_host_is_no_longer_expected() {
    let mut site = Site::with_packages(48, Release::BookwormNode, &CONTROL);
    site.follow("operator/cluster.md", "Form the cluster");
    site.lose_host("c1");
    let survivor = site.host("c2");
    survivor.must("mainstay host remove c1 --powered-off");
    survivor.must("mainstay status --wait 2m");
    let plan = survivor.must("mainstay shutdown --plan");
    assert!(plan.contains("control/c3") && !plan.contains("/c1"), "{plan}");
    survivor.must("mainstay keys rotate secrets; mainstay keys rotate ca; mainstay audit log verify");
}
