//! A user's changes to its own password and second factor.

use store::{Generation, Record, Txn};
use store_format::mark::Mark;

use super::logins::SECRET;
use super::{Cloud, cloud, named};
use crate::login::account::{Account, AccountError, NewDevice};
use crate::login::{LoginError, Proof, ScopeRequest};
use crate::ops::user_credentials::UserCredentialPatch;
use crate::ops::users::UserPatch;
use crate::{Error, totp};

const PASSWORD: &str = "Secret-1";

impl Cloud {
    async fn enrol(&self, token: &str, password: &str, new: NewDevice<'_>) -> Result<String, AccountError> {
        let session = self.identity.inspect(token).await.unwrap();
        Account::new(&self.identity, &session).enrol_second_factor(password, new).await
    }

    async fn needs_passcode(&self, password: &str) -> bool {
        match self.login("anna", password, ScopeRequest::Unscoped).await {
            Err(LoginError::Incomplete(receipt)) => receipt.required == [["password", "totp"]],
            other => other.map(|_| false).unwrap(),
        }
    }
}

#[tokio::test]
async fn enrolled_factor_is_enforced_until_reset() {
    let cloud = cloud().await;
    let (user, _, _, token) = cloud.member("member").await;
    let passcode = cloud.passcode();
    let renewed = cloud.enrol(&token, PASSWORD, NewDevice { secret: SECRET, passcode: &passcode }).await.unwrap();
    cloud.assert_rejected(&token, "it was obtained without a passcode").await;
    assert_eq!(cloud.roles(&renewed).await.unwrap(), "member reader");
    assert!(cloud.needs_passcode(PASSWORD).await);
    cloud.identity.login(&[Proof::Token(renewed.clone())], &ScopeRequest::Unscoped).await.unwrap();
    let replay = [Proof::Password(named("anna"), PASSWORD.to_owned()), Proof::Passcode(named("anna"), passcode)];
    assert!(matches!(cloud.identity.login(&replay, &ScopeRequest::Unscoped).await, Err(LoginError::Refused(_))));

    let device = cloud.identity.user_credentials_of(user.id.as_str()).await.unwrap().remove(0);
    assert_eq!(cloud.identity.decrypt_user_credential(&device).await.unwrap(), "");
    let disguise = UserCredentialPatch { kind: Some("cert".to_owned()), ..UserCredentialPatch::default() };
    assert!(matches!(cloud.identity.update_user_credential(&device.id, &disguise).await, Err(Error::Refused(_))));
    cloud.identity.delete_user_credential(&device.id).await.unwrap();
    cloud.assert_rejected(&renewed, "its device was reset").await;
    assert!(!cloud.needs_passcode(PASSWORD).await);
}

#[tokio::test]
async fn recovery_code_works_once_and_only_with_the_password() {
    let cloud = cloud().await;
    let (_, _, _, token) = cloud.member("member").await;
    let token = cloud.enrol(&token, PASSWORD, NewDevice { secret: SECRET, passcode: &cloud.passcode() }).await.unwrap();
    let session = cloud.identity.inspect(&token).await.unwrap();
    let account = Account::new(&cloud.identity, &session);
    assert_eq!(account.replace_recovery_codes("wrong").await, Err(AccountError::WrongPassword));
    // The previous release would drop the codes.
    assert!(account.replace_recovery_codes(PASSWORD).await.is_err_and(|error| error.to_string().contains("upgrade")));
    let mut txn = Txn::new();
    txn.create(Mark::KEY, Mark::of_new_cell(Generation::FIRST, cloud.identity.world.wall()).encode());
    cloud.identity.view.store().commit(txn).await.unwrap();
    let replaced = account.replace_recovery_codes(PASSWORD).await.unwrap();
    let codes = account.replace_recovery_codes(PASSWORD).await.unwrap();
    let log_in = async |password: Option<&str>, code: &str| {
        let mut proofs = vec![Proof::Passcode(named("anna"), code.to_owned())];
        proofs.extend(password.map(|text| Proof::Password(named("anna"), text.to_owned())));
        cloud.identity.login(&proofs, &ScopeRequest::Unscoped).await.is_ok()
    };
    assert!(!log_in(None, &codes[0]).await && !log_in(Some("wrong"), &codes[0]).await);
    assert!(log_in(Some(PASSWORD), &codes[0]).await);
    assert!(!log_in(Some(PASSWORD), &codes[0]).await && !log_in(Some(PASSWORD), &replaced[1]).await);
    assert_eq!(account.read_status().await.unwrap().recovery_codes, Some(codes.len() - 1));
    cloud.enrol(&token, PASSWORD, NewDevice { secret: SECRET, passcode: &cloud.passcode() }).await.unwrap();
    assert!(!log_in(Some(PASSWORD), &codes[1]).await, "a code outlasts its device");
}

#[tokio::test]
async fn enrolment_needs_password_passcode_and_live_session() {
    let cloud = cloud().await;
    let (user, _, _, token) = cloud.member("member").await;
    let outdated = format!("{:06}", totp::code_at(&totp::secret(SECRET).unwrap(), 1));
    let wrong = NewDevice { secret: SECRET, passcode: &outdated };
    assert_eq!(cloud.enrol(&token, "", wrong).await, Err(AccountError::WrongPassword));
    assert_eq!(cloud.enrol(&token, PASSWORD, wrong).await, Err(AccountError::WrongPasscode));
    let weak = NewDevice { secret: "GEZDGNBV", ..wrong };
    assert_eq!(cloud.enrol(&token, PASSWORD, weak).await, Err(AccountError::InvalidSecret));

    let session = cloud.identity.inspect(&token).await.unwrap();
    let reset = UserPatch { password: Some(PASSWORD.to_owned()), ..UserPatch::default() };
    cloud.identity.update_user(user.id.as_str(), &reset).await.unwrap();
    let right = NewDevice { secret: SECRET, passcode: &cloud.passcode() };
    let late = Account::new(&cloud.identity, &session).enrol_second_factor(PASSWORD, right).await;
    assert!(matches!(late, Err(AccountError::Change(Error::Refused(_)))), "{late:?}");
    assert_eq!(cloud.identity.user_credentials_of(user.id.as_str()).await.unwrap(), []);
}

#[tokio::test]
async fn required_factor_is_replaced_but_not_removed() {
    let cloud = cloud().await;
    let (user, _, _, token) = cloud.member("member").await;
    cloud.device(&user).await;
    cloud.rules(&user, &[&["password", "totp"]]).await;
    let token = cloud.enrol(&token, PASSWORD, NewDevice { secret: SECRET, passcode: &cloud.passcode() }).await.unwrap();
    let devices = cloud.identity.user_credentials_of(user.id.as_str()).await.unwrap();
    assert_eq!(devices.iter().map(|device| device.is_enrolled).collect::<Vec<_>>(), [true]);
    let session = cloud.identity.inspect(&token).await.unwrap();
    let account = Account::new(&cloud.identity, &session);
    assert!(matches!(account.remove_second_factor(PASSWORD).await, Err(AccountError::Change(Error::Refused(_)))));
    cloud.rules(&user, &[]).await;
    assert_eq!(account.remove_second_factor("wrong").await, Err(AccountError::WrongPassword));
    let renewed = account.remove_second_factor(PASSWORD).await.unwrap();
    assert_eq!(cloud.roles(&renewed).await.unwrap(), "member reader");
    assert!(!cloud.needs_passcode(PASSWORD).await);
}

#[tokio::test]
async fn password_change_renews_session_without_extending_it() {
    let cloud = cloud().await;
    let (_, _, _, token) = cloud.member("member").await;
    let token = cloud.enrol(&token, PASSWORD, NewDevice { secret: SECRET, passcode: &cloud.passcode() }).await.unwrap();
    let session = cloud.identity.inspect(&token).await.unwrap();
    let account = Account::new(&cloud.identity, &session);
    assert_eq!(account.change_password("wrong", "Secret-2").await, Err(AccountError::WrongPassword));
    let renewed = account.change_password(PASSWORD, "Secret-2").await.unwrap();
    cloud.assert_rejected(&token, "the password was changed").await;
    let renewed = cloud.identity.inspect(&renewed).await.unwrap();
    assert_eq!(renewed.claims.expires, session.claims.expires);
    assert_eq!(renewed.claims.scope, session.claims.scope);
    assert_eq!(renewed.claims.devices, session.claims.devices);
    assert!(cloud.needs_passcode("Secret-2").await);
}
