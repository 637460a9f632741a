//! Real guests on a flat provider network across two hosts: first with addresses from the site, then from a subnet.
//!
//! The switch's namespace is the site's router and DHCP server, and this machine is a host of the site.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use cell_tests::rig::external::{BRIDGE, ExternalNetwork};
use cell_tests::rig::tenant::Tenant;
use cell_tests::rig::{Net, Rig, Shape};
use cell_tests::until;
use serde_json::{Value, json};

/// Allows for emulated guests on a busy machine.
const WITHIN: Duration = Duration::from_secs(300);
const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// The last octet of the site's router, and of the only address that its DHCP server has.
const ROUTER: u8 = 2;
const LEASE: u8 = 200;
/// An address that only the site's router reaches.
const BEHIND_ROUTER: &str = "198.19.255.1";
const ECHO_PORT: u16 = 7007;
/// The guest echoes here too, but no rule admits it at first.
const CLOSED_PORT: u16 = 7008;
const IPV6_PREFIX: &str = "2001:db8:77::/64";
const IPV6_ROUTER: &str = "2001:db8:77::1";
const DSCP: u8 = 26;

#[test]
fn servers_and_balancer_are_on_the_sites_network() {
    let dir = tempfile::tempdir().expect("a directory");
    // The other tests of this process use the first number.
    let number = 2 + u8::try_from((std::process::id() + 1) % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let site = ExternalNetwork::create(&rig);
    let switch = Net::of(number).namespace("outside");
    let _router = SiteRouter::start(&site, &switch, dir.path());
    let [control, n1, n2] = &rig.hosts()[..] else { panic!("three hosts") };
    rig.command(control, &["config", "set", "network.physnets", &format!("lan:{BRIDGE}")]).unwrap();
    let await_status = |text: &str, is_expected: bool| {
        until(&format!("the status has {text}: {is_expected}"), WITHIN, || {
            let problems = rig.operator(control, &["status"])?["problems"].to_string();
            if problems.contains(text) == is_expected { Ok(()) } else { Err(problems) }
        });
    };
    await_status("physical-network-missing", false);
    let tenant = Tenant::start(&rig, control, dir.path());
    tenant.allow("tcp", Some(ECHO_PORT));
    let network =
        create(&tenant, "network", json!({ "provider:network_type": "flat", "provider:physical_network": "lan" }));

    let leased = boot(&tenant, "leased", &n1.name(), json!({ "uuid": network }));
    check_guest(&tenant, &site.address(LEASE), "leased");
    check_security_group(&tenant, &leased, &site.address(LEASE));
    check_migration(&tenant, &leased, &site.address(LEASE), &n2.name());
    tenant.admin.delete(&format!("/compute/v2.1/servers/{leased}")).is(204);
    tenant.admin.vanishes(&leased);
    println!("a server has used the site's DHCP server, and its connection has survived a migration");

    let subnet = json!({
        "network_id": network, "ip_version": 4, "cidr": site.range(), "gateway_ip": site.address(ROUTER),
        "allocation_pools": [{ "start": site.address(10), "end": site.address(99) }],
    });
    let subnet = create(&tenant, "subnet", subnet);
    let ipv6_subnet = json!({
        "network_id": network, "ip_version": 6, "cidr": IPV6_PREFIX, "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac",
    });
    create(&tenant, "subnet", ipv6_subnet);
    let address = site.address(10);
    let web = boot(&tenant, "web", &n1.name(), json!({ "uuid": network, "fixed_ip": address }));
    check_guest(&tenant, &address, "web");
    check_security_group(&tenant, &web, &address);
    let ipv6_address = check_ipv6(&tenant, &web, &switch);
    check_qos(&tenant, &web, &address, &switch);
    let members = json!([{ "address": address, "protocol_port": ECHO_PORT, "subnet_id": subnet }]);
    let balancer = json!({ "loadbalancer": { "vip_subnet_id": subnet, "listeners": [{
        "protocol": "TCP", "protocol_port": ECHO_PORT, "timeout_client_data": 600_000, "timeout_member_data": 600_000,
        "default_pool": { "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": members },
    }]}});
    let balancer = tenant.admin.post("/load-balancer/v2/lbaas/loadbalancers", &balancer).is(201);
    let vip = balancer.text("/loadbalancer/vip_address");
    let mut balanced = connect(&vip);
    // The member is on the balancer's host either before or after this.
    check_migration(&tenant, &web, &address, &n2.name());
    echo(&mut balanced).expect("the connection through the load balancer has survived");
    until("IPv6 follows the migration", WITHIN, || ping(&switch, &ipv6_address));
    let vip_port = format!("/network/v2.0/ports/{}", balancer.text("/loadbalancer/vip_port_id"));
    let first = site.answering(&vip);
    let failover = format!("/load-balancer/v2/lbaas/loadbalancers/{}/failover", balancer.text("/loadbalancer/id"));
    tenant.admin.ask("PUT", &failover, None).expect("an answer").is(202);
    until("the other host serves the VIP", WITHIN, || {
        connect(&vip);
        if site.answering(&vip) == first { Err(tenant.admin.get(&vip_port).body.to_string()) } else { Ok(()) }
    });
    println!("a server and a load balancer have addresses of a subnet, and follow a migration and a failover");

    run(&["ip", "-n", &rig.namespace(n2), "link", "delete", BRIDGE]);
    await_status(&web, true);
    assert_eq!(find_port(&tenant, &web)["status"], "DOWN");
    until("the load balancer is on the connected host", WITHIN, || {
        let host = tenant.admin.get(&vip_port).is(200).text("/port/binding:host_id");
        if host == n1.name() { Ok(()) } else { Err(host) }
    });
    site.add_bridge(&n2.name());
    await_status("port-down", false);
    connect(&address);

    // The load balancer has left the second host, so it has to return now.
    site.cable(&n1.name(), false);
    connect(&vip);
    assert_eq!(site.answering(&vip), n2.name());
}

/// The DHCP server in the switch's namespace. That has no default route, so no packet of a guest leaves it.
struct SiteRouter(Child);

impl SiteRouter {
    fn start(site: &ExternalNetwork, namespace: &str, dir: &Path) -> SiteRouter {
        let router = site.address(ROUTER);
        for address in [format!("{router}/24"), format!("{BEHIND_ROUTER}/32")] {
            run(&["ip", "-n", namespace, "address", "add", &address, "dev", "bridge"]);
        }
        let packages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guest/debs").read_dir();
        let mut packages =
            packages.expect("`cargo xtask guest-image` has run").flatten().map(|it| it.path().display().to_string());
        let busybox = packages.find(|path| path.contains("/busybox-static_")).expect("the guest image has busybox");
        let home = dir.join("site").display().to_string();
        run(&["dpkg-deb", "--extract", &busybox, &home]);
        let lease = site.address(LEASE);
        let settings = format!(
            "interface bridge\nstart {lease}\nend {lease}\nmax_leases 1\nlease_file {home}/leases\npidfile {home}/pid\n\
             option subnet 255.255.255.0\noption router {router}\n"
        );
        let settings_file = format!("{home}/udhcpd.conf");
        std::fs::write(&settings_file, settings).expect("the directory is writable");
        let program = format!("{home}/bin/busybox");
        let arguments = ["netns", "exec", namespace, &program, "udhcpd", "-f", "-a", "100", &settings_file];
        SiteRouter(Command::new("ip").args(arguments).spawn().expect("iproute2 is installed"))
    }
}

impl Drop for SiteRouter {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn run(command: &[&str]) {
    assert!(Command::new(command[0]).args(&command[1..]).status().is_ok_and(|it| it.success()), "{command:?}");
}

fn create(tenant: &Tenant, kind: &str, body: Value) -> String {
    let path = format!("/network/v2.0/{}s", kind.replace('_', "-"));
    tenant.admin.post(&path, &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
}

fn boot(tenant: &Tenant, name: &str, host: &str, nic: Value) -> String {
    let mut body = tenant.admin.server(name);
    body["server"]["key_name"] = json!("test");
    body["server"]["networks"] = json!([nic]);
    body["server"]["availability_zone"] = json!(format!("nova:{host}"));
    let id = tenant.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    tenant.admin.reaches(&id, "ACTIVE");
    id
}

/// The guest must have its key and name from the cloud, and a route through the site's router. Starts its echo server.
fn check_guest(tenant: &Tenant, address: &str, name: &str) {
    let ssh = |command: &str| until(command, WITHIN, || tenant.login.run(address, command));
    assert_eq!(ssh("hostname"), name);
    ssh(&format!("ping -c 1 -W 2 {BEHIND_ROUTER}"));
    assert!(ssh("wget -q -O - http://169.254.169.254/latest/meta-data/hostname").starts_with(name));
    for port in [ECHO_PORT, CLOSED_PORT] {
        ssh(&format!("(nc -ll -p {port} -e cat < /dev/null > /dev/null 2>&1 &)"));
    }
}

fn find_port(tenant: &Tenant, server: &str) -> Value {
    tenant.admin.get(&format!("/network/v2.0/ports?device_id={server}")).is(200).body["ports"][0].take()
}

/// A host of the site reaches a listening port only with a rule.
fn check_security_group(tenant: &Tenant, server: &str, address: &str) {
    connect(address);
    let closed = SocketAddr::new(address.parse().expect("an address"), CLOSED_PORT);
    let attempt = || TcpStream::connect_timeout(&closed, Duration::from_secs(2)).map_err(|error| error.to_string());
    attempt().expect_err("no rule admits it");
    let group = find_port(tenant, server)["security_groups"][0].take();
    let rule = json!({ "security_group_id": group, "direction": "ingress", "protocol": "tcp" });
    let rule = create(tenant, "security_group_rule", rule);
    until("the rule admits it", WITHIN, attempt);
    tenant.admin.delete(&format!("/network/v2.0/security-group-rules/{rule}")).is(204);
}

/// The guest derives its address from advertisements that the site does not receive. Returns that address.
fn check_ipv6(tenant: &Tenant, server: &str, switch: &str) -> String {
    let port = find_port(tenant, server);
    let mut addresses = port["fixed_ips"].as_array().into_iter().flatten().filter_map(|it| it["ip_address"].as_str());
    let address = addresses.find(|address| address.contains(':')).expect("the port has an IPv6 address");
    run(&["ip", "-n", switch, "address", "add", &format!("{IPV6_ROUTER}/64"), "dev", "bridge", "nodad"]);
    ping(switch, address).expect_err("no rule admits IPv6");
    let rule = json!({ "security_group_id": port["security_groups"][0], "direction": "ingress", "ethertype": "IPv6" });
    create(tenant, "security_group_rule", rule);
    until("the guest answers over IPv6", WITHIN, || ping(switch, address));
    let counters = run_in(switch, &["grep", "Icmp6InRouterAdvertisements", "/proc/net/snmp6"]).expect("it has IPv6");
    assert_eq!(counters.split_whitespace().last(), Some("0"), "{counters}");
    address.to_owned()
}

/// The site's router receives the DSCP mark of the port's policy.
fn check_qos(tenant: &Tenant, server: &str, address: &str, switch: &str) {
    let policies = "/network/v2.0/qos/policies";
    let policy = tenant.admin.post(policies, &json!({ "policy": { "name": "marked" } })).is(201).text("/policy/id");
    let rule = json!({ "dscp_marking_rule": { "dscp_mark": DSCP } });
    tenant.admin.post(&format!("{policies}/{policy}/dscp_marking_rules"), &rule).is(201);
    let filter =
        format!("table ip site {{ chain input {{ type filter hook input priority 0; ip dscp != {DSCP} drop; }}; }}");
    run_in(switch, &["nft", &filter]).expect("the filter is valid");
    ping(switch, address).expect_err("the router drops unmarked replies");
    let path = format!("/network/v2.0/ports/{}", find_port(tenant, server)["id"].as_str().expect("an id"));
    tenant.admin.ask("PUT", &path, Some(&json!({ "port": { "qos_policy_id": policy } }))).expect("an answer").is(200);
    until("the replies are marked", WITHIN, || ping(switch, address));
}

fn ping(namespace: &str, address: &str) -> Result<String, String> {
    run_in(namespace, &["ping", "-c", "1", "-W", "2", address])
}

fn run_in(namespace: &str, command: &[&str]) -> Result<String, String> {
    let output =
        Command::new("ip").args(["netns", "exec", namespace]).args(command).output().expect("iproute2 is installed");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// The guest is silent after the migration, so the site's switch must learn its new host from the node.
fn check_migration(tenant: &Tenant, server: &str, address: &str, host: &str) {
    let mut stream = connect(address);
    let live = json!({ "os-migrateLive": { "host": host, "block_migration": true, "disk_over_commit": false } });
    tenant.admin.server_action(server, &live);
    assert_eq!(tenant.admin.reaches(server, "ACTIVE")["OS-EXT-SRV-ATTR:host"], host);
    echo(&mut stream).expect("the connection has survived");
}

fn connect(address: &str) -> TcpStream {
    let address = SocketAddr::new(address.parse().expect("an address"), ECHO_PORT);
    let attempt = || {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        stream.set_read_timeout(Some(RESPONSE_WITHIN))?;
        echo(&mut stream).map(|()| stream)
    };
    until(&format!("{address} echoes"), WITHIN, || attempt().map_err(|error| error.to_string()))
}

fn echo(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut echoed = [0; 5];
    stream.write_all(b"hello")?;
    stream.read_exact(&mut echoed)?;
    assert_eq!(&echoed, b"hello");
    Ok(())
}
