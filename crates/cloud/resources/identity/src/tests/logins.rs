//! TOTP and multi-factor logins, and the password policy.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Map;
use store::double::LostAnswer;
use store::{Record, Txn, View};

use super::{Cloud, cloud, configured, named, os_world};
use crate::commit::Committer;
use crate::login::{DomainRef, LoginError, Proof, Ref, ScopeRequest};
use crate::ops::credentials::NewCredential;
use crate::ops::user_credentials::{NewUserCredential, UserCredentialPatch};
use crate::ops::users::UserPatch;
use crate::record::credential::TOTP;
use crate::record::options::{IGNORE_LOCKOUT, LOCK_PASSWORD, OptionsPatch};
use crate::record::{Domain, Extra, FailedLogins, NameOf, User, UserCredential};
use crate::token::{self, Claims, TokenScope};
use crate::{Error, Identity, totp};

pub(super) const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

impl Cloud {
    /// Creates a TOTP credential for a user.
    pub(super) async fn device(&self, user: &User) -> UserCredential {
        let device = NewUserCredential {
            user: user.id.clone(),
            project: None,
            kind: TOTP.to_owned(),
            blob: SECRET.to_owned(),
            extra: Map::new(),
            parent: None,
        };
        self.identity.create_user_credential(device).await.unwrap()
    }

    /// Rewrites a TOTP credential, bypassing validation.
    fn rewrite(&self, device: &UserCredential) -> Txn {
        let read = |reader: &store::Reader<'_>| reader.entry(&device.key()).unwrap().modified;
        let mut txn = Txn::new();
        txn.replace(device.key(), self.identity.view.try_complete().unwrap().peek(read), device.encode());
        txn
    }

    pub(super) async fn rules(&self, user: &User, rules: &[&[&str]]) {
        let rules = rules.iter().map(|rule| rule.iter().map(|&method| method.to_owned()).collect()).collect();
        let options = OptionsPatch { rules: Some(Some(rules)), ..OptionsPatch::default() };
        self.identity.update_user(user.id.as_str(), &UserPatch { options, ..UserPatch::default() }).await.unwrap();
    }

    /// The current passcode.
    pub(super) fn passcode(&self) -> String {
        let step = totp::step(self.identity.world().wall());
        format!("{:06}", totp::code_at(&totp::secret(SECRET).unwrap(), step))
    }

    async fn option(&self, user: &User, name: &'static str) {
        let options = OptionsPatch { switches: BTreeMap::from([(name, Some(true))]), rules: None };
        let patch = UserPatch { options, ..UserPatch::default() };
        self.identity.update_user(user.id.as_str(), &patch).await.unwrap();
    }
}

fn is_refused<T>(outcome: &Result<T, LoginError>) -> bool {
    matches!(outcome, Err(LoginError::Refused(_)))
}

#[tokio::test]
async fn passcode_is_single_use() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.rules(&user, &[&["totp"]]).await;
    let login = async |passcode: String| {
        let proof = Proof::Passcode(named("anna"), passcode);
        cloud.identity.login(&[proof], &ScopeRequest::Unscoped).await
    };
    assert!(is_refused(&login(cloud.passcode()).await), "the user has no device");
    cloud.device(&user).await;
    let passcode = cloud.passcode();
    let (_, verified) = login(passcode.clone()).await.unwrap();
    assert_eq!(verified.caller.methods, ["totp"]);
    assert!(is_refused(&login(passcode).await), "it was used");
    assert!(is_refused(&login("x".to_owned()).await));
}

#[tokio::test]
async fn passcode_without_rules_needs_the_password_too() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.device(&user).await;
    let passcode = Proof::Passcode(named("anna"), cloud.passcode());
    let half = cloud.identity.login(&[passcode], &ScopeRequest::Unscoped).await.map(drop);
    let Err(LoginError::Incomplete(receipt)) = half else { panic!("{half:?}") };
    assert_eq!(
        (&receipt.methods[..], &receipt.required),
        (&["totp"][..], &vec![vec!["password".into(), "totp".into()]])
    );
    let password = Proof::Password(named("anna"), "Secret-1".to_owned());
    let both = [password.clone(), Proof::Receipt(receipt.text)];
    let (_, verified) = cloud.identity.login(&both, &ScopeRequest::Unscoped).await.unwrap();
    assert_eq!(verified.caller.methods, ["password", "totp"]);
    cloud.identity.login(&[password], &ScopeRequest::Unscoped).await.unwrap();
}

#[tokio::test]
async fn tokens_of_a_passcode_end_with_its_device() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.rules(&user, &[&["totp"]]).await;
    let passcode = || Proof::Passcode(named("anna"), cloud.passcode());
    let tokens = async || {
        let (token, _) = cloud.identity.login(&[passcode()], &ScopeRequest::Unscoped).await.unwrap();
        let (next, _) = cloud.identity.login(&[Proof::Token(token.clone())], &ScopeRequest::Unscoped).await.unwrap();
        [token, next]
    };
    let device = cloud.device(&user).await;
    let before = tokens().await;
    let patch = UserCredentialPatch { blob: Some("GEZDGNBVGY3TQOJQ".to_owned()), ..UserCredentialPatch::default() };
    cloud.identity.update_user_credential(&device.id, &patch).await.unwrap();
    let device = cloud.device(&user).await;
    let after = tokens().await;
    for token in &before {
        cloud.assert_rejected(token, "the secret was changed").await;
    }
    for token in &after {
        cloud.identity.authenticate(token).await.unwrap();
    }
    cloud.identity.delete_user_credential(&device.id).await.unwrap();
    for token in &after {
        cloud.assert_rejected(token, "the device was removed").await;
    }

    cloud.rules(&user, &[&["password", "totp"]]).await;
    let device = cloud.device(&user).await;
    let half = cloud.identity.login(&[passcode()], &ScopeRequest::Unscoped).await.map(drop);
    let Err(LoginError::Incomplete(receipt)) = half else { panic!("{half:?}") };
    cloud.identity.delete_user_credential(&device.id).await.unwrap();
    let both = [Proof::Password(named("anna"), "Secret-1".to_owned()), Proof::Receipt(receipt.text)];
    assert!(is_refused(&cloud.identity.login(&both, &ScopeRequest::Unscoped).await), "the device was removed");
}

/// The first commit fails and its reply is lost, while another process consumes the passcode.
#[tokio::test]
async fn concurrent_passcode_use_is_not_mistaken_for_own() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.rules(&user, &[&["totp"]]).await;
    let device = cloud.device(&user).await;
    let used_step = totp::step(cloud.identity.world().wall());
    let other = cloud.rewrite(&UserCredential { used_step, last_use: Bytes::new(), ..device });
    let losing = LostAnswer::new(Arc::clone(cloud.identity.view.store()), false, vec![other]);
    let view = View::open(&os_world(), Arc::new(losing), crate::indexes()).await.unwrap();
    let changes = Committer::new(&os_world(), &view);
    let late = Cloud { identity: Arc::new(Identity { view, changes, ..(*cloud.identity).clone() }) };
    let code = totp::code_at(&totp::secret(SECRET).unwrap(), used_step);
    let proof = Proof::Passcode(named("anna"), format!("{code:06}"));
    assert!(is_refused(&late.identity.login(&[proof], &ScopeRequest::Unscoped).await));
}

#[tokio::test]
async fn totp_of_application_credential_is_rejected() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.rules(&user, &[&["totp"]]).await;
    let device = cloud.device(&user).await;
    // An earlier release allowed such a credential.
    let txn = cloud.rewrite(&UserCredential { parent: Some("robot".to_owned()), ..device });
    cloud.identity.view.store().commit(txn).await.unwrap();
    let proof = Proof::Passcode(named("anna"), cloud.passcode());
    assert!(is_refused(&cloud.identity.login(&[proof], &ScopeRequest::Unscoped).await));
}

#[tokio::test]
async fn application_credential_never_becomes_its_user() {
    let cloud = cloud().await;
    let (user, project, ..) = cloud.member("member").await;
    cloud.device(&user).await;
    let new = NewCredential {
        user: user.id.clone(),
        project: project.id.clone(),
        name: "robot".to_owned(),
        description: String::new(),
        secret: None,
        roles: Some(vec!["reader".to_owned()]),
        expires: None,
        unrestricted: false,
        access_rules: Vec::new(),
        caller_roles: vec!["reader".to_owned()],
        parent: None,
    };
    let (robot, secret) = cloud.identity.create_credential(new).await.unwrap();
    let robot = Proof::ApplicationCredential(Ref::Id(robot.id), secret);
    let login = async || cloud.identity.login(std::slice::from_ref(&robot), &ScopeRequest::Default).await;
    cloud.rules(&user, &[&["application_credential", "totp"]]).await;
    assert!(is_refused(&login().await), "there is no receipt");

    // An earlier release has issued one.
    cloud.rules(&user, &[&["application_credential"], &["totp"]]).await;
    let (_, verified) = login().await.unwrap();
    let claims = Claims { credential: None, scope: TokenScope::Unscoped, ..verified.claims.clone() };
    let receipt = token::sign_receipt(&claims, &cloud.identity.signer.current().unwrap());
    let passcode = Proof::Passcode(named("anna"), cloud.passcode());
    let outcome = cloud.identity.login(&[passcode, Proof::Receipt(receipt)], &ScopeRequest::Unscoped).await;
    assert!(is_refused(&outcome), "{outcome:?}");
}

#[tokio::test]
async fn receipt_completes_a_multi_factor_login() {
    let cloud = cloud().await;
    let user = cloud.user("anna").await;
    cloud.device(&user).await;
    let rules = vec![vec!["password".to_owned(), "totp".to_owned()]];
    cloud.rules(&user, &[&["password", "totp"]]).await;

    let password = Proof::Password(named("anna"), "Secret-1".to_owned());
    let half = cloud.identity.login(std::slice::from_ref(&password), &ScopeRequest::Unscoped).await.map(drop);
    let Err(LoginError::Incomplete(receipt)) = half else { panic!("{half:?}") };
    assert_eq!((&receipt.methods[..], &receipt.required, &receipt.user.1[..]), (&["password"][..], &rules, "anna"));
    cloud.assert_rejected(&receipt.text, "a receipt is not a token").await;

    let receipt = Proof::Receipt(receipt.text);
    assert!(is_refused(&cloud.identity.login(std::slice::from_ref(&receipt), &ScopeRequest::Unscoped).await));
    let admin = Proof::Password(named("admin"), "Secret-0".to_owned());
    assert!(
        is_refused(&cloud.identity.login(&[admin, receipt.clone()], &ScopeRequest::Unscoped).await),
        "the receipt is another user's"
    );
    let passcode = Proof::Passcode(named("anna"), cloud.passcode());
    let (token, verified) = cloud.identity.login(&[passcode, receipt], &ScopeRequest::Unscoped).await.unwrap();
    assert_eq!(verified.caller.methods, ["password", "totp"]);
    // The token carries both methods.
    cloud.identity.login(&[Proof::Token(token)], &ScopeRequest::Unscoped).await.unwrap();
}

#[tokio::test]
async fn correct_password_does_not_forgive_wrong_passcodes() {
    let cloud = configured(&os_world(), &[("identity.lockout_failures", "2")]).await;
    let user = cloud.user("anna").await;
    cloud.device(&user).await;
    cloud.rules(&user, &[&["password", "totp"]]).await;
    let login = async |passcode: &str| {
        let proofs = [
            Proof::Password(named("anna"), "Secret-1".to_owned()),
            Proof::Passcode(named("anna"), passcode.to_owned()),
        ];
        cloud.identity.login(&proofs, &ScopeRequest::Unscoped).await
    };
    assert!(is_refused(&login("wrong").await));
    login(&cloud.passcode()).await.unwrap();
    assert_eq!(cloud.identity.all::<FailedLogins>().await.unwrap(), [], "a complete login resets the count");
    assert!(is_refused(&login("wrong").await));
    assert!(is_refused(&login("wrong").await));
    assert!(is_refused(&cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await), "it gets no receipt");
}

#[tokio::test]
async fn wrong_passwords_lock_a_user_until_it_is_enabled() {
    let values = [("identity.lockout_failures", "3"), ("identity.lockout_seconds", "0")];
    let cloud = configured(&os_world(), &values).await;
    let user = cloud.user("anna").await;
    let wrong = async || assert!(is_refused(&cloud.login("anna", "wrong", ScopeRequest::Unscoped).await));
    wrong().await;
    wrong().await;
    cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await.unwrap();
    assert_eq!(cloud.identity.all::<FailedLogins>().await.unwrap(), [], "a login resets the count");
    for _ in 0..3 {
        wrong().await;
    }
    assert!(is_refused(&cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await));
    assert_eq!(cloud.identity.change_password(user.id.as_str(), "Secret-1", "Secret-2").await, Ok(false));
    let patch = UserPatch { enabled: Some(true), ..UserPatch::default() };
    cloud.identity.update_user(user.id.as_str(), &patch).await.unwrap();
    cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await.unwrap();

    cloud.option(&user, IGNORE_LOCKOUT).await;
    for _ in 0..4 {
        wrong().await;
    }
    cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await.unwrap();
}

#[tokio::test]
async fn first_use_change_and_history_are_enforced() {
    let values = [("identity.password_change_first", "true"), ("identity.password_history", "2")];
    let cloud = configured(&os_world(), &values).await;
    let user = cloud.user("anna").await;
    let refused = cloud.login("anna", "Secret-1", ScopeRequest::Unscoped).await;
    assert_eq!(refused, Err(LoginError::PasswordExpired(user.id.clone())));
    let change = async |old: &str, new: &str| cloud.identity.change_password(user.id.as_str(), old, new).await;
    assert!(matches!(change("Secret-1", "Secret-1").await, Err(Error::Invalid(_))), "it is the same");
    assert_eq!(change("Secret-1", "Secret-2").await, Ok(true));
    cloud.login("anna", "Secret-2", ScopeRequest::Unscoped).await.unwrap();
    assert!(matches!(change("Secret-2", "Secret-1").await, Err(Error::Invalid(_))), "it is in the history");
    assert_eq!(change("Secret-2", "Secret-3").await, Ok(true));
    assert_eq!(change("Secret-3", "Secret-1").await, Ok(true), "it has left the history");
    cloud.option(&user, LOCK_PASSWORD).await;
    assert!(matches!(change("Secret-1", "Secret-4").await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn domains_are_found_in_any_letter_case() {
    let cloud = cloud().await;
    // Earlier releases allowed names that differ only in case.
    let twins = ["acme", "ACME", "default"].map(|name| Domain {
        id: format!("{name}-2").parse().unwrap(),
        name: name.to_owned(),
        description: String::new(),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    });
    let find = async |name: &str| cloud.identity.query(|reader| Ok(NameOf::domain(reader, name)?)).await.unwrap();
    cloud.write([(twins[0].key(), twins[0].encode())]).await;
    assert_eq!(find("Acme").await.as_deref(), Some("acme-2"));
    cloud.write([(twins[1].key(), twins[1].encode()), (twins[2].key(), twins[2].encode())]).await;
    assert_eq!(find("Acme").await, None, "the name is ambiguous");
    for (domain, found) in [("Default", true), ("default", true), ("DEFAULT", true), ("defaults", false)] {
        let user = Ref::Name("admin".to_owned(), DomainRef::Name(domain.to_owned()));
        let proof = Proof::Password(user, "Secret-0".to_owned());
        assert_eq!(cloud.identity.login(&[proof], &ScopeRequest::Unscoped).await.is_ok(), found, "{domain}");
    }
}
