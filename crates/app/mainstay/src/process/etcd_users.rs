//! etcd's users: which role may change which keys, and how the previous release is fenced.
//!
//! Release 0.1.0 does not make the format level a precondition of its commits, so only etcd can stop a paused process of that
//! release. Its users are named after their roles. This release has users of its own, and falls back to the old ones until
//! `mainstay upgrade finish` has created the new ones and revoked the old ones' write rights.

use anyhow::{Context, bail};
use pki::Role;
use proto::release::Format;
use records::written_only_by;
use store::{Generation, KeyRange, WrittenBy};
use store_etcd::Settings;
use store_etcd::users::{self, Rights};
use store_format::Mark;
use world::World;

use super::etcd_store::{self, root, settings};
use crate::home::{EtcdUser, Home, StoredAt};

/// The roles that use the store.
const ROLES: [Role; 4] = [Role::Control, Role::Api, Role::Coordinator, Role::Scheduler];

/// Whether processes of `role` use the store at all.
pub fn is_used_by(role: Role) -> bool {
    ROLES.contains(&role)
}

/// The rights of the users of one format level.
///
/// Each table says which processes write it; so an API process cannot change journals, members or configuration, and a coordinator
/// cannot change users and their roles.
fn rights(format: Format) -> Vec<Rights> {
    let writes = |role| match role {
        Role::Control => vec![KeyRange::all()],
        Role::Api => all_but(&written_only_by(WrittenBy::Cell)),
        Role::Coordinator => all_but(&written_only_by(WrittenBy::Api)),
        Role::Scheduler | Role::Store | Role::Liveness | Role::Names | Role::Agent | Role::Operator => Vec::new(),
    };
    ROLES.map(|role| Rights { user: EtcdUser { role, format }.to_string(), writes: writes(role) }).into()
}

/// The ranges of all keys that have none of these prefixes. The prefixes must be sorted and must not overlap.
fn all_but(prefixes: &[&str]) -> Vec<KeyRange> {
    let mut rest = Vec::new();
    let mut start = KeyRange::all().start;
    for prefix in prefixes {
        let without = KeyRange::prefix(prefix.as_bytes());
        rest.push(KeyRange { start, end: Some(without.start) });
        match without.end {
            Some(end) => start = end,
            None => return rest,
        }
    }
    rest.push(KeyRange { start, end: None });
    rest
}

/// Creates the users, and makes etcd check their rights. The previous release may write unless the cell has a newer format.
pub async fn establish(world: &World, home: &Home, store: Option<&StoredAt>) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = store.unwrap_or(&home.cell.store) else {
        bail!("the store of this cell is not on etcd: specify etcd with --store etcd:URL,…")
    };
    let as_root = settings(home, members, || root(world, home), Generation::FIRST)?;
    let failed = "the etcd users are not set up yet";
    let store = etcd_store::opened(world, as_root.clone())?;
    let format = Mark::of(&store).await.context(failed)?.map_or(Format::PREVIOUS, |(mark, _)| mark.format);
    let mut previous = rights(Format::PREVIOUS);
    if format > Format::PREVIOUS {
        previous.iter_mut().for_each(|rights| rights.writes.clear());
    }
    users::establish(world, as_root, &[rights(Format::CURRENT), previous].concat()).await.context(failed)
}

/// Whether etcd stops the previous release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// It does, or the store is not on etcd.
    Enforced,
    /// etcd does not check rights.
    NotEnforced,
}

/// Creates this release's users, revokes the write rights of the previous release's, and checks the result. May be repeated.
pub async fn fence_previous_release(world: &World, home: &Home) -> anyhow::Result<Fencing> {
    let StoredAt::Etcd(members) = &home.cell.store else { return Ok(Fencing::Enforced) };
    let as_root = root_settings(world, home, members)?;
    if as_root.tls.is_none() {
        return Ok(Fencing::NotEnforced);
    }
    users::create(world, as_root.clone(), &rights(Format::CURRENT)).await?;
    for rights in rights(Format::PREVIOUS) {
        users::revoke_writes(world, as_root.clone(), &rights.user).await?;
    }
    let old = || home.quorum_client(world, EtcdUser { role: Role::Control, format: Format::PREVIOUS });
    let may_commit = users::may_commit(world, settings(home, members, old, Generation::FIRST)?).await?;
    Ok(if may_commit { Fencing::NotEnforced } else { Fencing::Enforced })
}

/// Reverts [`fence_previous_release`], for a cell whose format level was not raised.
pub async fn restore_previous_release(world: &World, home: &Home) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = &home.cell.store else { return Ok(()) };
    let restored = users::create(world, root_settings(world, home, members)?, &rights(Format::PREVIOUS)).await;
    restored.context("the previous release cannot write to etcd: run `mainstay quorum users`")
}

fn root_settings(world: &World, home: &Home, members: &[String]) -> anyhow::Result<Settings> {
    settings(home, members, || root(world, home), Generation::FIRST)
}

#[cfg(test)]
mod tests {
    use store::Key;

    use super::*;

    #[test]
    fn etcd_rights_exclude_only_listed_tables() {
        let writes = |rights: &[KeyRange], key: &str| rights.iter().any(|range| range.contains(&Key::from(key)));
        let (api, coordinator) =
            (all_but(&written_only_by(WrittenBy::Cell)), all_but(&written_only_by(WrittenBy::Api)));
        for own in written_only_by(WrittenBy::Cell) {
            assert!(!writes(&api, own) && !writes(&api, &format!("{own}x")) && writes(&coordinator, own), "{own}");
        }
        for own in written_only_by(WrittenBy::Api) {
            assert!(
                !writes(&coordinator, own) && !writes(&coordinator, &format!("{own}~")) && writes(&api, own),
                "{own}"
            );
        }
        for shared in ["a", "srv/server/1", "w/work/1", "w/busy/1", "p/claim/1", "port/1", "zzz", "token-key/1"] {
            assert!(writes(&api, shared) && writes(&coordinator, shared), "{shared}");
        }
    }
}
