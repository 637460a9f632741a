//! A load balancer in front of guests on three hosts, reached from outside while agents, a member and its host fail.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use cell_tests::rig::external::ExternalNetwork;
use cell_tests::rig::tenant::{Server, Tenant};
use cell_tests::rig::{Daemon, Host, Rig};
use cell_tests::{pause, until};
use serde_json::{Value, json};

pub(super) const API: &str = "/load-balancer/v2/lbaas";
pub(super) const MEMBER_PORT: u16 = 8080;
/// The host names of the servers, with which their web servers respond.
const NAMES: [&str; 3] = ["web-1", "web-2", "db-1"];
pub(super) const WITHIN: Duration = Duration::from_secs(120);
/// Allows for an emulated guest on a busy machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);
/// Two rounds over all members.
const REQUESTS: usize = 2 * NAMES.len();

/// A balancer with an HTTP listener for all servers, and a TCP listener for the first server's SSH.
pub(crate) struct Balancer<'a> {
    tenant: &'a Tenant,
    servers: &'a [Server; 3],
    id: String,
    floating: String,
}

impl<'a> Balancer<'a> {
    /// Creates it on the first subnet. The last server is on the second.
    pub(crate) fn create(
        tenant: &'a Tenant,
        servers: &'a [Server; 3],
        [subnet, other_subnet]: [&str; 2],
        public: &str,
    ) -> Balancer<'a> {
        tenant.allow("tcp", Some(MEMBER_PORT));
        servers.iter().for_each(|server| start_web_server(tenant, server));
        let member = |at: usize, port: u16| {
            let subnet = if at == 2 { other_subnet } else { subnet };
            json!({ "name": NAMES[at], "address": servers[at].address, "protocol_port": port, "subnet_id": subnet })
        };
        let members = [0, 1, 2].map(|at| member(at, MEMBER_PORT));
        let monitor = json!({ "type": "HTTP", "delay": 3, "timeout": 3, "max_retries": 1, "max_retries_down": 2 });
        let listeners = json!([
            { "protocol": "HTTP", "protocol_port": 80, "default_pool": {
                "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "members": members, "healthmonitor": monitor,
            }},
            { "protocol": "TCP", "protocol_port": 22, "default_pool": {
                "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": [member(0, 22)],
            }},
        ]);
        let body = json!({ "loadbalancer": { "name": "shop", "vip_subnet_id": subnet, "listeners": listeners } });
        let created = tenant.admin.post(&format!("{API}/loadbalancers"), &body).is(201);
        let (_, floating) = tenant.floating_ip(public, &created.text("/loadbalancer/vip_port_id"));
        let balancer = Balancer { tenant, servers, id: created.text("/loadbalancer/id"), floating };
        balancer.is_served_by(&NAMES);
        balancer.reports("ONLINE");
        let own = format!("timeout 10 wget -q -O - http://{}/", created.text("/loadbalancer/vip_address"));
        for _ in 0..REQUESTS {
            assert!(
                NAMES.contains(&tenant.ssh_once(&servers[0], &own).expect("a member reaches its balancer").as_str())
            );
        }
        println!("a load balancer is reached from outside, and from its members");
        balancer
    }

    /// An SSH session through the balancer must outlast a restart of all agents.
    pub(crate) fn agents_are_killed(&self, rig: &mut Rig, control: &Host, nodes: &[Host]) {
        let (tenant, member) = (self.tenant, &self.servers[0]);
        let wait = "touch /tmp/begun; for try in $(seq 300); do [ -e /tmp/end ] && break; sleep 1; done; cat /tmp/end";
        std::thread::scope(|scope| {
            let session = scope.spawn(|| tenant.login.run(&self.floating, wait));
            tenant.ssh_output(member, "ls /tmp/begun");
            nodes.iter().for_each(|node| rig.kill(node, Daemon::Agent));
            assert_eq!(self.responders(), Ok(names(&NAMES)), "without agents");
            nodes.iter().for_each(|node| rig.start(node, Daemon::Agent));
            rig.all_nodes_up(control);
            // The agents reconcile their nodes meanwhile.
            for _ in 0..5 {
                assert_eq!(self.responders(), Ok(names(&NAMES)), "after the restart");
                pause(Duration::from_secs(1));
            }
            tenant.ssh_output(member, "echo survived > /tmp/end");
            assert_eq!(session.join().expect("it does not panic").as_deref(), Ok("survived"));
        });
        println!("a connection through the load balancer has survived a restart of the agents");
    }

    /// The monitor must remove a member whose web server was killed, and add it again when that returns.
    pub(crate) fn member_is_killed(&self) {
        self.tenant.ssh_output(&self.servers[1], "kill $(cat /tmp/httpd.pid)");
        self.reports("DEGRADED");
        self.is_served_by(&[NAMES[0], NAMES[2]]);
        start_web_server(self.tenant, &self.servers[1]);
        self.is_served_by(&NAMES);
        self.reports("ONLINE");
        println!("a killed member was removed, and has returned");
    }

    /// The balancer's host fails with one member: another host must serve the address with the remaining members.
    pub(crate) fn host_fails(&self, rig: &mut Rig, outside: &ExternalNetwork, control: &Host, nodes: &[Host; 3]) {
        self.is_served_by(&NAMES);
        let name = outside.answering(&self.floating);
        let dies = nodes.iter().position(|node| node.name() == name).expect("it is one of the three");
        outside.cable(&name, false);
        rig.power_off(&nodes[dies]);
        #[expect(clippy::disallowed_methods, reason = "it is printed, and nothing depends on it")]
        let begun = Instant::now();
        until("another host serves the address", WITHIN, || self.get(Duration::from_secs(1)));
        println!("the load balancer was unreachable for {:.1} s", begun.elapsed().as_secs_f64());
        self.is_served_by(&[NAMES[(dies + 1) % 3], NAMES[(dies + 2) % 3]]);
        assert_ne!(outside.answering(&self.floating), name);
        outside.cable(&name, true);
        rig.power_on(&nodes[dies]);
        rig.all_nodes_up(control);
        self.is_served_by(&NAMES);
        self.reports("ONLINE");
    }

    /// Deletes it with its listeners and pools.
    pub(crate) fn delete(self) {
        let (admin, path) = (&self.tenant.admin, format!("{API}/loadbalancers/{}", self.id));
        admin.delete(&format!("{path}?cascade=true")).is(204);
        until("the load balancer is deleted", WITHIN, || {
            let shown = admin.get(&path);
            if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
        });
        assert!(self.get(Duration::from_secs(1)).is_err(), "the deleted load balancer still responds");
    }

    /// Waits until it is `ACTIVE` with this operating status.
    fn reports(&self, status: &str) {
        until(&format!("the load balancer is {status}"), WITHIN, || {
            let tree: Value = self.tenant.admin.get(&format!("{API}/loadbalancers/{}/status", self.id)).is(200).body;
            let root = &tree["statuses"]["loadbalancer"];
            let matches = root["provisioning_status"] == "ACTIVE" && root["operating_status"] == status;
            if matches { Ok(()) } else { Err(tree.to_string()) }
        });
    }

    /// Waits until consecutive requests all succeed, and reach exactly these members.
    fn is_served_by(&self, members: &[&str]) {
        until(&format!("requests reach {members:?}"), WITHIN, || {
            let found = self.responders()?;
            if found == names(members) { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }

    fn responders(&self) -> Result<BTreeSet<String>, String> {
        (0..REQUESTS).map(|_| self.get(RESPONSE_WITHIN)).collect()
    }

    /// One request from outside. Returns the name of the member that has responded.
    fn get(&self, timeout: Duration) -> Result<String, String> {
        let address = SocketAddr::new(self.floating.parse().expect("an address"), 80);
        let exchange = || {
            let mut stream = TcpStream::connect_timeout(&address, timeout)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            std::io::Result::Ok(response)
        };
        let response = exchange().map_err(|error| error.to_string())?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.trim().to_owned()),
            Some(_) | None => Err(response),
        }
    }
}

fn names(members: &[&str]) -> BTreeSet<String> {
    members.iter().map(|name| (*name).to_owned()).collect()
}

/// Starts a web server that responds with the guest's host name.
pub(super) fn start_web_server(tenant: &Tenant, server: &Server) {
    let start = format!("busybox httpd -f -p {MEMBER_PORT} -h /tmp/www < /dev/null > /dev/null 2>&1");
    let command = format!("mkdir -p /tmp/www; hostname > /tmp/www/index.html; ({start} & echo $! > /tmp/httpd.pid)");
    tenant.ssh_output(server, &command);
}
