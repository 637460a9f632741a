//! Compares one transaction with the limits. Pure.

use config::keys;
use config::source::cell_integer;
use store::limit::{RESERVED_RECORDS, draw_surplus};
use store::tally::{ORPHANS, Share, Tally, UsageChange};
use store::{Key, OwnerKind, Reader, RecordLimit};
use world::origin::ApiCaller;

use crate::limits::refusal::{Excess, Refusal};

const MIB: u64 = 1 << 20;
/// The most bytes that a change of state adds to a record: a stop, a new password, a disabled user. Such an update may
/// exceed a size limit by a quarter, and passes when the store is nearly full.
const STATE_CHANGE_BYTES_MAX: u64 = 256;
/// A domain may have the expiring records of this many owners at their limit.
const OWNERS_PER_DOMAIN: u64 = 10;
/// The records of all deleted projects and users may take this fraction of one domain's limit. Otherwise a domain's
/// manager could evade that limit by deleting full projects.
const ORPHANS_DIVISOR: u64 = 4;
/// An owner retains its full histories up to this fraction of its domain's limit, whatever other owners store.
const HISTORY_DIVISOR: u64 = 50;
/// The records that are trimmed for each new one, so that a history that is too long shrinks.
const TRIMMED_MAX: usize = 4;

/// A transaction, and the state on which it was decided.
pub(crate) struct Check<'a> {
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) tally: &'a Tally,
    pub(crate) changes: Vec<UsageChange<'a>>,
    /// `None`: only histories and expiring records are limited.
    pub(crate) caller: Option<ApiCaller>,
}

impl<'a> Check<'a> {
    /// The first limit that the transaction would exceed.
    pub(crate) fn refusal(&self) -> Option<Refusal<'a>> {
        self.changes.iter().find_map(|change| self.check_count(change).or_else(|| self.check_size(change)))
    }

    /// Whether the transaction creates a resource, or adds more to one than a change of state does.
    pub(crate) fn enlarges_resources(&self) -> bool {
        let mut resources = self.changes.iter().filter(|change| change.table.limit.free_bytes().is_some());
        resources.any(|change| match (change.before, change.after) {
            (Some(before), Some(after)) => after.usage.bytes > before.usage.bytes + STATE_CHANGE_BYTES_MAX,
            (None, Some(_)) => true,
            (_, None) => false,
        })
    }

    /// The records that the new records of histories replace.
    pub(crate) fn surplus(&self) -> Vec<Key> {
        let of_change = |change: &UsageChange<'_>| {
            let RecordLimit::History { setting, surplus, .. } = change.table.limit else { return None };
            let (share, value) = added(change).zip(change.value)?;
            let own = self.tally.account(share.kind, share.owner).in_table(change.table.prefix);
            let in_domain = self.tally.domain_account(share.kind, share.owner).in_table(change.table.prefix);
            let bytes_max = cell_integer(self.reader, keys::LIMIT_HISTORY_MIB.spec()) * MIB;
            let mut max = self.configured(setting);
            if in_domain.bytes > bytes_max && own.bytes > bytes_max / HISTORY_DIVISOR {
                max = max.min(RESERVED_RECORDS);
            }
            let oldest = surplus(self.reader, change.key, value, usize::try_from(max).unwrap_or(usize::MAX));
            Some(draw_surplus(oldest, change.key, TRIMMED_MAX))
        };
        self.changes.iter().filter_map(of_change).flatten().collect()
    }

    fn is_tenant(&self) -> bool {
        self.caller.is_some_and(|caller| !caller.is_admin)
    }

    /// The value of a declaration's configuration key.
    fn configured(&self, setting: &str) -> u64 {
        cell_integer(self.reader, keys::find(setting).expect("a test checks that each declared key exists"))
    }

    fn check_count(&self, change: &UsageChange<'a>) -> Option<Refusal<'a>> {
        let Share { kind, owner, .. } = added(change)?;
        let table = change.table;
        let in_table = || self.changes.iter().filter(|other| other.table.prefix == table.prefix);
        let requested = || in_table().filter_map(added).filter(|share| share.owner == owner).count() as u64;
        let over = |kind, owner, setting, max| {
            let is_over = self.tally.account(kind, owner).in_table(table.prefix).records + requested() > max;
            is_over.then_some(Refusal { kind, owner, setting, excess: Excess::Records { name: table.name, max } })
        };
        match table.limit {
            RecordLimit::Count { setting, has_quota, .. } if self.caller.is_some() => {
                let refusal = over(kind, owner, setting, self.configured(setting));
                refusal.filter(|_| !has_quota.is_some_and(|has_quota| has_quota(self.reader, owner)))
            }
            RecordLimit::Owners { setting, .. } if self.is_tenant() => {
                over(kind, owner, setting, self.configured(setting)).or_else(|| self.check_orphans(owner))
            }
            // Expired records are deleted by the transactions that add new ones, so those must pass.
            RecordLimit::Expiring { setting, .. } if in_table().all(|other| other.value.is_some()) => {
                let (max, domain) = (self.configured(setting), self.tally.domain_of(kind, owner));
                over(kind, owner, setting, max).or_else(|| {
                    over(kind, owner, setting, RESERVED_RECORDS)?;
                    over(OwnerKind::Domain, domain, setting, max * OWNERS_PER_DOMAIN)
                })
            }
            RecordLimit::Operators
            | RecordLimit::Parent(_)
            | RecordLimit::Quota { .. }
            | RecordLimit::Bytes(_)
            | RecordLimit::Count { .. }
            | RecordLimit::Owners { .. }
            | RecordLimit::Expiring { .. }
            | RecordLimit::History { .. }
            | RecordLimit::Counter { .. }
            | RecordLimit::Pruned { .. } => None,
        }
    }

    fn check_orphans(&self, domain: &'a str) -> Option<Refusal<'a>> {
        let orphans = self.tally.account(OwnerKind::Domain, ORPHANS);
        let bytes = orphans.sum(|table| !matches!(table.limit, RecordLimit::Pruned { .. })).bytes;
        let spec = keys::LIMIT_DOMAIN_MIB.spec();
        let max_mib = cell_integer(self.reader, spec).div_ceil(ORPHANS_DIVISOR);
        let excess = Excess::Orphans { max_mib };
        (bytes > max_mib * MIB).then_some(Refusal {
            kind: OwnerKind::Domain,
            owner: domain,
            setting: spec.name,
            excess,
        })
    }

    fn check_size(&self, change: &UsageChange<'a>) -> Option<Refusal<'a>> {
        let Share { kind, owner, .. } = change.after.filter(|after| after.usage.charged > 0 && self.is_tenant())?;
        let charged = |share: Option<Share<'_>>| share.filter(|it| it.owner == owner).map_or(0, |it| it.usage.charged);
        let before: u64 = self.changes.iter().map(|change| charged(change.before)).sum();
        let after: u64 = self.changes.iter().map(|change| charged(change.after)).sum();
        let growth = after.checked_sub(before).filter(|growth| *growth > 0)?;
        let is_state_change = !self.enlarges_resources() && added(change).is_none();
        let over = |kind, owner| {
            let spec = match kind {
                OwnerKind::Project => keys::LIMIT_PROJECT_MIB.spec(),
                OwnerKind::User => keys::LIMIT_USER_MIB.spec(),
                OwnerKind::Domain => keys::LIMIT_DOMAIN_MIB.spec(),
            };
            let max_mib = cell_integer(self.reader, spec);
            let tolerance = if is_state_change { max_mib * MIB / 4 } else { 0 };
            let is_over = self.tally.account(kind, owner).total().charged + growth > max_mib * MIB + tolerance;
            is_over.then_some(Refusal { kind, owner, setting: spec.name, excess: Excess::Size { max_mib } })
        };
        over(kind, owner).or_else(|| over(OwnerKind::Domain, self.tally.domain_of(kind, owner)))
    }
}

/// The record's share, if the change creates the record or transfers it to another owner.
fn added<'a>(change: &UsageChange<'a>) -> Option<Share<'a>> {
    change.after.filter(|after| change.before.is_none_or(|before| before.owner != after.owner))
}

/// Whether some usage exists at which `change` is refused. `is_limited`: the counts and bytes of its request are limited.
pub(crate) fn may_exceed_limit(change: &UsageChange<'_>, is_limited: bool) -> bool {
    if matches!(change.table.limit, RecordLimit::Expiring { .. }) {
        return added(change).is_some();
    }
    let measure = |share: Option<Share<'_>>| share.map_or(0, |share| share.usage.bytes);
    is_limited && (added(change).is_some() || measure(change.after) > measure(change.before))
}
