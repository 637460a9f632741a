//! Names the resources of the services that are not imported. A cutover disables their project in the source, so that
//! its users lose access to them.

use std::collections::BTreeSet;
use std::convert::Infallible;

use serde_json::{Value, json};

use super::report::Note;
use crate::findings::Verdict;
use crate::source::{Call, Source, SourceError, parallel_map};

const OBJECT_STORE: &str = "object-store";
/// Placement has no resources of tenants. The others are second entries for services of [`COLLECTIONS`].
const SKIPPED_TYPES: [&str; 3] = ["cloudformation", "placement", "share"];

/// A list in which an administrator sees the resources of all projects.
struct Collection {
    service_types: &'static [&'static str],
    kind: &'static str,
    /// `PROJECT` stands for the project of the token.
    path: &'static str,
    key: &'static str,
    /// Extends the call to all projects.
    widen: fn(Call) -> Call,
}

const COLLECTIONS: &[Collection] = &[
    Collection {
        service_types: &["load-balancer"],
        kind: "load balancer",
        path: "v2.0/lbaas/loadbalancers",
        key: "loadbalancers",
        widen: |call| call,
    },
    Collection {
        service_types: &["orchestration"],
        kind: "Heat stack",
        path: "v1/PROJECT/stacks",
        key: "stacks",
        widen: |call| call,
    },
    Collection {
        service_types: &["dns"],
        kind: "DNS zone",
        path: "v2/zones",
        key: "zones",
        widen: |call| call.header("x-auth-all-projects", "true"),
    },
    Collection {
        service_types: &["sharev2", "shared-file-system"],
        kind: "share",
        path: "v2/PROJECT/shares/detail",
        key: "shares",
        widen: |call| call.query("all_tenants", 1).by_offset(),
    },
    Collection {
        service_types: &["container-infra", "container-infrastructure-management"],
        kind: "Magnum cluster",
        path: "v1/clusters/detail",
        key: "clusters",
        widen: |call| call,
    },
    Collection {
        service_types: &["database"],
        kind: "Trove instance",
        path: "v1.0/PROJECT/mgmt/instances",
        key: "instances",
        widen: |call| call.query("deleted", false),
    },
];

/// An extension of Neutron whose resources are not imported. Its alias serves as the type of a service.
struct Extension {
    alias: &'static str,
    kind: &'static str,
    path: &'static str,
}

const EXTENSIONS: &[Extension] = &[
    Extension { alias: "bgpvpn", kind: "BGP VPN", path: "bgpvpn/bgpvpns" },
    Extension { alias: "fwaas_v2", kind: "firewall group", path: "fwaas/firewall_groups" },
    Extension { alias: "l3-ndp-proxy", kind: "NDP proxy", path: "ndp_proxies" },
    Extension { alias: "local_ip", kind: "local IP", path: "local_ips" },
    Extension { alias: "logging", kind: "network log", path: "log/logs" },
    Extension { alias: "metering", kind: "metering label", path: "metering/metering-labels" },
    Extension { alias: "sfc", kind: "port chain", path: "sfc/port_chains" },
    Extension { alias: "taas", kind: "tap service", path: "taas/tap_services" },
    Extension { alias: "vpnaas", kind: "VPN service", path: "vpn/vpnservices" },
];

#[derive(Default)]
pub(super) struct Survey {
    /// The types of the services that the source has.
    pub(super) services: Vec<String>,
    pub(super) notes: Vec<Note>,
    /// About the services whose resources cannot be listed.
    pub(super) warnings: Vec<String>,
    /// About the services that do not answer.
    pub(super) failures: Vec<String>,
}

/// The resources of one service.
struct Listing {
    kind: &'static str,
    entries: Vec<Value>,
}

pub(super) fn survey(
    source: &Source,
    projects: &BTreeSet<&str>,
    leave: &BTreeSet<String>,
) -> Result<Survey, SourceError> {
    let is_left = |name: &str| leave.contains(name);
    let mut services = source.list_other_services();
    services.retain(|service| !SKIPPED_TYPES.contains(service));
    // Newer catalogs have both names of Manila.
    if services.contains(&"sharev2") {
        services.retain(|service| *service != "shared-file-system");
    }
    for extension in EXTENSIONS {
        services.extend(source.has_extension(extension.alias)?.then_some(extension.alias));
    }
    let Ok(listings) = parallel_map(&services, |service| Ok::<_, Infallible>(list(source, service, projects)));
    let mut survey = Survey::default();
    for (service, listing) in services.into_iter().zip(listings) {
        survey.services.push(service.to_owned());
        let unknown = format!("The service {service} is not imported, and its resources cannot be listed");
        let fix = "Ask the projects' users, who lose access to it at their cutover.";
        match listing {
            Ok(Some(Listing { kind, entries })) => {
                let notes = entries.iter().map(|entry| describe(service, kind, entry, &is_left));
                survey
                    .notes
                    .extend(notes.filter(|note| note.project.as_deref().is_none_or(|id| projects.contains(id))));
            }
            Ok(None) => survey.warnings.push(format!("{unknown}. {fix}")),
            Err(error) if error.status().is_some() || is_left(service) => {
                survey.warnings.push(format!("{unknown}: {error}. {fix}"));
            }
            Err(error) => survey.failures.push(format!("{unknown}: {error}. To ignore it, pass --leave {service}")),
        }
    }
    Ok(survey)
}

/// `None` for an unknown service, and for Barbican, which shows secrets only to their own project.
fn list(source: &Source, service: &str, projects: &BTreeSet<&str>) -> Result<Option<Listing>, SourceError> {
    if service == OBJECT_STORE {
        return Ok(Some(Listing { kind: "object store account", entries: list_accounts(source, projects)? }));
    }
    if let Some(Extension { kind, path, .. }) = EXTENSIONS.iter().find(|extension| extension.alias == service) {
        let key = path.rsplit('/').next().unwrap_or_default().replace('-', "_");
        let mut entries = source.list(Call::network(*path), &key)?;
        // Neutron creates a default firewall group for each project, which has no effect without ports.
        entries.retain(|entry| entry["name"] != "default" || entry["ports"] != json!([]));
        return Ok(Some(Listing { kind, entries }));
    }
    let Some(collection) = COLLECTIONS.iter().find(|collection| collection.service_types.contains(&service)) else {
        return Ok(None);
    };
    let call = Call::other(service, &collection.path.replace("PROJECT", source.project_id()));
    Ok(Some(Listing { kind: collection.kind, entries: source.list((collection.widen)(call), collection.key)? }))
}

/// The accounts that have containers. Swift shows them only to the role ResellerAdmin.
fn list_accounts(source: &Source, projects: &BTreeSet<&str>) -> Result<Vec<Value>, SourceError> {
    let accounts = parallel_map(&Vec::from_iter(projects), |project| {
        let account = format!("AUTH_{project}");
        let containers = source.get(Call::other(OBJECT_STORE, "v1").segment(&account).query("limit", 1))?;
        Ok::<_, SourceError>(containers.get(0).map(|_| json!({ "id": account, "project_id": project })))
    })?;
    Ok(accounts.into_iter().flatten().collect())
}

fn describe(service: &str, kind: &'static str, entry: &Value, is_left: &dyn Fn(&str) -> bool) -> Note {
    let read = |names: &[&str]| names.iter().find_map(|name| entry[*name].as_str()).map(str::to_owned);
    let id = read(&["uuid", "id"]).unwrap_or_default();
    let verdict = if is_left(service) || is_left(&id) { Verdict::Left } else { Verdict::Refused };
    let mut text = format!("the service {service} is not imported, and the project loses access to it");
    if verdict == Verdict::Refused {
        text += &format!(". Delete the resource, or pass --leave with its id or with {service}");
    }
    Note {
        verdict,
        is_imported: false,
        kind,
        id,
        name: read(&["name", "stack_name"]).unwrap_or_default(),
        project: read(&["project_id", "project", "tenant_id"]),
        text,
    }
}
