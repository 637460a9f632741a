//! The commands of the client's plugin for load balancers. Their traffic is tested elsewhere.

use serde_json::json;

use super::openstack::Openstack;
use super::output::{no_row, row, text};
use super::walk::Walk;

pub(super) fn walk(walk: &mut Walk<'_>) -> anyhow::Result<()> {
    let os = &mut walk.os;
    os.done("network create shop")?;
    os.done("subnet create shop --network shop --subnet-range 10.20.0.0/24")?;
    os.lists("loadbalancer provider list", &json!({ "name": "amphora" }))?;
    let create = "loadbalancer create --name web --vip-subnet-id shop --vip-address 10.20.0.9 --tag red --wait";
    let created = os.shows(create, &json!({ "vip_address": "10.20.0.9", "provisioning_status": "ACTIVE" }))?;
    let port = text(&created, "/vip_port_id")?;
    os.refused(&format!("port delete {port}"), "409")?;
    os.lists("loadbalancer list --tags red", &json!({ "name": "web" }))?;
    listener_and_pool(os)?;
    policies(os)?;
    let tree = os.execute("loadbalancer status show web")?.json()?;
    row(&tree["loadbalancer"]["listeners"], &json!({ "name": "http", "provisioning_status": "ACTIVE" }))?;
    os.shows("loadbalancer stats show web", &json!({ "total_connections": 0 }))?;
    os.done("loadbalancer failover --wait web")?;
    os.done("loadbalancer set --disable --wait web")?;
    os.shows("loadbalancer show web", &json!({ "provisioning_status": "ACTIVE", "operating_status": "OFFLINE" }))?;
    os.shows("loadbalancer quota set --loadbalancer 1 admin", &json!({ "load_balancer": 1 }))?;
    os.refused("loadbalancer create --vip-subnet-id shop", "403")?;
    os.done("loadbalancer quota reset admin")?;
    os.refused("loadbalancer delete web", "400")?;
    os.done("loadbalancer delete --cascade --wait web")?;
    no_row(&os.json("loadbalancer pool list")?, &json!({ "name": "web" }))?;
    os.done("network delete shop")
}

fn listener_and_pool(os: &mut Openstack) -> anyhow::Result<()> {
    let create = "loadbalancer listener create --wait --protocol-port";
    let http = json!({ "protocol": "HTTP", "protocol_port": 80, "allowed_cidrs": ["192.0.2.0/24"] });
    os.shows(&format!("{create} 80 --name http --protocol HTTP --allowed-cidr 192.0.2.0/24 web"), &http)?;
    os.refused(&format!("{create} 80 --protocol TCP web"), "409")?;
    os.refused(&format!("{create} 443 --protocol TERMINATED_HTTPS web"), "certificate container")?;
    os.done("loadbalancer listener unset --allowed-cidrs --wait http")?;
    os.shows("loadbalancer listener show http", &json!({ "allowed_cidrs": null }))?;
    let create = "loadbalancer pool create --name web --listener http --protocol HTTP --lb-algorithm ROUND_ROBIN";
    os.shows(&format!("{create} --wait"), &json!({ "provisioning_status": "ACTIVE" }))?;
    os.done("loadbalancer pool set --session-persistence type=HTTP_COOKIE --wait web")?;
    let create = "loadbalancer member create --address 10.20.0.11 --protocol-port 8080 --wait";
    os.shows(&format!("{create} --name one web"), &json!({ "weight": 1, "operating_status": "NO_MONITOR" }))?;
    os.refused(&format!("{create} web"), "409")?;
    os.done("loadbalancer member set --weight 5 --wait web one")?;
    os.lists("loadbalancer member list web", &json!({ "name": "one", "weight": 5 }))?;
    let create = "loadbalancer healthmonitor create --name check --type HTTP --delay 5 --timeout 3 --max-retries 1";
    os.shows(&format!("{create} --wait web"), &json!({ "url_path": "/", "expected_codes": "200" }))?;
    os.done("loadbalancer healthmonitor delete --wait check")
}

fn policies(os: &mut Openstack) -> anyhow::Result<()> {
    let create = "loadbalancer l7policy create --name old --action REDIRECT_TO_URL --redirect-url https://shop.example";
    os.shows(&format!("{create} --wait http"), &json!({ "position": 1, "redirect_http_code": 302 }))?;
    os.done("loadbalancer l7rule create --type PATH --compare-type STARTS_WITH --value /old --wait old")?;
    os.lists("loadbalancer l7rule list old", &json!({ "type": "PATH", "value": "/old" }))?;
    os.done("loadbalancer l7policy set --action REJECT --wait old")?;
    let listed = os.json("loadbalancer l7policy list --listener http")?;
    row(&listed, &json!({ "name": "old", "action": "REJECT" })).map(drop)
}
