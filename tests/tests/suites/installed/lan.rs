//! `mainstay lan connect` on hosts with one NIC, each under another network manager.

use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{Package, Release};
use cell_tests::{timed, until};

use super::site::{CONTROL, SETTLES_WITHIN, Site};
use super::workstation;

const PAGE: &str = "operator/lan.md";
/// The site's router, DHCP server and workstation, at the manual's 10.0.0.9.
const ROUTER: &str = "c9";
const SHOW_NETWORK: &str = "ip -4 -brief address show to 10.214.0.0/16 | grep -o '^[a-z0-9-]*\\|[0-9.]*/24'; \
    ip route show default | cut -d' ' -f1-5; find /etc/network /etc/netplan /etc/systemd/network -type f | sort | xargs md5sum";
const BLOCK_BRIDGE: &str =
    "nft 'table inet fault { chain input { type filter hook input priority 0; iifname br-lan drop; }; }'";

/// Gives `c1` a static address from ifupdown, `c2` a lease through networkd, `c3` a static address from netplan, and `n1` a
/// lease through ifupdown.
fn configure_nics(site: &Site) {
    let run = |name: &str, script: &str| site.run_manual_block_on(name, script);
    let later = site.address("n1");
    run(
        ROUTER,
        &format!(
            "dnsmasq --port=0 --interface=eth0 --dhcp-range=10.0.0.20,10.0.0.29 --dhcp-host=c2,10.0.0.2 --dhcp-host=n1,{later} \
         --dhcp-authoritative --no-ping"
        ),
    );
    run("c1", "ifdown eth0; echo '    gateway 10.0.0.9' >> /etc/network/interfaces.d/eth0; ifup eth0");
    run("n1", "ifdown eth0; printf 'auto eth0\\niface eth0 inet dhcp\\n' > /etc/network/interfaces.d/eth0; ifup eth0");
    run("c2", "printf '[Match]\\nName=eth*\\n[Network]\\nDHCP=ipv4\\n' > /etc/systemd/network/20-wired.network");
    run(
        "c3",
        "umask 077; echo 'network: {version: 2, ethernets: {eth0: {addresses: [10.0.0.3/24], \
               routes: [{to: default, via: 10.0.0.9}]}}}' > /etc/netplan/50-site.yaml; umask 022; netplan generate",
    );
    for name in ["c2", "c3"] {
        // Without udev, networkd manages links only if it cannot write /sys.
        run(name, "ifdown eth0; rm /etc/network/interfaces.d/eth0; cd /etc/systemd/system
             mkdir systemd-networkd.service.d; printf '[Service]\\nReadOnlyPaths=/sys\\n' > systemd-networkd.service.d/rig.conf
             systemctl enable --now systemd-networkd; /lib/systemd/systemd-networkd-wait-online --interface=eth0 --ipv4");
    }
}

#[track_caller]
fn assert_fails(host: &BootedHost, command: &str, causes: &[&str]) {
    let output = host.run(command).expect_err(command);
    assert!(causes.iter().all(|cause| output.contains(cause)), "{causes:?} in: {output}");
}

#[test]
fn hosts_revert_or_connect_and_stay_connected() {
    let mut site = Site::new(49, Release::BookwormNode, &["c1", "c2", "c3", "n1", ROUTER]);
    configure_nics(&site);
    for name in ["c1", "c2", "c3", "n1"] {
        site.install(name, &Package::Current.file());
    }
    site.form_cluster();
    site.await_nodes(3);
    let block = site.translate_addresses(&Page::read(PAGE).find_commands("Connect"));
    let [connect, create_server] = block.lines().collect::<Vec<_>>()[..] else { panic!("not two commands: {block}") };
    refusals_change_nothing(&site, connect);
    hosts_without_contact_revert(&mut site, connect);

    println!("{}", site.host("c1").must(&format!("{connect} 2>&1")));
    site.await_nodes(3);
    // At the virtual IP, which has followed the addresses.
    let client = workstation::set_up(&site, ROUTER);
    let openstack = |command: &str| client.run(&format!("export OS_CLOUD=mainstay; {command}"));
    openstack(create_server);
    let address = openstack("openstack server show web-1 -f json -c addresses | grep -o '10\\.[0-9.]*'");
    let await_ping = |site: &Site, address: &str| {
        let ping = format!("ping -c1 -W2 -s1472 -M do {address}");
        until("the server answers on the LAN", SETTLES_WITHIN, || site.host(ROUTER).run(&ping));
    };
    await_ping(&site, &address);
    assert!(site.host("c1").must(&format!("{connect} 2>&1")).contains("c3: it has the bridge br-lan"));

    site.host("n1").must(&site.host("c1").must("mainstay host add n1 --role node"));
    for name in ["c1", "c2", "c3", "n1"] {
        let before = site.host(name).must(SHOW_NETWORK);
        assert!(before.starts_with(&format!("br-lan\n{}/24\n", site.address(name))), "{name}: {before}");
        site.host_mut(name).reboot();
        site.await_nodes(4);
        assert_eq!(site.host(name).must(SHOW_NETWORK), before, "{name} after its reboot");
    }
    await_ping(&site, &address);

    openstack("openstack server delete --wait web-1; openstack network delete lan");
    site.follow(PAGE, "Use the site's DHCP server");
    openstack(create_server);
    let find_lease = "awk '$4 != \"c2\" && $4 != \"n1\" { print $3 }' /var/lib/misc/dnsmasq.leases | grep .";
    await_ping(&site, &until("the server has a lease", SETTLES_WITHIN, || site.host(ROUTER).run(find_lease)));
}

fn refusals_change_nothing(site: &Site, connect: &str) {
    let show_all = || CONTROL.map(|name| site.host(name).must(SHOW_NETWORK));
    let first = site.host("c1");
    let before = show_all();
    assert!(first.must(&connect.replace("--yes", "--plan")).contains("| Bridge=br-lan"));
    assert_fails(first, &site.translate_addresses("mainstay lan connect --range 10.0.0.49-159 --yes"), &["includes"]);
    first.must("echo '    up /usr/local/bin/tune' >> /etc/network/interfaces.d/eth0");
    site.host("c2").must("ufw allow in on eth0 to any port 80");
    site.host("c3").must("systemctl disable mainstay-lan");
    assert_fails(
        first,
        connect,
        &["tune`", "\n    bridge_ports eth0", "c2: the firewall's rule", "c3: this host does not"],
    );
    first.must("sed -i /tune/d /etc/network/interfaces.d/eth0");
    site.host("c2").must("ufw delete allow in on eth0 to any port 80");
    site.host("c3").must("systemctl enable mainstay-lan");
    assert_eq!(show_all(), before);
}

/// Each host cannot be reached through its bridge. The change of `c2` is also killed, and `c3` loses power during its own.
fn hosts_without_contact_revert(site: &mut Site, connect: &str) {
    for name in CONTROL {
        let before = site.host(name).must(SHOW_NETWORK);
        site.host(name).must(BLOCK_BRIDGE);
        let mut command = site.host("c1").enter();
        command.args(["sh", "-c", &format!("{connect} --node {name} 2>&1")]).stdout(std::process::Stdio::piped());
        let command = command.spawn().expect("the host can be entered");
        until("the host has its bridge", SETTLES_WITHIN, || {
            site.host(name).run("ip link show master br-lan | grep eth0")
        });
        let time = timed(|| {
            match name {
                "c2" => drop(site.host(name).must("systemctl kill --kill-whom=main --signal=KILL mainstay-lan")),
                "c3" => site.host_mut(name).lose_power(),
                _ => {}
            }
            until("the host has reverted", SETTLES_WITHIN, || site.host(name).run("cat /var/lib/mainstay-lan/failure"));
        });
        let output = String::from_utf8_lossy(&command.wait_with_output().expect("it ends").stdout).into_owned();
        println!("after {time:.0?}: {}", output.lines().last().unwrap_or_default());
        assert!(output.contains("it has reverted the change"), "{output}");
        site.host(name).must("nft delete table inet fault || true");
        site.await_nodes(3);
        assert_eq!(site.host(name).must(SHOW_NETWORK), before, "{name} after its revert");
    }
}
