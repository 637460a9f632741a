//! A local user's changes to its own password and second factor.
//!
//! Each change requires the password. That of a password or a device revokes all of the user's tokens. The session that made it
//! continues with a new token of the same scope and expiry.
//!
//! Enrolment does not edit the user's MFA rules, which belong to administrators. It marks the TOTP credential instead, so
//! deleting that credential is a complete reset.

use auth::UserId;
use proto::release::Format;
use secrets::Subject;
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::Wall;

use super::recovery_code::{self, RecoveryCode};
use super::{Authentication, LoginError, Ref, ScopeRequest, rules};
use crate::commit::{CHANGE_OPERATIONS_MAX, Decision, require};
use crate::error::Error;
use crate::index::SECRETS_BY_USER;
use crate::record::credential::TOTP;
use crate::record::options::Rules;
use crate::record::{User, UserCredential};
use crate::service::Identity;
use crate::token::{Claims, Method};
use crate::verify::VerifiedToken;
use crate::{generation, totp};

/// RFC 4226 requires 128 bits, and HMAC-SHA-1 uses at most one block.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 16..=64;
/// The most TOTP credentials that one commit replaces. Each takes two operations.
const DEVICES_MAX: usize = CHANGE_OPERATIONS_MAX / 4;

/// A change of the user's own account failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    /// The user is external, or the session did not begin with its password.
    #[error("Only a local user that has logged in with its password can change its account.")]
    NotLocalLogin,
    /// The password is wrong, or the user is locked out.
    #[error("The current password is wrong, or the account is locked after too many attempts.")]
    WrongPassword,
    /// The secret is malformed or weak.
    #[error("The secret must be 16 to 64 random bytes in base32.")]
    InvalidSecret,
    /// The passcode does not belong to the secret.
    #[error("The passcode does not match. Enter the one that your device shows now, and check the device's clock.")]
    WrongPasscode,
    /// The change is committed, but the session cannot continue.
    #[error("The change is saved, but your login has ended. Log in again.")]
    NotRenewed(#[source] LoginError),
    /// The change is refused, or could not be committed.
    #[error(transparent)]
    Change(#[from] Error),
}

/// The state of an account.
#[derive(Clone, Debug)]
pub struct AccountStatus {
    /// The user.
    pub user: User,
    /// Whether this session may change the account.
    pub is_changeable: bool,
    /// Whether password logins need a passcode.
    pub has_second_factor: bool,
    /// Whether an administrator's MFA rules need one.
    pub is_second_factor_required: bool,
    /// The number of unused recovery codes; `None`: the user has not enrolled a device.
    pub recovery_codes: Option<usize>,
}

/// A TOTP device to enrol.
#[derive(Clone, Copy)]
pub struct NewDevice<'a> {
    /// Its secret, in base32.
    pub secret: &'a str,
    /// The passcode that it shows, which proves that it has stored the secret.
    pub passcode: &'a str,
}

/// The account of a logged-in user. A change that revokes tokens returns the session's new one.
pub struct Account<'a> {
    identity: &'a Identity,
    session: &'a Claims,
}

impl<'a> Account<'a> {
    /// The account of the user of `session`.
    pub fn new(identity: &'a Identity, session: &'a VerifiedToken) -> Account<'a> {
        Account { identity, session: &session.claims }
    }

    /// Reads the account's state.
    pub async fn read_status(&self) -> Result<AccountStatus, Error> {
        // A trust's token has the methods of its trustee's login.
        let is_password_login = self.session.methods.contains(&Method::Password) && self.session.trust.is_none();
        let read = self.identity.query(|reader| {
            let (user, _) = require::<User>(reader, "user", &self.session.user)?;
            let is_required = is_required_by_rules(&user);
            let enrolled = find_enrolled(reader, &user.id)?;
            Ok(AccountStatus {
                is_changeable: is_password_login && !user.is_external(),
                has_second_factor: needs_passcode(reader, &user)?,
                is_second_factor_required: is_required,
                recovery_codes: enrolled.map(|(device, _)| device.recovery_codes.len()),
                user,
            })
        });
        read.await
    }

    /// Changes the password.
    pub async fn change_password(&self, old: &str, new: &str) -> Result<String, AccountError> {
        let user = self.read_changeable_user().await?;
        if !self.identity.change_password(user.id.as_str(), old, new).await? {
            return Err(AccountError::WrongPassword);
        }
        // An administrator may have reset the password again, and the session must not survive that.
        let reference = Ref::Id(user.id.to_string());
        let proven = self.identity.by_password(&reference, new).await.map_err(AccountError::NotRenewed)?;
        let devices = self.session.devices.iter().map(|id| (id.clone(), self.session.issued)).collect();
        self.renew_session(proven.since, devices).await
    }

    /// Makes `new` the user's only TOTP device, which password logins then need.
    pub async fn enrol_second_factor(&self, password: &str, new: NewDevice<'_>) -> Result<String, AccountError> {
        self.check_password(password).await?;
        let identity = self.identity;
        let device = self.confirm_device(new)?;
        let stored = identity.change(|reader| {
            let mut txn = Txn::new();
            let user = self.remove_devices(reader, &mut txn)?;
            let subject = Subject::Credential(&device.id);
            let encrypted = identity.vault.encrypt(&identity.world, (reader, &mut txn), subject, new.secret)?;
            txn.create(device.key(), UserCredential { encrypted, ..device.clone() }.encode());
            Decision::rights("a second factor was enrolled", txn, user.tokens_valid_from)
        });
        let since = stored.await?;
        self.renew_session(Some(since), vec![(device.id.clone(), device.valid_from)]).await
    }

    /// Removes the user's TOTP devices, unless its MFA rules need one.
    pub async fn remove_second_factor(&self, password: &str) -> Result<String, AccountError> {
        self.check_password(password).await?;
        let removed = self.identity.change(|reader| {
            let mut txn = Txn::new();
            let user = self.remove_devices(reader, &mut txn)?;
            if is_required_by_rules(&user) {
                let text = "An administrator requires a second factor for your account. You can only replace it.";
                return Err(Error::Refused(text.to_owned()));
            }
            Decision::rights("a second factor was removed", txn, user.tokens_valid_from)
        });
        let since = removed.await?;
        self.renew_session(Some(since), Vec::new()).await
    }

    /// Replaces the recovery codes of the enrolled device, and returns the new ones. It revokes no token.
    pub async fn replace_recovery_codes(&self, password: &str) -> Result<Vec<String>, AccountError> {
        self.check_password(password).await?;
        let codes: Vec<_> = (0..recovery_code::COUNT).map(|_| RecoveryCode::generate(&self.identity.world)).collect();
        let stored = self.identity.change(|reader| {
            if !store_format::mark::has_format(reader, Format::V5) {
                return Err(Error::Refused(
                    "Recovery codes are available when the cloud's upgrade is finished.".into(),
                ));
            }
            self.read_current_user(reader)?;
            let missing = || Error::Refused("Recovery codes need a second factor that you have added.".to_owned());
            let (mut device, revision) = find_enrolled(reader, &self.session.user)?.ok_or_else(missing)?;
            device.recovery_codes = codes.iter().map(|code| code.hash(&device.id)).collect();
            let mut txn = Txn::new();
            txn.replace(device.key(), revision, device.encode());
            Decision::plain(txn, ())
        });
        stored.await?;
        Ok(codes.iter().map(RecoveryCode::format).collect())
    }

    async fn read_changeable_user(&self) -> Result<User, AccountError> {
        let status = self.read_status().await?;
        status.is_changeable.then_some(status.user).ok_or(AccountError::NotLocalLogin)
    }

    async fn check_password(&self, password: &str) -> Result<(), AccountError> {
        let user = self.read_changeable_user().await?;
        self.identity.is_password_of(Some(&user), password).await?.then_some(()).ok_or(AccountError::WrongPassword)
    }

    /// Checks the passcode, and returns the credential to store, still without its secret.
    fn confirm_device(&self, new: NewDevice<'_>) -> Result<UserCredential, AccountError> {
        let secret = totp::secret(new.secret).filter(|secret| SECRET_BYTES.contains(&secret.len()));
        let secret = secret.ok_or(AccountError::InvalidSecret)?;
        let code = totp::parse_code(new.passcode).ok_or(AccountError::WrongPasscode)?;
        let time = self.identity.world.time();
        let mut used = totp::UsedSteps::default();
        // After the clock was set back, the device may agree with either time.
        let step = [time.wall(), time.latest()].into_iter().find_map(|now| totp::accepted(&secret, code, now, &used));
        // The passcode is consumed, so that an observer cannot log in with it.
        used.insert(step.ok_or(AccountError::WrongPasscode)?);
        let id = world::ids::random_uuid(&self.identity.world).simple().to_string();
        let device = UserCredential::minimal(id, self.session.user.clone(), TOTP.to_owned(), time.latest());
        Ok(UserCredential { used_step: used.last, unused_steps: used.gaps, is_enrolled: true, ..device })
    }

    /// The password was checked on an earlier state. This fails if a reset since then has ended the session.
    fn read_current_user(&self, reader: &Reader<'_>) -> Result<(User, Revision), Error> {
        let (user, revision) = require::<User>(reader, "user", &self.session.user)?;
        let is_revoked =
            self.session.issued.is_before(user.tokens_valid_from) || !generation::is_current(reader, self.session)?;
        if is_revoked || user.deleting {
            return Err(Error::Refused("Your account was changed meanwhile. Log in again.".to_owned()));
        }
        Ok((user, revision))
    }

    /// Adds the removal of the user's TOTP devices and the revocation of its tokens to `txn`. Returns the changed user.
    fn remove_devices(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<User, Error> {
        let (mut user, revision) = self.read_current_user(reader)?;
        let devices = find_devices(reader, &user.id)?;
        if devices.len() > DEVICES_MAX {
            return Err(Error::Invalid(format!(
                "You have more than {DEVICES_MAX} TOTP credentials. Delete some with `openstack credential delete`."
            )));
        }
        for (device, device_revision) in devices {
            txn.remove(device.key(), device_revision);
        }
        user.revoke_tokens(self.identity.world.time().latest());
        txn.replace(user.key(), revision, user.encode());
        Ok(user)
    }

    /// Issues the session's next token. `since` and `devices` are those of an [`Authentication`].
    async fn renew_session(&self, since: Option<Wall>, devices: Vec<(String, Wall)>) -> Result<String, AccountError> {
        // A token from a clock that was ahead must not pass its late expiry on.
        let expires = self.session.expires.earlier(self.identity.token_expiry(None));
        let mut proven = Authentication {
            since,
            devices,
            default_scope: Some(self.session.scope.clone()),
            ..Authentication::with_method(self.session.user.clone(), Method::Password, (expires, self.session.issued))
        };
        if !proven.devices.is_empty() {
            proven.methods.push(Method::Totp);
        }
        let (token, _) = self.identity.issue(proven, &ScopeRequest::Default).await.map_err(AccountError::NotRenewed)?;
        Ok(token)
    }
}

/// The rule that an enrolled second factor adds to a password login, if `proven` does not satisfy it.
pub(super) fn find_unmet_rule(reader: &Reader<'_>, proven: &Authentication) -> Result<Option<Rules>, DecodeError> {
    let lacks_passcode = proven.methods.contains(&Method::Password) && !proven.methods.contains(&Method::Totp);
    let is_unmet = lacks_passcode && find_enrolled(reader, &proven.user)?.is_some();
    Ok(is_unmet.then(|| vec![rules::password_and_passcode()]))
}

/// Whether the password logins of `user` need a passcode.
pub(super) fn needs_passcode(reader: &Reader<'_>, user: &User) -> Result<bool, DecodeError> {
    Ok(is_required_by_rules(user) || find_enrolled(reader, &user.id)?.is_some())
}

fn is_required_by_rules(user: &User) -> bool {
    let allows = |methods: &[Method]| rules::unmet(user.options.rules(), methods).is_none();
    !allows(&[Method::Password]) && allows(&[Method::Password, Method::Totp])
}

fn find_enrolled(reader: &Reader<'_>, user: &UserId) -> Result<Option<(UserCredential, Revision)>, DecodeError> {
    Ok(find_devices(reader, user)?.into_iter().find(|(device, _)| device.is_enrolled))
}

fn find_devices(reader: &Reader<'_>, user: &UserId) -> Result<Vec<(UserCredential, Revision)>, DecodeError> {
    let mut found = reader.by::<UserCredential>(SECRETS_BY_USER, user.as_str()).collect::<Result<Vec<_>, _>>()?;
    found.retain(|(credential, _)| credential.is(TOTP));
    Ok(found)
}
