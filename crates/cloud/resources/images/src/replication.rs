//! Replica placement: how many image services should hold a blob, which ones fetch a missing replica, and which ones
//! drop a surplus one.
//!
//! Each service computes this from its own view, and acts only for itself. Two services with different views may both
//! fetch, which leaves a surplus replica for a while. Both may want to drop theirs: that is decided not here, but by a
//! commit conditional on the records of the services that retain the blob.
//!
//! An object storage bucket, if configured, has every blob. It counts as a holder, so the services hold one replica
//! fewer once it has the blob.
//!
//! Services are ranked by rendezvous hashing, so blobs are spread, and few move when a service joins or leaves.
//! Machines without a replica come first, because replicas protect against the loss of a machine.
//!
//! Deliberately absent: clocks and records.

use std::collections::{BTreeMap, BTreeSet};

use blobstore::Sha256;
use store::Reader;

use crate::holders::ReplicaIndex;

/// One service's view of all image services.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The services that accept calls, each with its machine.
    pub reachable: BTreeMap<String, String>,
    /// Services that accepted calls until recently. Their replicas do not count as lost.
    pub unreachable: BTreeSet<String>,
    /// The target number of replicas.
    pub copies: usize,
    /// The bucket that should hold every blob. It counts as one replica.
    pub bucket: Option<String>,
}

/// Whether a holder is a bucket address rather than a service.
pub(crate) fn is_bucket(holder: &str) -> bool {
    holder.contains("://")
}

impl Membership {
    /// The services that should fetch the blob `hash`, given its recorded `holders`.
    pub fn pullers<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Vec<&'a str> {
        if !holders.iter().any(|holder| self.reachable.contains_key(holder) || is_bucket(holder)) {
            return Vec::new();
        }
        let counts = |holder: &&String| self.reachable.contains_key(*holder) || self.unreachable.contains(*holder);
        let present = holders.iter().filter(counts).count();
        let wanted = self.copies - usize::from(self.is_in_bucket(holders)).min(self.copies);
        let lacking = wanted.min(self.reachable.len() + self.unreachable.len()).saturating_sub(present);
        let mut order = self.candidates(hash, holders);
        order.truncate(lacking);
        order
    }

    /// All services that could pull the blob, best first.
    pub fn candidates<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Vec<&'a str> {
        let machines = holders.iter().filter_map(|holder| self.reachable.get(holder)).map(String::as_str).collect();
        let free = self.reachable.iter().filter(|(name, _)| !holders.contains(*name));
        spread(hash, free.map(|(name, machine)| (name.as_str(), machine.as_str())).collect(), machines)
    }

    /// The holders that retain the blob when there are surplus replicas: all others may drop theirs once these have
    /// confirmed that they hold it. `None`: there is no surplus.
    pub fn retainers<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Option<Vec<&'a str>> {
        let reachable = self.reachable.iter().filter(|(name, _)| holders.contains(*name));
        let reachable: Vec<_> = reachable.map(|(name, machine)| (name.as_str(), machine.as_str())).collect();
        let bucket = self.bucket.as_deref().filter(|_| self.is_in_bucket(holders));
        let services = self.copies.max(1) - usize::from(bucket.is_some());
        if reachable.len() <= services {
            return None;
        }
        let mut order = spread(hash, reachable, BTreeSet::new());
        order.truncate(services);
        Some(bucket.into_iter().chain(order).collect())
    }

    /// The service that should upload the blob to the bucket, if the bucket lacks it.
    pub fn uploader<'a>(&'a self, hash: Sha256, holders: &BTreeSet<String>) -> Option<&'a str> {
        if self.bucket.is_none() || self.is_in_bucket(holders) {
            return None;
        }
        let all = || self.reachable.iter().map(|(name, machine)| (name.as_str(), machine.as_str()));
        let present: Vec<_> = all().filter(|(name, _)| holders.contains(*name)).collect();
        let eligible = match present.is_empty() {
            true if holders.iter().any(|holder| is_bucket(holder)) => all().collect(),
            true | false => present,
        };
        spread(hash, eligible, BTreeSet::new()).first().copied()
    }

    /// The blob's holders other than a retired bucket, if there are enough of them.
    pub fn without<'a>(&'a self, bucket: &str, holders: &BTreeSet<String>) -> Option<Vec<&'a str>> {
        let services = self.reachable.keys().filter(|name| holders.contains(*name));
        let own = self.bucket.iter().filter(|own| *own != bucket && holders.contains(*own));
        let present: Vec<&str> = own.chain(services).map(String::as_str).collect();
        let wanted = self.copies.min(self.reachable.len() + usize::from(self.bucket.is_some())).max(1);
        (present.len() >= wanted).then_some(present)
    }

    fn is_in_bucket(&self, holders: &BTreeSet<String>) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| holders.contains(bucket))
    }
}

/// Ranks `names`, starting with those on machines that are not in `machines`.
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

/// The deterministic rendezvous score of a service for a blob.
fn score(hash: Sha256, name: &str) -> [u8; 32] {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    digest.update(&hash.0);
    digest.update(name.as_bytes());
    digest.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// An under-replicated blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnderReplicatedBlob {
    /// The blob.
    pub hash: Sha256,
    /// The processes that hold it, by role and name.
    pub holders: BTreeSet<String>,
    /// The number of reachable holders.
    pub reachable: usize,
    /// The target number of replicas.
    pub wanted: usize,
}

/// The under-replicated blobs of images, for reports. The target is that of `membership`, capped at the number of image
/// services ever registered.
pub fn lacking(reader: &Reader<'_>, membership: &Membership) -> Vec<UnderReplicatedBlob> {
    let index = ReplicaIndex::read(reader);
    let wanted = membership.copies.min(index.holders.len().max(1) + usize::from(membership.bucket.is_some()));
    let lacks = index.referenced.keys().map(|hash| {
        let holders = index.replicas.get(hash).cloned().unwrap_or_default();
        let is_reachable = |holder: &&String| membership.reachable.contains_key(*holder) || is_bucket(holder);
        let reachable = holders.iter().filter(is_reachable).count();
        UnderReplicatedBlob { hash: *hash, holders, reachable, wanted }
    });
    lacks.filter(|lack| lack.reachable < lack.wanted).collect()
}

/// The blobs of which `holder` has a replica, and no other holder that can be reached.
pub fn only_on(reader: &Reader<'_>, membership: &Membership, holder: &str) -> BTreeSet<Sha256> {
    let index = ReplicaIndex::read(reader);
    let is_other = |other: &String| other != holder && (membership.reachable.contains_key(other) || is_bucket(other));
    let is_only = |hash: &Sha256| index.referenced.contains_key(hash) && !index.replicas[hash].iter().any(is_other);
    index.held_by(holder).filter(is_only).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(reachable: &[&str], unreachable: &[&str], copies: usize) -> Membership {
        // `a1` and `a2` run on machine `a`.
        let reachable = reachable.iter().map(|name| ((*name).to_owned(), name[..1].to_owned()));
        Membership { reachable: reachable.collect(), unreachable: names(unreachable), copies, bucket: None }
    }

    fn names(of: &[&str]) -> BTreeSet<String> {
        of.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn missing_replicas_are_pulled_only_with_a_source() {
        let check = |reachable: &[&str], unreachable: &[&str], copies, holders: &[&str], expected: usize| {
            for seed in 0..50 {
                let (membership, holders) = (membership(reachable, unreachable, copies), names(holders));
                let pullers = membership.pullers(Sha256([seed; 32]), &holders);
                assert_eq!(pullers.len(), expected, "{reachable:?} {unreachable:?} {copies} {holders:?}: {pullers:?}");
                assert!(
                    pullers.iter().all(|name| membership.reachable.contains_key(*name) && !holders.contains(*name))
                );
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
        let with = |copies| Membership { bucket: Some(bucket.into()), ..membership(&["a1", "b1", "c1"], &[], copies) };
        // Until the bucket has it, the services hold the full number of replicas.
        assert_eq!(with(2).pullers(hash, &names(&["a1"])).len(), 1);
        assert_eq!(with(2).uploader(hash, &names(&["a1"])), Some("a1"));
        assert_eq!(with(2).retainers(hash, &names(&["a1", "b1"])), None);
        let retained = with(2);
        let retained = retained.retainers(hash, &names(&["a1", "b1", bucket])).unwrap();
        assert!(retained.len() == 2 && retained[0] == bucket, "{retained:?}");
        assert_eq!(with(2).pullers(hash, &names(&["a1", bucket])), [""; 0]);
        // If one replica is enough, all services can drop theirs and fetch it from the bucket again.
        assert_eq!(with(1).retainers(hash, &names(&["a1", bucket])), Some(vec![bucket]));
        assert_eq!(with(2).pullers(hash, &names(&[bucket])).len(), 1);
        assert_eq!(with(1).pullers(hash, &names(&[bucket])), [""; 0]);
        // A retired bucket is a source, but does not count as a replica.
        let old = "s3://old";
        assert_eq!(with(2).pullers(hash, &names(&[old])).len(), 2);
        assert!(with(2).uploader(hash, &names(&[old])).is_some());
        assert_eq!(with(2).without(old, &names(&["a1", old])), None);
        assert_eq!(with(2).without(old, &names(&["a1", bucket, old])), Some(vec![bucket, "a1"]));
    }

    #[test]
    fn machines_without_a_copy_come_first_and_all_agree() {
        let membership = membership(&["a1", "a2", "a3", "b1"], &[], 2);
        let mut firsts = BTreeSet::new();
        for seed in 0..50 {
            let hash = Sha256([seed; 32]);
            assert_eq!(membership.pullers(hash, &names(&["a1"])), ["b1"]);
            let retainers = membership.retainers(hash, &names(&["a1", "a2", "a3", "b1"])).unwrap();
            assert!(retainers.contains(&"b1"), "{retainers:?}");
            firsts.extend(retainers);
            assert_eq!(membership.retainers(hash, &names(&["a1", "b1", "gone"])), None);
        }
        assert_eq!(firsts.len(), 4, "blobs are spread");
    }
}
