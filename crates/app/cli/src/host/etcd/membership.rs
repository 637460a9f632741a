//! Adds and removes members of etcd.
//!
//! A member begins as a learner, so a failed start costs no quorum. etcd allows one learner. The join of a third or fifth member thus
//! promotes the waiting one, adds its own, and promotes that too. The number of voters is even in between, so everything that can fail
//! or take time comes before.

use anyhow::{Context, ensure};
use driver::known_bugs::Version;
use store_etcd::MemberReport;

use super::rules::{self, VOTERS_MAX};
use super::session::Session;
use crate::host::local::report;

/// The etcd process and data of the joining host.
pub trait LocalMember {
    fn name(&self) -> &str;
    fn client_url(&self) -> String;
    fn peer_url(&self) -> String;
    fn read_version(&self) -> anyhow::Result<Version>;
    fn has_data(&self) -> bool;
    /// Starts it with its data, unless it runs. Does not wait.
    fn resume(&mut self) -> anyhow::Result<()>;
    /// Stops it, sets its data aside, and prepares the start of an empty member.
    fn reset(&mut self) -> anyhow::Result<()>;
    /// Starts it as a new member of `cluster`.
    fn start(&mut self, cluster: &str) -> anyhow::Result<()>;
}

/// The treatment of a member that the joining host already has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExistingMember {
    RetainIfLive,
    Replace,
}

/// Makes `local` a member. `None`: etcd has enough voters without it.
pub async fn join(
    session: &Session<'_>,
    local: &mut impl LocalMember,
    existing: ExistingMember,
) -> anyhow::Result<Option<MemberReport>> {
    session.admin.mark_managed().await?;
    update_address(session, local).await?;
    let peer_url = local.peer_url();
    let members = session.list().await?;
    let is_retained = match rules::find_at(&members, &peer_url) {
        Some(_) if existing == ExistingMember::RetainIfLive && local.has_data() => {
            report("starting the etcd member");
            local.resume()?;
            session.wait_for(|member| member.peer_url == peer_url).await.is_ok()
        }
        Some(own) if own.is_live() => {
            // A working member leaves only if etcd will accept its successor.
            session.wait_for(|member| !member.is_unstarted).await?;
            false
        }
        Some(_) | None => false,
    };
    if !is_retained {
        rules::check_version(&members, &peer_url, local.read_version()?)?;
        for member in &members {
            let is_predecessor = member.name == local.name() && !member.responds;
            // Its join no longer holds the lock, and adds it again when it is repeated.
            let is_abandoned = member.is_learner && member.is_unstarted;
            if member.peer_url == peer_url || is_predecessor || is_abandoned {
                Box::pin(remove(session, &member.peer_url)).await?;
            }
        }
        report("preparing the etcd member");
        local.reset()?;
        if rules::count_voters(&session.list().await?) >= VOTERS_MAX {
            report(&format!("adding no etcd member, because {VOTERS_MAX} vote already"));
            return Ok(None);
        }
        Box::pin(add(session, local)).await?;
    }
    let members = session.list().await?;
    let own = rules::find_at(&members, &peer_url).context("another program has removed this host's etcd member")?;
    if own.is_learner && rules::count_voters(&members).is_multiple_of(2) {
        promote(session, own).await?;
        return Ok(Some(MemberReport { is_learner: false, ..own.clone() }));
    }
    Ok(Some(own.clone()))
}

/// Tells the other members the new address of `local`, if that runs at one. It announces only its client URL by itself. It still
/// works, on the connections that it opens, but two such members cannot reach each other.
pub async fn update_address(session: &Session<'_>, local: &impl LocalMember) -> anyhow::Result<()> {
    let client_url = local.client_url();
    let peer_url = local.peer_url();
    let updating = session.retry(async |members| {
        let Some(own) = members.iter().find(|it| it.address == client_url && it.peer_url != peer_url) else {
            return Ok(());
        };
        report("changing the address of the etcd member");
        session.lock.confirm().await?;
        Ok(session.admin.set_peer_url(rules::find_leader(members)?, own.id, &peer_url).await?)
    });
    updating.await.context("etcd did not change the address of its member")
}

/// Adds and starts `local` as a learner.
async fn add(session: &Session<'_>, local: &mut impl LocalMember) -> anyhow::Result<()> {
    let peer_url = local.peer_url();
    let members = session.wait_for(|_| true).await?;
    if let Some(waiting) = members.iter().find(|member| member.is_learner) {
        // It may have just started. etcd would impose the same wait after the promotion, with an even number of voters.
        session.admin.world.sleep(session.timing.settle_for).await;
        promote(session, waiting).await?;
    }
    report("adding the etcd member as a learner");
    let adding = session.retry(async |members| {
        if rules::find_at(members, &peer_url).is_none() {
            rules::check_live(members)?;
            session.lock.confirm().await?;
            session.admin.add_learner(rules::find_leader(members)?, &peer_url).await?;
        }
        Ok(())
    });
    adding.await.context("etcd did not add the learner")?;
    // The new member exits unless the voter that it asks has applied the addition. Their reads wait for that.
    let members = session.list().await?;
    report("starting the etcd member");
    local.start(&rules::format_initial_cluster(&members, local.name(), &peer_url))?;
    session.wait_for(|member| member.peer_url == peer_url).await.map(drop)
}

/// Promotes `learner` once it has applied an entry that was written just now. etcd's own check passes even for a dead learner.
async fn promote(session: &Session<'_>, learner: &MemberReport) -> anyhow::Result<()> {
    report(&format!("promoting the etcd member {}", learner.label()));
    session.lock.confirm().await?;
    let recent = session.list().await?.iter().map(|member| member.applied).max().unwrap_or_default();
    let promoting = session.retry(async |members| {
        let current = members.iter().find(|member| member.id == learner.id).context("it was removed")?;
        if current.is_learner {
            rules::check_live([current])?;
            ensure!(current.applied >= recent, "it does not catch up: check its disk, and port 2380 between the hosts");
            session.lock.confirm().await?;
            session.admin.promote(rules::find_leader(members)?, learner.id).await?;
        }
        Ok(())
    });
    promoting.await.with_context(|| format!("the etcd member {} was not promoted", learner.label()))?;
    session.wait_for(|member| member.id == learner.id).await.map(drop)
}

/// Removes the member at `peer_url`, if there is one. A waiting learner gets its vote.
pub async fn remove(session: &Session<'_>, peer_url: &str) -> anyhow::Result<()> {
    session.admin.mark_managed().await?;
    let members = session.list().await?;
    let Some(leaving) = rules::find_at(&members, peer_url) else { return Ok(()) };
    if let Some(successor) = rules::plan_removal(&members, leaving)? {
        promote(session, successor).await?;
    }
    report(&format!("removing the etcd member {}", leaving.label()));
    let removing = session.retry(async |members| {
        let Some(current) = members.iter().find(|member| member.id == leaving.id) else { return Ok(()) };
        // Without the learners: one that has returned since the plan has no vote.
        let voters: Vec<_> = members.iter().filter(|member| !member.is_learner).cloned().collect();
        rules::plan_removal(&voters, current)?;
        let remaining: Vec<_> = voters.iter().filter(|voter| voter.id != leaving.id && voter.is_live()).collect();
        let urls: Vec<String> = remaining.iter().map(|voter| voter.address.clone()).collect();
        session.admin.store.set_endpoints(&urls);
        session.lock.confirm().await?;
        let mut leader = rules::find_leader(members)?;
        if leader.id == leaving.id {
            // Otherwise writes would wait for an election.
            let next = *remaining.first().context("no other voter is live")?;
            session.admin.transfer_leadership(leader, next.id).await?;
            leader = next;
        }
        Ok(session.admin.remove(leader, leaving.id).await?)
    });
    removing.await.with_context(|| format!("the etcd member {} was not removed", leaving.label()))
}
