//! Translates identity providers and mappings.

use std::collections::BTreeMap;

use identity::record::{Mapping, Protocol};
use importer::identity::{Item, NewProvider};

use super::translation::Translation;
use crate::members::{Members, Refusal};

/// The added member with a provider's protocols.
pub(crate) const PROTOCOLS: &str = "mainstay:protocols";

pub(super) fn translate_mapping(cx: &Translation<'_, '_>) -> Result<Item, Refusal> {
    let version = cx.members.parse_optional("schema_version")?.unwrap_or_default();
    Ok(Item::Mapping(Mapping::new(&cx.document.id, cx.members.get("rules"), version)))
}

pub(super) fn translate_provider(cx: &mut Translation<'_, '_>) -> Result<Item, Refusal> {
    cx.leave("its client is configured in Keystone's web server. Review the roles in its mappings, then set up OpenID Connect here");
    let mut protocols = BTreeMap::new();
    for members in cx.members.list(PROTOCOLS)?.iter().map(Members::new) {
        let protocol = Protocol {
            mapping: members.text("mapping_id")?.to_owned(),
            remote_id_attribute: members.decode("remote_id_attribute")?,
        };
        protocols.insert(members.text("id")?.to_owned(), protocol);
    }
    Ok(Item::Provider(NewProvider {
        id: cx.document.id.clone(),
        domain: cx.members.parse("domain_id")?,
        enabled: cx.read_enabled()?,
        description: cx.read_text("description")?,
        remote_ids: cx.members.decode("remote_ids")?,
        authorization_ttl: cx.members.number("authorization_ttl")?,
        protocols,
    }))
}
