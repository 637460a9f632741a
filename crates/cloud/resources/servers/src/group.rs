//! Server groups: affinity and anti-affinity between servers.

use auth::{ProjectId, UserId};
use placement::quota;
use proto::compute::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, OwnerField, Record, RecordLimit, Redaction, WrittenBy};

use store::fields::{bytes, parsed, uuid};

world::uuid_id! {
    /// A server group.
    pub struct ServerGroupId;
}

/// A server group. Its members are the servers that name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerGroup {
    /// Its id.
    pub id: ServerGroupId,
    /// The project.
    pub project: ProjectId,
    /// The user that created it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// `affinity`, `anti-affinity`, `soft-affinity` or `soft-anti-affinity`.
    pub policy: String,
    /// For anti-affinity: the maximum number of members per node. Defaults to one.
    pub max_per_host: Option<u32>,
    /// For affinity: the node of the last placed member. It is binding while a member is there. Members with reserved
    /// capacity may have claims on several nodes; this decides which one counts.
    pub home: String,
}

impl Record for ServerGroup {
    const TABLE: &'static str = "srv/group/";
    const ABOUT: About<ServerGroup> = About::<Self>::new(
        "server group",
        WrittenBy::Both,
        RecordLimit::Quota { name: "server_groups", owner: OwnerField::project(&[2]), free_bytes: 1024 },
    )
    .counted(|it| vec![(quota::used_key(it.project.as_str(), SERVER_GROUPS), 1)])
    .with_redaction(Redaction::Included)
    .audited(AuditRank(430), |stored| AuditSummary::of(stored.name, stored.project));
    const VERSION: u8 = 2;
    type Stored = stored::ServerGroup;
    type Id = ServerGroupId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::ServerGroup {
        stored::ServerGroup {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            user: self.user.to_string(),
            name: self.name.clone(),
            policy: self.policy.clone(),
            home: self.home.clone(),
            max_server_per_host: self.max_per_host.unwrap_or_default(),
        }
    }

    fn from_stored(stored: stored::ServerGroup) -> Result<ServerGroup, String> {
        Ok(ServerGroup {
            id: ServerGroupId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            user: parsed(&stored.user)?,
            name: stored.name,
            policy: stored.policy,
            home: stored.home,
            max_per_host: Some(stored.max_server_per_host).filter(|most| *most > 0),
        })
    }
}

/// Finds server groups by project, and under [`ALL`](crate::list::ALL) those of all; by number too.
pub const BY_PROJECT: &str = "server group by project";
/// The quota of server groups, of a project.
pub const SERVER_GROUPS: &str = "server_groups";
/// Policies that the scheduler knows.
pub const POLICIES: [&str; 4] = ["affinity", "anti-affinity", "soft-affinity", "soft-anti-affinity"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_survives_a_round_trip() {
        let stored = stored::ServerGroup { id: vec![1; 16].into(), ..stored::ServerGroup::default() };
        let stored = stored::ServerGroup { project: "p".into(), user: "u".into(), ..stored };
        let group = ServerGroup { max_per_host: Some(2), ..ServerGroup::from_stored(stored).unwrap() };
        assert_eq!(ServerGroup::decode(&group.encode()), Ok(group));
    }
}
