//! Creating and deleting server groups.

use auth::Caller;
use placement::quota;
use recycle_bin::{Deletion, EntryKind};
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use super::Servers;
use super::access::{permit_in, project_of};
use super::error::AcceptError;
use crate::group::{POLICIES, SERVER_GROUPS, ServerGroup, ServerGroupId};

/// A server group that the caller may see.
pub fn visible(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<(ServerGroup, Revision), AcceptError> {
    let missing = || AcceptError::NotFound { kind: "Instance group", id: id.to_owned() };
    let parsed: ServerGroupId = id.parse().map_err(|_| missing())?;
    let found = reader.get::<ServerGroup>(&parsed)?;
    found.filter(|(group, _)| caller.may_see(&group.project)).ok_or_else(missing)
}

/// Validates a new server group, and adds it to `txn` with its quota.
pub fn insert(reader: &Reader<'_>, group: &ServerGroup, txn: &mut Txn) -> Result<(), AcceptError> {
    if !POLICIES.contains(&group.policy.as_str()) {
        return Err(AcceptError::Invalid(format!("the policy {} is not known", group.policy)));
    }
    if group.max_per_host.is_some() && group.policy != "anti-affinity" {
        return Err(AcceptError::Invalid("Only anti-affinity policy supports rules.".into()));
    }
    quota::effective_limits(reader, group.project.as_str())?.charge(SERVER_GROUPS, 1, txn);
    txn.create(group.key(), group.encode());
    Ok(())
}

impl Servers {
    /// Creates a server group in the caller's project. Only anti-affinity supports `max_per_host`.
    pub async fn create_group(
        &self,
        cx: &Cx,
        caller: &Caller,
        name: &str,
        policy: &str,
        max_per_host: Option<u32>,
    ) -> Result<ServerGroup, AcceptError> {
        let project = project_of(caller)?;
        permit_in(caller, &project)?;
        let group = ServerGroup {
            id: ServerGroupId::random(cx.world()),
            project,
            user: caller.user_id.clone(),
            name: name.to_owned(),
            policy: policy.to_owned(),
            max_per_host,
            home: String::new(),
        };
        self.decide(cx, |reader, txn| insert(reader, &group, txn)).await?;
        Ok(group)
    }

    /// Deletes a server group. Its members are not affected.
    pub async fn delete_group(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (group, revision) = visible(reader, caller, id)?;
            permit_in(caller, &group.project)?;
            txn.remove(group.key(), revision);
            quota::refund(group.project.as_str(), SERVER_GROUPS, 1, txn);
            let ServerGroup { project, id, name, .. } = &group;
            // A group has no creation time.
            let created = cx.world().wall();
            let deletion = Deletion { project, kind: EntryKind::ServerGroup, resource: id, name, created };
            if let Some(mut entry) = recycle_bin::new_entry(cx.world(), reader, deletion) {
                recycle_bin::retain(reader, txn, entry.save(&group));
            }
            Ok(())
        })
        .await
    }
}
