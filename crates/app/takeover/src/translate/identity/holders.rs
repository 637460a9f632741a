//! Translates the users with roles on a project, which the cell compares with its own.

use std::collections::BTreeMap;

use identity::import::holders::{Holder, RoleHolders};
use serde_json::Value;

use crate::members::{Members, Refusal};

pub(super) fn translate(members: &Members<'_>) -> Result<RoleHolders, Refusal> {
    let mut users = BTreeMap::new();
    for (id, user) in members.decode::<BTreeMap<String, Value>>("users")? {
        let user = Members::new(&user);
        // A user with an id that the cell cannot have is refused by itself.
        if let Ok(id) = id.parse() {
            users.insert(id, Holder { name: user.text("name")?.to_owned(), roles: user.decode("roles")? });
        }
    }
    Ok(RoleHolders { project: members.parse("project")?, users })
}
