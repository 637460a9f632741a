//! A tenant who makes networks, leads them outside, and logs in to servers from there.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cell_tests::rig::outside::Outside;
use cell_tests::rig::{Host, Rig};
use cell_tests::{Client, Login, until};
use serde_json::{Value, json};

/// Several guests boot at the same time, emulated.
const ANSWERS_WITHIN: Duration = Duration::from_secs(400);
const REACHED_WITHIN: Duration = Duration::from_secs(60);
const KEY: &str = "test";

pub(crate) struct Tenant {
    admin: Client,
    login: Login,
}

/// A server, its address inside, and the one outside that leads to it.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) port: String,
    pub(crate) address: String,
    pub(crate) floating: String,
    floating_id: String,
}

impl Tenant {
    /// The administrator of the cell, whose servers let in SSH and pings.
    pub(crate) fn start(rig: &Rig, control: &Host, dir: &Path) -> Tenant {
        let (admin, login) = (rig.admin(control), Login::new(dir));
        let key = json!({ "keypair": { "name": KEY, "public_key": login.public() } });
        admin.post("/compute/v2.1/os-keypairs", &key).is_made();
        let tenant = Tenant { admin, login };
        let groups = format!("security-groups?name=default&project_id={}", tenant.admin.project);
        let group = tenant.admin.get(&format!("/network/v2.0/{groups}")).is(200).text("/security_groups/0/id");
        for (protocol, port) in [("tcp", Some(22)), ("icmp", None)] {
            tenant.make(
                "security_group_rule",
                &json!({
                    "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": protocol,
                    "port_range_min": port, "port_range_max": port,
                }),
            );
        }
        tenant
    }

    /// Makes a thing of the network API; its id.
    fn make(&self, kind: &str, what: &Value) -> String {
        let made = self.admin.post(&format!("/network/v2.0/{}s", kind.replace('_', "-")), &json!({ kind: what }));
        made.is(201).text(&format!("/{kind}/id"))
    }

    /// A network with one range; the ids of both.
    pub(crate) fn network(&self, name: &str, range: &str) -> (String, String) {
        let network = self.make("network", &json!({ "name": name }));
        let subnet = self.make("subnet", &json!({ "network_id": network, "ip_version": 4, "cidr": range }));
        (network, subnet)
    }

    /// Joins subnets by a router that leads outside; the external network.
    pub(crate) fn leads_outside(&self, outside: &Outside, subnets: &[&String]) -> String {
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
        let router = self.make("router", &json!({ "name": "r", "external_gateway_info": { "network_id": public } }));
        for subnet in subnets {
            let path = format!("/network/v2.0/routers/{router}/add_router_interface");
            let joined = self.admin.ask("PUT", &path, Some(&json!({ "subnet_id": subnet })));
            joined.expect("an answer").is(200);
        }
        public
    }

    /// The address outside that the router gives to servers without one of their own.
    pub(crate) fn shared_address(&self) -> String {
        let routers = self.admin.get("/network/v2.0/routers?name=r").is(200);
        routers.text("/routers/0/external_gateway_info/external_fixed_ips/0/ip_address")
    }

    /// A server on a host, with an address outside.
    pub(crate) fn server(&self, name: &str, host: &str, network: &str, public: &str) -> Server {
        let mut body = self.admin.server(name);
        body["server"]["key_name"] = json!(KEY);
        body["server"]["networks"] = json!([{ "uuid": network }]);
        body["server"]["availability_zone"] = json!(format!("nova:{host}"));
        let id = self.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        self.admin.reaches(&id, "ACTIVE");
        let port = self.admin.get(&format!("/network/v2.0/ports?device_id={id}")).is(200);
        let (port, address) = (port.text("/ports/0/id"), port.text("/ports/0/fixed_ips/0/ip_address"));
        let floating_id = self.make("floatingip", &json!({ "floating_network_id": public, "port_id": port }));
        let shown = self.admin.get(&format!("/network/v2.0/floatingips/{floating_id}")).is(200);
        Server { port, address, floating: shown.text("/floatingip/floating_ip_address"), floating_id }
    }

    /// Leads the address outside of one server to another.
    pub(crate) fn lead(&self, from: &Server, to: &Server) {
        let path = format!("/network/v2.0/floatingips/{}", from.floating_id);
        let moved = self.admin.ask("PUT", &path, Some(&json!({ "floatingip": { "port_id": to.port } })));
        moved.expect("an answer").is(200);
    }

    /// Takes a server's address outside away from it, or gives it back.
    pub(crate) fn has_outside(&self, server: &Server, has: bool) {
        let port = has.then_some(&server.port);
        let path = format!("/network/v2.0/floatingips/{}", server.floating_id);
        let changed = self.admin.ask("PUT", &path, Some(&json!({ "floatingip": { "port_id": port } })));
        changed.expect("an answer").is(200);
    }

    /// From now on a server speaks to another for some minutes, whether it is answered or not.
    pub(crate) fn speaks(&self, from: &Server, to: &Server) {
        let ping = format!("(ping -w 240 {} > /dev/null 2>&1 &)", to.address);
        self.login.run(&from.floating, &ping).expect("it has just been reached");
    }

    /// What `command` says in a server, once it lets us in from outside.
    pub(crate) fn says(&self, server: &Server, command: &str) -> String {
        until(&format!("`{command}` at {}", server.floating), ANSWERS_WITHIN, || self.once(server, command))
    }

    /// The same in one session, or why that has broken.
    pub(crate) fn once(&self, server: &Server, command: &str) -> Result<String, String> {
        self.login.run(&server.floating, command)
    }

    /// Waits until a server reaches another by its name or address.
    pub(crate) fn reaches(&self, from: &Server, to: &str) {
        until(&format!("{} reaches {to}", from.address), REACHED_WITHIN, || {
            self.login.run(&from.floating, &format!("ping -c 1 -W 2 {to}"))
        });
    }

    /// Pings from one server to another address until the result is asked for: who has not answered how often.
    pub(crate) fn pings<T>(&self, from: &Server, to: &Server, meanwhile: impl FnOnce() -> T) -> (T, Losses) {
        let stays = self
            .login
            .run(&from.floating, &format!("(ping {} > /tmp/pings 2>&1 & echo $! > /tmp/pinging)", to.address));
        stays.expect("it has just been reached");
        let outside = Pings::to(&from.floating);
        let result = meanwhile();
        let from_outside = outside.end();
        let counted = "kill -INT $(cat /tmp/pinging); sleep 1; grep transmitted /tmp/pings";
        let inside = until("the guest says what it has lost", REACHED_WITHIN, || {
            self.login.run(&from.floating, counted).and_then(|said| lost(&said).ok_or(said))
        });
        (result, Losses { from_outside, inside })
    }
}

/// Packets that were not answered, at one a second inside and five from outside.
#[derive(Debug)]
pub(crate) struct Losses {
    pub(crate) from_outside: u32,
    pub(crate) inside: u32,
}

/// Pings from this machine.
pub(crate) struct Pings(Child);

impl Pings {
    pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

    pub(crate) fn to(address: &str) -> Pings {
        let mut ping = Command::new("ping");
        let interval = Self::INTERVAL.as_secs_f64().to_string();
        ping.args(["-i", &interval, "-W", "2", "-q", address]).stdout(Stdio::piped()).stderr(Stdio::null());
        Pings(ping.spawn().expect("ping is installed"))
    }

    /// Ends them; how many were not answered.
    pub(crate) fn end(self) -> u32 {
        cell_tests::signal(self.0.id(), cell_tests::Signal::INT);
        let said = self.0.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&said.stdout);
        lost(&said).unwrap_or_else(|| panic!("ping said {said:?}"))
    }
}

/// `12 packets transmitted, 11 received` and `12 packets transmitted, 11 packets received`.
fn lost(said: &str) -> Option<u32> {
    let line = said.lines().find(|line| line.contains("transmitted"))?;
    let mut numbers = line.split(',').filter_map(|part| part.trim().split(' ').next()?.parse::<u32>().ok());
    Some(numbers.next()?.saturating_sub(numbers.next()?))
}
