//! How many image services should hold a blob, and which: which ones fetch a missing copy, and which ones drop a surplus one.
//!
//! Each service computes the same from what it knows, and acts only for itself. Two services that know different things may
//! both fetch: then there is a surplus copy for a while. Both may want to drop: that is not decided here, but by a commit that
//! needs the records of the services that keep it.
//!
//! A bucket of object storage, where there is one, has every blob. It counts as one of its holders, so the services have one copy less
//! between them once it is there.
//!
//! The order is by rendezvous hashing, so that blobs are spread, and few of them move when a service comes or goes. Machines
//! that have no copy yet come first, because copies are there for the loss of a machine.
//!
//! Deliberately absent: clocks and records.

use std::collections::{BTreeMap, BTreeSet};

use store::Reader;

use crate::holders::Shelves;
use crate::image::Sha256;

/// The image services, as one of them knows them.
#[derive(Clone, Debug, Default)]
pub struct Company {
    /// Those that take calls, with the machine that each runs on.
    pub there: BTreeMap<String, String>,
    /// Services that accepted calls until a moment ago. What they hold is not lost.
    pub away: BTreeSet<String>,
    /// How many should hold a blob.
    pub copies: usize,
    /// The bucket that should hold every blob. It is one of them.
    pub bucket: Option<String>,
}

/// Whether a holder is a bucket, by its address, and no service.
pub(crate) fn is_bucket(holder: &str) -> bool {
    holder.contains("://")
}

impl Company {
    /// The services that should fetch the blob `hash`, of which `holders` have a copy on record.
    pub fn pullers<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Vec<&'a str> {
        if !holders.iter().any(|holder| self.there.contains_key(holder) || is_bucket(holder)) {
            return Vec::new();
        }
        let counts = |holder: &&String| self.there.contains_key(*holder) || self.away.contains(*holder);
        let have = holders.iter().filter(counts).count();
        let wanted = self.copies - usize::from(self.is_in_bucket(holders)).min(self.copies);
        let lacking = wanted.min(self.there.len() + self.away.len()).saturating_sub(have);
        let mut order = self.candidates(hash, holders);
        order.truncate(lacking);
        order
    }

    /// All who could pull it, the best first.
    pub fn candidates<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Vec<&'a str> {
        let machines = holders.iter().filter_map(|holder| self.there.get(holder)).map(String::as_str).collect();
        let free = self.there.iter().filter(|(name, _)| !holders.contains(*name));
        spread(hash, free.map(|(name, machine)| (name.as_str(), machine.as_str())).collect(), machines)
    }

    /// The services that keep the blob when more copies are available than needed: all others may drop theirs, once these have
    /// confirmed that they hold it. `None`: there are no more copies than needed.
    pub fn keepers<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Option<Vec<&'a str>> {
        let there = self.there.iter().filter(|(name, _)| holders.contains(*name));
        let there: Vec<_> = there.map(|(name, machine)| (name.as_str(), machine.as_str())).collect();
        let bucket = self.bucket.as_deref().filter(|_| self.is_in_bucket(holders));
        let services = self.copies.max(1) - usize::from(bucket.is_some());
        if there.len() <= services {
            return None;
        }
        let mut order = spread(hash, there, BTreeSet::new());
        order.truncate(services);
        Some(bucket.into_iter().chain(order).collect())
    }

    /// The service that should put the blob into the bucket, if that lacks it.
    pub fn stower<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Option<&'a str> {
        if self.bucket.is_none() || self.is_in_bucket(holders) {
            return None;
        }
        let all = || self.there.iter().map(|(name, machine)| (name.as_str(), machine.as_str()));
        let have: Vec<_> = all().filter(|(name, _)| holders.contains(*name)).collect();
        let able = match have.is_empty() {
            true if holders.iter().any(|holder| is_bucket(holder)) => all().collect(),
            true | false => have,
        };
        spread(hash, able, BTreeSet::new()).first().copied()
    }

    /// Those that hold the blob without a bucket that is used no longer, if they are enough.
    pub fn without<'a>(&'a self, bucket: &str, holders: &BTreeSet<String>) -> Option<Vec<&'a str>> {
        let services = self.there.keys().filter(|name| holders.contains(*name));
        let own = self.bucket.iter().filter(|own| *own != bucket && holders.contains(*own));
        let have: Vec<&str> = own.chain(services).map(String::as_str).collect();
        let wanted = self.copies.min(self.there.len() + usize::from(self.bucket.is_some())).max(1);
        (have.len() >= wanted).then_some(have)
    }

    fn is_in_bucket(&self, holders: &BTreeSet<String>) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| holders.contains(bucket))
    }
}

/// The order in which `names` are chosen: from machines that are not in `machines` first.
fn spread<'a>(hash: Sha256, mut names: Vec<(&'a str, &'a str)>, mut machines: BTreeSet<&'a str>) -> Vec<&'a str> {
    let mut order = Vec::with_capacity(names.len());
    names.sort_by_cached_key(|(name, _)| score(hash, name));
    while !names.is_empty() {
        let fresh = names.iter().rposition(|(_, machine)| !machines.contains(machine));
        let (name, machine) = names.remove(fresh.unwrap_or(names.len() - 1));
        machines.insert(machine);
        order.push(name);
    }
    order
}

/// How much a service is suited to hold a blob: the same wherever and whenever it is asked.
fn score(hash: Sha256, name: &str) -> [u8; 32] {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    digest.update(&hash.0);
    digest.update(name.as_bytes());
    digest.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// A blob that fewer hold than should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lack {
    /// The blob.
    pub hash: Sha256,
    /// The processes that hold it, by role and name.
    pub holders: BTreeSet<String>,
    /// Those of them that are there.
    pub there: usize,
    /// How many should.
    pub wanted: usize,
}

/// The blobs of images that fewer hold than `company` should: as many as it wants, or all image services that there have
/// been. For people.
pub fn lacking(reader: &Reader<'_>, company: &Company) -> Vec<Lack> {
    let shelves = Shelves::read(reader);
    let wanted = company.copies.min(shelves.holders.len().max(1) + usize::from(company.bucket.is_some()));
    let lacks = shelves.named.keys().map(|hash| {
        let holders = shelves.held.get(hash).cloned().unwrap_or_default();
        let is_there = |holder: &&String| company.there.contains_key(*holder) || is_bucket(holder);
        let there = holders.iter().filter(is_there).count();
        Lack { hash: *hash, holders, there, wanted }
    });
    lacks.filter(|lack| lack.there < lack.wanted).collect()
}

/// The blobs of which `holder` has a replica, and no other holder that can be reached.
pub fn only_on(reader: &Reader<'_>, company: &Company, holder: &str) -> BTreeSet<Sha256> {
    let shelves = Shelves::read(reader);
    let is_other = |other: &String| other != holder && (company.there.contains_key(other) || is_bucket(other));
    let is_only = |hash: &Sha256| shelves.named.contains_key(hash) && !shelves.held[hash].iter().any(is_other);
    shelves.held_by(holder).filter(is_only).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn company(there: &[&str], away: &[&str], copies: usize) -> Company {
        // `a1` and `a2` are of machine `a`.
        let there = there.iter().map(|name| ((*name).to_owned(), name[..1].to_owned()));
        Company { there: there.collect(), away: names(away), copies, bucket: None }
    }

    fn names(of: &[&str]) -> BTreeSet<String> {
        of.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn so_many_pull_as_lack_and_nobody_where_nobody_has_it() {
        let check = |there: &[&str], away: &[&str], copies, holders: &[&str], expected: usize| {
            for seed in 0..50 {
                let (company, holders) = (company(there, away, copies), names(holders));
                let pullers = company.pullers(Sha256([seed; 32]), &holders);
                assert_eq!(pullers.len(), expected, "{there:?} {away:?} {copies} {holders:?}: {pullers:?}");
                assert!(pullers.iter().all(|name| company.there.contains_key(*name) && !holders.contains(*name)));
            }
        };
        check(&["a1"], &[], 2, &["a1"], 0);
        check(&["a1", "b1"], &[], 2, &["a1"], 1);
        check(&["a1", "b1", "c1"], &[], 2, &["a1"], 1);
        check(&["a1", "b1", "c1"], &[], 3, &["a1"], 2);
        check(&["a1", "b1", "c1"], &[], 1, &["a1"], 0);
        // A service that was available a moment ago still counts; one that has been gone for long does not.
        check(&["a1", "c1"], &["b1"], 2, &["a1", "b1"], 0);
        check(&["a1", "c1"], &[], 2, &["a1", "b1"], 1);
        check(&["a1", "c1"], &[], 2, &["b1"], 0);
    }

    #[test]
    fn bucket_has_every_blob_and_is_one_of_its_holders() {
        let (hash, bucket) = (Sha256([7; 32]), "s3://images");
        let with = |copies| Company { bucket: Some(bucket.into()), ..company(&["a1", "b1", "c1"], &[], copies) };
        // Until the bucket has it, there are as many copies as there would be without one.
        assert_eq!(with(2).pullers(hash, &names(&["a1"])).len(), 1);
        assert_eq!(with(2).stower(hash, &names(&["a1"])), Some("a1"));
        assert_eq!(with(2).keepers(hash, &names(&["a1", "b1"])), None);
        let kept = with(2);
        let kept = kept.keepers(hash, &names(&["a1", "b1", bucket])).unwrap();
        assert!(kept.len() == 2 && kept[0] == bucket, "{kept:?}");
        assert_eq!(with(2).pullers(hash, &names(&["a1", bucket])), [""; 0]);
        // All others can drop theirs if one copy is enough, and can have it again from there.
        assert_eq!(with(1).keepers(hash, &names(&["a1", bucket])), Some(vec![bucket]));
        assert_eq!(with(2).pullers(hash, &names(&[bucket])).len(), 1);
        assert_eq!(with(1).pullers(hash, &names(&[bucket])), [""; 0]);
        // A bucket that is used no longer is a source, and no holder.
        let old = "s3://old";
        assert_eq!(with(2).pullers(hash, &names(&[old])).len(), 2);
        assert!(with(2).stower(hash, &names(&[old])).is_some());
        assert_eq!(with(2).without(old, &names(&["a1", old])), None);
        assert_eq!(with(2).without(old, &names(&["a1", bucket, old])), Some(vec![bucket, "a1"]));
    }

    #[test]
    fn machines_without_a_copy_come_first_and_all_agree() {
        let company = company(&["a1", "a2", "a3", "b1"], &[], 2);
        let mut firsts = BTreeSet::new();
        for seed in 0..50 {
            let hash = Sha256([seed; 32]);
            assert_eq!(company.pullers(hash, &names(&["a1"])), ["b1"]);
            let keepers = company.keepers(hash, &names(&["a1", "a2", "a3", "b1"])).unwrap();
            assert!(keepers.contains(&"b1"), "{keepers:?}");
            firsts.extend(keepers);
            assert_eq!(company.keepers(hash, &names(&["a1", "b1", "gone"])), None);
        }
        assert_eq!(firsts.len(), 4, "blobs are spread");
    }
}
