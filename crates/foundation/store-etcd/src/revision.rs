//! Converts between our revisions and etcd's.
//!
//! A revision's upper 24 bits are the generation of the cell, which is raised when the cell is restored from a backup,
//! and its lower 40 bits are etcd's revision. So old revisions are never mistaken for current ones after etcd's own
//! were reset, and a watch from an old one fails as compacted. At 10,000 commits a second, 40 bits last three and a
//! half years in one generation; a restored cell begins the next.

use store::Revision;

const NUMBER_BITS: u32 = 40;
const NUMBER_MAX: u64 = (1 << NUMBER_BITS) - 1;

/// The greatest generation that fits.
pub(crate) const GENERATION_MAX: u32 = (1 << (u64::BITS - NUMBER_BITS)) - 1;

/// How often the cell has been restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Generation(pub(crate) u32);

impl Generation {
    /// Our revision for the etcd revision `number`.
    pub(crate) fn revision(self, number: u64) -> Revision {
        Revision::from_u64((u64::from(self.0) << NUMBER_BITS) | number.min(NUMBER_MAX))
    }

    /// The etcd revision for `revision`, if that is in this generation.
    pub(crate) fn of_etcd(self, revision: Revision) -> Option<u64> {
        let number = revision.as_u64() & NUMBER_MAX;
        (revision.as_u64() >> NUMBER_BITS == u64::from(self.0) && number > 0).then_some(number)
    }

    /// Where a watch begins that has seen `after`.
    pub(crate) fn resume(self, after: Revision) -> Resume {
        if after == Revision::ZERO {
            return Resume::From(1);
        }
        match (after.as_u64() >> NUMBER_BITS).cmp(&u64::from(self.0)) {
            std::cmp::Ordering::Less => Resume::Past,
            std::cmp::Ordering::Equal => Resume::From((after.as_u64() & NUMBER_MAX) + 1),
            std::cmp::Ordering::Greater => Resume::Future,
        }
    }
}

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    /// At this etcd revision.
    From(u64),
    /// In a generation of which etcd has no history.
    Past,
    /// In a future generation.
    Future,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_generation_has_higher_revisions() {
        let (old, new) = (Generation(1), Generation(2));
        assert!(old.revision(NUMBER_MAX) < new.revision(1));
        assert_eq!(new.of_etcd(new.revision(7)), Some(7));
        assert_eq!(new.of_etcd(old.revision(7)), None);
        assert_eq!(Generation(0).of_etcd(Revision::ZERO), None);
        assert_eq!(new.resume(new.revision(7)), Resume::From(8));
        assert_eq!(new.resume(old.revision(7)), Resume::Past);
        assert_eq!(old.resume(new.revision(7)), Resume::Future);
        assert_eq!(new.resume(Revision::ZERO), Resume::From(1));
    }
}
