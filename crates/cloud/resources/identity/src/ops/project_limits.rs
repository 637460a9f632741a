//! Limits of individual projects and domains.
//!
//! If a ledger counts the resource, a project's limit is its quota in that ledger ([`auth::ledger`]), regardless of
//! which API set it. Domains own no countable resources: their limits, like those of external services, are only stored
//! for clients to read.

use std::collections::BTreeSet;

use auth::{DomainId, ProjectId};
use store::{DecodeError, Key, Reader, Record, Txn};

use super::limits::{BATCH_MAX, require_scope};
use super::{depend_on, depend_on_by_text, set};
use crate::commit::Decision;
use crate::error::Error;
use crate::gather::Source;
use crate::index::{LIMITS_BY_OWNER, PROJECTS, Term};
use crate::ledger_limits::{self, LedgerBatch, LedgerResource};
use crate::record::catalog::service_id;
use crate::record::{Domain, Limit, LimitOwner, LimitScope, Project};
use crate::region::RegionIds;
use crate::service::Identity;
use crate::{check, image_limits};

/// The resource name in error messages.
const KIND: &str = "limit";

/// Projects whose limits are read per slice. The view is released between slices.
const PROJECTS_PER_SLICE: usize = 500;

/// Selects the limits to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitFilter {
    /// All.
    All,
    /// Those of a project or a domain.
    Of(LimitOwner),
    /// Those of a domain and of the projects in it.
    Within(DomainId),
}

/// A limit to create.
#[derive(Clone, Debug)]
pub struct NewLimit {
    /// The project or domain. A domain id may be given as a project id.
    pub owner: LimitOwner,
    /// The limited resource.
    pub of: LimitScope,
    /// The amount; -1: unlimited.
    pub limit: i64,
    /// The description.
    pub description: String,
}

impl RegionIds for NewLimit {
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
        self.of.region.visit_ids(visit);
    }
}

impl Identity {
    /// The selected limits, sorted by id.
    pub async fn limits(&self, filter: &LimitFilter) -> Result<Vec<Limit>, Error> {
        let of = async |owner: &LimitOwner| self.query(|reader| Ok(self.limits_of(reader, owner)?)).await;
        let mut limits = match filter {
            LimitFilter::All => self.all_limits().await?,
            LimitFilter::Of(owner) => of(owner).await?,
            LimitFilter::Within(domain) => {
                let mut limits = of(&LimitOwner::Domain(domain.clone())).await?;
                let within = Source::Term(PROJECTS, Term::Domain(domain.as_str()).text());
                let projects = self.gather::<Project>(&[within]).await?;
                limits.extend(self.limits_of_each(&projects.iter().collect::<Vec<_>>()).await?.into_iter().flatten());
                limits
            }
        };
        limits.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(limits)
    }

    /// The limits of each of these projects, in the order of `projects`.
    pub async fn limits_of_each(&self, projects: &[&Project]) -> Result<Vec<Vec<Limit>>, Error> {
        let mut all = Vec::new();
        for part in projects.chunks(PROJECTS_PER_SLICE) {
            let found = self.query(|reader| {
                let limits =
                    part.iter().map(|project| self.limits_of(reader, &LimitOwner::Project(project.id.clone())));
                Ok(limits.collect::<Result<Vec<_>, DecodeError>>()?)
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    async fn all_limits(&self) -> Result<Vec<Limit>, Error> {
        let mut limits = self.gather::<Limit>(&[Source::Range(Limit::all())]).await?;
        limits.retain(|limit| limit.limit.is_some());
        let mut projects = BTreeSet::new();
        for ledger in self.ledgers {
            projects.extend(self.query(|reader| Ok(ledger.projects(reader)?)).await?);
        }
        let projects: Vec<ProjectId> = projects.into_iter().collect();
        for part in projects.chunks(PROJECTS_PER_SLICE) {
            let found = self.query(|reader| {
                // Compute also has limits of users and of deleted projects.
                let present = part.iter().filter(|project| reader.entry(&Project::key_of(project)).is_some());
                let limits = present.map(|project| self.counted_limits(reader, project));
                Ok(limits.collect::<Result<Vec<_>, DecodeError>>()?)
            });
            limits.extend(found.await?.into_iter().flatten());
        }
        Ok(limits)
    }

    fn limits_of(&self, reader: &Reader<'_>, owner: &LimitOwner) -> Result<Vec<Limit>, DecodeError> {
        let term = owner.part();
        let stored = reader.by::<Limit>(LIMITS_BY_OWNER, &term).map(|found| Ok(found?.0));
        let mut limits: Vec<Limit> = stored.collect::<Result<_, DecodeError>>()?;
        limits.retain(|limit| limit.limit.is_some());
        if let LimitOwner::Project(project) = owner {
            limits.extend(self.counted_limits(reader, project)?);
        }
        Ok(limits)
    }

    /// A project's limits that are stored in ledgers.
    fn counted_limits(&self, reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<Limit>, DecodeError> {
        let mut limits = Vec::new();
        for ledger in self.ledgers {
            for (resource, amount) in ledger.limits(reader, project)? {
                limits.extend(LedgerResource { ledger: *ledger, resource }.limit(reader, project, amount)?);
            }
        }
        Ok(limits)
    }

    /// The limit with this id.
    pub async fn limit(&self, id: &str) -> Result<Limit, Error> {
        self.query(|reader| self.find_limit(reader, id)).await
    }

    fn find_limit(&self, reader: &Reader<'_>, id: &str) -> Result<Limit, Error> {
        if let Some((limit, _)) = reader.get::<Limit>(id)?.filter(|(limit, _)| limit.limit.is_some()) {
            return Ok(limit);
        }
        for quota in ledger_limits::all(self.ledgers) {
            if let Some(limit) = quota.find_limit(reader, id)? {
                return Ok(limit);
            }
        }
        Err(Error::not_found(KIND, id))
    }

    /// The current state of previously created limits.
    pub async fn created_limits(&self, limits: &[NewLimit]) -> Result<Vec<Limit>, Error> {
        self.query(|reader| {
            let created = limits.iter().map(|new| {
                let owner = owner(reader, &mut Txn::new(), &new.owner)?;
                self.find_limit(reader, &self.id_for(&owner, &new.of))
            });
            created.collect()
        })
        .await
    }

    /// Creates limits atomically.
    pub async fn create_limits(&self, limits: &[NewLimit]) -> Result<Vec<Limit>, Error> {
        if limits.len() > BATCH_MAX {
            return Err(Error::Invalid(format!("at most {BATCH_MAX} limits can be created at once")));
        }
        self.change(|reader| {
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            let mut created: Vec<Limit> = Vec::new();
            for new in limits {
                let owner = owner(reader, &mut txn, &new.owner)?;
                let id = self.id_for(&owner, &new.of);
                let exists = match self.find_limit(reader, &id) {
                    Ok(_) => true,
                    Err(Error::NotFound { .. }) => created.iter().any(|other| other.id == id),
                    Err(error) => return Err(error),
                };
                if exists {
                    return Err(Error::duplicate(KIND, &new.of.resource));
                }
                check::text("description", &new.description)?;
                require_scope(reader, &mut txn, &new.of)?;
                self.require_registered(reader, &mut txn, &new.of)?;
                let description = new.description.clone();
                let limit = Limit { id, owner, of: new.of.clone(), limit: Some(new.limit), description };
                self.write(reader, &mut txn, &mut batch, &limit);
                created.push(limit);
            }
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, created)
        })
        .await
    }

    /// Changes a limit.
    pub async fn update_limit(
        &self,
        id: &str,
        amount: Option<i64>,
        description: Option<String>,
    ) -> Result<Limit, Error> {
        self.change(|reader| {
            let before = self.find_limit(reader, id)?;
            let mut limit = before.clone();
            limit.limit = amount.or(before.limit);
            set(&mut limit.description, &description);
            check::text("description", &limit.description)?;
            if limit == before {
                return Decision::nothing(limit);
            }
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            owner(reader, &mut txn, &limit.owner)?;
            self.write(reader, &mut txn, &mut batch, &limit);
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, limit)
        })
        .await
    }

    /// Deletes a limit, so that the default applies again.
    pub async fn delete_limit(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let limit = self.find_limit(reader, id)?;
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            if let Some(entry) = reader.entry(&limit.key()) {
                txn.remove(limit.key(), entry.modified);
            }
            if let Some((quota, project)) = self.ledger_resource(&limit.owner, &limit.of) {
                batch.add(quota, Some(project), None);
            }
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, ())
        })
        .await
    }

    /// The ledger resource and project of a limit, if a ledger stores it.
    fn ledger_resource<'h>(&self, owner: &'h LimitOwner, of: &LimitScope) -> Option<(LedgerResource, &'h ProjectId)> {
        match owner {
            LimitOwner::Project(project) => LedgerResource::find(self.ledgers, of).map(|quota| (quota, project)),
            LimitOwner::Domain(_) => None,
        }
    }

    fn id_for(&self, owner: &LimitOwner, of: &LimitScope) -> String {
        let quota = self.ledger_resource(owner, of).and_then(|(quota, project)| quota.id(project));
        quota.unwrap_or_else(|| Limit::id_for(owner, of))
    }

    /// Creates the record of a limit, or replaces it if unchanged since the read. An amount that belongs to a ledger is
    /// added to the batch instead of the record.
    fn write(&self, reader: &Reader<'_>, txn: &mut Txn, batch: &mut LedgerBatch, limit: &Limit) {
        let mut record = limit.clone();
        if let (Some((quota, project)), Some(amount)) = (self.ledger_resource(&limit.owner, &limit.of), limit.limit) {
            batch.add(quota, Some(project), Some(amount));
            record.limit = None;
        }
        txn.upsert(record.key(), reader.revision_of(&record.key()), record.encode());
    }

    /// As in Keystone, a limit needs a registered limit. Resources that this cloud counts are implicitly registered,
    /// with their initial default.
    fn require_registered(&self, reader: &Reader<'_>, txn: &mut Txn, of: &LimitScope) -> Result<(), Error> {
        let is_of_images =
            of.service == service_id(image_limits::IMAGE) && image_limits::RESOURCES.contains(&of.resource.as_str());
        if is_of_images || LedgerResource::find(self.ledgers, of).is_some() {
            return Ok(());
        }
        if reader.entry(&of.key()).is_none() {
            let text = format!(
                "Unable to create a limit that has no corresponding registered limit: {:.64} is not registered for this \
                 service and region.",
                of.resource
            );
            return Err(Error::Refused(text));
        }
        txn.exists(of.key());
        Ok(())
    }

    /// The keys of a project's limits, to be deleted with the project.
    pub(super) fn project_limit_keys(&self, reader: &Reader<'_>, project: &ProjectId) -> Vec<Key> {
        let owner = LimitOwner::Project(project.clone()).part();
        let mut keys: Vec<Key> = reader.keys_by(LIMITS_BY_OWNER, &owner).cloned().collect();
        keys.extend(self.ledgers.iter().map(|ledger| ledger.key(project)).filter(|key| reader.entry(key).is_some()));
        keys
    }
}

/// Resolves a limit's project or domain, and requires it to remain until the commit. A domain id may be given as a
/// project id.
fn owner(reader: &Reader<'_>, txn: &mut Txn, requested: &LimitOwner) -> Result<LimitOwner, Error> {
    let domain = match requested {
        LimitOwner::Project(id) => match depend_on::<Project>(reader, txn, id) {
            Ok(project) => return Ok(LimitOwner::Project(project.id)),
            Err(Error::NotFound { .. }) => id.as_str(),
            Err(error) => return Err(error),
        },
        LimitOwner::Domain(id) => id.as_str(),
    };
    match depend_on_by_text::<Domain>(reader, txn, domain) {
        Ok(domain) => Ok(LimitOwner::Domain(domain.id)),
        // A missing resource named in the body is a bad request, not a 404.
        Err(Error::NotFound { .. }) => {
            Err(Error::Invalid(format!("Could not find the project or domain {domain} that the limit is for.")))
        }
        Err(error) => Err(error),
    }
}
