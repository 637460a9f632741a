//! An in-memory graph of implied roles, for queries over many grants.

use std::collections::{BTreeMap, BTreeSet};

use auth::RoleId;
use store::Record;

use crate::error::Error;
use crate::gather::Source;
use crate::record::{Implication, Role};
use crate::service::Identity;

pub(super) struct RoleGraph {
    /// The roles that each role implies directly.
    implied: BTreeMap<RoleId, Vec<RoleId>>,
    /// The roles that directly imply each role.
    prior: BTreeMap<RoleId, Vec<RoleId>>,
    /// The roles that confer rights: global ones that are not being deleted.
    effective: BTreeSet<RoleId>,
}

impl RoleGraph {
    pub(super) async fn read(identity: &Identity) -> Result<RoleGraph, Error> {
        let roles = identity.gather::<Role>(&[Source::Range(Role::all())]).await?;
        let is_effective = |role: &Role| role.domain.is_none() && !role.deleting;
        let real = roles.into_iter().filter(is_effective).map(|role| role.id).collect();
        let mut rules = RoleGraph { implied: BTreeMap::new(), prior: BTreeMap::new(), effective: real };
        for Implication { prior, implied } in identity.gather(&[Source::Range(Implication::all())]).await? {
            rules.implied.entry(prior.clone()).or_default().push(implied.clone());
            rules.prior.entry(implied).or_default().push(prior);
        }
        Ok(rules)
    }

    /// The effective roles that an assignment of `role` confers.
    pub(super) fn implied_by(&self, role: &RoleId) -> BTreeSet<RoleId> {
        let mut all = reached(&self.implied, role);
        all.retain(|role| self.effective.contains(role));
        all
    }

    /// A role and all roles that imply it.
    pub(super) fn priors(&self, role: &RoleId) -> BTreeSet<RoleId> {
        reached(&self.prior, role)
    }
}

fn reached(steps: &BTreeMap<RoleId, Vec<RoleId>>, from: &RoleId) -> BTreeSet<RoleId> {
    let mut all = BTreeSet::from([from.clone()]);
    let mut open = vec![from];
    while let Some(role) = open.pop() {
        open.extend(steps.get(role).into_iter().flatten().filter(|next| all.insert((*next).clone())));
    }
    all
}
