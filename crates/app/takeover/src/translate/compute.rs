//! Translates Nova's flavors, key pairs, quotas, server groups and servers.

mod disks;
mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use importer::compute::{Item, SharedItem, SharedRecord};
use keypairs::{KeyPair, KeyType};
use placement::quota::{self, Limits};
use servers::hardware::property::{Answer, Source};
use servers::hardware::table::find_answer;
use servers::{Flavor, ServerGroup, hardware, needs};
use world::Wall;

use crate::document::{Document, ItemKind};
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::options::Options;

pub(crate) use disks::locate_root;

pub(super) fn translate(
    document: &Document,
    options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    if document.kind == ItemKind::Aggregate {
        findings.leave(
            document,
            "its hosts are the source's. Create an aggregate with its zone and metadata, if servers rely on them",
        );
        return Ok(Vec::new());
    }
    let members = Members::new(&document.body);
    members.ignore(&["id", "links"]);
    let source = members.text("mainstay:source")?;
    let share =
        |record| vec![importer::Item::from(Item::Shared(Box::new(SharedItem { source: source.to_owned(), record })))];
    let items = if document.kind == ItemKind::Flavor {
        share(SharedRecord::Flavor(translate_flavor(document, &members, findings)?))
    } else if document.kind == ItemKind::KeyPair {
        share(SharedRecord::KeyPair(translate_key_pair(&members)?))
    } else if document.kind == ItemKind::ComputeQuota {
        share(SharedRecord::Quota(translate_quota(document, &members)?))
    } else if document.kind == ItemKind::ServerGroup {
        vec![Item::Group(translate_group(document, &members, findings)?).into()]
    } else {
        server::translate(document, &members, options, findings)?
    };
    findings.leave_unread(document, &members);
    Ok(items)
}

fn translate_flavor(document: &Document, members: &Members<'_>, findings: &mut Findings) -> Result<Flavor, Refusal> {
    let access: Vec<String> = members.decode("mainstay:access")?;
    let flavor = Flavor {
        id: document.id.clone(),
        name: members.parse("name")?,
        ephemeral_gib: members.number("OS-FLV-EXT-DATA:ephemeral")?.unwrap_or(0),
        rxtx_milli: (members.get("rxtx_factor").as_f64().unwrap_or(1.0) * 1000.0).round() as u32,
        public: members.flag("os-flavor-access:is_public")?.unwrap_or(true),
        disabled: members.flag("OS-FLV-DISABLED:disabled")?.unwrap_or(false),
        description: members.decode("description")?,
        access: access.iter().map(|project| project.parse().map_err(Refusal::new)).collect::<Result<_, _>>()?,
        ..translate_sizes(members)?
    };
    if let Err(cause) = hardware::of(&BTreeMap::new(), &flavor.extra_specs) {
        // An image may supply the missing setting, so only its servers can be refused.
        findings.translate(document, format_args!("it is imported, but its servers may be refused. {cause}"));
    }
    for (key, value) in &flavor.extra_specs {
        match find_answer(Source::Flavor, key, value) {
            Some(Answer::Translated(to)) => {
                findings.translate(document, format_args!("its extra spec {key}={value} acts as {to}"))
            }
            Some(Answer::Ignored) => {
                findings.translate(document, format_args!("its extra spec {key} has no effect here"))
            }
            Some(Answer::Applied | Answer::Refused) | None => {}
        }
        if key.starts_with("aggregate_instance_extra_specs:")
            || key.contains(":CUSTOM_")
            || key == servers::pci::ALIAS_KEY
        {
            findings.leave(
                document,
                format_args!("the hosts for its extra spec {key} are not imported: set up nodes that meet it"),
            );
        }
    }
    if servers::accept::flavors::list_defaults().any(|default| default.id == flavor.id || default.name == flavor.name) {
        findings.translate(document, "it replaces the cell's default flavor with its id or name");
    }
    Ok(flavor)
}

/// The members that a flavor shares with its copy in a server.
fn translate_sizes(members: &Members<'_>) -> Result<Flavor, Refusal> {
    if members.get("extra_specs").is_null() {
        return Err(Refusal::new("Nova's policy hides its extra specs. Allow the account to read them"));
    }
    let extra_specs: BTreeMap<String, String> = members.decode("extra_specs")?;
    if let Some(cause) = extra_specs.iter().find_map(|(key, value)| needs::validation_error(key, value)) {
        return Err(Refusal(cause));
    }
    let empty = || Refusal::new("its flavor has no vCPUs or no memory");
    let vcpus = members.number::<u32>("vcpus")?.filter(|count| *count > 0).ok_or_else(empty)?;
    let ram_mib = members.number::<u32>("ram")?.filter(|mib| *mib > 0).ok_or_else(empty)?;
    let disk_gib = members.number::<u32>("disk")?.unwrap_or(0);
    let swap_mib = members.number("swap")?.unwrap_or(0);
    Ok(Flavor { swap_mib, extra_specs, ..Flavor::plain("", "", vcpus, ram_mib.into(), disk_gib.into()) })
}

fn translate_key_pair(members: &Members<'_>) -> Result<KeyPair, Refusal> {
    // The type and the fingerprint follow from the key.
    members.ignore(&["type", "fingerprint", "updated_at"]);
    let key = members.text("public_key")?;
    let created = members.time("created_at")?.unwrap_or(Wall::from_micros(0));
    KeyPair::import(&members.parse("user_id")?, members.text("name")?, KeyType::of(key), key, created)
        .ok_or_else(|| Refusal::new("its public key is not valid. Its user can import another one after the cutover"))
}

fn translate_quota(document: &Document, members: &Members<'_>) -> Result<Limits, Refusal> {
    let mut limits = BTreeMap::new();
    for (resource, _) in quota::DEFAULTS {
        limits.extend(members.number::<i64>(resource)?.map(|limit| ((*resource).to_owned(), limit)));
    }
    Ok(Limits { project: document.id.clone(), limits })
}

fn translate_group(
    document: &Document,
    members: &Members<'_>,
    findings: &mut Findings,
) -> Result<ServerGroup, Refusal> {
    // Each server names its group.
    members.ignore(&["members"]);
    let rules = Members::new(members.get("rules"));
    let max_per_host = rules.number("max_server_per_host")?;
    findings.leave_unread(document, &rules);
    Ok(ServerGroup {
        id: members.parse("id")?,
        project: members.parse("project_id")?,
        user: members.parse("user_id")?,
        name: members.text("name")?.to_owned(),
        policy: members.parse("policy")?,
        max_per_host,
        home: String::new(),
    })
}
