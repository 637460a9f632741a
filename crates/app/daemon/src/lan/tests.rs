//! Plans from the files that installers and people write. The suite `installed` applies some on booted hosts.

use super::*;

/// Plans with these files, and returns the new content of each changed one.
fn plan_with(manager: Manager, name: &str, content: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let root = tempfile::tempdir().unwrap();
    let files = Files(root.path());
    for (path, text) in content.iter().chain([&("/etc/network/if-pre-up.d/bridge", "")]) {
        let path = files.resolve(Path::new(path));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let addresses = vec!["192.0.2.1/24".to_owned()];
    let nic =
        Nic { name: name.into(), index: 2, mac: "52:54:00:12:34:56".into(), mtu: 1500, addresses, ..Nic::default() };
    let plan = match manager {
        Manager::Ifupdown => ifupdown::plan(&files, &nic),
        Manager::Networkd => networkd::plan(&files, &nic, Path::new(content[0].0)),
        Manager::Netplan => {
            netplan::plan(&files, &nic, Path::new(&format!("/run/systemd/network/10-netplan-{name}.network")))
        }
    };
    Ok(plan.map_err(|error| error.to_string())?.files.into_iter().map(|file| file.after).collect())
}

#[test]
fn ifupdown_divides_the_options_of_a_bond() {
    let bond = "auto bond0\niface bond0 inet static\n\taddress 192.0.2.1/24\n\t# uplinks\n\tbond_slaves eno1 \\\n eno2\n\
                \tmtu 9000\n\tup /sbin/ip -4 route add 10.0.0.0/8 dev bond0 || true\n\tdns-search example.org\n\n\
                iface bond0 inet6 auto\nauto bond0.7\niface bond0.7 inet dhcp";
    let files = [("/etc/network/interfaces", "source interfaces.d/*.cfg\n"), ("/etc/network/interfaces.d/b.cfg", bond)];
    let expected = format!(
        "auto bond0\niface bond0 inet manual\n    bond_slaves eno1 eno2\n    mtu 9000\n\t# uplinks\n\nauto bond0.7\n\
         iface bond0.7 inet dhcp\n\n{HEADING}\nauto br-lan\niface br-lan inet static\n    bridge_ports bond0\n    \
         bridge_hw bond0\n    bridge_stp off\n    bridge_fd 0\n    address 192.0.2.1/24\n    mtu 9000\n    \
         up /sbin/ip -4 route add 10.0.0.0/8 dev br-lan || true\n    dns-search example.org\niface br-lan inet6 auto\n"
    );
    assert_eq!(plan_with(Manager::Ifupdown, "bond0", &files), Ok(vec![expected]));
}

#[test]
fn unknown_configuration_is_refused_with_an_example() {
    let stanza = "iface eth0 inet static\n address 192.0.2.1/24\n";
    for (text, cause) in [
        (format!("{stanza} up /usr/local/bin/tune\n"), "`up /usr/local/bin/tune`"),
        (format!("{stanza} up ip route add default dev eth0; reboot\n"), "reboot`"),
        (format!("{stanza} wpa-ssid office\n"), "`wpa-ssid office`"),
        (format!("{stanza}iface eth0:1 inet dhcp\n"), "`iface eth0:1 inet dhcp`"),
        (format!("mapping eth0\n script /bin/choose\n{stanza}"), "`mapping eth0`"),
        ("iface eth0 inet ppp\n".to_owned(), "`iface eth0 inet ppp`"),
        ("iface eth1 inet dhcp\n".to_owned(), "neither ifupdown"),
    ] {
        let refusal = plan_with(Manager::Ifupdown, "eth0", &[("/etc/network/interfaces", &text)]).unwrap_err();
        assert!(
            refusal.contains(cause) && refusal.contains("address 192.0.2.1/24\n    bridge_ports eth0"),
            "{refusal}"
        );
    }
    let networkd = [("/etc/systemd/network/eth.network", "[Network]\nVRF=blue\n")];
    assert!(plan_with(Manager::Networkd, "eth0", &networkd).unwrap_err().contains("`VRF=blue`"));
    let defined = "network: {ethernets: {eth0: {dhcp4: true}}}";
    let twice = [("/etc/netplan/1.yaml", defined), ("/etc/netplan/2.yaml", defined)];
    assert!(plan_with(Manager::Netplan, "eth0", &twice).unwrap_err().contains("exactly one"));
}

#[test]
fn networkd_gets_drop_ins_and_the_dhcp_identity() {
    let files = [
        (
            "/etc/systemd/network/20-wired.network",
            "[Match]\nName=e*\n[Link]\nMTUBytes=9000\n[Network]\nDHCP = yes\nVLAN=v7\n",
        ),
        ("/etc/systemd/network/20-wired.network.d/route.conf", "; to the lab\n[Route]\nDestination=10.0.0.0/8\n"),
        ("/run/systemd/netif/leases/2", "CLIENTID=ff000001020002\n"),
    ];
    let written = plan_with(Manager::Networkd, "eth0", &files).unwrap();
    assert!(
        written[1].ends_with("Name=eth0\n\n[Network]\nBridge=br-lan\nVLAN=v7\n\n[Link]\nMTUBytes=9000\n"),
        "{written:?}"
    );
    let bridge = "Name=br-lan\n\n[Network]\nDHCP = yes\n\n[Route]\nDestination=10.0.0.0/8\n\n[DHCPv4]\nIAID=258\n";
    assert!(written[2].ends_with(bridge), "{written:?}");
}

#[test]
fn netplan_retains_the_other_devices() {
    let text = "network:\n  version: 2\n  ethernets:\n    eno1: {}\n  bonds:\n    bond0:\n      interfaces: [eno1]\n      \
                parameters: {mode: 802.3ad}\n      mtu: 9000\n      addresses: [192.0.2.1/24]\n";
    let files = [("/etc/netplan/50.yaml", text), ("/etc/netplan/60.yaml", "# empty\n")];
    let written: serde_json::Value =
        serde_saphyr::from_str(&plan_with(Manager::Netplan, "bond0", &files).unwrap()[0]).unwrap();
    let expected = serde_json::json!({
        "version": 2,
        "ethernets": { "eno1": {} },
        "bonds": { "bond0": { "interfaces": ["eno1"], "parameters": { "mode": "802.3ad" }, "mtu": 9000 } },
        "bridges": { "br-lan": {
            "interfaces": ["bond0"], "macaddress": "52:54:00:12:34:56", "parameters": { "stp": false, "forward-delay": 0 },
            "mtu": 9000, "addresses": ["192.0.2.1/24"],
        } },
    });
    assert_eq!(written["network"], expected);
}

#[test]
fn firewall_rule_of_the_nic_needs_a_twin() {
    let rule = "iifname \"eth0\" tcp dport 22 accept\n";
    assert!(check_firewall(rule, "eth0").is_err() && check_firewall(rule, "eth").is_ok());
    assert!(check_firewall(&format!("{rule}\t{}", rule.replace("eth0", BRIDGE)), "eth0").is_ok());
}
