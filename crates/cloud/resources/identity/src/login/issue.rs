//! Issues the token after authentication.

use std::sync::Arc;

use store::Reader;
use world::Wall;

use super::{Authentication, LoginError, ScopeRequest, account, external, find, rules};
use crate::error::Error;
use crate::key_clock::KeyUse;
use crate::record::{User, UserCredential};
use crate::service::Identity;
use crate::signing::SigningKey;
use crate::token::{self, Claims, Stamp, TokenScope};
use crate::verify::{ClaimsError, VerifiedToken};
use crate::{generation, keys, trust};

/// Maximum attempts to obtain a signing key per login; a concurrent rotation may retire it.
const SIGN_ATTEMPTS_MAX: usize = 4;

impl Identity {
    /// Ensures that this process has a valid signing key: the current one, the saved one, or a new one.
    ///
    /// # Errors
    ///
    /// If the key cannot be saved or published. Retrying is safe.
    pub(crate) async fn prepare_to_sign(&self) -> Result<(), Error> {
        let signer = &self.signer;
        let _one_at_a_time = signer.creating.lock().await;
        // This retires a key that is ahead of the clock.
        self.record_clock().await?;
        if let Some(current) = signer.current()
            && self.query(|reader| Ok(keys::signs(reader, &current)?)).await?
        {
            return Ok(());
        }
        if let Some(saved) = signer.key_store.load().map_err(Error::Signing)?
            && self.query(|reader| Ok(keys::signs(reader, &saved)?)).await?
        {
            *signer.current.lock() = Some(saved);
            return Ok(());
        }
        let fresh = SigningKey::new(self.world.random());
        signer.key_store.save(&fresh).map_err(Error::Signing)?;
        keys::publish(&self.changes, &self.world, &fresh, &signer.owner).await?;
        *signer.current.lock() = Some(fresh);
        Ok(())
    }

    pub(super) async fn issue(
        &self,
        proven: Authentication,
        requested: &ScopeRequest,
    ) -> Result<(String, Arc<VerifiedToken>), LoginError> {
        let audit = self.world.random();
        for _ in 0..SIGN_ATTEMPTS_MAX {
            let now = self.world.time().latest();
            if let Some(key) = self.signer.current() {
                // Before the token exists, so that a correction finds the time even after a crash.
                self.clock_history.lock().record_use(KeyUse { key: key.id, at: now });
                self.check_clock().await;
            }
            let issue = |reader: &Reader<'_>| self.issue_on(reader, &proven, requested, now, audit);
            let issued = match requested {
                ScopeRequest::Trust(id) => self.issue_counted(id, issue).await?,
                ScopeRequest::Default
                | ScopeRequest::Unscoped
                | ScopeRequest::Project(_)
                | ScopeRequest::Domain(_)
                | ScopeRequest::System => self.view.read(issue).await??,
            };
            match issued {
                Some(issued) => return Ok(issued),
                None => self.prepare_to_sign().await.map_err(LoginError::NoKey)?,
            }
        }
        Err(LoginError::NoKey(Error::Signing("keys are being rotated; try again".to_owned())))
    }

    /// Issues the token against this state; `None`: this process has no key that may sign in it.
    fn issue_on(
        &self,
        reader: &Reader<'_>,
        proven: &Authentication,
        requested: &ScopeRequest,
        now: Wall,
        audit: [u8; 16],
    ) -> Result<Option<(String, Arc<VerifiedToken>)>, LoginError> {
        let user = reader.get::<User>(&proven.user)?.map(|(user, _)| user);
        let valid_from = user.as_ref().map(|user| user.tokens_valid_from).unwrap_or_default();
        let mut is_void = proven.since.is_some_and(|since| since.is_before(valid_from));
        for presented in &proven.presented {
            is_void |= !generation::is_current(reader, presented)?;
        }
        if is_void {
            return Err(LoginError::Refused("its user's password was changed or its user's tokens were revoked since"));
        }
        // The process that changed the password may have a clock that is ahead of this one.
        let issued = now.later(valid_from).later(signed_from(reader, proven)?).later(devices_from(reader, proven)?);
        let claims = |scope: TokenScope| Claims {
            user: proven.user.clone(),
            scope,
            issued,
            stamp: None,
            expires: proven.expires,
            audit,
            chain: proven.chain,
            methods: proven.methods.clone(),
            credential: proven.credential.as_ref().map(|credential| credential.id.clone()),
            trust: None,
            ec2_credential: proven.signed_with.as_ref().map(|credential| credential.id.clone()),
            devices: proven.devices.iter().map(|(id, _)| id.clone()).collect(),
            federation: proven.federation.clone(),
        };
        let required = match &proven.signed_with {
            // MFA rules do not apply to signed requests.
            Some(_) => None,
            None => user.as_ref().and_then(|user| rules::unmet(user.options.rules(), &proven.methods)),
        };
        let required = required.or(account::find_unmet_rule(reader, proven)?);
        let required = match &user {
            Some(user) => external::check_methods(user, proven, required)?,
            None => required,
        };
        if required.is_some() && proven.credential.is_some() {
            // A receipt represents the user, which may have more rights than the credential.
            return Err(LoginError::Refused("its user's MFA rules require more than an application credential"));
        }
        let verified = match (requested, &proven.default_scope) {
            _ if required.is_some() => self.resolve_claims(reader, claims(TokenScope::Unscoped), now),
            // An application credential is always scoped to its own project.
            (ScopeRequest::Default, Some(scope)) => self.resolve_claims(reader, claims(scope.clone()), now),
            (_, Some(_)) => return Err(LoginError::Refused("an application credential has its scope already")),
            (ScopeRequest::System, None) => self.resolve_claims(reader, claims(TokenScope::System), now),
            (ScopeRequest::Unscoped, None) => self.resolve_claims(reader, claims(TokenScope::Unscoped), now),
            (ScopeRequest::Default, None) => match find::default_project(reader, &proven.user)? {
                Some(project) => self
                    .resolve_claims(reader, claims(TokenScope::Project(project)), now)
                    .or_else(|_| self.resolve_claims(reader, claims(TokenScope::Unscoped), now)),
                None => self.resolve_claims(reader, claims(TokenScope::Unscoped), now),
            },
            (ScopeRequest::Project(reference), None) => {
                let project = find::project(reader, reference)?.ok_or(LoginError::Refused("no such project"))?;
                self.resolve_claims(reader, claims(TokenScope::Project(project)), now)
            }
            (ScopeRequest::Domain(reference), None) => {
                let domain = find::domain(reader, reference)?.ok_or(LoginError::Refused("no such domain"))?;
                self.resolve_claims(reader, claims(TokenScope::Domain(domain)), now)
            }
            (ScopeRequest::Trust(id), None) => {
                let claims = trust::claims(reader, id, claims(TokenScope::Unscoped), now)?;
                self.resolve_claims(reader, claims.ok_or(LoginError::Refused("no such trust"))?, now)
            }
        };
        let mut verified = verified.map_err(|unsupported| match unsupported {
            ClaimsError::Refused(why) => LoginError::Refused(why),
            ClaimsError::Forbidden(why) => LoginError::Forbidden(why),
            ClaimsError::Damaged(error) => LoginError::Damaged(error),
        })?;
        // Only now are all of its users known: a trust adds some.
        verified.claims.stamp = Some(Stamp { signed: now, generation: generation::read(reader, &verified.claims)? });
        Arc::make_mut(&mut verified.caller).issued = now;
        // Clients and services that cache a token then learn in advance when it stops working.
        let ends = verified.leases.iter().map(|lease| lease.expires);
        verified.claims.expires = ends.fold(verified.claims.expires, Wall::earlier);
        Arc::make_mut(&mut verified.caller).expires = verified.claims.expires;
        let Some(key) = self.signer.current() else { return Ok(None) };
        if !keys::signs_at(reader, &key, now)? {
            return Ok(None);
        }
        match required {
            Some(required) => Err(LoginError::Incomplete(Box::new(rules::receipt(&verified, required, &key)))),
            None => Ok(Some((token::sign(&verified.claims, &key), Arc::new(verified)))),
        }
    }
}

/// The time from which tokens of the signing EC2 credential are valid.
fn signed_from(reader: &Reader<'_>, proven: &Authentication) -> Result<Wall, LoginError> {
    let Some(signed_with) = &proven.signed_with else { return Ok(Wall::default()) };
    let found = reader.get::<UserCredential>(&signed_with.id)?;
    match found.filter(|(found, _)| found.valid_from == signed_with.valid_from) {
        Some((found, _)) => Ok(found.valid_from),
        None => Err(LoginError::Refused("its EC2 credential was changed or removed since")),
    }
}

/// The time from which tokens obtained with the user's TOTP credentials are valid.
fn devices_from(reader: &Reader<'_>, proven: &Authentication) -> Result<Wall, LoginError> {
    let mut from = Wall::default();
    for (id, since) in &proven.devices {
        let device = reader.get::<UserCredential>(id)?.map(|(device, _)| device.valid_from);
        match device.filter(|valid_from| !since.is_before(*valid_from)) {
            Some(valid_from) => from = from.later(valid_from),
            None => return Err(LoginError::Refused("its TOTP credential was changed or removed since")),
        }
    }
    Ok(from)
}
