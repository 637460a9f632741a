//! A tenant that creates networks, connects them to an external network, and logs in to servers from there.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::external::ExternalNetwork;
use super::{Host, Rig};
use crate::{Client, Login, until};

/// Allows for several emulated guests that boot concurrently.
const ANSWERS_WITHIN: Duration = Duration::from_secs(400);
const REACHED_WITHIN: Duration = Duration::from_secs(60);
const KEY: &str = "test";

/// The administrator in the role of a tenant.
pub struct Tenant {
    /// Its API client.
    pub admin: Client,
    /// The SSH login for its servers.
    pub login: Login,
}

/// A server with its fixed IP and its floating IP.
#[derive(Debug)]
pub struct Server {
    /// Its id.
    pub id: String,
    /// The id of its port.
    pub port: String,
    /// Its fixed IP.
    pub address: String,
    /// Its floating IP.
    pub floating: String,
    floating_id: String,
}

impl Tenant {
    /// Logs in as the administrator, and allows SSH and ping to its servers.
    pub fn start(rig: &Rig, control: &Host, dir: &Path) -> Tenant {
        Tenant::with_client(rig.admin(control), dir)
    }

    /// The same for an administrator who has logged in.
    pub fn with_client(admin: Client, dir: &Path) -> Tenant {
        let login = Login::new(dir);
        let key = json!({ "keypair": { "name": KEY, "public_key": login.public() } });
        admin.post("/compute/v2.1/os-keypairs", &key).is_created();
        let tenant = Tenant { admin, login };
        tenant.allow("tcp", Some(22));
        tenant.allow("icmp", None);
        tenant
    }

    /// Adds an ingress rule to the default security group.
    pub fn allow(&self, protocol: &str, port: Option<u16>) {
        let groups = format!("security-groups?name=default&project_id={}", self.admin.project);
        let group = self.admin.get(&format!("/network/v2.0/{groups}")).is(200).text("/security_groups/0/id");
        self.make(
            "security_group_rule",
            &json!({
                "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": protocol,
                "port_range_min": port, "port_range_max": port,
            }),
        );
    }

    /// Creates a resource of the network API and returns its id.
    fn make(&self, kind: &str, body: &Value) -> String {
        let created = self.admin.post(&format!("/network/v2.0/{}s", kind.replace('_', "-")), &json!({ kind: body }));
        created.is(201).text(&format!("/{kind}/id"))
    }

    /// Creates a network with one subnet, and returns both ids.
    pub fn network(&self, name: &str, range: &str) -> (String, String) {
        let network = self.make("network", &json!({ "name": name }));
        let subnet = self.make("subnet", &json!({ "network_id": network, "ip_version": 4, "cidr": range }));
        (network, subnet)
    }

    /// Connects subnets to a router with an external gateway, and returns the external network.
    pub fn connect_external(&self, outside: &ExternalNetwork, subnets: &[&String]) -> String {
        let public = self.make(
            "network",
            &json!({
                "name": "public", "router:external": true, "provider:network_type": "flat",
                "provider:physical_network": "physnet1",
            }),
        );
        let pool = json!({ "start": outside.address(10), "end": outside.address(99) });
        self.make(
            "subnet",
            &json!({
                "network_id": public, "ip_version": 4, "cidr": outside.range(), "gateway_ip": outside.address(1),
                "enable_dhcp": false, "allocation_pools": [pool],
            }),
        );
        self.connect_router(&public, subnets);
        public
    }

    /// Connects subnets to a router with a gateway on the network `public`.
    pub fn connect_router(&self, public: &str, subnets: &[&String]) {
        let router = self.make("router", &json!({ "name": "r", "external_gateway_info": { "network_id": public } }));
        for subnet in subnets {
            let path = format!("/network/v2.0/routers/{router}/add_router_interface");
            let joined = self.admin.ask("PUT", &path, Some(&json!({ "subnet_id": subnet })));
            joined.expect("an answer").is(200);
        }
    }

    /// The router's SNAT address, used by servers without a floating IP.
    pub fn snat_address(&self) -> String {
        let routers = self.admin.get("/network/v2.0/routers?name=r").is(200);
        routers.text("/routers/0/external_gateway_info/external_fixed_ips/0/ip_address")
    }

    /// Creates a server on a host, with a floating IP.
    pub fn server(&self, name: &str, host: &str, network: &str, public: &str) -> Server {
        let mut body = self.admin.server(name);
        body["server"]["key_name"] = json!(KEY);
        body["server"]["networks"] = json!([{ "uuid": network }]);
        body["server"]["availability_zone"] = json!(format!("nova:{host}"));
        let id = self.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        self.admin.reaches(&id, "ACTIVE");
        let port = self.admin.get(&format!("/network/v2.0/ports?device_id={id}")).is(200);
        let (port, address) = (port.text("/ports/0/id"), port.text("/ports/0/fixed_ips/0/ip_address"));
        let (floating_id, floating) = self.floating_ip(public, &port);
        Server { id, port, address, floating, floating_id }
    }

    /// Creates a floating IP for a port, and returns its id and its address.
    pub fn floating_ip(&self, public: &str, port: &str) -> (String, String) {
        let id = self.make("floatingip", &json!({ "floating_network_id": public, "port_id": port }));
        let shown = self.admin.get(&format!("/network/v2.0/floatingips/{id}")).is(200);
        (id, shown.text("/floatingip/floating_ip_address"))
    }

    /// Live-migrates a server, and waits until it is on `host`.
    pub fn migrate(&self, server: &Server, host: &str) {
        let path = format!("/compute/v2.1/servers/{}", server.id);
        let live = json!({ "os-migrateLive": { "host": host, "block_migration": true, "disk_over_commit": false } });
        self.admin.post(&format!("{path}/action"), &live).is(202);
        until(&format!("the server is on {host}"), ANSWERS_WITHIN, || {
            let shown = self.admin.get(&path).is(200).body["server"].clone();
            let has_arrived = shown["OS-EXT-SRV-ATTR:host"] == host && shown["OS-EXT-STS:task_state"].is_null();
            if has_arrived { Ok(()) } else { Err(shown.to_string()) }
        });
    }

    /// Associates one server's floating IP with another server.
    pub fn lead(&self, from: &Server, to: &Server) {
        let path = format!("/network/v2.0/floatingips/{}", from.floating_id);
        let response = self.admin.ask("PUT", &path, Some(&json!({ "floatingip": { "port_id": to.port } })));
        response.expect("an answer").is(200);
    }

    /// Associates or disassociates a server's own floating IP.
    pub fn set_floating_ip(&self, server: &Server, has: bool) {
        let port = has.then_some(&server.port);
        let path = format!("/network/v2.0/floatingips/{}", server.floating_id);
        let changed = self.admin.ask("PUT", &path, Some(&json!({ "floatingip": { "port_id": port } })));
        changed.expect("an answer").is(200);
    }

    /// Starts a background ping from one server to another, which runs for some minutes regardless of replies.
    pub fn start_ping(&self, from: &Server, to: &Server) {
        let ping = format!("(ping -w 240 {} > /dev/null 2>&1 &)", to.address);
        self.login.run(&from.floating, &ping).expect("it has just been reached");
    }

    /// Waits until a server accepts SSH on its floating IP, and returns the output of `command`.
    pub fn ssh_output(&self, server: &Server, command: &str) -> String {
        until(&format!("`{command}` at {}", server.floating), ANSWERS_WITHIN, || self.ssh_once(server, command))
    }

    /// The same with a single attempt; `Err` is the reason why the session failed.
    pub fn ssh_once(&self, server: &Server, command: &str) -> Result<String, String> {
        self.login.run(&server.floating, command)
    }

    /// Waits until a server reaches another by its name or address.
    pub fn reaches(&self, from: &Server, to: &str) {
        until(&format!("{} reaches {to}", from.address), REACHED_WITHIN, || {
            self.login.run(&from.floating, &format!("ping -c 1 -W 2 {to}"))
        });
    }

    /// Pings between two servers and from outside while `meanwhile` runs. Returns its result and the packet losses.
    pub fn pings<T>(&self, from: &Server, to: &Server, meanwhile: impl FnOnce() -> T) -> (T, Losses) {
        let stays = self
            .login
            .run(&from.floating, &format!("(ping {} > /tmp/pings 2>&1 & echo $! > /tmp/pinging)", to.address));
        stays.expect("it has just been reached");
        let outside = Pings::to(&from.floating);
        let result = meanwhile();
        let from_outside = outside.end();
        let counted = "kill -INT $(cat /tmp/pinging); sleep 1; grep transmitted /tmp/pings";
        let inside = until("the guest reports its packet loss", REACHED_WITHIN, || {
            self.login.run(&from.floating, counted).and_then(|output| lost(&output).ok_or(output))
        });
        (result, Losses { from_outside, inside })
    }
}

/// Unanswered pings, sent at one per second inside and five per second from outside.
#[derive(Debug)]
pub struct Losses {
    /// Of this machine.
    pub from_outside: u32,
    /// Between the servers.
    pub inside: u32,
}

/// Pings from this machine.
pub struct Pings(Child);

impl Pings {
    /// The time between two pings.
    pub const INTERVAL: Duration = Duration::from_millis(200);

    /// Starts pinging an address.
    pub fn to(address: &str) -> Pings {
        let mut ping = Command::new("ping");
        let interval = Self::INTERVAL.as_secs_f64().to_string();
        ping.args(["-i", &interval, "-W", "2", "-q", address]).stdout(Stdio::piped()).stderr(Stdio::null());
        Pings(ping.spawn().expect("ping is installed"))
    }

    /// Stops pinging and returns the number of lost packets.
    pub fn end(self) -> u32 {
        crate::signal(self.0.id(), crate::Signal::INT);
        let output = self.0.wait_with_output().expect("it ends");
        let output = String::from_utf8_lossy(&output.stdout);
        lost(&output).unwrap_or_else(|| panic!("ping printed {output:?}"))
    }
}

/// `12 packets transmitted, 11 received` and `12 packets transmitted, 11 packets received`.
fn lost(output: &str) -> Option<u32> {
    let line = output.lines().find(|line| line.contains("transmitted"))?;
    let mut numbers = line.split(',').filter_map(|part| part.trim().split(' ').next()?.parse::<u32>().ok());
    Some(numbers.next()?.saturating_sub(numbers.next()?))
}
