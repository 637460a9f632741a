//! Names the DNS records and BGP routes that Neutron publishes for a project. They end with its cutover or its commit, and
//! the cell publishes neither. Also names the VIPs that Octavia may announce again after the cutover.

use std::collections::BTreeSet;

use super::report::Note;
use crate::document::{Document, Inventory, ItemKind};
use crate::findings::Verdict;
use crate::json::{get_list, get_text};
use crate::neutron::{IS_NEEDED, IS_OF_AMPHORA, is_physical, stays};
use crate::source::{Call, Source, SourceError};

/// The values of `--leave` that accept the loss.
pub(crate) const DNS_RECORDS: &str = "dns-records";
pub(crate) const BGP: &str = "bgp";
pub(crate) const AMPHORAE: &str = "amphorae";

/// `wanted` has the documents that are to be imported.
pub(super) fn list(source: &Source, wanted: &Inventory, leave: &BTreeSet<String>) -> Result<Vec<Note>, SourceError> {
    let describe = |consent: &str, kind: &'static str, document: &Document, name: String, text: &str| {
        let is_accepted = leave.contains(consent);
        let advice = if is_accepted { String::new() } else { format!(", and pass --leave {consent}") };
        Note {
            verdict: if is_accepted { Verdict::Left } else { Verdict::Refused },
            is_imported: false,
            kind,
            id: document.id.clone(),
            name,
            project: document.project.clone(),
            text: format!("{text}{advice}"),
        }
    };
    let moving = || wanted.iter().filter(|document| document.project.is_some() && !stays(document));
    let mut notes = Vec::new();
    // Without Designate, the names only reach Neutron's own resolvers.
    if source.list_other_services().contains(&"dns") {
        let text =
            "Neutron deletes it from Designate at the cutover or the commit. Create it there yourself afterwards";
        for document in moving() {
            notes.extend(
                find_dns_name(wanted, document).map(|name| describe(DNS_RECORDS, "DNS record", document, name, text)),
            );
        }
    }
    if source.has_extension(BGP)? {
        let text = "the speaker stops announcing the addresses behind this router. Route them to its gateway yourself";
        for speaker in source.list(Call::network("bgp-speakers"), "bgp_speakers")? {
            let is_announced = |it: &&Document| {
                it.kind == ItemKind::Router
                    && get_list(&speaker, "networks").contains(&it.body["external_gateway_info"]["network_id"])
            };
            let name = |router: &Document| format!("{} for {}", get_text(&speaker, "name"), router.name());
            notes.extend(
                moving()
                    .filter(is_announced)
                    .map(|router| describe(BGP, "BGP announcement", router, name(router), text)),
            );
        }
    }
    // Octavia's API can prevent no failover, and a new amphora gets an enabled port.
    let text = "if Octavia replaces the amphora before the commit, both clouds answer for its addresses. Stop \
                octavia-health-manager until then";
    for port in moving().filter(|document| is_exposed_amphora_port(wanted, document)) {
        notes.push(describe(AMPHORAE, "amphora port", port, port.name().to_owned(), text));
    }
    Ok(notes)
}

/// Whether `document` connects an amphora to a network that the cell's servers reach too.
fn is_exposed_amphora_port(all: &Inventory, document: &Document) -> bool {
    let is_exposed = |network: &Document| is_physical(&network.body) || network.body[IS_NEEDED] == true;
    document.body[IS_OF_AMPHORA] == true
        && all.get(ItemKind::Network, get_text(&document.body, "network_id")).is_none_or(is_exposed)
}

/// The name that Neutron publishes for a floating IP, or for the addresses of a port.
fn find_dns_name(all: &Inventory, document: &Document) -> Option<String> {
    let join = |name: &str, domain: &str| (!name.is_empty() && !domain.is_empty()).then(|| format!("{name}.{domain}"));
    let find_network = |port: &Document| all.get(ItemKind::Network, get_text(&port.body, "network_id"));
    let name_port = |port: &Document| {
        let name = get_text(&port.body, "dns_name");
        join(name, get_text(&port.body, "dns_domain"))
            .or_else(|| join(name, get_text(&find_network(port)?.body, "dns_domain")))
    };
    let body = &document.body;
    if document.kind == ItemKind::FloatingIp {
        let own = join(get_text(body, "dns_name"), get_text(body, "dns_domain"));
        return own.or_else(|| name_port(all.get(ItemKind::Port, get_text(body, "port_id"))?));
    }
    let network = find_network(document).filter(|_| document.kind == ItemKind::Port)?;
    let mut subnets =
        get_list(body, "fixed_ips").iter().filter_map(|it| all.get(ItemKind::Subnet, get_text(it, "subnet_id")));
    let is_published = (is_physical(&network.body) && network.body["router:external"] != true)
        || subnets.any(|subnet| subnet.body["dns_publish_fixed_ip"] == true);
    name_port(document).filter(|_| is_published)
}
