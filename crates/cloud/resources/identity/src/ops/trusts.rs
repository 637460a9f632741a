//! Trusts: a user delegates some of its roles, or a trustee redelegates them.

use std::collections::BTreeSet;

use auth::{ProjectId, RoleId, UserId};
use bytes::Bytes;
use store::{Reader, Record, Txn};
use world::Wall;

use super::depend_on;
use crate::commit::Decision;
use crate::error::Error;
use crate::gather::Source;
use crate::index::{TRUSTS, TrustTerm};
use crate::record::{Project, Target, Trust, TrustLink, User};
use crate::service::Identity;
use crate::{rights, trust};

/// Maximum redelegation depth.
const REDELEGATIONS_MAX: u32 = 3;

/// A trust to create.
#[derive(Clone, Debug)]
pub struct NewTrust {
    /// The delegating user.
    pub trustor: UserId,
    /// The user that may log in with the trust.
    pub trustee: UserId,
    /// The project.
    pub project: ProjectId,
    /// The delegated roles, by id or name.
    pub roles: Vec<String>,
    /// Whether the trustee impersonates the trustor.
    pub impersonation: bool,
    /// When it expires.
    pub expires: Option<Wall>,
    /// The number of tokens that it may issue.
    pub remaining_uses: Option<u64>,
    /// Whether the trustee may redelegate.
    pub redelegates: bool,
    /// The remaining redelegation depth.
    pub redelegation_count: Option<u32>,
    /// The trust that the trustor is using, from which this one is redelegated.
    pub from: Option<String>,
}

/// Selects the trusts to list.
#[derive(Clone, Debug)]
pub enum TrustFilter {
    /// All trusts.
    All,
    /// Trusts with this trustor.
    Trustor(UserId),
    /// Trusts with this trustee.
    Trustee(UserId),
}

impl Identity {
    /// A new trust.
    pub async fn create_trust(&self, new: &NewTrust) -> Result<Trust, Error> {
        let now = self.world.time().latest();
        if new.expires.is_some_and(|expires| !now.is_before(expires)) {
            return Err(Error::Invalid("Invalid input for field 'expires_at': it is in the past".to_owned()));
        }
        let id = world::ids::random_uuid(&self.world).simple().to_string();
        self.change(|reader| {
            let mut txn = Txn::new();
            let from = match &new.from {
                Some(from) => Some(parent(reader, &mut txn, from, now)?),
                None => None,
            };
            let link = |from: &Trust| TrustLink {
                trust: from.id.clone(),
                trustor: from.trustor.clone(),
                trustee: from.trustee.clone(),
            };
            let chain: Vec<TrustLink> =
                from.iter().flat_map(|from| std::iter::once(link(from)).chain(from.chain.clone())).collect();
            for link in chain.iter().skip(1) {
                // A concurrent deletion of the ancestor must not miss the new trust.
                depend_on::<Trust>(reader, &mut txn, &link.trust)?;
            }
            let mut trust = Trust {
                id: id.clone(),
                trustor: new.trustor.clone(),
                trustee: new.trustee.clone(),
                project: new.project.clone(),
                roles: Vec::new(),
                impersonation: new.impersonation,
                expires: new.expires,
                remaining_uses: new.remaining_uses,
                last_use: Bytes::new(),
                redelegation_count: redelegations(new, from.as_ref())?,
                chain,
                deleting: false,
            };
            // Before any other check, so that another tenant's project is reported like a missing one.
            let held = rights::all_roles_at(reader, trust.root_trustor(), &Target::Project(new.project.clone()))?;
            if held.is_empty() {
                return Err(Error::not_found("project", new.project.as_str()));
            }
            depend_on::<Project>(reader, &mut txn, &new.project)?;
            for user in trust.users().collect::<BTreeSet<_>>() {
                depend_on::<User>(reader, &mut txn, user)?;
            }
            trust.roles = roles(new, &held)?;
            if let Some(from) = &from {
                trust.expires = trust.expires.or(from.expires);
                check_within_parent(from, &trust)?;
            }
            txn.create(trust.key(), trust.encode());
            Decision::plain(txn, trust)
        })
        .await
    }

    /// An unexpired trust, even if it has no remaining uses.
    pub async fn trust(&self, id: &str) -> Result<Trust, Error> {
        let now = self.world.time().latest();
        self.query(|reader| trust::find(reader, id, now)?.ok_or_else(|| Error::not_found("trust", id))).await
    }

    /// Unexpired trusts, sorted by id.
    pub async fn trusts(&self, of: &TrustFilter) -> Result<Vec<Trust>, Error> {
        let term = match of {
            TrustFilter::All => None,
            TrustFilter::Trustor(user) => Some(TrustTerm::Trustor(user).text()),
            TrustFilter::Trustee(user) => Some(TrustTerm::Trustee(user).text()),
        };
        let source = term.map_or_else(|| Source::Range(Trust::all()), |term| Source::Term(TRUSTS, term));
        let now = self.world.time().latest();
        let mut trusts = self.gather::<Trust>(&[source]).await?;
        trusts.retain(|trust| !trust.deleting && !trust.has_expired(now));
        Ok(trusts)
    }

    /// Deletes a trust and all trusts redelegated from it. Their delegations end with the first commit.
    pub async fn delete_trust(&self, id: &str) -> Result<(), Error> {
        let redelegated = |reader: &Reader<'_>, trust: &Trust| {
            Ok(reader.keys_by(TRUSTS, &TrustTerm::From(&trust.id).text()).cloned().collect())
        };
        self.remove::<Trust>(id, |_, _| Ok(()), redelegated, |_| Vec::new()).await
    }
}

/// Loads the trust to redelegate from, and requires it to be unchanged so that a concurrent deletion conflicts.
fn parent(reader: &Reader<'_>, txn: &mut Txn, id: &str, now: Wall) -> Result<Trust, Error> {
    let trust = depend_on::<Trust>(reader, txn, id)?;
    if trust.has_expired(now) { Err(Error::not_found("trust", id)) } else { Ok(trust) }
}

fn refused<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused(text.into()))
}

/// The remaining redelegation depth of the new trust.
fn redelegations(new: &NewTrust, from: Option<&Trust>) -> Result<u32, Error> {
    if !new.redelegates || new.redelegation_count == Some(0) {
        return Ok(0);
    }
    if let Some(count) = new.redelegation_count.filter(|count| *count > REDELEGATIONS_MAX) {
        return refused(format!("Requested redelegation depth of {count} is greater than allowed {REDELEGATIONS_MAX}"));
    }
    if new.remaining_uses.is_some() {
        return Err(Error::Invalid("remaining_uses must not be set if redelegation is allowed".to_owned()));
    }
    let Some(from) = from else { return Ok(new.redelegation_count.unwrap_or(REDELEGATIONS_MAX)) };
    let left = from.redelegation_count.saturating_sub(1);
    if new.redelegation_count.is_some_and(|count| count != left) {
        return refused("Modifying \"redelegation_count\" upon redelegation is forbidden. Omitting it is advised.");
    }
    Ok(left)
}

/// Resolves roles by id or name. All of them must be among the roles that the first trustor `has` on the project.
fn roles(new: &NewTrust, has: &rights::Roles) -> Result<Vec<RoleId>, Error> {
    if new.roles.is_empty() {
        return refused("At least one role should be specified");
    }
    let mut roles = Vec::new();
    for requested in &new.roles {
        let by_id = has.values().find(|role| role.id.as_str() == requested);
        let found = by_id.or_else(|| has.values().find(|role| role.domain.is_none() && role.name == *requested));
        roles.push(found.ok_or_else(|| Error::not_found("role", requested))?.id.clone());
    }
    roles.sort();
    roles.dedup();
    Ok(roles)
}

/// Rejects a trust that delegates more than its parent.
fn check_within_parent(from: &Trust, trust: &Trust) -> Result<(), Error> {
    if from.redelegation_count == 0 {
        return refused("The trust that this token was obtained with may not be redelegated.");
    }
    if trust.remaining_uses.is_some() {
        return refused("remaining_uses must not be set in order to redelegate a trust");
    }
    if from.expires.is_some_and(|end| trust.expires.is_none_or(|expires| end.is_before(expires))) {
        return refused("Requested expiration time is more than redelegated trust can provide");
    }
    if from.project != trust.project || !trust.roles.iter().all(|role| from.roles.contains(role)) {
        return refused("Some of requested roles are not in redelegated trust");
    }
    if trust.impersonation && !from.impersonation {
        return refused(format!(
            "Impersonation is not allowed because the redelegated trust {} does not specify it.",
            from.id
        ));
    }
    Ok(())
}
