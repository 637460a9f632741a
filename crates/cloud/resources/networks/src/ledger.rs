//! Network quotas exposed as identity limits, under the same names: [`NetworkQuotas`].

use std::collections::BTreeMap;

use auth::Ledger;
use auth::ledger::{Amounts, Changes};
use store::{DecodeError, Key, Reader, Record, Txn};

use crate::name::ProjectId;
use crate::quota::{DefaultQuota, Quota, Resource};

/// The quotas of networks.
#[derive(Clone, Copy, Debug)]
pub struct NetworkQuotas;

/// The names of all resources.
const RESOURCES: [&str; Resource::ALL.len()] = {
    let mut names = [""; Resource::ALL.len()];
    let mut at = 0;
    while at < Resource::ALL.len() {
        names[at] = Resource::ALL[at].name();
        at += 1;
    }
    names
};

fn amount(most: Option<u64>) -> i64 {
    most.map_or(-1, |most| i64::try_from(most).unwrap_or(i64::MAX))
}

fn change(limits: &mut BTreeMap<Resource, Option<u64>>, changes: &Changes) {
    for (name, limit) in changes {
        let Some(resource) = Resource::named(name) else { continue };
        match limit {
            Some(limit) => limits.insert(resource, u64::try_from(*limit).ok()),
            None => limits.remove(&resource),
        };
    }
}

/// Writes a record, or removes it if it is empty.
fn write<R: Record>(reader: &Reader<'_>, record: &R, is_empty: bool, txn: &mut Txn) {
    match reader.entry(&record.key()).map(|entry| entry.modified) {
        Some(revision) if is_empty => txn.remove(record.key(), revision),
        Some(revision) => txn.replace(record.key(), revision, record.encode()),
        None if is_empty => txn.absent(record.key()),
        None => txn.create(record.key(), record.encode()),
    };
}

impl Ledger for NetworkQuotas {
    fn service(&self) -> &'static str {
        "network"
    }

    fn resources(&self) -> &'static [&'static str] {
        &RESOURCES
    }

    fn first_default(&self, resource: &'static str) -> i64 {
        Resource::named(resource).map_or(-1, |resource| amount(resource.default_limit()))
    }

    fn default(&self, reader: &Reader<'_>, resource: &'static str) -> Result<i64, DecodeError> {
        let defaults = DefaultQuota::read(reader)?.0;
        Ok(Resource::named(resource).map_or(-1, |resource| amount(defaults.limit(resource))))
    }

    fn limits(&self, reader: &Reader<'_>, project: &ProjectId) -> Result<Amounts, DecodeError> {
        let Some((quota, _)) = reader.get::<Quota>(project)? else { return Ok(Amounts::new()) };
        Ok(quota.limits.into_iter().map(|(resource, most)| (resource.name(), amount(most))).collect())
    }

    fn change(
        &self,
        reader: &Reader<'_>,
        project: Option<&ProjectId>,
        changes: &Changes,
        txn: &mut Txn,
    ) -> Result<(), DecodeError> {
        if let Some(project) = project {
            let found = reader.get::<Quota>(project)?.map(|(quota, _)| quota);
            let mut quota = found.unwrap_or_else(|| Quota { project: project.clone(), limits: BTreeMap::new() });
            change(&mut quota.limits, changes);
            write(reader, &quota, quota.limits.is_empty(), txn);
        } else {
            let (mut defaults, _) = DefaultQuota::read(reader)?;
            change(&mut defaults.limits, changes);
            write(reader, &defaults, defaults.limits.is_empty(), txn);
        }
        Ok(())
    }

    fn projects(&self, reader: &Reader<'_>) -> Result<Vec<ProjectId>, DecodeError> {
        reader.all::<Quota>().map(|found| Ok(found?.0.project)).collect()
    }

    fn key(&self, project: &ProjectId) -> Key {
        Quota::key_of(project)
    }
}
