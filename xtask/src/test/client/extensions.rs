//! The commands of the network API's extensions: QoS, port forwarding and trunks.

use serde_json::json;

use super::openstack::Openstack;
use super::output::{no_row, text};
use super::walk::Walk;

pub(super) fn walk(walk: &mut Walk<'_>) -> anyhow::Result<()> {
    let os = &mut walk.os;
    os.done("network create office")?;
    os.done("subnet create office --network office --subnet-range 10.21.0.0/24")?;
    os.done("port create desk --network office --fixed-ip subnet=office,ip-address=10.21.0.5")?;
    qos(os)?;
    port_forwarding(os)?;
    trunk(os)?;
    os.done("port delete desk")?;
    os.done("network delete office")
}

fn qos(os: &mut Openstack) -> anyhow::Result<()> {
    os.lists("network qos rule type list", &json!({ "Type": "bandwidth_limit" }))?;
    let policy = os.shows("network qos policy create --share bronze", &json!({ "shared": true, "rules": [] }))?;
    let create = "network qos rule create bronze --type";
    let limit = os.shows(&format!("{create} bandwidth-limit --max-kbps 100 --egress"), &json!({ "max_kbps": 100 }))?;
    os.shows(&format!("{create} dscp-marking --dscp-mark 26"), &json!({ "dscp_mark": 26 }))?;
    os.refused(&format!("{create} dscp-marking --dscp-mark 8"), "409")?;
    let limit = text(&limit, "/id")?;
    os.done(&format!("network qos rule set --max-kbps 200 bronze {limit}"))?;
    os.lists("network qos rule list bronze", &json!({ "ID": limit, "Max Kbps": 200 }))?;
    os.done("port set --qos-policy bronze desk")?;
    os.shows("port show desk", &json!({ "qos_policy_id": policy["id"] }))?;
    os.refused(&format!("{create} minimum-bandwidth --min-kbps 50 --egress"), "cannot guarantee bandwidth")?;
    os.refused("network qos policy delete bronze", "409")?;
    os.done("port unset --qos-policy desk")?;
    os.done(&format!("network qos rule delete bronze {limit}"))?;
    os.done("network qos policy delete bronze")
}

fn port_forwarding(os: &mut Openstack) -> anyhow::Result<()> {
    os.done("network create uplink --external")?;
    os.done("subnet create uplink --network uplink --no-dhcp --subnet-range 198.51.100.0/24")?;
    os.done("router create office --external-gateway uplink")?;
    os.done("router add subnet office office")?;
    os.done("floating ip create --floating-ip-address 198.51.100.77 uplink")?;
    let create = "floating ip port forwarding create 198.51.100.77 --protocol tcp --port desk --internal-ip-address \
                  10.21.0.5 --external-protocol-port";
    let ssh = json!({ "external_port": 2201, "internal_port": 22 });
    let id = text(&os.shows(&format!("{create} 2201 --internal-protocol-port 22"), &ssh)?, "/id")?;
    let range = json!({ "external_port_range": "8000:8009" });
    os.shows(&format!("{create} 8000:8009 --internal-protocol-port 9000:9009"), &range)?;
    os.refused(&format!("{create} 8005 --internal-protocol-port 80"), "collide")?;
    os.done(&format!("floating ip port forwarding set --external-protocol-port 2202 198.51.100.77 {id}"))?;
    os.lists("floating ip port forwarding list 198.51.100.77", &json!({ "ID": id, "External Port": 2202 }))?;
    os.done(&format!("floating ip port forwarding delete 198.51.100.77 {id}"))?;
    let listed = os.json("floating ip port forwarding list 198.51.100.77")?;
    no_row(&listed, &json!({ "ID": id }))?;
    let id = text(&listed, "/0/ID")?;
    os.done(&format!("floating ip port forwarding delete 198.51.100.77 {id}"))?;
    os.done("floating ip delete 198.51.100.77")?;
    os.done("router remove subnet office office")?;
    os.done("router delete office")?;
    os.done("network delete uplink")
}

fn trunk(os: &mut Openstack) -> anyhow::Result<()> {
    let port = os.json("port create phone --network office")?;
    let subport = "--subport port=phone,segmentation-type=vlan,segmentation-id";
    os.shows(&format!("network trunk create --parent-port desk {subport}=100 desk"), &json!({ "status": "DOWN" }))?;
    os.refused("port delete phone", "409")?;
    os.done("network trunk unset --subport phone desk")?;
    os.done(&format!("network trunk set {subport}=200 desk"))?;
    os.lists("network subport list --trunk desk", &json!({ "Port": port["id"], "Segmentation ID": 200 }))?;
    os.lists("network trunk list", &json!({ "Name": "desk" }))?;
    os.done("network trunk delete desk")?;
    os.done("port delete phone")
}
