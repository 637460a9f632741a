//! etcd's users: which role may change which keys.
//!
//! Each role has two [users](EtcdUser). The one that is named after the role alone may only read: release 0.1.0 used it, and
//! did not make the format level a precondition of its commits. A member that has just joined starts with it.

use anyhow::{Context, bail};
use pki::Role;
use proto::release::Format;
use store::Generation;
use store_etcd::Settings;
use store_etcd::users::{self, Rights};
use world::World;

use super::etcd_store::{root, settings};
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
    let of = |role| Rights { user: EtcdUser { role, format }.to_string(), writes: write_rights::ranges(role) };
    ROLES.map(of).into()
}

/// Creates the users, and makes etcd check their rights.
pub async fn establish(world: &World, home: &Home, store: Option<&StoredAt>) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = store.unwrap_or(&home.cell.store) else {
        bail!("the store of this cell is not on etcd: specify etcd with --store etcd:URL,…")
    };
    establish_at(world, home, members).await
}

/// The same on the etcd at `members`.
pub async fn establish_at(world: &World, home: &Home, members: &[String]) -> anyhow::Result<()> {
    let as_root = root_settings(world, home, members)?;
    let mut previous = rights(Format::V2);
    previous.iter_mut().for_each(|rights| rights.writes.clear());
    users::establish(world, as_root.clone(), &[&rights(Format::V3)[..], &previous].concat())
        .await
        .context(NOT_SET_UP)?;
    for rights in &previous {
        users::revoke_writes(world, as_root.clone(), &rights.user).await.context(NOT_SET_UP)?;
    }
    narrow(world, &as_root).await.context(NOT_SET_UP)
}

/// Revokes the rights that this release's users were granted earlier and no longer need.
async fn narrow(world: &World, as_root: &Settings) -> Result<(), users::UsersError> {
    for rights in rights(Format::V3) {
        users::revoke_excess(world, as_root.clone(), &rights).await?;
    }
    Ok(())
}

/// Sets the rights for this release's tables. May be repeated.
pub async fn update_rights(world: &World, home: &Home) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = &home.cell.store else { return Ok(()) };
    let as_root = root_settings(world, home, members)?;
    if as_root.tls.is_some() {
        users::create(world, as_root.clone(), &rights(Format::V3)).await?;
        narrow(world, &as_root).await?;
    }
    Ok(())
}

fn root_settings(world: &World, home: &Home, members: &[String]) -> anyhow::Result<Settings> {
    settings(home, members, || root(world, home), Generation::FIRST)
}
