//! Verification of each kind of proof.

use std::time::Duration;

use auth::AuthError;
use bytes::Bytes;
use store::{Hookable, ReadError, Reader, Record, Txn};
use world::Wall;

use super::external::{self, Account};
use super::recovery_code::RecoveryCode;
use super::rules::RECEIPT_SPAN;
use super::{Authentication, DomainRef, LoginError, Ref, ScopeRequest, find, rehash};
use crate::commit::Decision;
use crate::index::SECRETS_BY_USER;
use crate::key_clock::{exceeds_lifetime, is_in_future};
use crate::password::Verdict;
use crate::record::credential::TOTP;
use crate::record::{ApplicationCredential, User, UserCredential};
use crate::service::Identity;
use crate::token::{self, Claims, Method, TokenScope};
use crate::totp;
use crate::verify::{ClaimsError, signed_claims};

const WRONG_PASSWORD: &str = "no such user, or wrong password";
const WRONG_PASSCODE: &str = "no such user, or wrong passcode";

impl Identity {
    pub(super) async fn by_password(
        &self,
        reference: &Ref<DomainRef>,
        password: &str,
    ) -> Result<Authentication, LoginError> {
        let user = match self.view.read(|reader| external::find_account(reader, reference)).await?? {
            Account::Local(user) => user.map(|user| *user),
            // Boxed, so that it does not enlarge the future of every login.
            Account::Directory(account) => return Box::pin(account.authenticate(self, password)).await,
        };
        if !self.is_password_of(user.as_ref(), password).await? {
            return Err(LoginError::Refused(WRONG_PASSWORD));
        }
        let user = user.ok_or(LoginError::Refused(WRONG_PASSWORD))?;
        let now = self.world.time().latest();
        if user.password_has_expired(now) {
            return Err(LoginError::PasswordExpired(user.id));
        }
        Ok(Authentication::with_method(user.id, Method::Password, (now + self.token_span(), user.tokens_valid_from)))
    }

    /// Each passcode is single-use, so an observer cannot replay it. If the login `has_password`, it may be a recovery code.
    pub(super) async fn by_passcode(
        &self,
        reference: &Ref<DomainRef>,
        passcode: &str,
        has_password: bool,
    ) -> Result<Authentication, LoginError> {
        let Some(user) = self.view.read(|reader| find::user(reader, reference)).await?? else {
            // Take as long as for an existing user.
            self.query(|_| Ok(())).await?;
            return Err(LoginError::Refused(WRONG_PASSCODE));
        };
        let now = self.world.now();
        if !self.passcode_limiter.may_try(&user.id, now) {
            return Err(LoginError::Refused("there were too many wrong passcodes within half a minute"));
        }
        let device = if let Some(code) = totp::parse_code(passcode) {
            self.use_passcode(&user, code).await?
        } else if let Some(code) = RecoveryCode::parse(passcode).filter(|_| has_password) {
            Box::pin(self.use_recovery_code(&user, &code)).await?
        } else {
            None
        };
        if device.is_some() {
            self.passcode_limiter.refund(&user.id, now);
        }
        if !self.apply_lockout(&user, Method::Totp, device.is_some()).await? {
            return Err(LoginError::Refused(WRONG_PASSCODE));
        }
        let proven =
            Authentication::with_method(user.id, Method::Totp, (self.token_expiry(None), user.tokens_valid_from));
        Ok(Authentication { devices: device.into_iter().collect(), ..proven })
    }

    /// Consumes the code. Returns the user's matching TOTP credential and the time from which its secret is valid.
    async fn use_passcode(&self, user: &User, code: u32) -> Result<Option<(String, Wall)>, LoginError> {
        // After the clock was set back, the device may agree with either time.
        let time = self.world.time();
        let times = [time.wall(), time.latest()];
        let consume = |device: &mut UserCredential| {
            // A passcode authenticates the user itself, which an application credential must not enable.
            if !device.is(TOTP) || device.parent.is_some() {
                return Ok(false);
            }
            let secret = totp::secret(&self.vault.decrypt(&device.id, &device.encrypted)?);
            let mut used = totp::UsedSteps { last: device.used_step, gaps: device.unused_steps.clone() };
            let step =
                secret.and_then(|secret| times.iter().find_map(|now| totp::accepted(&secret, code, *now, &used)));
            let Some(step) = step else { return Ok(false) };
            used.insert(step);
            device.used_step = used.last;
            device.unused_steps = used.gaps;
            Ok(true)
        };
        self.use_code(user, &consume).await
    }

    /// The same for a recovery code.
    async fn use_recovery_code(&self, user: &User, code: &RecoveryCode) -> Result<Option<(String, Wall)>, LoginError> {
        let consume = |device: &mut UserCredential| {
            let hash = code.hash(&device.id);
            let position = device.recovery_codes.iter().position(|stored| *stored == hash);
            Ok(position.map(|position| device.recovery_codes.remove(position)).is_some())
        };
        self.use_code(user, &consume).await
    }

    /// Stores the first of the user's devices in which `consume` finds its code and marks it as used.
    async fn use_code(
        &self,
        user: &User,
        consume: &(dyn Fn(&mut UserCredential) -> Result<bool, crate::Error> + Sync),
    ) -> Result<Option<(String, Wall)>, LoginError> {
        let without_hook = self.with_commit_hook(None);
        let this_use = Bytes::copy_from_slice(&self.world.random::<16>());
        let used = without_hook.change(|reader| {
            for found in reader.by::<UserCredential>(SECRETS_BY_USER, user.id.as_str()) {
                let (mut device, revision) = found?;
                if consume(&mut device)? {
                    device.last_use = this_use.clone();
                    let mut txn = Txn::new();
                    txn.replace(device.key(), revision, device.encode());
                    return Decision::plain(txn, Some((device.id, device.valid_from)));
                }
            }
            Decision::nothing(None)
        });
        Ok(used.await?)
    }

    /// An application credential's token can only be exchanged for one bound to the same credential.
    pub(super) async fn by_token(&self, token: &str, requested: &ScopeRequest) -> Result<Authentication, LoginError> {
        let verified = self.authorize(token).await.map_err(|error| match error {
            AuthError::Invalid(why) => LoginError::Refused(why),
            AuthError::Unavailable(reason) => LoginError::Read(ReadError { reason }),
        })?;
        let claims = &verified.claims;
        if claims.trust.is_some() {
            return Err(LoginError::Forbidden("a trust token cannot be used to obtain other tokens"));
        }
        if claims.ec2_credential.is_some() {
            return Err(LoginError::Forbidden("an EC2 credential's token cannot be used to obtain other tokens"));
        }
        if claims.credential.is_some() && *requested != ScopeRequest::Default {
            return Err(LoginError::Forbidden("an application credential's token cannot be rescoped"));
        }
        if claims.scope == TokenScope::System && matches!(requested, ScopeRequest::Project(_) | ScopeRequest::Domain(_))
        {
            return Err(LoginError::Forbidden("a system-scoped token cannot be rescoped to a project or a domain"));
        }
        // A token from a clock that is ahead ends at the correction, and must not pass its late expiry on.
        let is_ahead = is_in_future(claims.signed(), self.world.time().latest());
        let expires = if is_ahead { claims.expires.earlier(self.token_expiry(None)) } else { claims.expires };
        let mut methods = claims.methods.clone();
        methods.push(Method::Token);
        methods.sort();
        methods.dedup();
        Ok(Authentication {
            methods,
            chain: Some(claims.chain.unwrap_or(claims.audit)),
            credential: verified.credential.clone(),
            default_scope: verified.credential.is_some().then(|| claims.scope.clone()),
            devices: devices_of(claims),
            presented: vec![claims.clone()],
            federation: claims.federation.clone(),
            ..Authentication::with_method(claims.user.clone(), Method::Token, (expires, claims.issued))
        })
    }

    pub(super) async fn by_credential(
        &self,
        reference: &Ref<Ref<DomainRef>>,
        secret: &str,
    ) -> Result<Authentication, LoginError> {
        let found = self.view.read(|reader| find::credential(reader, reference)).await??;
        let hash = found.as_ref().map(|credential| credential.secret_hash.clone());
        let verdict = self.passwords.compare(secret, hash).await?;
        let found = found.filter(|_| verdict != Verdict::Wrong);
        let credential = found.ok_or(LoginError::Refused("no such application credential, or wrong secret"))?;
        rehash::replace_imported(self, &credential, secret, verdict).await;
        Ok(Authentication {
            user: credential.user.clone(),
            methods: vec![Method::ApplicationCredential],
            expires: self.token_expiry(Some(&credential)),
            chain: None,
            default_scope: Some(TokenScope::Project(credential.project.clone())),
            credential: Some(credential),
            signed_with: None,
            devices: Vec::new(),
            since: None,
            presented: Vec::new(),
            federation: None,
        })
    }

    /// The expiry of a new token, capped at that of its application credential.
    pub(super) fn token_expiry(&self, credential: Option<&ApplicationCredential>) -> Wall {
        let usual = self.world.time().latest() + self.token_span();
        credential.and_then(|credential| credential.expires).map_or(usual, |end| end.earlier(usual))
    }

    pub(super) async fn by_receipt(&self, receipt: &str) -> Result<Authentication, LoginError> {
        let now = self.world.time().latest();
        let read = |reader: &Reader<'_>| {
            signed_claims(reader, now, Duration::ZERO, |find| token::verify_receipt(receipt, now, find))
        };
        let claims = self.view.read(read).await?.map_err(|unsupported| match unsupported {
            ClaimsError::Refused(_) | ClaimsError::Forbidden(_) => LoginError::Refused("its receipt is not valid"),
            ClaimsError::Damaged(error) => LoginError::Damaged(error),
        })?;
        if exceeds_lifetime(claims.expires, RECEIPT_SPAN, now) {
            return Err(LoginError::Refused("its receipt is dated in the future"));
        }
        // Another release may have issued it.
        if claims.methods.contains(&Method::ApplicationCredential) {
            return Err(LoginError::Refused("an application credential cannot be combined with other methods"));
        }
        let devices = devices_of(&claims);
        let presented = vec![claims.clone()];
        let proven = Authentication::with_method(claims.user, Method::Token, (now + self.token_span(), claims.issued));
        Ok(Authentication { methods: claims.methods, chain: claims.chain, devices, presented, ..proven })
    }
}

/// The TOTP credentials behind a token or receipt; their secrets were valid when it was issued.
fn devices_of(claims: &Claims) -> Vec<(String, Wall)> {
    claims.devices.iter().map(|id| (id.clone(), claims.issued)).collect()
}
