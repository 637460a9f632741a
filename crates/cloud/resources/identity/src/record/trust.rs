//! Trusts: a user delegates some of its roles on a project to another user.

use bytes::Bytes;
use proto::identity::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use super::id;
use auth::{ProjectId, RoleId, UserId};

/// A delegation of some of a user's roles on a project to another user.
///
/// It is deleted with its trustor, trustee, project or any ancestor trust, and some time after it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// Its id.
    pub id: String,
    /// The delegating user.
    pub trustor: UserId,
    /// The user that may log in with the trust.
    pub trustee: UserId,
    /// The project.
    pub project: ProjectId,
    /// The delegated roles.
    pub roles: Vec<RoleId>,
    /// Whether the trustee impersonates the trustor.
    pub impersonation: bool,
    /// When it expires.
    pub expires: Option<Wall>,
    /// The number of tokens that it may still issue; `None`: unlimited.
    pub remaining_uses: Option<u64>,
    /// The audit id of the last counted token. Without it, two concurrent logins would write identical values, and each
    /// could mistake the other's commit for its own.
    pub last_use: Bytes,
    /// The remaining redelegation depth.
    pub redelegation_count: u32,
    /// The trusts from which it was redelegated, nearest first.
    pub chain: Vec<TrustLink>,
    /// Its deletion has begun.
    pub deleting: bool,
}

/// An ancestor of a redelegated trust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustLink {
    /// The trust.
    pub trust: String,
    /// Its trustor.
    pub trustor: UserId,
    /// Its trustee, which redelegated the roles.
    pub trustee: UserId,
}

impl Trust {
    /// The user whose roles are ultimately delegated: the trustor of the chain's root trust.
    pub fn root_trustor(&self) -> &UserId {
        self.chain.last().map_or(&self.trustor, |link| &link.trustor)
    }

    /// All users that the trust depends on.
    pub fn users(&self) -> impl Iterator<Item = &UserId> {
        let links = self.chain.iter().flat_map(|link| [&link.trustor, &link.trustee]);
        [&self.trustor, &self.trustee].into_iter().chain(links)
    }

    /// Whether it has expired.
    pub fn has_expired(&self, now: Wall) -> bool {
        self.expires.is_some_and(|expires| !now.is_before(expires))
    }
}

impl Record for Trust {
    const TABLE: &'static str = "trust/";
    const ABOUT: About<Trust> = About::<Self>::new(
        "trust",
        WrittenBy::Api,
        RecordLimit::Count { setting: "limits.trusts", owner: OwnerField::user(&[2]), has_quota: None },
    )
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(290), |stored| {
        AuditSummary::of(String::new(), stored.project_id)
            .and(audit::USERS, stored.trustor_id)
            .and(audit::USERS, stored.trustee_id)
    });
    type Stored = stored::Trust;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::Trust {
        let link = |link: &TrustLink| stored::TrustLink {
            trust_id: link.trust.clone(),
            trustor_id: link.trustor.to_string(),
            trustee_id: link.trustee.to_string(),
        };
        stored::Trust {
            id: self.id.clone(),
            trustor_id: self.trustor.to_string(),
            trustee_id: self.trustee.to_string(),
            project_id: self.project.to_string(),
            role_ids: self.roles.iter().map(RoleId::to_string).collect(),
            impersonation: self.impersonation,
            expires_micros: self.expires.map_or(0, Wall::as_micros),
            remaining_uses: self.remaining_uses,
            last_use: self.last_use.clone(),
            redelegation_count: self.redelegation_count,
            chain: self.chain.iter().map(link).collect(),
            deleting: self.deleting,
        }
    }
    fn from_stored(stored: stored::Trust) -> Result<Trust, String> {
        let link = |link: stored::TrustLink| {
            let (trustor, trustee) = (id(&link.trustor_id)?, id(&link.trustee_id)?);
            Ok::<_, String>(TrustLink { trust: link.trust_id, trustor, trustee })
        };
        Ok(Trust {
            trustor: id(&stored.trustor_id)?,
            trustee: id(&stored.trustee_id)?,
            project: id(&stored.project_id)?,
            roles: stored.role_ids.iter().map(|text| id(text)).collect::<Result<_, _>>()?,
            impersonation: stored.impersonation,
            expires: (stored.expires_micros > 0).then(|| Wall::from_micros(stored.expires_micros)),
            remaining_uses: stored.remaining_uses,
            last_use: stored.last_use,
            redelegation_count: stored.redelegation_count,
            chain: stored.chain.into_iter().map(link).collect::<Result<_, _>>()?,
            deleting: stored.deleting,
            id: stored.id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trust_round_trips() {
        let link = TrustLink { trust: "t0".into(), trustor: "a".parse().unwrap(), trustee: "b".parse().unwrap() };
        let trust = Trust {
            id: "t1".into(),
            trustor: "b".parse().unwrap(),
            trustee: "c".parse().unwrap(),
            project: "p".parse().unwrap(),
            roles: vec!["r1".parse().unwrap(), "r2".parse().unwrap()],
            impersonation: true,
            expires: Some(Wall::from_micros(5)),
            remaining_uses: Some(0),
            last_use: Bytes::from_static(b"use"),
            redelegation_count: 2,
            chain: vec![link],
            deleting: true,
        };
        assert_eq!(Trust::decode(&trust.encode()), Ok(trust.clone()));
        let endless = Trust { remaining_uses: None, expires: None, chain: Vec::new(), ..trust };
        assert_eq!(Trust::decode(&endless.encode()), Ok(endless));
    }
}
