//! Domains.

use store::{Key, Reader, Record, Txn};

use super::providers::Providers;
use super::{claim, rename, set};
use crate::check;
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::gather::Source;
use crate::index::{DOMAINS, GRANTS_BY_TARGET, GROUPS, LIMITS_BY_OWNER, PROJECTS, PROVIDERS, ROLES, Term, USERS};
use crate::record::extra::Members;
use crate::record::{
    DirectoryState, Domain, DomainConfig, Epoch, Group, IdentityProvider, LimitOwner, NameOf, Project, Role, Target,
    User,
};
use crate::service::Identity;

pub(crate) const KIND: (NameOf, &str) = (NameOf::Domain, "domain");

/// Changes to a domain; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct DomainPatch {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// Whether it is enabled.
    pub enabled: Option<bool>,
    /// The tags.
    pub tags: Option<Vec<String>>,
    /// Changes to the extra attributes.
    pub extra: Members,
    /// The `immutable` option; `Some(None)` unsets it.
    pub immutable: Option<Option<bool>>,
}

impl Identity {
    /// A new domain.
    pub async fn create_domain(&self, domain: Domain) -> Result<Domain, Error> {
        check_domain(&domain)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            insert_domain(reader, &mut txn, &domain)?;
            Decision::plain(txn, domain.clone())
        })
        .await
    }

    /// Changes a domain.
    pub async fn update_domain(&self, id: &str, patch: &DomainPatch) -> Result<Domain, Error> {
        self.change(|reader| {
            let (mut domain, revision) = require_by_text::<Domain>(reader, "domain", id)?;
            let before = domain.clone();
            set(&mut domain.name, &patch.name);
            set(&mut domain.description, &patch.description);
            set(&mut domain.enabled, &patch.enabled);
            set(&mut domain.tags, &patch.tags);
            domain.extra.apply(&patch.extra);
            if domain != before {
                check::mutable(before.immutable, "domain", id)?;
            }
            set(&mut domain.immutable, &patch.immutable);
            check_domain(&domain)?;
            let mut txn = Txn::new();
            if domain.name != before.name {
                check_name_unique(reader, &mut txn, &domain)?;
            }
            rename(reader, &mut txn, KIND, "", (&before.name, &domain.name), id)?;
            txn.replace(domain.key(), revision, domain.encode());
            Decision::rights("a domain was changed", txn, domain)
        })
        .await
    }

    /// Deletes a domain and its contents. It must be disabled, and must contain nothing immutable.
    pub async fn delete_domain(&self, id: &str) -> Result<(), Error> {
        let check_deletable = |domain: &Domain| {
            check::mutable(domain.immutable, "domain", id)?;
            if domain.enabled {
                let text = "Cannot delete a domain that is enabled, please disable it first.";
                return Err(Error::Refused(text.to_owned()));
            }
            Ok(())
        };
        let domain = self.get::<Domain>("domain", id).await?;
        if !domain.deleting {
            check_deletable(&domain)?;
            self.refuse_immutable_within(id).await?;
        }
        self.begin_deletion::<Domain>(id, |_, domain| check_deletable(domain)).await?;
        self.empty_domain(id).await?;
        let dependents = |reader: &Reader<'_>, domain: &Domain| {
            let at = Target::Domain(domain.id.clone());
            let at = [at.part(), at.inherited().part()];
            let grants = at.iter().flat_map(|at| reader.keys_by(GRANTS_BY_TARGET, at));
            let owner = LimitOwner::Domain(domain.id.clone()).part();
            Ok(grants.chain(reader.keys_by(LIMITS_BY_OWNER, &owner)).cloned().collect::<Vec<Key>>())
        };
        let names = |domain: &Domain| {
            vec![
                NameOf::Domain.key("", &domain.name),
                DomainConfig::key_of(&domain.id),
                DirectoryState::key_of(&domain.id),
            ]
        };
        self.finish_deletion::<Domain>(id, dependents, names).await
    }

    /// Fails if the domain contains an immutable resource.
    async fn refuse_immutable_within(&self, id: &str) -> Result<(), Error> {
        let within = |index: &'static str| [Source::Term(index, Term::Domain(id).text())];
        for project in self.gather::<Project>(&within(PROJECTS)).await? {
            check::mutable(project.immutable, "project", project.id.as_str())?;
        }
        for role in self.gather::<Role>(&within(ROLES)).await? {
            check::mutable(role.immutable, "role", role.id.as_str())?;
        }
        Ok(())
    }

    /// Deletes a domain's contents one by one, including resources made immutable since the deletion began: a
    /// half-deleted domain is useless.
    async fn empty_domain(&self, id: &str) -> Result<(), Error> {
        for provider in self.within::<IdentityProvider>(PROVIDERS, id).await? {
            ignore_not_found(Providers::new(self).delete(&provider.id).await)?;
        }
        for project in self.within::<Project>(PROJECTS, id).await? {
            ignore_not_found(self.remove_project(project.id.as_str(), false).await)?;
        }
        for user in self.within::<User>(USERS, id).await? {
            ignore_not_found(self.remove_user(user.id.as_str()).await)?;
        }
        for group in self.within::<Group>(GROUPS, id).await? {
            ignore_not_found(self.remove_group(group.id.as_str()).await)?;
        }
        for role in self.within::<Role>(ROLES, id).await? {
            ignore_not_found(self.remove_role(role.id.as_str(), |_| Ok(())).await)?;
        }
        Ok(())
    }

    /// A domain's records of the kind that this index covers.
    async fn within<R: Record>(&self, index: &'static str, domain: &str) -> Result<Vec<R>, Error> {
        let term = Term::Domain(domain).text();
        self.query(|reader| {
            let found = reader.by::<R>(index, &term);
            Ok(found.map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
        })
        .await
    }
}

/// Adds a new domain and its name to `txn`.
pub(crate) fn insert_domain(reader: &Reader<'_>, txn: &mut Txn, domain: &Domain) -> Result<(), Error> {
    if reader.entry(&domain.key()).is_some() {
        return Err(Error::duplicate("domain", domain.id.as_str()));
    }
    check_name_unique(reader, txn, domain)?;
    claim(reader, txn, KIND, ("", &domain.name), domain.id.as_str())?;
    txn.create(domain.key(), domain.encode());
    Ok(())
}

/// Rejects a name that another domain has, ignoring case, as Keystone's database does. Keys are case-sensitive, so an
/// epoch record serializes domain naming.
pub(crate) fn check_name_unique(reader: &Reader<'_>, txn: &mut Txn, domain: &Domain) -> Result<(), Error> {
    for found in reader.by::<Domain>(DOMAINS, &domain.name.to_lowercase()) {
        if found?.0.id != domain.id {
            return Err(Error::duplicate(KIND.1, domain.name.as_str()));
        }
    }
    let (key, epoch) = (Epoch::key_of_domains(), Epoch { reason: "a domain got a name".to_owned() }.encode());
    let revision = reader.revision_of(&key);
    txn.upsert(key, revision, epoch);
    Ok(())
}

/// Ignores `NotFound`: a concurrent request may have deleted the resource.
pub(crate) fn ignore_not_found(outcome: Result<(), Error>) -> Result<(), Error> {
    match outcome {
        Err(Error::NotFound { .. }) => Ok(()),
        other => other,
    }
}

pub(crate) fn check_domain(domain: &Domain) -> Result<(), Error> {
    check::name(&domain.name, check::NAME_CHARS_MAX)?;
    check::text("description", &domain.description)?;
    domain.extra.check()?;
    check::tags(&domain.tags)
}
