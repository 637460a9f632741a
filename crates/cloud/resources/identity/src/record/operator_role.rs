//! The operator role of a user or a group.

use std::collections::BTreeSet;

use auth::OperatorAccess;
use proto::identity::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Key, Record, RecordLimit, Redaction, WrittenBy, audit};

use super::{Actor, Group};

/// An assignment of the operator role. It is deleted with its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorRole {
    /// The user or group.
    pub holder: Actor,
    /// Its extent.
    pub access: OperatorAccess,
    /// The ids of the identity providers whose logins have it. Any `admin` can register other providers.
    pub providers: BTreeSet<String>,
}

impl OperatorRole {
    pub(crate) fn key_for(holder: &Actor) -> Key {
        OperatorRole::key_of(&holder.part())
    }
}

impl Record for OperatorRole {
    const TABLE: &'static str = "operator-role/";
    const ABOUT: About<OperatorRole> = About::<Self>::new("operator role", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(245), |stored| {
            let summary = AuditSummary::named(read_access(&stored).as_str().to_owned());
            summary.and(audit::USERS, stored.user_id).and(Group::TABLE, stored.group_id)
        });
    type Stored = stored::OperatorRole;
    type Id = str;

    fn id(&self) -> String {
        self.holder.part()
    }

    fn to_stored(&self) -> stored::OperatorRole {
        let mut role = stored::OperatorRole {
            is_full: self.access == OperatorAccess::Full,
            provider_ids: self.providers.iter().cloned().collect(),
            ..stored::OperatorRole::default()
        };
        match &self.holder {
            Actor::User(id) => role.user_id = id.to_string(),
            Actor::Group(id) => role.group_id = id.to_string(),
        }
        role
    }

    fn from_stored(stored: stored::OperatorRole) -> Result<OperatorRole, String> {
        Ok(OperatorRole {
            holder: Actor::from_stored(&stored.user_id, &stored.group_id)?,
            access: read_access(&stored),
            providers: stored.provider_ids.into_iter().collect(),
        })
    }
}

fn read_access(stored: &stored::OperatorRole) -> OperatorAccess {
    if stored.is_full { OperatorAccess::Full } else { OperatorAccess::ReadOnly }
}
