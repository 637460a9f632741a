//! Decides whether an operation's signature was valid when the operation was created. Pure.
//!
//! The evidence for that moment is the store's revision, which a signer cannot choose.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use members::{Member, RemovedMember};
use signing::operation::OperationClaims;
use signing::{Refusal, SignerInfo, Verifier};
use store::{Reader, Revision};
use world::TimeBounds;

use crate::period::SigningPeriod;
use crate::record::{Operation, OperationId};

/// A new signing period is due when this many operations have ended, so that their ids can be forgotten.
const ENDED_PER_PERIOD: usize = 16_384;

/// The signer of `operation`, which is stored under `id`, if the signature is valid and matches the record.
pub(crate) fn signer_of(
    verifier: &Verifier,
    id: OperationId,
    operation: &Operation,
) -> Result<Arc<SignerInfo>, Refusal> {
    let signed = operation.signature.as_deref().ok_or(Refusal::Unsigned)?;
    let (claims, signer) = signing::operation::verify(verifier, signed)?;
    if operation.id == id && describes(&claims, operation) { Ok(signer) } else { Err(Refusal::Altered) }
}

fn describes(claims: &OperationClaims, operation: &Operation) -> bool {
    claims.id[..] == operation.id.as_uuid().as_bytes()[..]
        && claims.kind == operation.kind
        && claims.version == operation.version
        && claims.subject == operation.subject
        && claims.input_digest[..] == signing::sha256(&operation.input)[..]
}

/// Checks that the key of `signer` was valid for an operation that was created at revision `created`.
pub(crate) fn check_key(
    reader: &Reader<'_>,
    signer: &SignerInfo,
    created: Revision,
    time: TimeBounds,
) -> Result<(), Refusal> {
    let removal = reader.entry_of::<RemovedMember>(&signer.certificate_key);
    let was_removed = removal.is_some_and(|removal| removal.created < created);
    let period = SigningPeriod::shared(reader).ok().flatten();
    let was_valid = period.is_none_or(|(period, revision)| {
        let is_expired = created > revision && had_expired(&period, signer, time) && !is_member(reader, signer);
        !is_expired && was_valid((&*period, revision), signer, created)
    });
    if was_valid && !was_removed { Ok(()) } else { Err(Refusal::RevokedKey(signer.identity.clone())) }
}

/// Whether the certificate had expired when `period` began. A refusal is final, so the clock that began the period and
/// this process's confirmed time must agree on that.
fn had_expired(period: &SigningPeriod, signer: &SignerInfo, time: TimeBounds) -> bool {
    signer.expires.is_before(period.began) && time.has_surely_passed(signer.expires)
}

/// Whether the signer has the recorded key of a member. All certificates of a member have that key, so the dates of one
/// of them do not matter.
fn is_member(reader: &Reader<'_>, signer: &SignerInfo) -> bool {
    let member = reader.get::<Member>(&Member::id_of(signer.identity.role, &signer.identity.name));
    member.ok().flatten().is_some_and(|(member, _)| member.key == signer.certificate_key)
}

fn was_valid((period, revision): (&SigningPeriod, Revision), signer: &SignerInfo, created: Revision) -> bool {
    // Commits may share a revision. An operation that shares one with the start of a period was signed before it.
    if created <= revision {
        let its_period = period.earlier.iter().rfind(|began| **began < created);
        return its_period.is_none_or(|began| began.as_u64() == signer.period);
    }
    signer.period == revision.as_u64() && !period.retired_authorities.contains(&signer.authority)
}

/// The latest operations that have ended. One that exists again is a replay; older replays have a key of an earlier period.
#[derive(Default)]
pub(crate) struct EndedOperations {
    ids: HashSet<OperationId>,
    order: VecDeque<OperationId>,
    since_period: usize,
}

impl EndedOperations {
    /// Records the end of an operation. Returns whether a new period is due.
    pub(crate) fn insert(&mut self, id: OperationId) -> bool {
        if self.ids.insert(id) {
            self.order.push_back(id);
        }
        if self.order.len() > 2 * ENDED_PER_PERIOD
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        self.since_period = (self.since_period + 1) % ENDED_PER_PERIOD;
        self.since_period == 0
    }

    pub(crate) fn contains(&self, id: OperationId) -> bool {
        self.ids.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use world::Wall;
    use world::ids::uuid::Uuid;

    use super::*;

    fn signer_of_period(period: u64) -> SignerInfo {
        SignerInfo {
            identity: "spiffe://c/api/one".parse().unwrap(),
            certificate_key: pki::KeyHash([0; 32]),
            authority: [0; 32],
            expires: Wall::from_micros(100),
            period,
            public_key: [0; 32],
        }
    }

    #[test]
    fn operation_batched_with_a_rotation_has_the_old_period() {
        let period = SigningPeriod { earlier: vec![Revision::from_u64(5)], ..SigningPeriod::default() };
        let is_valid = |key, created| {
            let current = (&period, Revision::from_u64(9));
            was_valid(current, &signer_of_period(key), Revision::from_u64(created))
        };
        assert_eq!([8, 9, 10].map(|created| is_valid(5, created)), [true, true, false]);
        assert_eq!([8, 9, 10].map(|created| is_valid(9, created)), [false, false, true]);
    }

    #[test]
    fn expiry_counts_only_before_the_period_began() {
        let signer = signer_of_period(5);
        let is_valid = |began, now| {
            let period = SigningPeriod { began: Wall::from_micros(began), ..SigningPeriod::default() };
            !had_expired(&period, &signer, TimeBounds::exact(Wall::from_micros(now)))
        };
        assert_eq!([is_valid(50, 200), is_valid(150, 200), is_valid(150, 60)], [true, false, true]);
    }

    #[test]
    fn an_id_is_forgotten_only_a_period_after_its_end() {
        let id = |number: usize| OperationId::from_uuid(Uuid::from_u128(number as u128));
        let mut ended = EndedOperations::default();
        let periods = (0..2 * ENDED_PER_PERIOD).filter(|number| ended.insert(id(*number))).count();
        assert_eq!((periods, ended.contains(id(0))), (2, true));
        ended.insert(id(usize::MAX));
        assert_eq!((ended.contains(id(0)), ended.contains(id(1))), (false, true));
    }

    #[test]
    fn unconfirmed_jump_of_all_clocks_expires_no_key() {
        let ahead = Wall::default() + std::time::Duration::from_secs(365 * 86_400);
        let period = SigningPeriod { began: ahead, ..SigningPeriod::default() };
        let times = [TimeBounds::new(ahead, Wall::from_micros(50)), TimeBounds::exact(ahead)];
        assert_eq!(times.map(|time| had_expired(&period, &signer_of_period(5), time)), [false, true]);
    }
}
