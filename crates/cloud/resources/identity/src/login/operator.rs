//! Emergency login: a single-use ticket is exchanged for a token of the user `admin`, and a pass that records the
//! operator.
//!
//! It needs no operator role, provider or directory. The pass also covers tokens derived from that token, and expires
//! with them.

use std::time::Duration;

use auth::Caller;
use store::{DecodeError, Key, Reader, Record, Revision, Txn};
use world::Wall;

use super::{Authentication, DomainRef, LoginError, Ref, ScopeRequest, find};
use crate::cache::digest;
use crate::commit::Decision;
use crate::error::Error;
use crate::key_clock::exceeds_lifetime;
use crate::record::OperatorPass;
use crate::service::Identity;
use crate::token::Method;

/// The lifetime of a ticket.
pub const TICKET_SPAN: Duration = Duration::from_secs(60);
/// Maximum expired passes deleted with each new ticket.
const SWEPT: usize = 32;

fn admin() -> Ref<DomainRef> {
    Ref::Name("admin".to_owned(), DomainRef::Id("default".to_owned()))
}

fn pass_at(reader: &Reader<'_>, key: &Key, now: Wall) -> Result<Option<(OperatorPass, Revision)>, DecodeError> {
    let is_ahead = |pass: &OperatorPass| pass.is_ticket() && exceeds_lifetime(pass.expires, TICKET_SPAN, now);
    let found = reader.entry(key).map(OperatorPass::decode_entry).transpose()?;
    Ok(found.filter(|(pass, _)| now.is_before(pass.expires) && !is_ahead(pass)))
}

impl Identity {
    /// Creates a ticket for `operator`. Only its digest is stored.
    pub async fn operator_ticket(&self, operator: &str) -> Result<String, Error> {
        let time = self.world.time();
        let expires = time.latest() + TICKET_SPAN;
        let ticket = format!("{}-{}", expires.as_secs(), hex::encode(self.world.random::<24>()));
        let unix_user = world::origin::current_operator().unwrap_or_default().unix_user;
        let pass =
            OperatorPass { name: hex::encode(digest(&ticket)), operator: operator.to_owned(), unix_user, expires };
        let created = self.change(|reader| {
            let mut txn = Txn::new();
            let first = reader.all::<OperatorPass>().filter_map(Result::ok).take(SWEPT);
            for (expired, revision) in first.filter(|(it, _)| time.has_surely_passed(it.expires)) {
                txn.remove(expired.key(), revision);
            }
            txn.create(pass.key(), pass.encode());
            Decision::plain(txn, ())
        });
        created.await.map(|()| ticket)
    }

    /// Exchanges a ticket for a token. A crash before the commit leaves the ticket valid and the token undelivered.
    pub async fn login_operator(&self, ticket: &str) -> Result<String, LoginError> {
        const USED_UP: LoginError = LoginError::Refused("it was used already, or is too old");
        let second = ticket.split_once('-').and_then(|(second, _)| second.parse().ok()).ok_or(USED_UP)?;
        let key = OperatorPass::key_for(&hex::encode(digest(ticket)), second);
        let now = self.world.time().latest();
        self.view.read(|reader| pass_at(reader, &key, now)).await??.ok_or(USED_UP)?;
        let user = self.view.read(|reader| find::user(reader, &admin())).await??;
        let user = user.ok_or(LoginError::Refused("operators act as the user admin, and there is none"))?;
        let proven =
            Authentication::with_method(user.id, Method::Token, (now + self.token_span(), user.tokens_valid_from));
        let (token, verified) = self.issue(proven, &ScopeRequest::Project(admin())).await?;
        let exchanged = self.change(|reader| {
            let Some((ticket, revision)) = pass_at(reader, &key, now)? else { return Decision::nothing(false) };
            let (name, expires) = (verified.claims.audit_id(), verified.claims.expires);
            let (login, mut txn) = (OperatorPass { name, expires, ..ticket }, Txn::new());
            txn.remove(key.clone(), revision).create(login.key(), login.encode());
            Decision::plain(txn, true)
        });
        exchanged.await?.then_some(token).ok_or(USED_UP)
    }

    /// The pass of this token, if it is from an emergency login.
    pub async fn find_operator_pass(&self, caller: &Caller) -> Result<Option<OperatorPass>, Error> {
        // Every other login has a further method, and is spared the read.
        if caller.methods != [Method::Token.as_str()] {
            return Ok(None);
        }
        let Some(first) = caller.audit_ids.last() else { return Ok(None) };
        let key = OperatorPass::key_for(first, caller.expires.as_secs());
        let now = self.world.time().latest();
        // Fall back to the cached view: operators need access most when the store is unavailable.
        let (found, _) = self.view.try_read_or_peek(|reader| pass_at(reader, &key, now)).await?;
        Ok(found?.map(|(pass, _)| pass))
    }
}
