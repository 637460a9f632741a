//! Carries out the decisions of the rules. A repeated request always gets the same answer.

use std::sync::Arc;
use std::time::Duration;

use pki::{KeyHash, Role};
use store::{DecideError, DecodeError, ReadError, Reader, View};
use world::World;

use crate::decide::{self, Join, Removal};
use crate::invite::Invite;
use crate::record::{JoinToken, Member, RemovedMember, TokenHash};
use crate::refusal::{DecisionResult, Refusal};
use crate::renewal::{self, Rejoin, Renewal, Selection};
use crate::rotation::{self, Rotation};

/// The longest validity of a join token.
pub(crate) const TOKEN_SPAN_MAX: Duration = Duration::from_secs(30 * 86_400);
/// The members that one commit approves.
const APPROVED_PER_COMMIT: usize = 16;

/// Nothing was decided, or the outcome is unknown.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The rules do not permit it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The records cannot be read now.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record cannot be understood.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// It was not done, or the outcome is unknown.
    #[error(transparent)]
    Undecided(#[from] DecideError),
}

/// Manages tokens and members. Cloning shares it.
#[derive(Clone)]
pub struct MemberRegistry {
    world: World,
    view: Arc<View>,
}

impl MemberRegistry {
    /// Over `view`.
    pub fn new(world: &World, view: &Arc<View>) -> MemberRegistry {
        MemberRegistry { world: world.clone(), view: Arc::clone(view) }
    }

    async fn change<T>(&self, decide: impl Fn(&Reader<'_>) -> DecisionResult<T>) -> Result<T, Error> {
        let decided = self.view.decide(|reader, txn| {
            let decided = decide(reader)??;
            *txn = decided.txn;
            Ok::<_, Error>(decided.outcome)
        });
        let decided = decided.await?;
        if let Some(revision) = decided.revision {
            // The change is committed even if the view lags.
            let _late = self.view.reach(revision).await;
        }
        Ok(decided.value)
    }

    /// Creates a token for `cell`, whose authority's certificate has the hash `authority`. It is valid once and for `span` (at
    /// most thirty days), to join as `role` under `name` or, without one, any name.
    pub async fn create_token(
        &self,
        (cell, authority): (&str, [u8; 32]),
        (role, name): (Role, Option<String>),
        span: Duration,
        by: &str,
    ) -> Result<(Invite, JoinToken), Error> {
        let invite = Invite { authority, secret: self.world.random(), role, cell: cell.to_owned() };
        let time = self.world.time();
        let created = time.latest();
        let expires = created + span.min(TOKEN_SPAN_MAX);
        let token =
            JoinToken { hash: invite.hash(), role, name, expires, created_by: by.to_owned(), created, used: None };
        self.change(|reader| decide::create(reader, &token, time)).await?;
        Ok((invite, token))
    }

    /// Tokens, the oldest first.
    pub async fn tokens(&self) -> Result<Vec<JoinToken>, Error> {
        let read = |reader: &Reader<'_>| reader.all::<JoinToken>().collect::<Result<Vec<_>, _>>();
        let mut tokens: Vec<JoinToken> = self.view.read(read).await??.into_iter().map(|(token, _)| token).collect();
        tokens.sort_by_key(|token| (token.created.sort_key(), token.hash));
        Ok(tokens)
    }

    /// Revokes the token whose id begins with `id`.
    pub async fn revoke_token(&self, id: &str) -> Result<TokenHash, Error> {
        self.change(|reader| decide::revoke(reader, id)).await
    }

    /// Admits a process, or repeats its earlier answer; `present`: whether a process with that role and name is running
    /// now.
    pub async fn join(&self, join: &Join, present: bool) -> Result<Member, Error> {
        self.change(|reader| decide::join(reader, join, present, self.world.time())).await
    }

    /// Fails as [`MemberRegistry::join`] would, but leaves the token unused.
    pub async fn check_join(&self, join: &Join, present: bool) -> Result<(), Error> {
        self.view.read(|reader| decide::join(reader, join, present, self.world.time())).await???;
        Ok(())
    }

    /// Checks that a member with a valid certificate may have another.
    pub async fn renew(&self, renewal: &Renewal) -> Result<(), Error> {
        self.view.read(|reader| renewal::find_member(reader, renewal)).await???;
        Ok(())
    }

    /// Records its new certificate, whose expiry is reported while the member is absent.
    pub async fn record_renewal(&self, renewal: &Renewal) -> Result<(), Error> {
        self.change(|reader| renewal::grant(reader, renewal)).await
    }

    /// Grants a certificate to a member that has no valid one, or stores its request for an approval and fails.
    pub async fn rejoin(&self, rejoin: &Rejoin) -> Result<(), Error> {
        let is_granted = self.change(|reader| renewal::rejoin(reader, rejoin, self.world.time())).await?;
        if is_granted { Ok(()) } else { Err(Refusal::NotApproved(rejoin.renewal.member.clone()).into()) }
    }

    /// Approves the return of members that have asked for it. Returns them, as role/name.
    pub async fn approve(&self, selection: &Selection) -> Result<Vec<String>, Error> {
        let time = self.world.time();
        let ids = self.view.read(|reader| renewal::select(reader, selection, time)).await??;
        for batch in ids.chunks(APPROVED_PER_COMMIT) {
            self.change(|reader| renewal::approve(reader, batch, time)).await?;
        }
        Ok(ids)
    }

    /// Removes a member; `holdings` returns the resources that this would lose. Returns the revoked key.
    pub async fn remove(
        &self,
        removal: &Removal,
        holdings: impl Fn(&Reader<'_>) -> decide::Holdings,
    ) -> Result<KeyHash, Error> {
        self.change(|reader| decide::remove(reader, removal, holdings(reader), self.world.wall())).await
    }

    /// Records the phase `next` of a rotation, provided that the stored record has the step `expected`; 0: there is none.
    /// Returns the number of join tokens that were revoked.
    pub async fn advance_rotation(&self, next: &Rotation, expected: u64) -> Result<u64, Error> {
        // A crash may have interrupted the revocation in the previous phase.
        let earlier = self.revoke_unused_tokens().await?;
        self.change(|reader| rotation::advance(reader, next, expected)).await?;
        Ok(earlier + self.revoke_unused_tokens().await?)
    }

    async fn revoke_unused_tokens(&self) -> Result<u64, Error> {
        let mut total = 0;
        loop {
            match self.change(rotation::revoke_tokens).await? {
                0 => return Ok(total),
                count => total += count,
            }
        }
    }

    /// Fails while a CA is being rotated.
    pub async fn require_no_rotation(&self) -> Result<(), Error> {
        Ok(self.view.read(|reader| rotation::require_none(reader, &mut store::Txn::new())).await???)
    }

    /// Members, by role and name, and removals.
    pub async fn members(&self) -> Result<(Vec<Member>, Vec<RemovedMember>), Error> {
        let read = |reader: &Reader<'_>| {
            let members = reader.all::<Member>().map(|found| found.map(|(one, _)| one)).collect::<Result<_, _>>()?;
            let removed =
                reader.all::<RemovedMember>().map(|found| found.map(|(one, _)| one)).collect::<Result<_, _>>()?;
            Ok::<_, DecodeError>((members, removed))
        };
        Ok(self.view.read(read).await??)
    }
}
