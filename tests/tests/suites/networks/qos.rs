//! The TCP rates of a real guest under the QoS policy of its floating IP, a load balancer's VIP, and its router's gateway.
//! Each scenario restores the state that it found.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use cell_tests::rig::external::ExternalNetwork;
use cell_tests::rig::tenant::{Server, Tenant};
use cell_tests::rig::{Daemon, Host, Rig};
use cell_tests::until;
use serde_json::{Value, json};

use super::migration::accept_through_snat;

const WITHIN: Duration = Duration::from_secs(120);
const PORT: u16 = 7010;
/// An emulated guest is much faster. The limits differ, so that swapped directions are noticed.
const LIMITS_KBPS: [(&str, u32); 2] = [("ingress", 8000), ("egress", 4000)];
/// Percentages of the limit. A busy machine only lowers a rate, so each is measured until it is in its range.
const LIMITED: RangeInclusive<u128> = 75..=102;
const UNLIMITED: RangeInclusive<u128> = 200..=u128::MAX;
/// Receives or sends the requested number of bytes, and confirms that.
const SERVICE: &str = "while read direction bytes; do echo ready; if [ $direction = ingress ]; \
    then dd bs=$bytes count=1 iflag=fullblock of=/dev/null; else dd bs=$bytes count=1 if=/dev/zero; fi 2> /dev/null; \
    echo done; done";

/// A policy, and a server that transfers data on request.
pub(crate) struct Meter<'a> {
    tenant: &'a Tenant,
    outside: &'a ExternalNetwork,
    server: &'a Server,
    public: &'a str,
    policy: String,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(
        tenant: &'a Tenant,
        outside: &'a ExternalNetwork,
        server: &'a Server,
        public: &'a str,
    ) -> Meter<'a> {
        let policy =
            tenant.admin.post("/network/v2.0/qos/policies", &json!({ "policy": {} })).is(201).text("/policy/id");
        for (direction, kbps) in LIMITS_KBPS {
            let rule = json!({ "bandwidth_limit_rule": { "max_kbps": kbps, "direction": direction } });
            tenant.admin.post(&format!("/network/v2.0/qos/policies/{policy}/bandwidth_limit_rules"), &rule).is(201);
        }
        tenant.allow("tcp", Some(PORT));
        let listen = format!("nc -ll -p {PORT} -e sh /tmp/meter < /dev/null > /dev/null 2>&1");
        tenant.ssh_output(server, &format!("echo '{SERVICE}' > /tmp/meter; ({listen} & echo $! > /tmp/meter.pid)"));
        Meter { tenant, outside, server, public, policy }
    }

    pub(crate) fn stop(self) {
        self.tenant.ssh_output(self.server, "kill $(cat /tmp/meter.pid)");
        self.tenant.admin.delete(&format!("/network/v2.0/qos/policies/{}", self.policy)).is(204);
    }

    fn put(&self, path: &str, body: Value) {
        self.tenant.admin.ask("PUT", path, Some(&body)).expect("an answer").is(200);
    }

    /// One connection lasts through all changes.
    pub(crate) fn floating_ip_is_limited(&self, rig: &mut Rig, control: &Host, nodes: &[Host]) {
        let found = self.tenant.admin.get(&format!("/network/v2.0/floatingips?port_id={}", self.server.port)).is(200);
        let path = format!("/network/v2.0/floatingips/{}", found.text("/floatingips/0/id"));
        let stream = connect(&self.server.floating);
        self.put(&path, json!({ "floatingip": { "qos_policy_id": self.policy } }));
        await_rates("a floating IP", &stream, LIMITED);
        nodes.iter().for_each(|node| rig.kill(node, Daemon::Agent));
        await_rates("a floating IP without agents", &stream, LIMITED);
        nodes.iter().for_each(|node| rig.start(node, Daemon::Agent));
        rig.all_nodes_up(control);
        await_rates("a floating IP after their restart", &stream, LIMITED);
        self.put(&path, json!({ "floatingip": { "qos_policy_id": null } }));
        await_rates("a floating IP without a policy", &stream, UNLIMITED);

        let network = format!("/network/v2.0/networks/{}", self.public);
        self.put(&network, json!({ "network": { "qos_policy_id": self.policy } }));
        assert_eq!(self.tenant.admin.get(&path).is(200).text("/floatingip/qos_network_policy_id"), self.policy);
        await_rates("a floating IP with its network's policy", &stream, LIMITED);
        self.put(&network, json!({ "network": { "qos_policy_id": null } }));
    }

    /// The VIP is on another subnet than the server, or its port would carry each byte in both directions.
    pub(crate) fn vip_is_limited(&self, vip_subnet: &str, member_subnet: &str) {
        let admin = &self.tenant.admin;
        let member = json!({ "address": self.server.address, "protocol_port": PORT, "subnet_id": member_subnet });
        let pool = json!({ "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": [member] });
        let new = json!({ "loadbalancer": {
            "vip_subnet_id": vip_subnet, "vip_qos_policy_id": self.policy,
            "listeners": [{ "protocol": "TCP", "protocol_port": PORT, "default_pool": pool }],
        } });
        let created = admin.post("/load-balancer/v2/lbaas/loadbalancers", &new).is(201);
        let path = format!("/load-balancer/v2/lbaas/loadbalancers/{}", created.text("/loadbalancer/id"));
        let (id, address) = self.tenant.floating_ip(self.public, &created.text("/loadbalancer/vip_port_id"));
        let stream = connect(&address);
        await_rates("a VIP", &stream, LIMITED);
        self.put(&path, json!({ "loadbalancer": { "vip_qos_policy_id": null } }));
        await_rates("a VIP without a policy", &stream, UNLIMITED);
        admin.delete(&format!("/network/v2.0/floatingips/{id}")).is(204);
        admin.delete(&format!("{path}?cascade=true")).is(204);
    }

    /// The server opens a connection through SNAT, and migrates to these hosts. At most one is the gateway node.
    pub(crate) fn gateway_is_limited(&self, hosts: [&Host; 2]) {
        let peer = self.outside.address(1);
        let call = format!("for try in $(seq 120); do nc {peer} {PORT} -e sh /tmp/meter && break; sleep 1; done");
        let stream = accept_through_snat(self.tenant, self.server, &call, &peer, PORT);
        let router = self.tenant.admin.get("/network/v2.0/routers?name=r").is(200).text("/routers/0/id");
        let assign = |policy: Option<&str>| {
            let gateway = json!({ "network_id": self.public, "qos_policy_id": policy });
            self.put(
                &format!("/network/v2.0/routers/{router}"),
                json!({ "router": { "external_gateway_info": gateway } }),
            );
        };
        assign(Some(&self.policy));
        for host in hosts {
            self.tenant.migrate(self.server, &host.name());
            await_rates(&format!("a gateway from {}", host.name()), &stream, LIMITED);
        }
        assign(None);
        await_rates("a gateway without a policy", &stream, UNLIMITED);
        self.tenant.set_floating_ip(self.server, true);
    }
}

fn connect(address: &str) -> TcpStream {
    let attempt = || -> io::Result<TcpStream> {
        let stream = TcpStream::connect((address, PORT))?;
        time_transfer(&stream, "egress", 1)?;
        Ok(stream)
    };
    until("the server accepts a connection", WITHIN, || attempt().map_err(|error| error.to_string()))
}

fn time_transfer(mut stream: &TcpStream, direction: &str, bytes: u32) -> io::Result<Duration> {
    stream.set_read_timeout(Some(WITHIN))?;
    stream.set_write_timeout(Some(WITHIN))?;
    let mut data = vec![0; bytes as usize];
    let mut reader = BufReader::new(stream);
    // Before the request, so that a stall of this thread cannot raise the rate.
    #[expect(clippy::disallowed_methods, reason = "the rate of a real guest is the subject")]
    let begun = Instant::now();
    stream.write_all(format!("{direction} {bytes}\n").as_bytes())?;
    reader.read_line(&mut String::new())?;
    if direction == "ingress" {
        stream.write_all(&data)?
    } else {
        reader.read_exact(&mut data)?
    }
    reader.read_exact(&mut [0; "done\n".len()])?;
    Ok(begun.elapsed())
}

/// Transfers four seconds' worth of each limit, until the rate is in the `expected` range.
fn await_rates(subject: &str, stream: &TcpStream, expected: RangeInclusive<u128>) {
    for (direction, kbps) in LIMITS_KBPS {
        let label = format!("the {direction} of {subject}");
        let percent = until(&format!("{label} is {expected:?} % of the limit"), WITHIN, || {
            let took = time_transfer(stream, direction, kbps * 500).expect("the connection has survived");
            let percent = 400_000 / took.as_millis().max(1);
            if expected.contains(&percent) { Ok(percent) } else { Err(format!("{percent} %")) }
        });
        println!("{label}: {percent} % of {kbps} kbit/s");
    }
}
