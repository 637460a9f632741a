//! The rotation of a certificate authority (CA): its phases, and the record of the current one.
//!
//! A phase is recorded before any process applies it, and the next one only after every process has confirmed it. So two
//! processes are at most one phase apart, and always accept each other's certificates.
//!
//! Deliberately absent: keys, files, and the distribution of phases.

mod stored;

use std::fmt;
use std::str::FromStr;

use pki::RetiredAuthority;
use store::{DecodeError, Reader, Record, Txn};
use world::Wall;

use crate::record::JoinToken;
use crate::refusal::{Decision, DecisionResult, Refusal};

/// Clients verify the API with the CA file of up to this many rotations ago. Verifiers limit the length of a chain.
const CROSS_CERTIFICATES_MAX: usize = 4;
/// The join tokens that one commit revokes.
const REVOKED_PER_COMMIT: usize = 32;

/// One of the cell's two CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthorityKind {
    /// The CA of processes, operators and the public API.
    Cell,
    /// The CA of etcd's members and users.
    Etcd,
}

impl AuthorityKind {
    /// Both.
    pub const ALL: [AuthorityKind; 2] = [AuthorityKind::Cell, AuthorityKind::Etcd];

    /// Its name in records and on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            AuthorityKind::Cell => "cell",
            AuthorityKind::Etcd => "etcd",
        }
    }

    /// The command that rotates it.
    pub const fn command(self) -> &'static str {
        match self {
            AuthorityKind::Cell => "mainstay keys rotate ca",
            AuthorityKind::Etcd => "mainstay keys rotate etcd-ca",
        }
    }
}

impl fmt::Display for AuthorityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AuthorityKind::Cell => "the cell's CA",
            AuthorityKind::Etcd => "etcd's CA",
        })
    }
}

impl FromStr for AuthorityKind {
    type Err = String;
    fn from_str(text: &str) -> Result<AuthorityKind, String> {
        let found = AuthorityKind::ALL.into_iter().find(|kind| kind.as_str() == text);
        found.ok_or_else(|| format!("{text:?} is not a CA: use cell or etcd"))
    }
}

/// A phase of a rotation, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Both CAs are trusted, and the old one issues. Control hosts receive the new key.
    Trust,
    /// Both are trusted, and every certificate is replaced by one of the new CA. The old key is deleted.
    Issue,
    /// Only the new CA is trusted. Connections made with the old one are closed.
    Retire,
    /// The rotation is complete.
    Done,
}

impl Phase {
    const ALL: [Phase; 4] = [Phase::Trust, Phase::Issue, Phase::Retire, Phase::Done];

    /// Its name in records.
    pub const fn as_str(self) -> &'static str {
        match self {
            Phase::Trust => "trust",
            Phase::Issue => "issue",
            Phase::Retire => "retire",
            Phase::Done => "done",
        }
    }
}

/// The newest rotation of a CA. Replaced by the next one, and never removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The CA.
    pub kind: AuthorityKind,
    /// Rises with every phase, also from one rotation to the next. It is at least the time in seconds, so it also rises
    /// after an older backup was restored.
    pub step: u64,
    /// The current phase.
    pub phase: Phase,
    /// The certificate of the CA that is replaced, PEM.
    pub old: String,
    /// The certificate of its successor, PEM.
    pub new: String,
    /// Cross-certificates, the newest first: each certifies the key of a CA with the key of its predecessor.
    pub cross_certificates: Vec<String>,
    /// The CAs that are no longer trusted, the oldest first.
    pub retired: Vec<RetiredAuthority>,
    /// The generation of the store when the record was written.
    pub generation: u64,
}

impl Rotation {
    /// The first phase of a rotation from `old` to `new`, after the step `after`. `previous` is the last rotation that
    /// the caller's home has applied.
    pub fn begin(
        kind: AuthorityKind,
        [old, new, cross]: [String; 3],
        previous: Option<&Rotation>,
        (after, now): (u64, Wall),
    ) -> Rotation {
        let of_old = pki::subject_of(&old).ok();
        let earlier = previous.iter().flat_map(|previous| &previous.cross_certificates);
        // The newest may belong to a rotation that was abandoned in its first phase.
        let earlier = earlier.skip_while(|cross| pki::subject_of(cross).ok() != of_old).cloned();
        let most = if kind == AuthorityKind::Cell { CROSS_CERTIFICATES_MAX } else { 1 };
        Rotation {
            kind,
            step: (after + 1).max(now.as_secs()),
            phase: Phase::Trust,
            cross_certificates: std::iter::once(cross).chain(earlier).take(most).collect(),
            old,
            new,
            retired: previous.map(|previous| previous.retired.clone()).unwrap_or_default(),
            generation: 0,
        }
    }

    /// The following phase; `None` after the last.
    pub fn next(&self, now: Wall) -> Option<Rotation> {
        let phase = Phase::ALL.into_iter().find(|phase| *phase > self.phase)?;
        let mut next = Rotation { step: self.step + 1, phase, ..self.clone() };
        if phase == Phase::Retire {
            next.retired.push(RetiredAuthority { certificate_pem: self.old.clone(), retired: now });
        }
        Some(next)
    }

    /// The certificates of the CAs that are trusted in this phase, the issuing one first.
    pub fn trusted_pem(&self) -> String {
        match self.phase {
            Phase::Trust => format!("{}{}", self.old, self.new),
            Phase::Issue => format!("{}{}", self.new, self.old),
            Phase::Retire | Phase::Done => self.new.clone(),
        }
    }

    /// Whether the record was written before the store of `reader` was restored or copied. The homes may then be further.
    pub fn is_inherited(&self, reader: &Reader<'_>) -> bool {
        self.generation != reader.revision().generation().as_u64()
    }

    fn is_running(&self, reader: &Reader<'_>) -> bool {
        self.phase != Phase::Done && !self.is_inherited(reader)
    }
}

/// Refuses while a CA is being rotated. Otherwise makes that a precondition of `txn`.
pub(crate) fn require_none(reader: &Reader<'_>, txn: &mut Txn) -> Result<Result<(), Refusal>, DecodeError> {
    for kind in AuthorityKind::ALL {
        match reader.get::<Rotation>(kind.as_str())? {
            Some((rotation, _)) if rotation.is_running(reader) => return Ok(Err(Refusal::Rotating(kind))),
            Some((rotation, revision)) => txn.unchanged(rotation.key(), revision),
            None => txn.absent(Rotation::key_of(kind.as_str())),
        };
    }
    Ok(Ok(()))
}

/// Records the phase `next`, provided that the stored record has the step `expected`; 0: there is none.
pub(crate) fn advance(reader: &Reader<'_>, next: &Rotation, expected: u64) -> DecisionResult<()> {
    let next = Rotation { generation: reader.revision().generation().as_u64(), ..next.clone() };
    let mut txn = Txn::new();
    match reader.get::<Rotation>(next.kind.as_str())? {
        Some((stored, _)) if stored.new == next.new && stored.step >= next.step && !stored.is_inherited(reader) => {
            return Ok(Ok(Decision { txn, outcome: () }));
        }
        Some((stored, revision)) if stored.step == expected => txn.replace(next.key(), revision, next.encode()),
        None if expected == 0 => txn.create(next.key(), next.encode()),
        Some(_) | None => return Ok(Err(Refusal::OtherRotation(next.kind))),
    };
    Ok(Ok(Decision { txn, outcome: () }))
}

/// Revokes some unused join tokens while the cell's CA is being rotated, and returns their number. They pin the old CA,
/// and the holder of its key may have created them.
pub(crate) fn revoke_tokens(reader: &Reader<'_>) -> DecisionResult<u64> {
    let (mut txn, mut count) = (Txn::new(), 0);
    let rotation = reader.get::<Rotation>(AuthorityKind::Cell.as_str())?;
    if rotation.is_some_and(|(rotation, _)| rotation.is_running(reader)) {
        let unused = reader.all::<JoinToken>().filter_map(Result::ok).filter(|(token, _)| token.used.is_none());
        for (token, revision) in unused.take(REVOKED_PER_COMMIT) {
            txn.remove(token.key(), revision);
            count += 1;
        }
    }
    Ok(Ok(Decision { txn, outcome: count }))
}
