//! Trusts: delegated roles, trustees, use counts and expiry.

use std::sync::Arc;

use bytes::Bytes;
use store::double::LostAnswer;
use store::{Record, Txn, View};

use super::{Cloud, cloud, named, os_world};
use crate::commit::Committer;
use crate::login::{LoginError, Proof, ScopeRequest};
use crate::ops::trusts::{NewTrust, TrustFilter};
use crate::ops::users::UserPatch;
use crate::record::{Grant, Project, Trust, User};
use crate::{Error, Identity, Passwords};

/// A cloud in which anna is a member of the project blue, and bob and carl have no roles.
struct Fixture {
    cloud: Cloud,
    anna: User,
    bob: User,
    carl: User,
    blue: Project,
    grant: Grant,
}

async fn fixture() -> Fixture {
    let cloud = cloud().await;
    let (anna, blue, grant, _) = cloud.member("member").await;
    let (bob, carl) = (cloud.user("bob").await, cloud.user("carl").await);
    Fixture { cloud, anna, bob, carl, blue, grant }
}

impl Fixture {
    /// A trust from anna to bob.
    fn new_trust(&self) -> NewTrust {
        NewTrust {
            trustor: self.anna.id.clone(),
            trustee: self.bob.id.clone(),
            project: self.blue.id.clone(),
            roles: vec!["member".to_owned()],
            impersonation: true,
            expires: None,
            remaining_uses: None,
            redelegates: false,
            redelegation_count: None,
            from: None,
        }
    }

    async fn delegate(&self, new: &NewTrust) -> Trust {
        self.cloud.identity.create_trust(new).await.unwrap()
    }

    async fn login(&self, user: &str, trust: &Trust) -> Result<String, LoginError> {
        self.cloud.login(user, "Secret-1", ScopeRequest::Trust(trust.id.clone())).await
    }

    async fn disable(&self, user: &User, enabled: bool) {
        let patch = UserPatch { enabled: Some(enabled), ..UserPatch::default() };
        self.cloud.identity.update_user(user.id.as_str(), &patch).await.unwrap();
    }
}

#[tokio::test]
async fn trustee_impersonates_only_if_allowed() {
    let fixture = fixture().await;
    let identity = &fixture.cloud.identity;
    for impersonation in [true, false] {
        let trust = fixture.delegate(&NewTrust { impersonation, ..fixture.new_trust() }).await;
        let token = fixture.login("bob", &trust).await.unwrap();
        let verified = identity.inspect(&token).await.unwrap();
        let name = if impersonation { "anna" } else { "bob" };
        assert_eq!((verified.caller.user_name.as_str(), verified.caller.trust.as_ref()), (name, Some(&trust.id)));
        assert_eq!(verified.caller.roles, ["member", "reader"]);
        let others = identity.login(&[Proof::Token(token)], &ScopeRequest::Project(named("blue"))).await;
        assert!(matches!(others, Err(LoginError::Forbidden(_))), "{others:?}");
        let non_trustee = fixture.login("carl", &trust).await;
        assert!(matches!(non_trustee, Err(LoginError::Forbidden(_))), "{non_trustee:?}");
    }
    let unknown = fixture.cloud.login("bob", "Secret-1", ScopeRequest::Trust("none".to_owned())).await;
    assert!(matches!(unknown, Err(LoginError::Refused(_))), "{unknown:?}");
    let admin = NewTrust { roles: vec!["admin".to_owned()], ..fixture.new_trust() };
    assert!(matches!(identity.create_trust(&admin).await, Err(Error::NotFound { .. })), "anna is not an administrator");
}

#[tokio::test]
async fn trust_token_depends_on_roles_and_users() {
    let fixture = fixture().await;
    let Fixture { cloud, anna, bob, grant, .. } = &fixture;
    let trust = fixture.delegate(&fixture.new_trust()).await;
    let token = fixture.login("bob", &trust).await.unwrap();
    cloud.identity.revoke_grant(grant).await.unwrap();
    cloud.assert_rejected(&token, "the trustor lost the role").await;
    assert!(matches!(fixture.login("bob", &trust).await, Err(LoginError::Forbidden(_))));
    cloud.identity.grant(grant).await.unwrap();
    assert_eq!(cloud.roles(&token).await.unwrap(), "member reader");
    for user in [anna, bob] {
        let token = fixture.login("bob", &trust).await.unwrap();
        fixture.disable(user, false).await;
        cloud.assert_rejected(&token, &format!("{} was disabled", user.name)).await;
        fixture.disable(user, true).await;
    }
    let token = fixture.login("bob", &trust).await.unwrap();
    cloud.identity.delete_trust(&trust.id).await.unwrap();
    cloud.assert_rejected(&token, "the trust was removed").await;
    assert!(matches!(cloud.identity.delete_trust(&trust.id).await, Err(Error::NotFound { .. })));
}

/// The other process has already verified the tokens, and follows the store through its own watch.
#[tokio::test]
async fn revocations_reach_other_processes() {
    let fixture = fixture().await;
    let identity = &fixture.cloud.identity;
    let view = View::open(&os_world(), Arc::clone(identity.view.store()), crate::indexes()).await.unwrap();
    let other = Cloud { identity: Identity::new(&os_world(), view, Passwords::start(1).unwrap()) };
    let trust = fixture.delegate(&fixture.new_trust()).await;
    let delegated = fixture.login("bob", &trust).await.unwrap();
    let own = fixture.cloud.login("anna", "Secret-1", ScopeRequest::Project(named("blue"))).await.unwrap();
    for token in [&delegated, &own] {
        assert_eq!(other.roles(token).await.unwrap(), "member reader");
    }
    identity.delete_trust(&trust.id).await.unwrap();
    other.identity.view.reach(identity.view.revision()).await.unwrap();
    other.assert_rejected(&delegated, "the trust was removed").await;
    assert_eq!(other.roles(&own).await.unwrap(), "member reader");
    identity.revoke_grant(&fixture.grant).await.unwrap();
    other.identity.view.reach(identity.view.revision()).await.unwrap();
    other.assert_rejected(&own, "the role was revoked").await;
}

#[tokio::test]
async fn remaining_uses_limits_concurrent_logins() {
    let fixture = fixture().await;
    let trust = fixture.delegate(&NewTrust { remaining_uses: Some(3), ..fixture.new_trust() }).await;
    let login = || fixture.login("bob", &trust);
    let all = tokio::join!(login(), login(), login(), login(), login(), login());
    let all = [all.0, all.1, all.2, all.3, all.4, all.5];
    let (issued, refused): (Vec<_>, Vec<_>) = all.into_iter().partition(Result::is_ok);
    assert_eq!(issued.len(), 3, "{refused:?}");
    assert!(refused.iter().all(|outcome| matches!(outcome, Err(LoginError::Refused(_)))), "{refused:?}");
    assert_eq!(fixture.cloud.identity.trust(&trust.id).await.unwrap().remaining_uses, Some(0));
    for token in issued {
        assert_eq!(fixture.cloud.roles(&token.unwrap()).await.unwrap(), "member reader");
    }
}

/// The first commit fails and its reply is lost, while another login consumes a use.
#[tokio::test]
async fn concurrent_trust_use_is_not_mistaken_for_own() {
    let fixture = fixture().await;
    let trust = fixture.delegate(&NewTrust { remaining_uses: Some(3), ..fixture.new_trust() }).await;
    let view = &fixture.cloud.identity.view;
    let revision = view.read(|reader| reader.get::<Trust>(&trust.id)).await.unwrap().unwrap().unwrap().1;
    let used = Trust { remaining_uses: Some(2), last_use: Bytes::from_static(b"another"), ..trust.clone() };
    let mut other = Txn::new();
    other.replace(used.key(), revision, used.encode());
    let losing = LostAnswer::new(Arc::clone(view.store()), false, vec![other]);
    let view = View::open(&os_world(), Arc::new(losing), crate::indexes()).await.unwrap();
    // Reuse the process's signing key, so that the use is its first commit.
    let changes = Committer::new(&os_world(), &view);
    let late = Cloud { identity: Arc::new(Identity { view, changes, ..(*fixture.cloud.identity).clone() }) };
    late.login("bob", "Secret-1", ScopeRequest::Trust(trust.id.clone())).await.unwrap();
    assert_eq!(late.identity.trust(&trust.id).await.unwrap().remaining_uses, Some(1));
}

#[tokio::test]
async fn redelegation_cannot_exceed_its_parent() {
    let fixture = fixture().await;
    let Fixture { cloud, bob, carl, .. } = &fixture;
    let identity = &cloud.identity;
    let first = fixture.delegate(&NewTrust { redelegates: true, ..fixture.new_trust() }).await;
    assert_eq!(first.redelegation_count, 3);
    let from =
        |trust: &Trust| NewTrust { trustee: carl.id.clone(), from: Some(trust.id.clone()), ..fixture.new_trust() };
    let second = fixture.delegate(&NewTrust { redelegates: true, ..from(&first) }).await;
    assert_eq!((second.redelegation_count, second.chain.len()), (2, 1));
    let last = fixture.delegate(&from(&second)).await;
    for refused in [
        NewTrust { roles: vec!["reader".to_owned()], ..from(&second) },
        NewTrust { remaining_uses: Some(1), ..from(&second) },
        from(&last),
        NewTrust { redelegates: true, redelegation_count: Some(3), ..from(&first) },
    ] {
        let outcome = identity.create_trust(&refused).await;
        assert!(matches!(outcome, Err(Error::Refused(_))), "{refused:?}: {outcome:?}");
    }
    let token = fixture.login("carl", &last).await.unwrap();
    fixture.disable(bob, false).await;
    cloud.assert_rejected(&token, "an intermediate trustee was disabled").await;
    fixture.disable(bob, true).await;
    let token = fixture.login("carl", &last).await.unwrap();
    identity.delete_trust(&first.id).await.unwrap();
    cloud.assert_rejected(&token, "the first trust was removed").await;
    assert_eq!(identity.trusts(&TrustFilter::All).await.unwrap(), []);
}

#[tokio::test]
async fn redelegation_fails_while_ancestor_is_deleted() {
    let fixture = fixture().await;
    let identity = &fixture.cloud.identity;
    let delegate = async |from: &Trust| {
        let (trustee, from) = (fixture.carl.id.clone(), Some(from.id.clone()));
        identity.create_trust(&NewTrust { trustee, from, redelegates: true, ..fixture.new_trust() }).await
    };
    let first = fixture.delegate(&NewTrust { redelegates: true, ..fixture.new_trust() }).await;
    let second = delegate(&first).await.unwrap();
    identity.begin_deletion::<Trust>(&first.id, |_, _| Ok(())).await.unwrap();
    let third = delegate(&second).await;
    assert!(matches!(third, Err(Error::NotFound { .. })), "{third:?}");
}

#[tokio::test]
async fn trusts_are_deleted_with_any_user_or_project() {
    for number in 0..3 {
        let fixture = fixture().await;
        let Fixture { cloud, anna, bob, carl, blue, .. } = &fixture;
        let first = fixture.delegate(&NewTrust { redelegates: true, ..fixture.new_trust() }).await;
        fixture
            .delegate(&NewTrust { trustee: carl.id.clone(), from: Some(first.id.clone()), ..fixture.new_trust() })
            .await;
        assert_eq!(cloud.identity.trusts(&TrustFilter::Trustor(anna.id.clone())).await.unwrap().len(), 2);
        assert_eq!(cloud.identity.trusts(&TrustFilter::Trustee(carl.id.clone())).await.unwrap().len(), 1);
        match number {
            0 => cloud.identity.delete_user(anna.id.as_str()).await.unwrap(),
            1 => cloud.identity.delete_user(bob.id.as_str()).await.unwrap(),
            _ => cloud.identity.delete_project(blue.id.as_str()).await.unwrap(),
        }
        assert_eq!(cloud.identity.all::<Trust>().await.unwrap(), [], "{number}");
    }
}
