//! Registered limits: the default limits of projects.
//!
//! If a ledger counts the resource, it also stores the default ([`auth::ledger`]), and the record here only identifies
//! the limit. Changing the ledger's default registers a limit, with or without a record. A default at its initial value
//! is listed only if it has a record.

use store::{DecodeError, Reader, Record, Revision, Txn};

use super::{link, require_no_link, set};
use crate::check;
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::ledger_limits::{self, LedgerBatch, LedgerResource};
use crate::record::{Limit, LimitScope, NameClaim, Region, RegisteredLimit, Service};
use crate::service::Identity;

/// The resource name in error messages.
const KIND: &str = "registered_limit";
/// Maximum limits per create request, so that they fit one transaction even if each has its own service and region.
pub(super) const BATCH_MAX: usize = 13;

/// Changes to a registered limit; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct LimitPatch {
    /// The service.
    pub service: Option<String>,
    /// The region.
    pub region: Option<Option<String>>,
    /// The resource name.
    pub resource: Option<String>,
    /// The default limit.
    pub default_limit: Option<i64>,
    /// The description.
    pub description: Option<String>,
}

impl Identity {
    /// All registered limits, sorted by id.
    pub async fn registered_limits(&self) -> Result<Vec<RegisteredLimit>, Error> {
        self.query(|reader| {
            let stored = reader.all::<RegisteredLimit>().map(|found| self.with_default(reader, found?.0));
            let mut all = stored.collect::<Result<Vec<_>, DecodeError>>()?;
            for quota in ledger_limits::all(self.ledgers) {
                if let Some(limit) = self.without_record(reader, quota)? {
                    all.push(self.with_default(reader, limit)?);
                }
            }
            all.sort_by(|one, other| one.id.cmp(&other.id));
            Ok(all)
        })
        .await
    }

    /// The registered limit with this id.
    pub async fn registered_limit(&self, id: &str) -> Result<RegisteredLimit, Error> {
        self.query(|reader| Ok(self.with_default(reader, self.find_registered(reader, id)?.0)?)).await
    }

    /// The record of a registered limit with its revision, or a synthesized record without one.
    fn find_registered(&self, reader: &Reader<'_>, id: &str) -> Result<(RegisteredLimit, Option<Revision>), Error> {
        if let Some((limit, revision)) = reader.get::<RegisteredLimit>(id)? {
            return Ok((limit, Some(revision)));
        }
        let shown = ledger_limits::all(self.ledgers).find(|quota| quota.default_id() == id);
        let found = shown.map(|quota| self.without_record(reader, quota)).transpose()?.flatten();
        Ok((found.ok_or_else(|| Error::not_found(KIND, id))?, None))
    }

    /// Synthesizes the record of a default that was changed in the ledger and has no record.
    fn without_record(
        &self,
        reader: &Reader<'_>,
        quota: LedgerResource,
    ) -> Result<Option<RegisteredLimit>, DecodeError> {
        let (ledger, of) = (quota.ledger, quota.limited());
        let has_record = self.conflicting_scopes(&of).iter().any(|scope| reader.entry(&scope.key()).is_some());
        let is_first = ledger.default(reader, quota.resource)? == ledger.first_default(quota.resource);
        let limit = || RegisteredLimit { id: quota.default_id(), of, default_limit: 0, description: String::new() };
        Ok((!has_record && !is_first).then(limit))
    }

    /// Fills in the default from the ledger, if one counts the resource.
    fn with_default(&self, reader: &Reader<'_>, limit: RegisteredLimit) -> Result<RegisteredLimit, DecodeError> {
        Ok(match LedgerResource::find(self.ledgers, &limit.of) {
            Some(quota) => RegisteredLimit { default_limit: quota.ledger.default(reader, quota.resource)?, ..limit },
            None => limit,
        })
    }

    /// Creates registered limits atomically.
    pub async fn create_registered_limits(&self, limits: &[RegisteredLimit]) -> Result<(), Error> {
        if limits.len() > BATCH_MAX {
            return Err(Error::Invalid(format!("at most {BATCH_MAX} registered limits can be created at once")));
        }
        self.change(|reader| {
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            for (at, limit) in limits.iter().enumerate() {
                let scopes = self.conflicting_scopes(&limit.of);
                if limits.iter().take(at).any(|other| scopes.contains(&other.of)) {
                    return Err(Error::duplicate(KIND, &limit.of.resource));
                }
                require_scope(reader, &mut txn, &limit.of)?;
                check::text("description", &limit.description)?;
                let quota = LedgerResource::find(self.ledgers, &limit.of);
                if quota.map(|quota| self.without_record(reader, quota)).transpose()?.flatten().is_some() {
                    return Err(Error::duplicate(KIND, &limit.of.resource));
                }
                self.claim_scope(reader, &mut txn, limit, None)?;
                let record = self.record(&mut batch, limit.clone());
                txn.create(record.key(), record.encode());
            }
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, ())
        })
        .await
    }

    /// Changes a limit.
    pub async fn update_registered_limit(&self, id: &str, patch: &LimitPatch) -> Result<RegisteredLimit, Error> {
        self.change(|reader| {
            let (record, revision) = self.find_registered(reader, id)?;
            let before = self.with_default(reader, record.clone())?;
            let mut limit = before.clone();
            set(&mut limit.of.service, &patch.service);
            set(&mut limit.of.region, &patch.region);
            set(&mut limit.of.resource, &patch.resource);
            set(&mut limit.default_limit, &patch.default_limit);
            set(&mut limit.description, &patch.description);
            check::text("description", &limit.description)?;
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            require_scope(reader, &mut txn, &limit.of)?;
            if limit.of != before.of {
                refuse_while_used(reader, &before)?;
                require_no_link(reader, &mut txn);
                self.claim_scope(reader, &mut txn, &limit, Some(&before.of))?;
                txn.delete(before.of.key());
                self.reset_default(&mut batch, &record);
            } else if revision.is_none() {
                self.claim_scope(reader, &mut txn, &limit, None)?;
            }
            let record = if limit.of != before.of || limit.default_limit != before.default_limit {
                self.record(&mut batch, limit.clone())
            } else {
                RegisteredLimit { default_limit: record.default_limit, ..limit.clone() }
            };
            txn.upsert(record.key(), revision, record.encode());
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, limit)
        })
        .await
    }

    /// Deletes a registered limit. A ledger's default reverts to its initial value.
    pub async fn delete_registered_limit(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (limit, revision) = self.find_registered(reader, id)?;
            refuse_while_used(reader, &limit)?;
            let (mut txn, mut batch) = (Txn::new(), LedgerBatch::default());
            require_no_link(reader, &mut txn);
            if let Some(revision) = revision {
                txn.remove(limit.key(), revision);
                txn.delete(limit.of.key());
            }
            self.reset_default(&mut batch, &limit);
            batch.apply(reader, &mut txn)?;
            Decision::plain(txn, ())
        })
        .await
    }

    /// The record to store for a limit. An amount that belongs to a ledger is added to the batch instead of the record.
    fn record(&self, batch: &mut LedgerBatch, limit: RegisteredLimit) -> RegisteredLimit {
        match LedgerResource::find(self.ledgers, &limit.of) {
            Some(quota) => {
                batch.add(quota, None, Some(limit.default_limit));
                RegisteredLimit { default_limit: 0, ..limit }
            }
            None => limit,
        }
    }

    /// Resets the ledger default that a limit has set. A record with an amount has set none: it dates from a release in
    /// which limits were not quotas, so the ledger's default was set separately.
    fn reset_default(&self, batch: &mut LedgerBatch, record: &RegisteredLimit) {
        if let Some(quota) = LedgerResource::find(self.ledgers, &record.of).filter(|_| record.default_limit == 0) {
            batch.add(quota, None, None);
        }
    }

    /// The scopes that conflict with `of`: itself and, for a ledger resource, its regional or global equivalent, since
    /// a ledger has one default per resource.
    fn conflicting_scopes(&self, of: &LimitScope) -> Vec<LimitScope> {
        match LedgerResource::find(self.ledgers, of) {
            Some(quota) => vec![quota.limited(), LimitScope { region: None, ..quota.limited() }],
            None => vec![of.clone()],
        }
    }

    /// Enforces one registered limit per resource, service and region. The scope `before` is released in the same
    /// transaction.
    fn claim_scope(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        limit: &RegisteredLimit,
        before: Option<&LimitScope>,
    ) -> Result<(), Error> {
        for scope in self.conflicting_scopes(&limit.of).iter().filter(|scope| Some(*scope) != before) {
            if reader.entry(&scope.key()).is_some() {
                return Err(Error::duplicate(KIND, &limit.of.resource));
            }
            txn.absent(scope.key());
        }
        txn.put(limit.of.key(), NameClaim { name: limit.of.resource.clone(), id: limit.id.clone() }.encode());
        Ok(())
    }
}

/// Requires the service and the region of a limit.
pub(super) fn require_scope(reader: &Reader<'_>, txn: &mut Txn, of: &LimitScope) -> Result<(), Error> {
    let found = require::<Service>(reader, "service", &of.service).map(|(service, _)| service.key());
    let region = of.region.as_ref().map(|id| require::<Region>(reader, "region", id).map(|(region, _)| region.key()));
    for found in std::iter::once(found).chain(region) {
        // A missing resource named in the body is a bad request, not a 404.
        txn.exists(found.map_err(|error| Error::Invalid(error.to_string()))?);
    }
    link(txn);
    Ok(())
}

/// Fails if project or domain limits refer to the registered limit.
fn refuse_while_used(reader: &Reader<'_>, limit: &RegisteredLimit) -> Result<(), Error> {
    for found in reader.all::<Limit>() {
        let (other, _) = found?;
        if other.limit.is_some() && other.of == limit.of {
            let id = &limit.id;
            let text = format!("Unable to update or delete registered limit {id} because there are limits for it.");
            return Err(Error::Refused(text));
        }
    }
    Ok(())
}

/// Rejects deletion of a service or region that has limits.
pub(super) fn refuse_while_limited(
    reader: &Reader<'_>,
    subject: &str,
    is_for: impl Fn(&LimitScope) -> bool,
) -> Result<(), Error> {
    for found in reader.all::<RegisteredLimit>() {
        let (limit, _) = found?;
        if is_for(&limit.of) {
            let text = format!("Unable to delete {subject} because the registered limit {} is for it.", limit.id);
            return Err(Error::Refused(text));
        }
    }
    for found in reader.all::<Limit>() {
        let (limit, _) = found?;
        if limit.limit.is_some() && is_for(&limit.of) {
            return Err(Error::Refused(format!(
                "Unable to delete {subject} because the limit {} is for it.",
                limit.id
            )));
        }
    }
    Ok(())
}
