//! The rules for a member's later certificates. Pure.
//!
//! Only the key in a member's record is ever certified, so a removed or replaced host gets nothing. A member that was
//! absent until its certificate expired, or while the CA was replaced, also needs an operator's approval: its disk may have
//! left the site meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use pki::{KeyHash, Role};
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::TimeBounds;

use crate::record::{ApprovalRequest, GrantedCertificate, Member};
use crate::refusal::{Decision, DecisionResult, Refusal};

/// A smaller change of the expiry is not recorded, so that a member cannot cause a commit with each call.
const EXPIRY_PRECISION: Duration = Duration::from_secs(86_400);

/// A request for another certificate.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// The member, as role/name.
    pub member: String,
    /// The key that it has proven to own.
    pub key: KeyHash,
    /// The certificate that it receives if the request is granted.
    pub certificate: GrantedCertificate,
}

/// A renewal by a member whose certificate is not accepted.
#[derive(Clone, Debug)]
pub struct Rejoin {
    /// The renewal.
    pub renewal: Renewal,
    /// The request that is stored if it needs an approval.
    pub request: ApprovalRequest,
    /// Whether it has a liveness session. It was not absent then: the clocks have jumped.
    pub is_connected: bool,
}

/// The members that an operator approves.
#[derive(Clone, Debug)]
pub enum Selection {
    /// All that wait.
    All,
    /// These, as role/name or as the name of a node.
    Named(Vec<String>),
}

/// Whether the certificates of members with `role` are recorded. Control hosts issue their own.
pub(crate) fn is_recorded(role: Role) -> bool {
    role != Role::Control
}

/// The member of `renewal`, if it has that key.
pub(crate) fn find_member(
    reader: &Reader<'_>,
    renewal: &Renewal,
) -> Result<Result<(Member, Revision), Refusal>, DecodeError> {
    Ok(match reader.get::<Member>(&renewal.member)? {
        Some((member, revision)) if member.key == renewal.key => Ok((member, revision)),
        Some(_) => Err(Refusal::OtherKey(renewal.member.clone())),
        None => Err(Refusal::NoMember(renewal.member.clone())),
    })
}

/// Records the certificate of `renewal`, which consumes any approval.
pub(crate) fn grant(reader: &Reader<'_>, renewal: &Renewal) -> DecisionResult<()> {
    Ok(find_member(reader, renewal)?.map(|(member, revision)| {
        let new = renewal.certificate;
        let is_known = member.certificate.is_some_and(|old| {
            let change = old.expires.later(new.expires).apparent_since(old.expires.earlier(new.expires));
            old.authority == new.authority && change < EXPIRY_PRECISION
        });
        let mut txn = Txn::new();
        if is_recorded(member.role) && (!is_known || member.request.is_some()) {
            let renewed = Member { certificate: Some(new), request: None, ..member };
            txn.replace(renewed.key(), revision, renewed.encode());
        }
        Decision { txn, outcome: () }
    }))
}

/// Grants `rejoin`, or stores its request. The outcome is whether it was granted.
pub(crate) fn rejoin(reader: &Reader<'_>, rejoin: &Rejoin, time: TimeBounds) -> DecisionResult<bool> {
    let Rejoin { renewal, request, is_connected } = rejoin;
    let (member, revision) = match find_member(reader, renewal)? {
        Ok(found) => found,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let stored = member.request.as_ref().filter(|stored| stored.is_open(time));
    // The response with that certificate may have been lost.
    let has_valid_grant = member.certificate.is_some_and(|granted| {
        granted.authority == renewal.certificate.authority && !time.may_have_passed(granted.expires)
    });
    let was_absent = request.missed_rotation || (request.is_open(time) && !*is_connected);
    if !was_absent || has_valid_grant || stored.is_some_and(|stored| stored.is_approved(time)) {
        return Ok(grant(reader, renewal)?.map(|granted| Decision { txn: granted.txn, outcome: true }));
    }
    if !is_recorded(member.role) {
        return Ok(Err(Refusal::ApprovalUnsupported(renewal.member.clone())));
    }
    let mut txn = Txn::new();
    if stored.is_none() {
        let waiting = Member { request: Some(request.clone()), ..member };
        txn.replace(waiting.key(), revision, waiting.encode());
    }
    Ok(Ok(Decision { txn, outcome: false }))
}

/// The ids of the selected members. Fails if a named one has no open request.
pub(crate) fn select(reader: &Reader<'_>, selection: &Selection, time: TimeBounds) -> Result<Vec<String>, Refusal> {
    let members = reader.all::<Member>().flatten().map(|(member, _)| member);
    let waiting = members.filter(|member| member.request.as_ref().is_some_and(|request| request.is_open(time)));
    let waiting: BTreeSet<String> = waiting.map(|member| member.id()).collect();
    let Selection::Named(names) = selection else { return Ok(Vec::from_iter(waiting)) };
    let qualify = |name: &str| if name.contains('/') { name.to_owned() } else { Member::id_of(Role::Agent, name) };
    let named: BTreeSet<String> =
        names.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).map(qualify).collect();
    if let Some(other) = named.difference(&waiting).next() {
        return Err(Refusal::NotWaiting(other.clone()));
    }
    Ok(Vec::from_iter(named))
}

/// Approves the requests of the members `ids`.
pub(crate) fn approve(reader: &Reader<'_>, ids: &[String], time: TimeBounds) -> DecisionResult<()> {
    let mut txn = Txn::new();
    for id in ids {
        let Some((mut member, revision)) = reader.get::<Member>(id)? else { continue };
        if let Some(request) = member.request.as_mut().filter(|request| !request.is_approved(time)) {
            request.approved = Some(time.latest());
            txn.replace(member.key(), revision, member.encode());
        }
    }
    Ok(Ok(Decision { txn, outcome: () }))
}
