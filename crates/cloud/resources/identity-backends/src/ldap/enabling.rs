//! Keystone's `user_enabled_emulation`: only the members of one group are enabled.

use std::collections::BTreeSet;

use identity::directory::EnablingGroup;

use super::dn;
use super::error::ServerError;
use super::person::{AccountState, Person};
use super::protocol::{Search, match_value};
use super::session::Session;

/// The value by which the group lists `person`.
fn select_member<'a>(group: &EnablingGroup, person: &'a Person) -> &'a str {
    if group.members_are_ids { &person.local_id } else { &person.dn }
}

fn disable(group: &EnablingGroup, person: &mut Person) {
    person.state = AccountState::Disabled(format!("{} in {}", group.member_attributes.join(", "), group.dn));
    person.user.enabled = Some(false);
}

/// Disables `person` unless the group lists it.
pub(super) async fn check_one(session: &mut Session<'_>, person: &mut Person) -> Result<(), ServerError> {
    let Some(group) = &session.settings.enabled.group else { return Ok(()) };
    let member = select_member(group, person);
    let filters: String = group.member_attributes.iter().map(|attribute| match_value(attribute, member)).collect();
    let search = Search::of_entry(&group.dn, &["objectClass"]).restrict(&format!("(|{filters})"));
    if session.list_if_present(search).await?.is_empty() {
        disable(group, person);
    }
    Ok(())
}

/// Disables those of `people` that the group does not list. Returns a problem if it shows no members: a lost permission must not
/// end everybody's credentials, so all then remain as they are, and no login succeeds.
pub(super) async fn check_all<'p>(
    session: &mut Session<'_>,
    people: impl Iterator<Item = &'p mut Person>,
) -> Result<Option<String>, ServerError> {
    let Some(group) = &session.settings.enabled.group else { return Ok(None) };
    let attributes: Vec<&str> = group.member_attributes.iter().map(String::as_str).collect();
    let entry = session.list_if_present(Search::of_entry(&group.dn, &attributes)).await?.pop().unwrap_or_default();
    let normalize = |member: &str| if group.members_are_ids { dn::fold(member) } else { dn::normalize(member) };
    let members: BTreeSet<String> =
        attributes.iter().flat_map(|attribute| entry.texts(attribute)).map(normalize).collect();
    for person in people {
        if members.is_empty() {
            person.user.enabled = person.user.enabled.filter(|is_enabled| !is_enabled);
        } else if !members.contains(&normalize(select_member(group, person))) {
            disable(group, person);
        }
    }
    Ok(members.is_empty().then(|| {
        format!("{:?} shows no members, so nobody can log in. Check user_enabled_emulation_dn, and the bind account's permissions", group.dn)
    }))
}
