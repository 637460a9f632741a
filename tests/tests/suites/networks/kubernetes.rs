//! Kubernetes' OpenStack programs, unmodified, on a cell with real guests. The suite `kubernetes` provides them.
//!
//! The guests have no kubelet: their Node objects are written here, and each listens on the node port itself.

mod api_server;
mod csi;

use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::rig::tenant::Tenant;
use cell_tests::rig::{Host, Rig};
use cell_tests::{Client, Process, until};
use serde_json::{Value, json};

use api_server::ApiServer;

const NODE_PORT: u16 = 30080;
const RANGE: &str = "10.78.1.0/24";
const WITHIN: Duration = Duration::from_secs(180);
/// Longer than a balancer's attempts to connect to a dead member, since the controller adds no monitor by default.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const SERVICES: &str = "/api/v1/namespaces/default/services";
const BALANCERS: &str = "/load-balancer/v2/lbaas/loadbalancers";

#[test]
fn service_and_volume_work_with_default_settings() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut rig, outside) = super::build_cell(dir.path(), 3);
    let hosts = rig.hosts();
    let (control, nodes) = hosts.split_first().expect("a control host");

    let (tenant, admin) = (Tenant::start(&rig, control, dir.path()), rig.admin(control));
    let (network, subnet) = tenant.network("cluster", RANGE);
    let public = tenant.connect_external(&outside, &[&subnet]);
    open_node_port(&admin);
    // Each guest is named after its host.
    let names: Vec<String> = nodes.iter().map(Host::name).collect();
    let guests: Vec<_> = names.iter().map(|name| tenant.server(name, name, &network, &public)).collect();
    for guest in &guests {
        tenant.ssh_output(guest, &format!("(nc -ll -p {NODE_PORT} -e hostname > /dev/null 2>&1 &)"));
    }

    let cloud_config = write_cloud_config(&rig, control, dir.path());
    let kubernetes = ApiServer::start(dir.path());
    let controller = start_controller(&kubernetes, &cloud_config, dir.path());
    let servers: Vec<String> = names.iter().map(|name| register_node(&kubernetes, &controller, name)).collect();
    csi::volume_is_created_attached_grown_and_snapshotted(&admin, &cloud_config, &servers[0], dir.path());

    let address = create_service(&kubernetes, &controller);
    answers_from(address, &names);

    let balancer = admin.get(BALANCERS).is(200).text("/loadbalancers/0/vip_port_id");
    let host = admin.get(&format!("/network/v2.0/ports/{balancer}")).is(200).text("/port/binding:host_id");
    let dies = names.iter().position(|name| *name == host).expect("the balancer is on a node");
    let (stopped, survivor) = ((dies + 1) % 3, (dies + 2) % 3);
    admin.server_action(&servers[stopped], &json!({ "pause": null })).is(202);
    admin.reaches(&servers[stopped], "PAUSED");
    answers_from(address, &[names[dies].clone(), names[survivor].clone()]);
    println!("the service answers without a member");

    outside.cable(&host, false);
    rig.power_off(&nodes[dies]);
    answers_from(address, &names[survivor..=survivor]);
    println!("the service answers without the balancer's host");

    kubernetes.request("DELETE", &format!("{SERVICES}/web"), None).unwrap();
    until("the controller deletes the balancer", WITHIN, || {
        let left = admin.get(BALANCERS).is(200).body["loadbalancers"].clone();
        if left == json!([]) { Ok(()) } else { Err(format!("{left}\n{}", controller.log_end())) }
    });
}

fn open_node_port(admin: &Client) {
    let groups = format!("/network/v2.0/security-groups?name=default&project_id={}", admin.project);
    let rule = json!({ "security_group_rule": {
        "security_group_id": admin.get(&groups).is(200).text("/security_groups/0/id"), "direction": "ingress",
        "protocol": "tcp", "port_range_min": NODE_PORT, "port_range_max": NODE_PORT, "remote_ip_prefix": RANGE,
    }});
    admin.post("/network/v2.0/security-group-rules", &rule).is(201);
}

/// Addresses and credentials. The search order prevents requests to this machine's metadata address.
fn write_cloud_config(rig: &Rig, control: &Host, dir: &Path) -> PathBuf {
    let (home, file) = (rig.home(control), dir.join("cloud.conf"));
    let password = std::fs::read_to_string(home.join("admin-password")).expect("the admin's password");
    let text = format!(
        "[Global]\nauth-url={}/identity/v3\nusername=admin\npassword=\"{}\"\ntenant-name=admin\ndomain-name=Default\n\
         region=RegionOne\nca-file={}\n[Metadata]\nsearch-order=configDrive\n",
        rig.url(control),
        password.trim(),
        home.join("pki/authority.crt").display()
    );
    std::fs::write(&file, text).expect("the test's own file");
    file
}

/// Starts a program from `PATH`, without this machine's proxy.
fn start(program: &str, arguments: &[String], dir: &Path) -> Process {
    let command = [&["no_proxy=*".to_owned(), "NO_PROXY=*".to_owned(), program.to_owned()], arguments].concat();
    Process::start_other(Path::new("env"), &command, &dir.join(format!("{program}.log")))
}

fn start_controller(kubernetes: &ApiServer, cloud_config: &Path, dir: &Path) -> Process {
    let arguments = [
        "--cloud-provider=openstack".to_owned(),
        "--secure-port=0".to_owned(),
        format!("--cloud-config={}", cloud_config.display()),
        format!("--kubeconfig={}", kubernetes.kubeconfig().display()),
    ];
    start("openstack-cloud-controller-manager", &arguments, dir)
}

/// Registers a node as a kubelet does, and returns the server id that the controller finds for it.
fn register_node(kubernetes: &ApiServer, controller: &Process, name: &str) -> String {
    let taint =
        json!({ "key": "node.cloudprovider.kubernetes.io/uninitialized", "value": "true", "effect": "NoSchedule" });
    let node = json!({
        "metadata": { "name": name }, "spec": { "taints": [taint] },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    kubernetes.request("POST", "/api/v1/nodes", Some(&node)).expect("the node is accepted");
    until("the controller initializes the node", WITHIN, || {
        let node = kubernetes.request("GET", &format!("/api/v1/nodes/{name}"), None)?;
        let server = node["spec"]["providerID"].as_str().and_then(|id| id.rsplit('/').next());
        let has_addresses = node["status"]["addresses"].is_array();
        server.filter(|_| has_addresses).map(str::to_owned).ok_or_else(|| format!("{node}\n{}", controller.log_end()))
    })
}

/// Creates a service of type `LoadBalancer`, and returns its external address.
fn create_service(kubernetes: &ApiServer, controller: &Process) -> SocketAddr {
    let spec = json!({ "type": "LoadBalancer", "ports": [{ "port": 80, "nodePort": NODE_PORT }] });
    kubernetes
        .request("POST", SERVICES, Some(&json!({ "metadata": { "name": "web" }, "spec": spec })))
        .expect("the service is accepted");
    until("the service has an address", WITHIN, || {
        let service = kubernetes.request("GET", &format!("{SERVICES}/web"), None)?;
        let address = service.pointer("/status/loadBalancer/ingress/0/ip").and_then(Value::as_str);
        let address = address.and_then(|address| format!("{address}:80").parse().ok());
        address.ok_or_else(|| format!("{service}\n{}", controller.log_end()))
    })
}

/// Waits until six consecutive connections are answered, by exactly these guests.
fn answers_from(address: SocketAddr, guests: &[String]) {
    let answer = || {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        let mut name = String::new();
        stream.read_to_string(&mut name).map(|_| name.trim().to_owned())
    };
    until(&format!("{address} is answered by {guests:?}"), WITHIN, || {
        let names: Vec<String> = (0..6).map(|_| answer()).collect::<Result<_, _>>().map_err(|it| it.to_string())?;
        let is_expected = names.iter().all(|it| guests.contains(it)) && guests.iter().all(|it| names.contains(it));
        if is_expected { Ok(()) } else { Err(format!("{names:?}")) }
    });
}
