//! The tenant's resources: a server with a volume on each host, and a load balancer in front of all three.

use std::sync::Arc;
use std::time::Duration;

use harness::rig::tenant::{Server, Tenant};
use harness::{Client, Login, ceph, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, HOSTS, REPLICATED};

/// The files to which probes append: on the root disk, and on the volume.
pub(super) const FILES: [&str; 2] = ["/var/tmp/probes", "/data/probes"];
/// More than the underlay carries without fragments.
pub(super) const MTU: u16 = 1500;
const HTTP_PORT: u16 = 8080;
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(120);

/// A server, which is named after the location of its volume. With replicated storage, all disks are in that pool.
pub(super) struct Guest {
    pub(super) name: &'static str,
    /// Its first host.
    pub(super) host: &'static str,
    pub(super) server: Server,
    pub(super) volume: String,
}

pub(super) struct Workload {
    pub(super) local: Guest,
    /// The host of `local` exports its volume.
    pub(super) remote: Guest,
    pub(super) ceph: Guest,
    pub(super) network: String,
    pub(super) router: String,
    pub(super) balancer: String,
    pub(super) balancer_address: String,
    pub(super) login: Arc<Login>,
}

impl Workload {
    pub(super) fn create(cluster: &Cluster) -> Workload {
        let admin = cluster.site.log_in_as_admin(HOSTS[0], cluster.dir.path());
        let tenant = Tenant::with_client(admin.clone(), cluster.dir.path());
        tenant.allow("tcp", Some(HTTP_PORT));
        tenant.allow("udp", Some(crate::integrity::embedded::PORT));
        let (network, subnet) = tenant.network("shop", "192.168.50.0/24");
        let larger = json!({ "network": { "mtu": MTU } });
        admin.ask("PUT", &format!("/network/v2.0/networks/{network}"), Some(&larger)).expect("an answer").is(200);
        let public = admin.get("/network/v2.0/networks?name=lan").is(200).text("/networks/0/id");
        tenant.connect_router(&public, &[&subnet]);
        let router = admin.get("/network/v2.0/routers?name=r").is(200).text("/routers/0/id");
        await_value(&admin, "/image/v2/images?name=tiny", "/images/0/status", "active");
        let create_guest = |name, host, backend| Guest {
            name,
            host,
            server: tenant.server(name, host, &network, &public),
            volume: create_volume(&admin, name, backend),
        };
        let (on_host, in_pool) = if cluster.is_replicated() { (REPLICATED, REPLICATED) } else { ("local", ceph::POOL) };
        let local = create_guest("local", HOSTS[0], on_host);
        let remote = create_guest("remote", HOSTS[1], on_host);
        let ceph = create_guest("ceph", HOSTS[2], in_pool);

        if !cluster.is_replicated() {
            // A volume is allocated on the host of its first server. A guest that still boots would not release it.
            tenant.ssh_output(&local.server, "true");
            let attachment = attach(&admin, &local.server, &remote.volume);
            admin.delete(&attachment).is(202);
            await_volume(&admin, &remote.volume, "available");
        }
        let guests = [&local, &remote, &ceph];
        for guest in guests {
            tenant.ssh_output(&guest.server, "true");
            attach(&admin, &guest.server, &guest.volume);
            install_services(&tenant, &guest.server);
        }

        let members = guests.map(|guest| json!({ "address": guest.server.address, "protocol_port": HTTP_PORT }));
        let monitor = json!({ "type": "TCP", "delay": 3, "timeout": 3, "max_retries": 1, "max_retries_down": 2 });
        let pool =
            json!({ "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "members": members, "healthmonitor": monitor });
        let listener = json!({ "protocol": "HTTP", "protocol_port": 80, "default_pool": pool });
        let body = json!({ "loadbalancer": { "name": "shop", "vip_subnet_id": subnet, "listeners": [listener] } });
        let created = admin.post("/load-balancer/v2/lbaas/loadbalancers", &body).is(201);
        let balancer = created.text("/loadbalancer/id");
        let (_, balancer_address) = tenant.floating_ip(&public, &created.text("/loadbalancer/vip_port_id"));
        Workload { local, remote, ceph, network, router, balancer, balancer_address, login: Arc::new(tenant.login) }
    }

    pub(super) fn guests(&self) -> [&Guest; 3] {
        [&self.local, &self.remote, &self.ceph]
    }
}

fn create_volume(admin: &Client, name: &str, backend: &str) -> String {
    let volume_type = json!({ "volume_type": { "name": name, "extra_specs": { "volume_backend_name": backend } } });
    post_when_ready(admin, "/volume/v3/types", &volume_type);
    let body = json!({ "volume": { "name": name, "size": 1, "volume_type": name } });
    let id = admin.post("/volume/v3/volumes", &body).is(202).text("/volume/id");
    await_volume(admin, &id, "available");
    id
}

/// Returns the path of the attachment.
fn attach(admin: &Client, server: &Server, volume: &str) -> String {
    let path = format!("/compute/v2.1/servers/{}/os-volume_attachments", server.id);
    post_when_ready(admin, &path, &json!({ "volumeAttachment": { "volumeId": volume } }));
    await_volume(admin, volume, "in-use");
    format!("{path}/{volume}")
}

/// Repeats a request that is refused until a pool is known, or an earlier operation has ended.
pub(super) fn post_when_ready(admin: &Client, path: &str, body: &Value) {
    until(&format!("POST {path}"), SETTLES_WITHIN, || {
        let answer = admin.post(path, body);
        if answer.status < 300 { Ok(()) } else { Err(answer.body.to_string()) }
    });
}

fn await_volume(admin: &Client, id: &str, status: &str) {
    await_value(admin, &format!("/volume/v3/volumes/{id}"), "/volume/status", status);
}

fn await_value(admin: &Client, path: &str, pointer: &str, wanted: &str) {
    until(&format!("{path} is {wanted}"), SETTLES_WITHIN, || {
        let body = admin.get(path).body;
        if body.pointer(pointer).is_some_and(|value| value == wanted) { Ok(()) } else { Err(body.to_string()) }
    });
}

/// Makes the guest mount its volume and serve its name over HTTP, now and after each boot.
fn install_services(tenant: &Tenant, server: &Server) {
    tenant.ssh_output(server, "test -b /dev/vdb");
    let files = FILES.join(" ");
    let script = [
        "mkdir -p /data /www",
        "mkfs -t ext4 -q -E nodiscard /dev/vdb 16M",
        "mount /dev/vdb /data",
        &format!("touch {files}; chown tiny {files}"),
        "hostname > /www/index.html",
        "echo ::sysinit:/bin/busybox mount -t ext4 /dev/vdb /data >> /etc/inittab",
        &format!("echo ::respawn:/bin/busybox httpd -f -p {HTTP_PORT} -h /www >> /etc/inittab"),
        "echo ::sysinit:/bin/busybox sysctl -w net.ipv4.ip_no_pmtu_disc=1 >> /etc/inittab",
        "sysctl -w net.ipv4.ip_no_pmtu_disc=1",
        "sync",
        "kill -HUP 1",
    ];
    tenant.ssh_once(server, &format!("sudo sh -ec '{}'", script.join("; "))).expect("the guest can be set up");
}
