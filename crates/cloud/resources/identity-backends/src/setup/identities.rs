//! Keeps new LDAP settings from giving a domain's users and groups other ids, and from widening their access.

use std::collections::BTreeMap;

use auth::DomainId;
use identity::directory::{LdapOptions, NESTING, strip_qualifier};
use identity::index::{GROUPS, Term, USERS};
use identity::record::{Group, Source, User};
use store::Reader;

use super::access::{ChangeLog, query};
use super::error::SetupError;
use super::ldap::LdapSetup;
use crate::ldap::{EntryKind, KnownEntries};

/// Settings that a request would store.
pub(super) struct Proposal<'a> {
    pub(super) domain: &'a DomainId,
    /// The options of the request itself.
    pub(super) given: &'a LdapOptions,
    /// Whether the others were detected, and may be corrected.
    pub(super) is_detected: bool,
    pub(super) options: LdapOptions,
}

fn list_known(reader: &Reader<'_>, domain: &DomainId) -> Result<Vec<KnownEntries>, SetupError> {
    let term = Term::Domain(domain.as_str()).text();
    let describe = |id: &str, name: &str| (id.to_owned(), strip_qualifier(name, id).to_owned());
    let mut users = BTreeMap::new();
    for found in reader.by::<User>(USERS, &term) {
        let (user, _) = found?;
        users.extend((user.source == Source::Directory).then(|| describe(user.id.as_str(), &user.name)));
    }
    let mut groups = BTreeMap::new();
    for found in reader.by::<Group>(GROUPS, &term) {
        let (group, _) = found?;
        groups.extend((group.source == Source::Directory).then(|| describe(group.id.as_str(), &group.name)));
    }
    let all = [(EntryKind::User, users), (EntryKind::Group, groups)].into_iter().filter(|(_, names)| !names.is_empty());
    Ok(all.map(|(kind, names)| KnownEntries { domain: domain.clone(), kind, names }).collect())
}

/// The options to store. It fails if most ids would change, unless the request names their attribute.
pub(super) async fn retain(
    setup: &LdapSetup,
    proposal: Proposal<'_>,
    log: &mut ChangeLog,
) -> Result<LdapOptions, SetupError> {
    let Proposal { domain, given, is_detected, mut options } = proposal;
    let all_known = query(&setup.identity, |reader| list_known(reader, domain)).await?;
    if is_detected && !given.0.contains_key(NESTING) {
        options.set(NESTING, all_known.is_empty().to_string());
        log.warnings.extend((!all_known.is_empty()).then(|| {
            format!("the members of nested groups get no roles, as by default in Keystone. To give them those, set {NESTING}=true")
        }));
    }
    for known in &all_known {
        let kind = known.kind.name();
        let id_option = format!("{kind}_id_attribute");
        let comparison = Box::pin(setup.directories.compare_ids(&options, known)).await?;
        let count = comparison.changed;
        if given.0.contains_key(&id_option) {
            let advice = comparison
                .better_id
                .map(|attribute| format!(". {id_option}={attribute} returns them"))
                .unwrap_or_default();
            log.warnings
                .extend((count > 0).then(|| format!("{count} {kind}s get new ids, and lose their roles{advice}")));
        } else if let Some(attribute) = comparison.better_id.filter(|_| is_detected) {
            log.changes.push(format!("selected {id_option}={attribute}, which gives the domain's {kind}s their ids"));
            options.set(&id_option, attribute);
        } else if count > 0 {
            return Err(SetupError::OtherIds { kind, count });
        }
        let name_option = format!("{kind}_name_attribute");
        if let Some(attribute) = comparison.better_name.filter(|_| is_detected && !given.0.contains_key(&name_option)) {
            log.changes.push(format!("selected {name_option}={attribute}, which gives them their names"));
            options.set(&name_option, attribute);
        }
    }
    Ok(options)
}
