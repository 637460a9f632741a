//! Translates roles, implications, assignments and memberships. The cell enforces the limits that these findings name.

use identity::bootstrap::ROLES;
use identity::import::{LEGACY_MEMBER, SourceRecord};
use identity::privilege::{ADMIN, SERVICE};
use identity::record::{Actor, Extra, Grant, Implication, Membership, Role, Target};
use serde_json::Value;

use super::translation::Translation;
use crate::members::{Members, Refusal};

/// The cell's name for a default role. OpenStack's policies ignore case, and old clouds have `Member`.
fn find_default_role(role: &Value) -> Option<&'static str> {
    let name = role["name"].as_str().filter(|_| role["domain_id"].is_null())?;
    ROLES.iter().map(|(default, _)| *default).find(|default| default.eq_ignore_ascii_case(name))
}

/// Names the treatment of a role that reaches every project.
pub(super) fn note_privileged_role(cx: &mut Translation<'_, '_>, role: &Value) {
    match find_default_role(role) {
        Some(ADMIN) => cx.note("the role admin becomes manager, so that no import makes an administrator of the cell"),
        Some(SERVICE) => cx.leave("the role service reaches every project, and is not assigned"),
        Some(_) | None => {}
    }
}

pub(super) fn translate_role(cx: &mut Translation<'_, '_>) -> Result<SourceRecord, Refusal> {
    let mut name = cx.read_text("name")?;
    match find_default_role(&cx.document.body) {
        Some(default) => {
            default.clone_into(&mut name);
            cx.note("the cell's role of that name replaces it, and has another id");
        }
        None if name == LEGACY_MEMBER => cx.note("it implies the role member"),
        None => cx.note(
            "policy files are not imported: for servers, volumes and networks, its holders also need member or reader",
        ),
    }
    Ok(SourceRecord::Role(Role {
        id: cx.members.parse("id")?,
        name,
        description: cx.read_text("description")?,
        domain: cx.members.parse_optional("domain_id")?,
        deleting: false,
        immutable: cx.read_immutable()?,
        extra: Extra::new(cx.read_extra()),
    }))
}

pub(super) fn translate_implication(cx: &mut Translation<'_, '_>) -> Result<Option<SourceRecord>, Refusal> {
    let prior = cx.members.get("prior_role");
    let implied = cx.members.get("implies");
    match (find_default_role(prior), find_default_role(implied)) {
        (Some(prior), Some(implied)) if implies_by_default(prior, implied) => return Ok(None),
        (Some(_), Some(_)) => return Ok(cx.skip("it would change the cell's default roles")),
        (Some(_), None) if implied["name"] == LEGACY_MEMBER => {
            return Ok(cx.skip("here _member_ implies member instead"));
        }
        (Some(_), None) | (None, _) => note_privileged_role(cx, implied),
    }
    let implication =
        Implication { prior: Members::new(prior).parse("id")?, implied: Members::new(implied).parse("id")? };
    Ok(Some(SourceRecord::Implication(implication)))
}

fn implies_by_default(prior: &str, implied: &str) -> bool {
    let next = ROLES.iter().find(|(name, _)| *name == prior).and_then(|(_, next)| *next);
    prior == implied || next.is_some_and(|next| implies_by_default(next, implied))
}

pub(super) fn translate_assignment(cx: &mut Translation<'_, '_>) -> Result<Option<SourceRecord>, Refusal> {
    let members = cx.members;
    members.ignore(&["name"]);
    let scope = members.get("scope");
    if scope["system"].is_object() {
        return Ok(cx.skip("a role on the system reaches every project, and is not assigned"));
    }
    if cx.skip_dangling() {
        return Ok(None);
    }
    let actor = match Members::new(members.get("user")).parse_optional("id")? {
        Some(user) => Actor::User(user),
        None => Actor::Group(Members::new(members.get("group")).parse("id")?),
    };
    let target = match Members::new(&scope["project"]).parse_optional("id")? {
        Some(project) => Target::Project(project),
        None => Target::Domain(Members::new(&scope["domain"]).parse("id")?),
    };
    let target = if scope["OS-INHERIT:inherited_to"].is_string() { target.inherited() } else { target };
    if scope["domain"]["id"] == "default" {
        cx.note("it also applies to the cell's own projects in the default domain");
    }
    note_privileged_role(cx, members.get("role"));
    Ok(Some(SourceRecord::Grant(Grant { actor, target, role: Members::new(members.get("role")).parse("id")? })))
}

pub(super) fn translate_membership(cx: &Translation<'_, '_>) -> Result<SourceRecord, Refusal> {
    Ok(SourceRecord::Membership(Membership {
        user: cx.members.parse("user_id")?,
        group: cx.members.parse("group_id")?,
    }))
}
