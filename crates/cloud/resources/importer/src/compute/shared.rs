//! Flavors, key pairs and quotas, which both clouds change while a takeover lasts.
//!
//! A repeated import applies only the source's changes since the last one, which an [`ImportMark`] holds. So a key pair
//! that its user has deleted here does not return, and a quota that was raised here stays.

use std::collections::BTreeMap;

use identity::record::{ImportMark, Provenance};
use keypairs::KeyPair;
use networks::quota::DefaultQuota;
use placement::quota::{self, Defaults, Limits};
use servers::Flavor;
use servers::accept::flavors;
use store::{Reader, Record, Txn};

use crate::action::Presence;
use crate::error::ImportError;
use crate::key::{ItemKind, Key};

/// A record with its origin.
#[derive(Clone, Debug)]
pub struct SharedItem {
    /// Identifies the source.
    pub source: String,
    /// The record as the source shows it.
    pub record: SharedRecord,
}

/// A record without live state.
#[derive(Clone, Debug)]
pub enum SharedRecord {
    /// A flavor.
    Flavor(Flavor),
    /// A key pair.
    KeyPair(KeyPair),
    /// The compute quotas of a project.
    Quota(Limits),
    /// The default quotas of servers and volumes.
    Defaults(Defaults),
    /// Those of networks.
    NetworkDefaults(DefaultQuota),
}

impl SharedItem {
    pub(super) fn key(&self) -> Key {
        match &self.record {
            SharedRecord::Flavor(flavor) => Key::new(ItemKind::Flavor, &flavor.id),
            SharedRecord::KeyPair(pair) => Key::new(ItemKind::KeyPair, format_args!("{}/{}", pair.user, pair.name)),
            SharedRecord::Quota(limits) => Key::new(ItemKind::ComputeQuota, &limits.project),
            SharedRecord::Defaults(_) | SharedRecord::NetworkDefaults(_) => {
                Key::new(ItemKind::DefaultQuota, self.name_defaults())
            }
        }
    }

    fn name_defaults(&self) -> &'static str {
        if matches!(self.record, SharedRecord::NetworkDefaults(_)) { "network" } else { "compute" }
    }

    pub(super) fn needs(&self) -> Vec<Key> {
        match &self.record {
            SharedRecord::Flavor(_) | SharedRecord::Defaults(_) | SharedRecord::NetworkDefaults(_) => Vec::new(),
            // If a foreign user has that id, it must not get the key.
            SharedRecord::KeyPair(pair) => vec![Key::new(ItemKind::User, &pair.user)],
            SharedRecord::Quota(limits) => vec![Key::new(ItemKind::Project, &limits.project)],
        }
    }

    pub(super) fn check(&self, reader: &Reader<'_>) -> Result<Presence, ImportError> {
        let mut trial = Txn::new();
        match self.follow(reader, &mut trial) {
            Ok(()) => Ok(if trial.ops.is_empty() { Presence::Present } else { Presence::Absent }),
            Err(ImportError::Conflict(cause)) => Ok(Presence::Conflict(cause)),
            Err(error) => Err(error),
        }
    }

    /// Adds the source's changes to `txn`.
    pub(super) fn follow(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), ImportError> {
        let provenance = Provenance { source: self.source.clone(), id: self.key().id };
        let mark = match &self.record {
            SharedRecord::Flavor(flavor) => {
                self.follow_flavor(reader, flavor, txn)?;
                ImportMark::new(&provenance, flavor)
            }
            SharedRecord::KeyPair(pair) => {
                follow_key_pair(reader, pair, self.find_baseline(reader, &provenance.id)?, txn)?;
                ImportMark::new(&provenance, pair)
            }
            SharedRecord::Quota(limits) => {
                follow_quota(reader, limits, &self.find_baseline(reader, &provenance.id)?.unwrap_or_default(), txn)?;
                ImportMark::new(&provenance, limits)
            }
            SharedRecord::Defaults(wanted) => {
                let baseline: Defaults = self.find_baseline(reader, &provenance.id)?.unwrap_or_default();
                let (stored, revision) = quota::defaults(reader)?;
                let merged = Defaults { limits: merge_map(&stored.limits, &baseline.limits, &wanted.limits) };
                if merged != stored {
                    txn.upsert(merged.key(), revision, merged.encode());
                }
                ImportMark::new(&provenance, wanted)
            }
            SharedRecord::NetworkDefaults(wanted) => {
                let baseline: DefaultQuota = self.find_baseline(reader, &provenance.id)?.unwrap_or_default();
                let (stored, revision) = DefaultQuota::read(reader)?;
                let merged = DefaultQuota { limits: merge_map(&stored.limits, &baseline.limits, &wanted.limits) };
                if merged != stored {
                    txn.upsert(merged.key(), revision, merged.encode());
                }
                ImportMark::new(&provenance, wanted)
            }
        };
        Ok(mark.save(reader, txn)?)
    }

    /// The record with this id as this source showed it at the last import.
    fn find_baseline<R: Record>(&self, reader: &Reader<'_>, id: &str) -> Result<Option<R>, ImportError> {
        let mark = ImportMark::find::<R>(reader, id)?.filter(|mark| mark.source == self.source);
        Ok(mark.map(|mark| R::decode(&mark.baseline)).transpose()?)
    }

    fn follow_flavor(&self, reader: &Reader<'_>, wanted: &Flavor, txn: &mut Txn) -> Result<(), ImportError> {
        if self.find_baseline::<Flavor>(reader, &wanted.id)?.as_ref() == Some(wanted) {
            return Ok(());
        }
        let mut next = wanted.clone();
        let displaced = flavors::find_conflicting(reader, wanted)?;
        for (stored, _) in &displaced {
            // A mark outlives its flavor, whose id the operator may have used again.
            let baseline = self.find_baseline::<Flavor>(reader, &stored.id)?;
            match baseline.filter(|baseline| merge_flavor(stored, baseline, baseline) == *stored) {
                Some(baseline) if stored.id == wanted.id => next = merge_flavor(stored, &baseline, wanted),
                // Nova cannot resize a flavor, so its operators create it again under the same name.
                Some(_) => {}
                None if stored == wanted || flavors::list_defaults().any(|default| default == *stored) => {}
                None => {
                    return Err(ImportError::Conflict(format!(
                        "the cell's flavor {:?} has its id or its name. Delete that flavor, which affects no server",
                        stored.id
                    )));
                }
            }
        }
        flavors::replace(&displaced, &next, txn);
        Ok(())
    }
}

/// `wanted` with the changes from `baseline` to `stored`.
fn merge_flavor(stored: &Flavor, baseline: &Flavor, wanted: &Flavor) -> Flavor {
    let mut next = wanted.clone();
    next.extra_specs = merge_map(&stored.extra_specs, &baseline.extra_specs, &wanted.extra_specs);
    next.access.retain(|project| stored.access.contains(project) || !baseline.access.contains(project));
    next.access.extend(stored.access.difference(&baseline.access).cloned());
    if stored.description != baseline.description {
        next.description.clone_from(&stored.description);
    }
    next
}

/// The same for each entry of a map.
fn merge_map<K: Clone + Ord, V: Clone + PartialEq>(
    stored: &BTreeMap<K, V>,
    baseline: &BTreeMap<K, V>,
    wanted: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let choose = |key: &K| {
        let authority = if stored.get(key) == baseline.get(key) { wanted } else { stored };
        Some((key.clone(), authority.get(key)?.clone()))
    };
    stored.keys().chain(wanted.keys()).filter_map(choose).collect()
}

fn follow_key_pair(
    reader: &Reader<'_>,
    wanted: &KeyPair,
    baseline: Option<KeyPair>,
    txn: &mut Txn,
) -> Result<(), ImportError> {
    if baseline.as_ref() == Some(wanted) {
        return Ok(());
    }
    match reader.get::<KeyPair>(&wanted.id())? {
        Some((stored, revision)) if baseline.as_ref() == Some(&stored) => {
            txn.replace(wanted.key(), revision, wanted.encode());
        }
        // Its user has chosen this key here. A conflict would let that user block the cutover of other projects.
        Some(_) => {}
        None => {
            keypairs::insert(reader, wanted, None, txn)?;
            quota::allow_excess(txn);
        }
    }
    Ok(())
}

fn follow_quota(reader: &Reader<'_>, wanted: &Limits, baseline: &Limits, txn: &mut Txn) -> Result<(), ImportError> {
    let stored = quota::effective_limits(reader, &wanted.project)?;
    let merged = merge_map(&stored.own().limits, &baseline.limits, &wanted.limits);
    let changes = merged.into_iter().map(|(resource, limit)| (resource, Some(limit))).collect();
    Ok(quota::change_project_limits(reader, &wanted.project, &changes, txn)?)
}
