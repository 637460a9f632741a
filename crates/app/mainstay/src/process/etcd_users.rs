//! etcd's users: which role may change which keys, and how release 0.1.0 is fenced.
//!
//! Release 0.1.0 does not make the format level a precondition of its commits, so only etcd can stop a paused process of that
//! release. Its users are named after their roles. Later releases share the users of format 3, and fall back to the old ones until
//! `mainstay upgrade finish` has created the new ones and revoked the old ones' write rights. They need no fence in
//! etcd: their own precondition stops them.

use anyhow::{Context, bail};
use pki::Role;
use proto::release::Format;
use store::{Generation, KeyRange, Store};
use store_etcd::Settings;
use store_etcd::users::{self, Rights};
use store_format::Mark;
use world::World;

use super::etcd_store::{self, root, settings};
use super::write_rights;
use crate::home::{EtcdUser, Home, StoredAt};

const NOT_SET_UP: &str = "the etcd users are not set up yet";
/// The roles that use the store.
const ROLES: [Role; 4] = [Role::Control, Role::Api, Role::Coordinator, Role::Scheduler];

/// Whether processes of `role` use the store at all.
pub fn is_used_by(role: Role) -> bool {
    ROLES.contains(&role)
}

/// The rights of the users of one format level.
fn rights(format: Format) -> Vec<Rights> {
    let of = |role| Rights { user: EtcdUser { role, format }.to_string(), writes: write_rights::ranges(role, format) };
    ROLES.map(of).into()
}

/// Creates the users, and makes etcd check their rights. Release 0.1.0 may write unless the cell has a newer format.
pub async fn establish(world: &World, home: &Home, store: Option<&StoredAt>) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = store.unwrap_or(&home.cell.store) else {
        bail!("the store of this cell is not on etcd: specify etcd with --store etcd:URL,…")
    };
    let as_root = settings(home, members, || root(world, home), Generation::FIRST)?;

    let is_new_cell = store.is_none() && home.noted_generation()?.is_none();
    let store = etcd_store::opened(world, as_root)?;
    let format = match Mark::of(&store).await.context(NOT_SET_UP)? {
        Some((mark, _)) => mark.format,
        None if is_new_cell && store.range(&KeyRange::all(), 1).await.context(NOT_SET_UP)?.entries.is_empty() => {
            Format::V3
        }
        // The store may receive a copy or a backup of a cell of format 2.
        None => Format::V2,
    };
    establish_for(world, home, members, format).await
}

/// The same on the etcd at `members`, for a cell of a known `format`.
pub async fn establish_for(world: &World, home: &Home, members: &[String], format: Format) -> anyhow::Result<()> {
    let as_root = root_settings(world, home, members)?;
    let mut previous = rights(Format::V2);
    if format > Format::V2 {
        previous.iter_mut().for_each(|rights| rights.writes.clear());
    }
    users::establish(world, as_root.clone(), &[&rights(Format::V3)[..], &previous].concat())
        .await
        .context(NOT_SET_UP)?;
    for rights in previous.iter().filter(|rights| rights.writes.is_empty()) {
        users::revoke_writes(world, as_root.clone(), &rights.user).await.context(NOT_SET_UP)?;
    }
    narrow(world, &as_root).await.context(NOT_SET_UP)
}

/// Revokes the rights that this release's users were granted earlier and no longer need. Those of format 2 keep theirs.
async fn narrow(world: &World, as_root: &Settings) -> Result<(), users::UsersError> {
    for rights in rights(Format::V3) {
        users::revoke_excess(world, as_root.clone(), &rights).await?;
    }
    Ok(())
}

/// Whether etcd stops release 0.1.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// It does, or the store is not on etcd.
    Enforced,
    /// etcd does not check rights.
    NotEnforced,
}

/// Updates this release's users, revokes the write rights of those of format 2, and checks the result. May be repeated.
pub async fn fence_format_2(world: &World, home: &Home) -> anyhow::Result<Fencing> {
    let StoredAt::Etcd(members) = &home.cell.store else { return Ok(Fencing::Enforced) };
    let as_root = root_settings(world, home, members)?;
    if as_root.tls.is_none() {
        return Ok(Fencing::NotEnforced);
    }
    users::create(world, as_root.clone(), &rights(Format::V3)).await?;
    narrow(world, &as_root).await?;
    for rights in rights(Format::V2) {
        users::revoke_writes(world, as_root.clone(), &rights.user).await?;
    }
    let old = || home.quorum_client(world, EtcdUser { role: Role::Control, format: Format::V2 });
    let may_commit = users::may_commit(world, settings(home, members, old, Generation::FIRST)?).await?;
    Ok(if may_commit { Fencing::NotEnforced } else { Fencing::Enforced })
}

/// Reverts [`fence_format_2`], for a cell that remains at format 2.
pub async fn restore_format_2(world: &World, home: &Home) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = &home.cell.store else { return Ok(()) };
    let restored = users::create(world, root_settings(world, home, members)?, &rights(Format::V2)).await;
    restored.context("the users of format 2 cannot write to etcd: run `mainstay quorum users`")
}

fn root_settings(world: &World, home: &Home, members: &[String]) -> anyhow::Result<Settings> {
    settings(home, members, || root(world, home), Generation::FIRST)
}
