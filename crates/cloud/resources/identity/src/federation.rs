//! Logins through identity providers: from verified claims to a user, its rights and a token.
//!
//! The mapping's result is resolved against the records (`resolve`), and stored in bounded steps (`provision`). A login
//! that changes nothing writes nothing, apart from an occasional renewal. `cleanup` deletes idle users.
//!
//! Deliberately absent: the verification of the provider's token, which needs the network.

mod cleanup;
mod error;
mod preview;
mod provision;
mod resolve;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use store::{Reader, Record, Txn};

use self::provision::{Provision, Step};
use self::resolve::Resolver;
use crate::commit::Decision;
use crate::error::Error;
use crate::index::AUTHORIZATIONS;
use crate::login::LoginError;
use crate::login::external::issue_federated;
use crate::mapping::{Claims, Evaluation, MappedIdentity, Mismatch, UserType};
use crate::ops::federated_ids::UNIQUE_ID_BYTES_MAX;
use crate::password::Busy;
use crate::record::{Authorization, FederatedLogin, IdentityProvider, User};
use crate::service::Identity;
use crate::verify::VerifiedToken;
use crate::{authorization, keys};

pub use self::error::{FederationError, Refusal};
pub use self::preview::{Preview, PreviewRole, preview_roles};

/// The beginning of the names of the personal projects that generated mappings create.
pub const PERSONAL_PREFIX: &str = "user-";
/// How often a login yields to concurrent ones that undo its steps.
const SETBACKS_MAX: u32 = 6;
/// The unit of the random pause after a setback, which lasts up to 255 of them.
const PAUSE_UNIT: Duration = Duration::from_millis(4);

/// The claims of a token that an identity provider has issued, and that the caller has verified.
#[derive(Clone, Copy)]
pub struct Assertion<'a> {
    /// The record whose settings verified the token.
    pub provider: &'a IdentityProvider,
    /// The id of its protocol.
    pub protocol: &'a str,
    /// The claims.
    pub claims: &'a Map<String, Value>,
    /// Whether the provider may have further claims: those of an ID token come without the user info.
    pub is_partial: bool,
}

impl Assertion<'_> {
    fn to_login(self) -> FederatedLogin {
        FederatedLogin {
            provider: self.provider.id.clone(),
            protocol: self.protocol.to_owned(),
            generation: self.provider.generation,
        }
    }

    fn subject(&self) -> &str {
        let subject = self.claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        &subject[..subject.floor_char_boundary(UNIQUE_ID_BYTES_MAX)]
    }
}

/// How long a login authorizes its user if the provider has no lifetime of its own.
pub fn default_lifetime(identity: &Identity) -> Duration {
    authorization::default_lifetime(&identity.settings)
}

/// The logins of all identity providers.
#[derive(Clone, Copy)]
pub struct Federation<'a> {
    identity: &'a Identity,
}

impl<'a> Federation<'a> {
    /// Uses the records of `identity`.
    pub fn new(identity: &'a Identity) -> Federation<'a> {
        Federation { identity }
    }

    /// Stores the user and the rights that the mapping yields, and issues an unscoped token.
    pub async fn login(&self, assertion: Assertion<'_>) -> Result<(String, Arc<VerifiedToken>), FederationError> {
        let mapped = Box::pin(self.evaluate(assertion)).await?;
        let resolver = Resolver { identity: self.identity, provider: assertion.provider, mapped: &mapped };
        let user = match mapped.user.kind {
            UserType::Local => self.identity.view.read(|reader| resolver.find_local_user(reader)).await??,
            UserType::Ephemeral => Box::pin(self.provision(assertion, resolver)).await?,
        };
        let check = self.identity.expiry_check();
        let limit = check.now + check.lifetime(assertion.provider);
        Ok(Box::pin(issue_federated(self.identity, &user, assertion.to_login(), limit)).await?)
    }

    /// The result that a login would have. It writes nothing.
    pub async fn preview(
        &self,
        provider: &IdentityProvider,
        mapped: &MappedIdentity,
    ) -> Result<Preview, FederationError> {
        let resolver = Resolver { identity: self.identity, provider, mapped };
        self.identity.view.read(|reader| preview::build(reader, resolver)).await?
    }

    async fn evaluate(&self, assertion: Assertion<'_>) -> Result<MappedIdentity, FederationError> {
        let claims = Claims::new(assertion.claims);
        let find_mapping = |reader: &Reader<'_>| -> Result<_, FederationError> {
            let provider = authorization::find_provider(reader, &assertion.to_login())?.ok_or(Refusal::Provider)?;
            if !provider.accepts_remote_id(assertion.protocol, &claims) {
                return Err(Refusal::RemoteId.into());
            }
            match provider.find_mapping(reader, assertion.protocol) {
                Err(Error::NotFound { .. }) => Err(Refusal::NoMapping.into()),
                found => Ok(found?.0),
            }
        };
        let mapping = self.identity.view.read(find_mapping).await??;
        let Evaluation { rules, result } = mapping.compile().map_err(Error::from)?.evaluate(&claims);
        let lacks_claim = rules.iter().any(|rule| matches!(rule.mismatch, Some(Mismatch::MissingClaim { .. })));
        let is_conclusive = !(assertion.is_partial && lacks_claim);
        // A person who has lost the last mapped group matches no rule, and must lose that group here too.
        if result.is_err() && is_conclusive && !assertion.subject().is_empty() {
            let term = assertion.to_login().subject_term(assertion.subject());
            while self.identity.change(|reader| plan_withdrawal(reader, &term)).await? {}
        }
        Ok(result.map_err(Refusal::Mapping)?)
    }

    async fn provision(&self, assertion: Assertion<'_>, resolver: Resolver<'_>) -> Result<User, FederationError> {
        let identity = self.identity;
        let token_key = self.prepare_key().await?;
        let provision = Provision { resolver, login: assertion.to_login(), subject: assertion.subject(), token_key };
        cleanup::remove_idle(resolver).await?;
        let mut setbacks = 0;
        let mut previous = usize::MAX;
        while setbacks < SETBACKS_MAX {
            let step = identity.change(|reader| {
                let mut txn = Txn::new();
                match provision.plan(reader, &mut txn) {
                    Ok(step) if !txn.ops.is_empty() => Decision::plain(txn, Ok(step)),
                    outcome => Decision::nothing(outcome),
                }
            });
            match step.await?? {
                Step::Done(user) => return Ok(*user),
                Step::Remaining(count) if count < previous => previous = count,
                // A login of the same user with other claims has undone a step. The pause lets one of them finish.
                Step::Remaining(_) => {
                    setbacks += 1;
                    previous = usize::MAX;
                    identity.world.sleep(PAUSE_UNIT * u32::from(identity.world.random::<1>()[0])).await;
                }
                Step::Deleting(user) => {
                    setbacks += 1;
                    identity.finish_user_deletion(user.as_str()).await?;
                }
            }
        }
        Err(LoginError::Busy(Busy).into())
    }

    /// The id of this process's token key, after replacing one whose recorded time contradicts the clock.
    async fn prepare_key(&self) -> Result<[u8; 4], LoginError> {
        let identity = self.identity;
        identity.check_clock().await;
        let now = identity.world.time().latest();
        if let Some(key) = identity.signer.current()
            && identity.view.peek_or_fetch(|reader| keys::signs_at(reader, &key, now)).await??
        {
            return Ok(key.id);
        }
        identity.prepare_to_sign().await.map_err(LoginError::NoKey)?;
        Ok(identity.signer.current().expect("a prepared key is replaced, but never removed").id)
    }
}

/// Ends an authorization with this index term. The outcome is whether there was one.
fn plan_withdrawal(reader: &Reader<'_>, term: &str) -> Result<Decision<bool>, Error> {
    for found in reader.by::<Authorization>(AUTHORIZATIONS, term) {
        let (mut authorization, revision) = found?;
        if authorization.expires.take().is_some() {
            let mut txn = Txn::new();
            txn.replace(authorization.key(), revision, authorization.encode());
            return Decision::plain(txn, true);
        }
    }
    Decision::nothing(false)
}
