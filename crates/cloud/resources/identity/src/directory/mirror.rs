//! Reads and changes the records that mirror a directory.
//!
//! Any number of processes may synchronize at once. A [`Mirror`] is opened before the directory is read, and its commits
//! succeed only while no other pass has committed since, and the settings are unchanged. So older data never overwrites
//! newer data. Every commit leaves a valid state, from which the next pass continues.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use auth::{DomainId, UserId};
use store::{DecodeError, Entry, Key, Op, Reader, Record, Revision, Txn, View};
use world::World;

use super::content::{Baseline, Snapshot};
use super::plan::Change;
use super::steps::StepBuilder;
use crate::commit::{Committer, Decision};
use crate::error::Error;
use crate::index::{GROUPS, MEMBERS_BY_GROUP, Term, USERS};
use crate::ops::depend_on;
use crate::record::{DirectoryState, Domain, DomainConfig, Group, Membership, NameOf, Source, User};
use crate::service::Identity;

/// The store's limit, less the rights epoch.
const OPERATIONS_MAX: usize = store::port::LIMITS.operations - 1;
/// A batch ends at this size. With one more record of the largest size, it fits into a transaction.
const BATCH_BYTES: usize = 128 << 10;
/// The records that are copied while the view is locked.
const SCAN_RECORDS: usize = 512;
/// A record counts as 512 bytes against its domain's limit, of which a quarter remains for the domain's projects.
const RECORDS_PER_MIB: u64 = 2048 * 3 / 4;

/// A synchronization cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// It must read the directory again.
    #[error("another synchronization or a change of the settings has intervened")]
    Superseded,
    /// The store has failed.
    #[error(transparent)]
    Identity(#[from] Error),
}

impl From<DecodeError> for MirrorError {
    fn from(error: DecodeError) -> MirrorError {
        MirrorError::Identity(error.into())
    }
}

/// The committed changes of a synchronization.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// New users and groups.
    pub created: usize,
    /// Users and groups that were changed or enabled.
    pub updated: usize,
    /// Disabled users.
    pub disabled: usize,
    /// New memberships.
    pub memberships_added: usize,
    /// Removed memberships.
    pub memberships_removed: usize,
}

impl Counts {
    /// All changes.
    pub fn total(&self) -> usize {
        self.created + self.updated + self.disabled + self.memberships_added + self.memberships_removed
    }

    fn add(&mut self, change: &Change, creates: bool) {
        let count = match change {
            Change::Disable(_) => &mut self.disabled,
            Change::RemoveMember(_) => &mut self.memberships_removed,
            Change::AddMember(_) => &mut self.memberships_added,
            Change::PutUser(_) | Change::PutGroup(_) if creates => &mut self.created,
            Change::PutUser(_)
            | Change::PutGroup(_)
            | Change::Enable(_)
            | Change::ReleaseUserName(_)
            | Change::ReleaseGroupName(_) => &mut self.updated,
        };
        *count += 1;
    }
}

/// Follows the settings of all directories.
pub struct ConfigWatch {
    view: Arc<View>,
    seen: Option<Revision>,
}

impl ConfigWatch {
    /// Starts with the present settings.
    pub fn new(identity: &Identity) -> ConfigWatch {
        ConfigWatch { view: Arc::clone(&identity.view), seen: None }
    }

    /// The active settings: at once for the first call, and later after a change.
    pub async fn wait(&mut self) -> Vec<DomainConfig> {
        if let Some(seen) = self.seen {
            self.view.changed(&[DomainConfig::TABLE], seen).await;
        }
        self.view.complete().await.peek(|reader| {
            self.seen = Some(reader.revision());
            // An unreadable record is a problem of its own in `status`, and its users are refused.
            reader.all::<DomainConfig>().flatten().map(|(config, _)| config).filter(DomainConfig::is_active).collect()
        })
    }
}

/// The records of one domain, for one pass or login.
pub struct Mirror {
    /// The domain.
    pub domain: Domain,
    /// Its settings.
    pub config: DomainConfig,
    /// The last synchronization that changed them.
    pub state: Option<DirectoryState>,
    /// The most users, groups and memberships that the domain's size limit permits.
    pub records_max: u64,
    /// The changes that were committed so far.
    pub counts: Counts,
    started: Revision,
    world: World,
    view: Arc<View>,
}

/// The result of one commit.
struct Progress {
    /// The changes that need no further step.
    finished: usize,
    counts: Counts,
}

impl Mirror {
    /// Fails with `NotFound` unless the domain has an active directory.
    pub async fn open(identity: &Identity, domain: &DomainId) -> Result<Mirror, Error> {
        let opened = identity.query(|reader| {
            let missing = || Error::not_found("LDAP directory of domain", domain);
            let config = reader.get::<DomainConfig>(domain)?.map(|(config, _)| config);
            Ok(Mirror {
                domain: reader.get::<Domain>(domain)?.ok_or_else(missing)?.0,
                config: config.filter(DomainConfig::is_active).ok_or_else(missing)?,
                state: reader.get::<DirectoryState>(domain)?.map(|(state, _)| state),
                records_max: config::source::cell_integer(reader, config::keys::LIMIT_DOMAIN_MIB.spec())
                    * RECORDS_PER_MIB,
                counts: Counts::default(),
                started: reader.revision(),
                world: identity.world.clone(),
                view: Arc::clone(&identity.view),
            })
        });
        opened.await
    }

    /// Whether another pass has committed since this mirror was opened.
    pub fn is_superseded(&self) -> bool {
        let key = DirectoryState::key_of(&self.domain.id);
        // `open` has loaded this key. If the view has lost it since, the pass must begin again.
        self.view
            .try_peek(|reader| reader.entry(&key).is_some_and(|entry| entry.modified > self.started))
            .unwrap_or(true)
    }

    /// All records of the domain. Its duration grows with their number.
    pub fn read_baseline(&self) -> Result<Baseline, MirrorError> {
        let term = Term::Domain(self.domain.id.as_str()).text();
        let users = self.scan::<User>(USERS, &term)?.into_iter().map(|it| (it.id.clone(), it)).collect();
        let groups = self.scan::<Group>(GROUPS, &term)?.into_iter().map(|it| (it.id.clone(), it)).collect();
        let mut baseline = Baseline { users, groups, ..Baseline::default() };
        let is_mirrored = |id: &UserId| baseline.users.get(id).is_some_and(|user| user.source == Source::Directory);
        for group in baseline.groups.values().filter(|group| group.source == Source::Directory) {
            let memberships = self.scan::<Membership>(MEMBERS_BY_GROUP, group.id.as_str())?;
            let mut members: Vec<_> = memberships.into_iter().map(|it| it.user).filter(is_mirrored).collect();
            members.sort();
            if !members.is_empty() {
                baseline.members.insert(group.id.clone(), members);
            }
        }
        Ok(baseline)
    }

    /// The records with an index term. They are decoded outside the view's lock, which token validation needs.
    fn scan<R: Record>(&self, index: &'static str, term: &str) -> Result<Vec<R>, MirrorError> {
        let mut records = Vec::new();
        let mut last: Option<Key> = None;
        let view = self.view.try_complete().map_err(Error::from)?;
        loop {
            let entries: Vec<Entry> = view.peek(|reader| {
                let keys: Vec<_> = reader.keys_between(index, term, (last.as_ref(), None)).take(SCAN_RECORDS).collect();
                last = keys.last().copied().cloned();
                keys.into_iter().filter_map(|key| reader.entry(key)).cloned().collect()
            });
            for entry in entries {
                records.push(R::decode_entry(&entry)?.0);
            }
            if last.is_none() {
                return Ok(records);
            }
        }
    }

    /// The users and groups that have the ids or the names in the snapshot of a login.
    pub async fn read_related(&self, snapshot: &Snapshot) -> Result<Baseline, Error> {
        let domain = self.domain.id.as_str();
        let read = self.view.read(|reader| {
            let mut baseline = Baseline::default();
            for user in snapshot.users.values() {
                for id in NameOf::User.find(reader, domain, &user.name)?.into_iter().chain([user.id.to_string()]) {
                    baseline.users.extend(reader.get_by_text::<User>(&id)?.map(|(it, _)| (it.id.clone(), it)));
                }
            }
            for group in snapshot.groups.values() {
                for id in NameOf::Group.find(reader, domain, &group.name)?.into_iter().chain([group.id.to_string()]) {
                    baseline.groups.extend(reader.get_by_text::<Group>(&id)?.map(|(it, _)| (it.id.clone(), it)));
                }
            }
            Ok::<_, Error>(baseline)
        });
        read.await?
    }

    /// Commits `changes`. A pass gives the `state` to store with them. A login gives none, and so neither fences passes
    /// nor is fenced by them: it only adds one person's records.
    pub async fn apply(&mut self, mut changes: &[Change], state: Option<&DirectoryState>) -> Result<(), MirrorError> {
        let committer = Committer::without_sweep(&self.world, &self.view);
        while !changes.is_empty() {
            let progress = committer.change(|reader| self.decide_batch(reader, changes, state)).await?;
            let progress = progress.ok_or(MirrorError::Superseded)?;
            self.counts = progress.counts;
            changes = &changes[progress.finished..];
        }
        Ok(())
    }

    /// A transaction with the fence; `None`: this mirror is superseded.
    fn begin(&self, reader: &Reader<'_>, state: Option<&DirectoryState>) -> Result<Option<Txn>, Error> {
        let mut txn = Txn::new();
        depend_on::<Domain>(reader, &mut txn, &self.domain.id)?;
        match reader.entry(&self.config.key()) {
            Some(entry) if entry.modified <= self.started => txn.unchanged(self.config.key(), entry.modified),
            Some(_) | None => return Ok(None),
        };
        if let Some(state) = state {
            match reader.get::<DirectoryState>(&state.domain)? {
                Some((stored, revision)) if revision > self.started && stored.pass != state.pass => return Ok(None),
                Some((_, revision)) => txn.replace(state.key(), revision, state.encode()),
                None => txn.create(state.key(), state.encode()),
            };
        }
        Ok(Some(txn))
    }

    fn decide_batch(
        &self,
        reader: &Reader<'_>,
        changes: &[Change],
        state: Option<&DirectoryState>,
    ) -> Result<Decision<Option<Progress>>, Error> {
        let Some(mut txn) = self.begin(reader, state)? else { return Decision::nothing(None) };
        let now = self.world.time().latest();
        let builder =
            StepBuilder { reader, domain: &self.domain.id, now, started: self.started, is_fenced: state.is_some() };
        let mut progress = Progress { finished: 0, counts: self.counts };
        let mut written = BTreeSet::new();
        let mut bytes = 0;
        let mut is_only_creating = true;
        // A change of the next kind may have to read the effects of this kind.
        let alike = changes.iter().take_while(|change| discriminant(*change) == discriminant(&changes[0]));
        for change in alike.take(OPERATIONS_MAX) {
            let step = builder.build(change)?;
            let fits = txn.operations() + step.txn.operations() <= OPERATIONS_MAX && bytes < BATCH_BYTES;
            // A transaction writes a key only once.
            if !fits || !step.txn.ops.iter().all(|op| written.insert(op.key().clone())) {
                break;
            }
            let has_effect = !step.txn.ops.is_empty();
            is_only_creating &= step.creates || !has_effect;
            bytes +=
                step.txn.ops.iter().map(|op| if let Op::Put(_, value) = op { value.len() } else { 0 }).sum::<usize>();
            txn.merge(step.txn);
            if step.is_partial {
                break;
            }
            progress.finished += 1;
            if has_effect {
                progress.counts.add(change, step.creates);
            }
        }
        if written.is_empty() {
            Decision::nothing(Some(progress))
        } else if is_only_creating {
            Decision::plain(txn, Some(progress))
        } else {
            Decision::rights("a directory was synchronized", txn, Some(progress))
        }
    }
}
