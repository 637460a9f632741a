//! Rights that are lost during a request, and guards on a view that is loading.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use store::double::Double;
use store::request::RequestState;
use store::{CommitError, ReadError, Revision, Store, Txn};
use world::origin::{self, OperatorAccess, Origin};

use super::*;
use crate::ops::user_credentials::NewUserCredential;
use crate::record::OperatorRole;

/// The link of a second process to the store.
struct Link {
    first: Arc<Identity>,
    is_down: AtomicBool,
    /// The first process revokes it while the next commit is in flight.
    revoked_in_flight: Mutex<Option<Grant>>,
}

#[async_trait]
impl Double for Link {
    fn real(&self) -> &dyn Store {
        &**self.first.view.store()
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(ReadError { reason: "the link is down".to_owned() });
        }
        self.real().head().await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let revoked = self.revoked_in_flight.lock().take();
        if let Some(grant) = revoked {
            RequestState::default().scope(self.first.revoke_grant(&grant)).await.unwrap();
        }
        self.real().commit(txn).await
    }
}

/// A request of an administrator that the second process has admitted.
struct Scene {
    cloud: Cloud,
    link: Arc<Link>,
    second: Arc<Identity>,
    request: RequestState,
    grant: Grant,
    /// Another role of the same user, which is not assigned.
    other_grant: Grant,
}

async fn admit() -> Scene {
    let cloud = cloud().await;
    let (_, _, grant, token) = cloud.member("admin").await;
    let first = Arc::clone(&cloud.identity);
    let link = Arc::new(Link { first, is_down: AtomicBool::new(false), revoked_in_flight: Mutex::default() });
    let view = View::open(&os_world(), Arc::clone(&link) as Arc<dyn Store>, crate::indexes()).await.unwrap();
    let second = Identity::new(&os_world(), view, Passwords::start(1).unwrap());
    let request = RequestState::begin();
    request.scope(second.authorize(&token)).await.unwrap();
    let other_grant = Grant { role: cloud.role("member").await.id, ..grant.clone() };
    Scene { cloud, link, second, request, grant, other_grant }
}

impl Scene {
    async fn is_assigned(&self, grant: &Grant) -> bool {
        self.cloud.identity.view.read(|reader| reader.entry(&grant.key()).is_some()).await.unwrap()
    }
}

#[tokio::test]
async fn removed_administrator_neither_reads_nor_commits() {
    let scene = admit().await;
    // With this role the token remains valid. Gaining it must not end the request.
    scene.cloud.identity.grant(&scene.other_grant).await.unwrap();
    scene.request.scope(scene.second.all::<User>()).await.unwrap();

    scene.cloud.identity.revoke_grant(&scene.grant).await.unwrap();
    assert!(scene.request.scope(scene.second.all::<User>()).await.is_err());
    assert!(scene.request.scope(scene.second.grant(&scene.grant)).await.is_err());
    assert!(scene.request.is_revoked());
    assert!(!scene.is_assigned(&scene.grant).await);
}

#[tokio::test]
async fn removal_overtakes_a_delayed_commit() {
    let scene = admit().await;
    *scene.link.revoked_in_flight.lock() = Some(scene.grant.clone());
    assert!(scene.request.scope(scene.second.grant(&scene.other_grant)).await.is_err());
    assert!(scene.request.is_revoked());
    assert!(!scene.is_assigned(&scene.other_grant).await);
}

#[tokio::test]
async fn committed_request_reads_without_its_role_or_the_store() {
    let scene = admit().await;
    scene.request.scope(scene.second.revoke_grant(&scene.grant)).await.unwrap();
    scene.link.is_down.store(true, Ordering::SeqCst);
    assert!(scene.second.all::<User>().await.is_err());
    scene.request.scope(scene.second.all::<User>()).await.unwrap();
    assert!(!scene.request.is_revoked());
}

#[tokio::test]
async fn loading_view_withholds_an_operators_second_factor() {
    let cloud = cloud().await;
    let user = cloud.user("operator").await.id;
    let role = OperatorRole { holder: Actor::User(user.clone()), access: OperatorAccess::Full, providers: [].into() };
    cloud.write([(role.key(), role.encode())]).await;
    let blob = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ".to_owned();
    let new = NewUserCredential {
        user,
        project: None,
        kind: "totp".to_owned(),
        blob: blob.clone(),
        extra: Default::default(),
        parent: None,
    };
    let credential = cloud.identity.create_user_credential(new).await.unwrap();

    let view = View::opening(&os_world(), Arc::clone(cloud.identity.view.store()), crate::indexes());
    let loading = Identity { view, ..Identity::clone(&cloud.identity) };
    assert_eq!(loading.decrypt_user_credential(&credential).await.unwrap(), blob);
    let administrator = Arc::new(Origin { operator_access: None.into(), ..Origin::default() });
    let withheld = origin::scope(administrator, loading.decrypt_user_credential(&credential)).await;
    assert!(matches!(withheld, Err(Error::Refused(_))), "{withheld:?}");
    assert!(!loading.view.is_complete());
}
