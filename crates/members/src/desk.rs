//! Carries out the decisions of the rules. A repeated request always gets the same answer.

use std::sync::Arc;
use std::time::Duration;

use pki::{KeyHash, Role};
use store::{DecodeError, ReadError, Reader, Undecided, View};
use world::World;

use crate::decide::{self, Join, Looked, Refusal, Removal};
use crate::invite::Invite;
use crate::record::{JoinToken, Member, Removed, TokenHash};

/// The longest validity of a join token.
pub(crate) const TOKEN_SPAN_MAX: Duration = Duration::from_secs(30 * 86_400);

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
    Undecided(#[from] Undecided),
}

/// Manages tokens and members. Cloning shares it.
#[derive(Clone)]
pub struct Desk {
    world: World,
    view: Arc<View>,
}

impl Desk {
    /// Over `view`.
    pub fn new(world: &World, view: &Arc<View>) -> Desk {
        Desk { world: world.clone(), view: Arc::clone(view) }
    }

    async fn change<T>(&self, decide: impl Fn(&Reader<'_>) -> Looked<T>) -> Result<T, Error> {
        let decided = self.view.decide(|reader, txn| {
            let decided = decide(reader)??;
            *txn = decided.txn;
            Ok::<_, Error>(decided.outcome)
        });
        let decided = decided.await?;
        if let Some(revision) = decided.revision {
            // If the view is late, the change is made nevertheless.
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
        let made = self.world.wall();
        let expires = made + span.min(TOKEN_SPAN_MAX);
        let token = JoinToken { hash: invite.hash(), role, name, expires, made_by: by.to_owned(), made, used: None };
        self.change(|reader| decide::create(reader, &token, made)).await?;
        Ok((invite, token))
    }

    /// Tokens, the oldest first.
    pub async fn tokens(&self) -> Result<Vec<JoinToken>, Error> {
        let read = |reader: &Reader<'_>| reader.all::<JoinToken>().collect::<Result<Vec<_>, _>>();
        let mut tokens: Vec<JoinToken> = self.view.read(read).await??.into_iter().map(|(token, _)| token).collect();
        tokens.sort_by_key(|token| (token.made, token.hash));
        Ok(tokens)
    }

    /// Revokes the token whose id begins with `id`.
    pub async fn revoke_token(&self, id: &str) -> Result<TokenHash, Error> {
        self.change(|reader| decide::revoke(reader, id)).await
    }

    /// Lets a process join, or repeats the answer that it has; `present`: whether a process with that role and name is running
    /// now.
    pub async fn join(&self, join: &Join, present: bool) -> Result<Member, Error> {
        self.change(|reader| decide::join(reader, join, present, self.world.wall())).await
    }

    /// Whether the member `role`/`name` with this `key` may have another certificate.
    pub async fn renew(&self, role: Role, name: &str, key: KeyHash) -> Result<(), Error> {
        Ok(self.view.read(|reader| decide::renew(reader, role, name, key)).await???)
    }

    /// Removes a member; `holdings` returns what that would lose. Returns the key that is refused from now on.
    pub async fn remove(
        &self,
        removal: &Removal,
        holdings: impl Fn(&Reader<'_>) -> decide::Holdings,
    ) -> Result<KeyHash, Error> {
        self.change(|reader| decide::remove(reader, removal, holdings(reader), self.world.wall())).await
    }

    /// Members, by role and name, and removals that are still remembered.
    pub async fn members(&self) -> Result<(Vec<Member>, Vec<Removed>), Error> {
        let read = |reader: &Reader<'_>| {
            let members = reader.all::<Member>().map(|found| found.map(|(one, _)| one)).collect::<Result<_, _>>()?;
            let removed = reader.all::<Removed>().map(|found| found.map(|(one, _)| one)).collect::<Result<_, _>>()?;
            Ok::<_, DecodeError>((members, removed))
        };
        Ok(self.view.read(read).await??)
    }
}
