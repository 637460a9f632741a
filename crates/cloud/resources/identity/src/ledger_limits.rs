//! Limits that are stored in a service's quota ledger, and their names and ids in identity.

use std::collections::BTreeMap;

use auth::ProjectId;
use auth::ledger::{Changes, Ledger};
use store::{DecodeError, Reader, Record, Txn};

use crate::record::catalog::{REGION, service_id};
use crate::record::limit::sha256;
use crate::record::{Limit, LimitOwner, LimitScope, Project};

/// A resource that a ledger counts.
#[derive(Clone, Copy)]
pub(crate) struct LedgerResource {
    pub(crate) ledger: &'static dyn Ledger,
    pub(crate) resource: &'static str,
}

/// All resources that `ledgers` count.
pub(crate) fn all(ledgers: &'static [&'static dyn Ledger]) -> impl Iterator<Item = LedgerResource> {
    ledgers
        .iter()
        .flat_map(|ledger| ledger.resources().iter().map(|resource| LedgerResource { ledger: *ledger, resource }))
}

impl LedgerResource {
    /// The ledger resource that a limit applies to, if any: a resource of a built-in service, in this region or in all
    /// regions.
    pub(crate) fn find(ledgers: &'static [&'static dyn Ledger], of: &LimitScope) -> Option<LedgerResource> {
        let in_region = of.region.as_deref().is_none_or(|region| region == REGION);
        let is_match = |counted: &LedgerResource| {
            counted.resource == of.resource && service_id(counted.ledger.service()) == of.service
        };
        if in_region { all(ledgers).find(is_match) } else { None }
    }

    /// The service, region and resource name that identify it in the limits API.
    pub(crate) fn limited(&self) -> LimitScope {
        let (service, region) = (service_id(self.ledger.service()), Some(REGION.to_owned()));
        LimitScope { service, region, resource: self.resource.to_owned() }
    }

    /// The registered limit id under which its default is shown, unless a record has another id.
    pub(crate) fn default_id(&self) -> String {
        let text = format!("mainstay/registered-limit/{}/{}", self.ledger.service(), self.resource);
        hex::encode(&sha256(&text)[..16])
    }

    /// The id of its limit for a project: the project id XORed with a digest of the resource. This is reversible, so
    /// lookups need no index.
    pub(crate) fn id(&self, project: &ProjectId) -> Option<String> {
        Some(hex::encode(self.mixed_with(unhex(project.as_str())?)))
    }

    fn mixed_with(&self, mut id: [u8; 16]) -> [u8; 16] {
        let digest = sha256(&format!("mainstay/limit/{}/{}", self.ledger.service(), self.resource));
        id.iter_mut().zip(digest).for_each(|(byte, mask)| *byte ^= mask);
        id
    }

    /// Builds a project's limit from the amount that the ledger's `limits` returned.
    pub(crate) fn limit(
        &self,
        reader: &Reader<'_>,
        project: &ProjectId,
        amount: i64,
    ) -> Result<Option<Limit>, DecodeError> {
        let Some(id) = self.id(project) else { return Ok(None) };
        let found = reader.get::<Limit>(&id)?.map(|(limit, _)| Limit { limit: Some(amount), ..limit });
        Ok(Some(found.unwrap_or_else(|| Limit {
            id,
            owner: LimitOwner::Project(project.clone()),
            of: self.limited(),
            limit: Some(amount),
            description: String::new(),
        })))
    }

    /// Its limit for the project encoded in `id`, if that project has an override.
    pub(crate) fn find_limit(&self, reader: &Reader<'_>, id: &str) -> Result<Option<Limit>, DecodeError> {
        let Some(mixed) = unhex(id) else { return Ok(None) };
        let Ok(project) = hex::encode(self.mixed_with(mixed)).parse::<ProjectId>() else { return Ok(None) };
        // Ledgers may also contain per-user limits.
        if reader.entry(&Project::key_of(&project)).is_none() {
            return Ok(None);
        }
        match self.ledger.limits(reader, &project)?.get(self.resource) {
            Some(amount) => self.limit(reader, &project, *amount),
            None => Ok(None),
        }
    }
}

fn unhex(id: &str) -> Option<[u8; 16]> {
    let mut bytes = [0; 16];
    hex::decode_to_slice(id, &mut bytes).ok().map(|()| bytes)
}

/// A ledger's service type, and the project whose limits change; `None`: the defaults.
type LedgerKey = (&'static str, Option<ProjectId>);

/// Ledger changes collected for one transaction.
#[derive(Default)]
pub(crate) struct LedgerBatch(BTreeMap<LedgerKey, (Option<&'static dyn Ledger>, Changes)>);

impl LedgerBatch {
    /// Records a new limit for a project, or a new default. A `limit` of `None` removes it.
    pub(crate) fn add(&mut self, counted: LedgerResource, project: Option<&ProjectId>, limit: Option<i64>) {
        let (ledger, changes) = self.0.entry((counted.ledger.service(), project.cloned())).or_default();
        *ledger = Some(counted.ledger);
        changes.insert(counted.resource, limit);
    }

    /// Adds the changes to `txn`.
    pub(crate) fn apply(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        for ((_, project), (ledger, changes)) in &self.0 {
            if let Some(ledger) = ledger {
                ledger.change(reader, project.as_ref(), changes, txn)?;
            }
        }
        Ok(())
    }
}
