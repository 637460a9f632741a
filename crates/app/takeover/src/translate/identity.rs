//! Translates Keystone's resources.

mod access;
mod accounts;
mod credentials;
mod federation;
mod holders;
#[cfg(test)]
mod tests;
mod translation;

use identity::import::SourceRecord;
use importer::identity::Item;

pub(crate) use self::accounts::{IS_SERVICE_USER, UNLISTED, is_derived_id};
pub(crate) use self::federation::PROTOCOLS;
use self::translation::Translation;
pub(crate) use self::translation::{HASH, IS_DANGLING, SOURCE, read_provenance};
use crate::document::{Document, Inventory, ItemKind};
use crate::findings::Findings;
use crate::listing;
use crate::members::{Members, Refusal};
use crate::options::Options;

#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds belong to other services")]
pub(super) fn translate(
    document: &Document,
    _options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    let members = Members::new(&document.body);
    members.ignore(&["id", "links"]);
    let provenance = read_provenance(document);
    let to_item = |record| Item::Record(provenance.clone(), record);
    let cx = &mut Translation { document, members: &members, findings };
    let item = match document.kind {
        ItemKind::Domain => Some(to_item(SourceRecord::Domain(accounts::translate_domain(cx)?))),
        ItemKind::Project => Some(to_item(SourceRecord::Project(accounts::translate_project(cx)?))),
        ItemKind::ProjectAccess => {
            // The project's own document has the findings.
            let silent = &mut Translation { document, members: &members, findings: &mut Findings::default() };
            Some(Item::ProjectAccess(provenance.clone(), accounts::translate_project(silent)?))
        }
        ItemKind::User => Some(to_item(SourceRecord::User(Box::new(accounts::translate_user(cx)?)))),
        ItemKind::Group => Some(to_item(SourceRecord::Group(accounts::translate_group(cx)?))),
        ItemKind::Membership => Some(to_item(access::translate_membership(cx)?)),
        ItemKind::Role => Some(to_item(access::translate_role(cx)?)),
        ItemKind::RoleImplication => access::translate_implication(cx)?.map(to_item),
        ItemKind::Assignment => access::translate_assignment(cx)?.map(to_item),
        ItemKind::ApplicationCredential => credentials::translate_application_credential(cx)?.map(to_item),
        ItemKind::Credential => credentials::translate_credential(cx)?.map(to_item),
        ItemKind::Mapping => Some(federation::translate_mapping(cx)?),
        ItemKind::IdentityProvider => Some(federation::translate_provider(cx)?),
        ItemKind::Listing => Some(Item::Listing(listing::decode(&members)?)),
        ItemKind::RoleHolders => Some(Item::RoleHolders(holders::translate(&members)?)),
        ItemKind::Trust => {
            cx.skip("trusts serve the source's services, such as Heat. Create it again if a program here needs it")
        }
        ItemKind::Limit | ItemKind::RegisteredLimit => {
            let resource = members.text("resource_name")?;
            cx.skip(format_args!(
                "the unified limit of {resource} is not imported. Set it with `openstack {} create`",
                document.kind
            ))
        }
        kind => return Err(Refusal::new(format_args!("Keystone has no {kind}"))),
    };
    let Some(item) = item else { return Ok(Vec::new()) };
    findings.leave_unread(document, &members);
    Ok(vec![item.into()])
}

/// Names the projects that Keystone cannot disable alone.
pub(super) fn review(inventory: &Inventory, _options: &Options, findings: &mut Findings) {
    let enabled = inventory.of_kind(ItemKind::Project).filter(|project| project.body["enabled"] == true);
    for child in enabled {
        if let Some(parent) = child.body["parent_id"].as_str().and_then(|id| inventory.get(ItemKind::ProjectAccess, id))
        {
            findings
                .translate(parent, format_args!("its subproject {} must be cut over first, or with it", child.name()));
        }
    }
}
