//! Translates domains, projects, users and groups.

use auth::DomainId;
use identity::privilege::is_bootstrap_name;
use identity::record::options::{self, UserOptions};
use identity::record::{Domain, Extra, FederatedId, Group, Project, Source, User};

use super::translation::{HASH, Translation};
use crate::members::{Members, Refusal};

/// The added member of the user of an OpenStack service.
pub(crate) const IS_SERVICE_USER: &str = "mainstay:is_service_user";
/// The added member of a domain whose users or groups cannot be listed: the error.
pub(crate) const UNLISTED: &str = "mainstay:unlisted";

const SWITCHES: [&str; 6] = [
    options::IGNORE_FIRST_USE,
    options::IGNORE_EXPIRY,
    options::IGNORE_LOCKOUT,
    options::LOCK_PASSWORD,
    options::IGNORE_INACTIVITY,
    options::RULES_ENABLED,
];

/// Whether Keystone has derived the id from one in a directory or at an identity provider.
pub(crate) fn is_derived_id(id: &str) -> bool {
    id.len() == 64 && id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

pub(super) fn translate_domain(cx: &mut Translation<'_, '_>) -> Result<Domain, Refusal> {
    if let Some(error) = cx.members.get(UNLISTED).as_str() {
        cx.leave(format_args!("its users and groups without a role are not imported: {error}"));
    }
    Ok(Domain {
        id: cx.members.parse("id")?,
        name: cx.read_text("name")?,
        description: cx.read_text("description")?,
        enabled: cx.read_enabled()?,
        deleting: false,
        tags: cx.members.decode("tags")?,
        immutable: cx.read_immutable()?,
        extra: Extra::new(cx.read_extra()),
    })
}

pub(super) fn translate_project(cx: &mut Translation<'_, '_>) -> Result<Project, Refusal> {
    let domain: DomainId = cx.members.parse("domain_id")?;
    let has_parent = cx.members.text("parent_id")? != domain.as_str();
    // The cell's neighbour services need that project.
    let is_service = domain.as_str() == "default" && cx.document.name() == "service";
    Ok(Project {
        id: cx.members.parse("id")?,
        name: choose_name(cx, &domain, is_service)?,
        domain,
        description: cx.read_text("description")?,
        enabled: cx.read_enabled()?,
        deleting: false,
        parent: cx.members.parse_optional("parent_id")?.filter(|_| has_parent),
        tags: cx.members.decode("tags")?,
        immutable: cx.read_immutable()?,
        extra: Extra::new(cx.read_extra()),
    })
}

fn choose_name(cx: &mut Translation<'_, '_>, domain: &DomainId, is_reserved: bool) -> Result<String, Refusal> {
    let mut name = cx.read_text("name")?;
    if is_reserved || is_bootstrap_name(domain, &name) {
        name.push_str("-openstack");
        cx.note("its name gets the suffix -openstack, because the cell uses that name itself");
    }
    Ok(name)
}

pub(super) fn translate_user(cx: &mut Translation<'_, '_>) -> Result<User, Refusal> {
    let members = cx.members;
    let domain: DomainId = members.parse("domain_id")?;
    let is_service = members.flag(IS_SERVICE_USER)? == Some(true);
    let name = choose_name(cx, &domain, is_service)?;
    let expires = members.time("password_expires_at")?;
    members.ignore(&["password"]);
    let mut user = User {
        description: cx.read_text("description")?,
        email: cx.read_text("email")?,
        enabled: cx.read_enabled()? && !is_service,
        default_project: members.parse_optional("default_project_id")?,
        options: read_options(cx)?,
        federated: read_federated_ids(members)?,
        extra: Extra::new(cx.read_extra()),
        ..User::minimal(members.parse("id")?, domain, name)
    };
    let has_hash = members.get(HASH).is_string();
    if is_service {
        cx.note("it is the user of a service of the source, and is imported disabled and without its password");
    } else if !has_hash && !user.federated.is_empty() {
        user.source = Source::Provider;
    } else if !has_hash && is_derived_id(user.id.as_str()) {
        user.source = Source::Directory;
        cx.note("it logs in through LDAP. Connect its domain to the directory, then repeat `prepare`");
    } else {
        user.password_hash = cx.read_hash("set a password with `openstack user set`");
        user.password_expires = expires.filter(|_| user.password_hash.is_some());
        if !std::mem::take(&mut user.federated).is_empty() {
            cx.leave(
                "it has a password, so its federated ids are not imported. Map its login with \"type\": \"local\"",
            );
        }
    }
    Ok(user)
}

fn read_options(cx: &mut Translation<'_, '_>) -> Result<UserOptions, Refusal> {
    let members = Members::new(cx.members.get("options"));
    let mut options = UserOptions { rules: members.decode(options::RULES)?, ..UserOptions::default() };
    for name in SWITCHES {
        options.switches.extend(members.flag(name)?.map(|value| (name.to_owned(), value)));
    }
    let is_known = |method: &str| ["password", "totp", "token", "application_credential"].contains(&method);
    if let Some(method) = options.rules().iter().flatten().find(|method| !is_known(method)) {
        cx.leave(format_args!("its multi-factor rules name the method {method}, which logins here do not require"));
    }
    cx.findings.leave_unread(cx.document, &members);
    Ok(options)
}

fn read_federated_ids(user: &Members<'_>) -> Result<Vec<FederatedId>, Refusal> {
    let mut ids = Vec::new();
    for provider in user.list("federated")?.iter().map(Members::new) {
        for protocol in provider.list("protocols")?.iter().map(Members::new) {
            ids.push(FederatedId {
                provider: provider.text("idp_id")?.to_owned(),
                protocol: protocol.text("protocol_id")?.to_owned(),
                unique_id: protocol.text("unique_id")?.to_owned(),
            });
        }
    }
    ids.sort();
    Ok(ids)
}

pub(super) fn translate_group(cx: &Translation<'_, '_>) -> Result<Group, Refusal> {
    Ok(Group {
        id: cx.members.parse("id")?,
        domain: cx.members.parse("domain_id")?,
        name: cx.read_text("name")?,
        description: cx.read_text("description")?,
        deleting: false,
        source: if is_derived_id(&cx.document.id) { Source::Directory } else { Source::Local },
        extra: Extra::new(cx.read_extra()),
    })
}
