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

#[test]
fn servers_and_balancer_are_on_the_sites_network() {
    let dir = tempfile::tempdir().expect("a directory");
    // The other tests of this process use the first number.
    let number = 2 + u8::try_from((std::process::id() + 1) % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let site = ExternalNetwork::create(&rig);
    let _router = SiteRouter::start(&site, &Net::of(number).namespace("outside"), dir.path());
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
    check_migration(&tenant, &leased, &site.address(LEASE), &n2.name());
    tenant.admin.delete(&format!("/compute/v2.1/servers/{leased}")).is(204);
    tenant.admin.vanishes(&leased);
    println!("a server has used the site's DHCP server, and its connection has survived a migration");

    let subnet = json!({
        "network_id": network, "ip_version": 4, "cidr": site.range(), "gateway_ip": site.address(ROUTER),
        "allocation_pools": [{ "start": site.address(10), "end": site.address(99) }],
    });
    let subnet = create(&tenant, "subnet", subnet);
    let address = site.address(10);
    let web = boot(&tenant, "web", &n1.name(), json!({ "uuid": network, "fixed_ip": address }));
    check_guest(&tenant, &address, "web");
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
    assert_eq!(
        tenant.admin.get(&format!("/network/v2.0/ports?device_id={web}")).is(200).text("/ports/0/status"),
        "DOWN"
    );
    site.add_bridge(&n2.name());
    await_status("port-down", false);
    connect(&address);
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
    tenant.admin.post(&format!("/network/v2.0/{kind}s"), &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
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
    ssh(&format!("(nc -ll -p {ECHO_PORT} -e cat < /dev/null > /dev/null 2>&1 &)"));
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
