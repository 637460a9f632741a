//! The etcd that Mainstay manages: one member on each of up to five control hosts, run by the unit `mainstay-etcd`.
//!
//! - [`conversion`]: from the embedded store to the first member.
//! - [`membership`]: joins and removals. [`rules`]: which of them are safe. [`service`]: this host's member.
//! - [`maintenance`]: defragmentation and the comparison of data, which also work on an external etcd.
//! - [`session`]: the lock and the retries of all changes.
//!
//! The functions here block, and may be repeated after an interruption: progress is read from etcd, and is recorded nowhere else.

pub mod conversion;
pub mod maintenance;
mod membership;
mod rules;
mod service;
mod session;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::ensure;
use daemon::home::{Home, StoredAt};
use daemon::process::{etcd_store, etcd_voters};
use world::World;

pub use self::conversion::convert;
use self::membership::{ExistingMember, LocalMember};
pub use self::rules::describe_role;
use self::service::Service;
pub use self::service::check_program;
use self::session::{Session, Timing};
use super::local::{LocalHost, report};
use crate::backup::block_on;

/// Whether the cell of this control host is on members that the package's units run.
pub fn is_managed(home: &Home) -> bool {
    can_be_managed(home) && (service::is_configured() || etcd_voters::is_following(home))
}

fn can_be_managed(home: &Home) -> bool {
    matches!(etcd_voters::read_location(home), StoredAt::Etcd(urls) if etcd_voters::can_be_managed(&urls))
}

/// Gives this host a member, unless etcd has enough voters. A member that no longer starts is replaced.
pub fn join(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    if can_be_managed(home) { run_join(home, host, ExistingMember::RetainIfLive).map(drop) } else { Ok(()) }
}

/// Starts this host's member, if it has one. A purge of the package disables it, and retains its data.
pub fn resume(world: &World, home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    let mut service = Service { world, home, host };
    if is_managed(home) && service::is_configured() && service.has_data() { service.resume() } else { Ok(()) }
}

/// Stops this host's member, if it has one, and makes the home look for it at its `next` address.
pub fn stop_for_move(home: &Home, previous: &LocalHost, next: &LocalHost) -> anyhow::Result<()> {
    if !is_managed(home) || !service::is_configured() {
        return Ok(());
    }
    super::units::stop(super::units::ETCD)?;
    let _lock = home.lock_pki()?;
    let mut home = Home::open(&home.path(""))?;
    let StoredAt::Etcd(mut urls) = home.cell.store.clone() else { return Ok(()) };
    for url in urls.iter_mut().filter(|url| **url == service::client_url(previous.address)) {
        *url = service::client_url(next.address);
    }
    home.set_store_location(StoredAt::Etcd(urls))
}

/// Starts that member at its new address, and tells the others.
pub fn finish_move(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    let home = &Home::open(&home.path(""))?;
    if !is_managed(home) || !service::is_configured() {
        return Ok(());
    }
    block_on(async |world| Service { world, home, host }.write_certificate())?;
    super::units::start(super::units::ETCD)?;
    update_address(home, host)
}

/// Tells etcd the address of this host's member, if it has one and that has changed.
pub fn update_address(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    if !is_managed(home) || !service::is_configured() {
        return Ok(());
    }
    block_on(async |world| {
        let admin = etcd_store::open_admin(world, home).await?;
        let service = Service { world, home, host };
        let session = Session::begin(&admin, &format!("the set-up of {}", host.name), Timing::DEFAULT).await?;
        // A member that has just started has not announced its client URL yet.
        let _status_reports_a_dead_one = Box::pin(session.wait_for(|member| member.name == host.name)).await;
        let updated = Box::pin(membership::update_address(&session, &service)).await;
        session.end(updated).await
    })
}

/// Replaces this host's member with an empty one. Returns its role; `None`: etcd has enough voters without it.
pub fn rejoin(home: &Home) -> anyhow::Result<Option<&'static str>> {
    ensure!(!home.cell.store.is_embedded(), "the store of this cell is not on etcd");
    ensure!(
        is_managed(home),
        "the etcd of this cell is external: change its members with `mainstay quorum etcdctl member`"
    );
    ensure!(rustix::process::geteuid().is_root(), "this command changes the unit mainstay-etcd: run it as root");
    run_join(home, &service::read_host()?, ExistingMember::Replace)
}

fn run_join(home: &Home, host: &LocalHost, existing: ExistingMember) -> anyhow::Result<Option<&'static str>> {
    check_program()?;
    block_on(async |world| {
        let admin = etcd_store::open_admin(world, home).await?;
        let mut service = Service { world, home, host };
        service.check_source_address()?;
        let session = Session::begin(&admin, &format!("the join of {}", host.name), Timing::DEFAULT).await?;
        let joined = Box::pin(membership::join(&session, &mut service, existing)).await;
        let member = session.end(joined).await?;
        if let Some(found) = etcd_voters::find(world, home, &admin.store).await {
            etcd_voters::record(home, &found)?;
        }
        Ok(member.as_ref().map(describe_role))
    })
}

/// Fails if etcd would have no quorum without the member of `host`.
pub fn check_removal(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    if !is_managed(home) {
        return Ok(());
    }
    block_on(async |world| {
        let members = etcd_store::open_admin(world, home).await?.probe().await;
        rules::find_leader(&members)?;
        let Some(member) = rules::find_at(&members, &service::peer_url(host.address)) else { return Ok(()) };
        rules::plan_removal(&members, member)?;
        Ok(())
    })
}

/// Removes the member of `host`, if it has one.
pub fn remove(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    if !is_managed(home) {
        if !home.cell.store.is_embedded() {
            report("leaving the members of the external etcd unchanged");
        }
        return Ok(());
    }
    block_on(async |world| {
        let admin = etcd_store::open_admin(world, home).await?;
        let session = Session::begin(&admin, &format!("the removal of {}", host.name), Timing::DEFAULT).await?;
        let removed = Box::pin(membership::remove(&session, &service::peer_url(host.address))).await;
        session.end(removed).await?;
        etcd_voters::find(world, home, &admin.store).await.map_or(Ok(()), |found| etcd_voters::record(home, &found))
    })
}

/// The role of the member at each address.
pub fn describe_members(home: &Home) -> anyhow::Result<BTreeMap<IpAddr, &'static str>> {
    if home.cell.store.is_embedded() {
        return Ok(BTreeMap::new());
    }
    let members = block_on(async |world| Ok(etcd_store::open_admin(world, home).await?.probe().await))?;
    Ok(members.iter().filter_map(|it| Some((etcd_voters::parse_url(&it.peer_url)?.ip(), describe_role(it)))).collect())
}
