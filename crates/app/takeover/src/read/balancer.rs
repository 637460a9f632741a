//! Reads Octavia's load balancers, each with all its objects and the secrets that they refer to.

use std::collections::BTreeSet;
use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use key_manager::Reference;
use serde_json::{Value, json};

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::json::{get_list, get_text};
use crate::neutron::{IS_OF_AMPHORA, IS_VIP};
use crate::options::Options;
use crate::source::{Call, Source, SourceError, parallel_map};

/// Octavia's type in the catalog.
pub(crate) const SERVICE: &str = "load-balancer";
/// Of a load balancer: its listeners, its pools, the quota of its project, and the content of each reference.
pub(crate) const LISTENERS: &str = "mainstay:listeners";
pub(crate) const POOLS: &str = "mainstay:pools";
pub(crate) const QUOTA: &str = "mainstay:quota";
pub(crate) const SECRETS: &str = "mainstay:secrets";
/// Of a load balancer: whether Octavia has created its VIP port.
pub(crate) const OWNS_PORT: &str = "mainstay:owns_port";
/// Of a listener, its L7 policies; of a policy, its rules; of a pool, its members.
pub(crate) const CHILDREN: &str = "mainstay:children";
/// Of a pool: its health monitor.
pub(crate) const MONITOR: &str = "mainstay:monitor";

/// The members of listeners and pools that have one reference, or a list of them.
const REFERENCES: [&str; 7] = [
    "default_tls_container_ref",
    "sni_container_refs",
    "client_ca_tls_container_ref",
    "client_crl_container_ref",
    "tls_container_ref",
    "ca_tls_container_ref",
    "crl_container_ref",
];
/// Barbican's own default is 20,000 bytes.
const SECRET_BYTES_MAX: u64 = 512 * 1024;

/// A call below `lbaas`.
pub(crate) fn locate(collection: &str) -> Call {
    Call::other(SERVICE, "v2.0/lbaas").segment(collection)
}

/// The load balancers of all projects that are not left behind, and their amphorae.
#[derive(Default)]
pub(super) struct Octavia {
    balancers: Vec<Value>,
    amphorae: Vec<Value>,
}

impl Octavia {
    /// If they cannot be listed, there are none. The plan then names that service, or each load balancer that it finds.
    pub(super) fn read(source: &Source, options: &Options) -> Result<Octavia, SourceError> {
        if !source.list_other_services().contains(&SERVICE) || options.leave.contains(SERVICE) {
            return Ok(Octavia::default());
        }
        let mut balancers = source.list(locate("loadbalancers"), "loadbalancers").unwrap_or_default();
        balancers.retain(|balancer| !options.leave.contains(get_text(balancer, "id")));
        if balancers.iter().all(|balancer| balancer["provider"] == "ovn") {
            return Ok(Octavia { balancers, amphorae: Vec::new() });
        }
        let amphorae = match source.list(Call::other(SERVICE, "v2.0/octavia/amphorae"), "amphorae") {
            // Another vendor's driver has none.
            Err(error) if error.status() == Some(404) => Vec::new(),
            listed => listed?,
        };
        Ok(Octavia { balancers, amphorae })
    }

    /// Marks the VIP ports, and extracts the ports by which amphorae reach tenants' networks. Those belong to Octavia's own
    /// project, and are returned as ports of their load balancer's.
    pub(super) fn claim_ports(&self, documents: &mut Vec<Document>) -> Vec<Document> {
        let vip_ports: BTreeSet<&str> = self.balancers.iter().map(|it| get_text(it, "vip_port_id")).collect();
        let mut extracted = Vec::new();
        documents.retain_mut(|port| {
            if port.kind != ItemKind::Port {
                return true;
            }
            if vip_ports.contains(port.id.as_str()) {
                port.body[IS_VIP] = true.into();
                return true;
            }
            let Some(project) = self.find_project_of_amphora(port) else { return true };
            port.body[IS_OF_AMPHORA] = true.into();
            extracted.push(Document { project: Some(project.to_owned()), ..port.clone() });
            false
        });
        extracted
    }

    fn find_project_of_amphora(&self, port: &Document) -> Option<&str> {
        let device = port.body["device_id"].as_str().filter(|device| !device.is_empty())?;
        let amphora = self.amphorae.iter().find(|amphora| amphora["compute_id"] == device)?;
        // Without its management port, Octavia would replace the amphora.
        let is_management =
            get_list(&port.body, "fixed_ips").iter().any(|it| it["ip_address"] == amphora["lb_network_ip"]);
        let balancer = self.balancers.iter().find(|balancer| balancer["id"] == amphora["loadbalancer_id"]);
        balancer.filter(|_| !is_management)?["project_id"].as_str()
    }

    /// Adds the load balancers of `projects` to an inventory that has their ports.
    pub(super) fn read_projects(
        &self,
        source: &Source,
        projects: Projects<'_>,
        inventory: &mut Inventory,
    ) -> Result<(), SourceError> {
        let selected: Vec<&Value> =
            self.balancers.iter().filter(|it| projects.contains(get_text(it, "project_id"))).collect();
        for mut document in parallel_map(&selected, |body| read_balancer(source, body))? {
            let port = inventory.get(ItemKind::Port, get_text(&document.body, "vip_port_id"));
            let names = ["octavia-lb-", "ovn-lb-vip-"].map(|prefix| format!("{prefix}{}", document.id));
            document.body[OWNS_PORT] = port.is_some_and(|port| names.iter().any(|name| name == port.name())).into();
            inventory.insert(document);
        }
        Ok(())
    }
}

fn read_balancer(source: &Source, listed: &Value) -> Result<Document, SourceError> {
    let project = get_text(listed, "project_id");
    let mut listeners = read_referenced(source, listed, "listeners")?;
    for listener in listeners.iter_mut().filter(|listener| !get_list(listener, "l7policies").is_empty()) {
        let mut policies =
            source.list(locate("l7policies").query("listener_id", get_text(listener, "id")), "l7policies")?;
        policies.sort_by_key(|policy| policy["position"].as_u64());
        for policy in &mut policies {
            policy[CHILDREN] =
                source.list(locate("l7policies").segment(get_text(policy, "id")).segment("rules"), "rules")?.into();
        }
        listener[CHILDREN] = policies.into();
    }
    let mut pools = read_referenced(source, listed, "pools")?;
    for pool in &mut pools {
        pool[CHILDREN] =
            source.list(locate("pools").segment(get_text(pool, "id")).segment("members"), "members")?.into();
        if let Some(id) = pool["healthmonitor_id"].as_str() {
            pool[MONITOR] =
                source.find(locate("healthmonitors").segment(id))?.unwrap_or_default()["healthmonitor"].take();
        }
    }
    let mut body = listed.clone();
    for reference in listeners.iter().chain(&pools).flat_map(list_references).collect::<BTreeSet<_>>() {
        body[SECRETS][reference] = match read_reference(source, reference) {
            Err(
                error @ (SourceError::Refused { .. } | SourceError::NoEndpoint { .. } | SourceError::Malformed { .. }),
            ) => {
                json!({ "error": error.to_string() })
            }
            content => content?,
        };
    }
    body[QUOTA] = source.find(locate("quotas").segment(project))?.unwrap_or_default()["quota"].take();
    body[LISTENERS] = listeners.into();
    body[POOLS] = pools.into();
    Ok(Document {
        kind: ItemKind::LoadBalancer,
        id: get_text(listed, "id").to_owned(),
        project: Some(project.to_owned()),
        body,
    })
}

/// The objects that `balancer` lists under the name of their collection. A project that is not frozen may have deleted some.
fn read_referenced(source: &Source, balancer: &Value, collection: &str) -> Result<Vec<Value>, SourceError> {
    let mut objects = Vec::new();
    for reference in get_list(balancer, collection) {
        let found = source.find(locate(collection).segment(get_text(reference, "id")))?;
        objects.extend(found.map(|mut response| response[collection.trim_end_matches('s')].take()));
    }
    Ok(objects)
}

fn list_references(object: &Value) -> impl Iterator<Item = &str> {
    let values = REFERENCES.iter().flat_map(|name| get_list(object, name).iter().chain([&object[*name]]));
    values.filter_map(Value::as_str).filter(|text| !text.is_empty())
}

/// The payloads in Base64, by their names in the container. Only the id of a reference counts, so the token goes to no other host.
fn read_reference(source: &Source, text: &str) -> Result<Value, SourceError> {
    let parse = |text: &str| text.parse::<Reference>().map_err(|error| SourceError::malformed("a reference", error));
    let id = match parse(text)? {
        Reference::Secret(id) => {
            return Ok(json!({ "payloads": { "certificate": read_payload(source, &id.to_string())? } }));
        }
        Reference::Container(id) => id.to_string(),
    };
    let container = source.get(Call::other("key-manager", "v1/containers").segment(&id))?;
    let mut content = json!({ "payloads": {} });
    for entry in get_list(&container, "secret_refs") {
        if let Reference::Secret(id) = parse(get_text(entry, "secret_ref"))? {
            content["payloads"][get_text(entry, "name")] = read_payload(source, &id.to_string())?.into();
        }
    }
    Ok(content)
}

fn read_payload(source: &Source, id: &str) -> Result<String, SourceError> {
    let call = Call::other("key-manager", "v1/secrets").segment(id).segment("payload");
    let download = source.download(call.clone().header("accept", "application/octet-stream"))?;
    let mut payload = Vec::new();
    match download.take(SECRET_BYTES_MAX).read_to_end(&mut payload) {
        Ok(_) => Ok(STANDARD.encode(payload)),
        Err(error) => Err(SourceError::Unavailable { request: call.to_string(), cause: error.to_string() }),
    }
}
