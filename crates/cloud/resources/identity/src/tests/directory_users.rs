//! The users and groups of a directory: which passwords reach it, and which changes are refused.

use std::sync::Arc;

use auth::UserId;
use parking_lot::Mutex;
use store::Record;
use world::BoxFuture;

use super::{Cloud, cloud};
use crate::directory::LdapOptions;
use crate::login::{DirectoryLogin, DirectoryPassword, LoginError, Proof, Ref, ScopeRequest};
use crate::ops::configs::ConfigSelector;
use crate::ops::users::{NewUser, UserPatch};
use crate::record::{Group, Membership, Source, User};
use crate::{Error, Identity, external};

/// Accepts every password as that of one user, and records the names.
struct FakeDirectory {
    user: Mutex<UserId>,
    names: Mutex<Vec<String>>,
}

impl DirectoryLogin for FakeDirectory {
    fn authenticate<'a>(
        &'a self,
        _: &'a Identity,
        request: DirectoryPassword<'a>,
    ) -> BoxFuture<'a, Result<UserId, LoginError>> {
        self.names.lock().push(request.name.to_owned());
        Box::pin(std::future::ready(Ok(self.user.lock().clone())))
    }
}

/// Gives the default domain a directory with this user.
async fn add_directory_user(cloud: &Cloud, name: &str) -> User {
    cloud.identity.set_domain_config("default", &LdapOptions::default().to_options()).await.unwrap();
    let domain = "default".parse().unwrap();
    let user =
        User { source: Source::Directory, ..User::minimal(external::user_id(&domain, name), domain, name.to_owned()) };
    cloud.write([(user.key(), user.encode())]).await;
    user
}

#[tokio::test]
async fn directory_authenticates_only_its_own_users() {
    let cloud = cloud().await;
    let local = cloud.user("carol").await;
    let anna = add_directory_user(&cloud, "anna").await;
    let bob = add_directory_user(&cloud, "bob").await;
    let directory = Arc::new(FakeDirectory { user: Mutex::new(anna.id), names: Mutex::default() });
    cloud.identity.set_directory_login(Arc::<FakeDirectory>::clone(&directory));
    let token = cloud.login("ANNA", "any", ScopeRequest::Unscoped).await.unwrap();
    assert_eq!(cloud.identity.authenticate(&token).await.unwrap().user_name, "anna");
    assert_eq!(
        cloud.login("anna", "", ScopeRequest::Unscoped).await,
        Err(LoginError::Refused("the password is empty"))
    );
    cloud.login("carol", "Secret-1", ScopeRequest::Unscoped).await.unwrap();

    let mismatch = Some(LoginError::Refused("the directory's entry belongs to another user"));
    let by_id = Proof::Password(Ref::Id(bob.id.to_string()), "any".to_owned());
    assert_eq!(cloud.identity.login(&[by_id], &ScopeRequest::Unscoped).await.err(), mismatch);
    *directory.user.lock() = local.id;
    assert_eq!(cloud.login("dave", "any", ScopeRequest::Unscoped).await.err(), mismatch);

    cloud.identity.delete_domain_config("default", ConfigSelector::default()).await.unwrap();
    cloud.assert_rejected(&token, "no synchronization would disable the user").await;
    assert!(cloud.login("anna", "any", ScopeRequest::Unscoped).await.is_err());
    assert_eq!(*directory.names.lock(), ["ANNA", "bob", "dave"]);
}

#[tokio::test]
async fn records_of_a_directory_are_read_only() {
    let cloud = cloud().await;
    let identity = &cloud.identity;
    let anna = add_directory_user(&cloud, "anna").await;
    let devs = Group::minimal(external::group_id(&anna.domain, "devs"), anna.domain.clone(), "devs".to_owned());
    let devs = Group { source: Source::Directory, ..devs };
    let membership = Membership { user: anna.id.clone(), group: devs.id.clone() };
    cloud.write([(devs.key(), devs.encode()), (membership.key(), membership.encode())]).await;
    let user = anna.id.as_str();
    let group = devs.id.as_str();
    let update = async |patch: UserPatch| identity.update_user(user, &patch).await.map(drop);
    let outcomes = [
        update(UserPatch { password: Some("Secret-1".into()), ..UserPatch::default() }).await,
        update(UserPatch { enabled: Some(false), ..UserPatch::default() }).await,
        identity.create_user(&anna.domain, NewUser { name: "bob".into(), ..NewUser::default() }).await.map(drop),
        identity.delete_user(user).await,
        identity.update_group(group, Some("others".into()), None, &serde_json::Map::new()).await.map(drop),
        identity.add_member(group, user).await,
        identity.remove_member(group, user).await,
        identity.delete_group(group).await,
    ];
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Err(Error::Refused(_)))), "{outcomes:?}");
    cloud.rules(&anna, &[&["password", "totp"]]).await;
    cloud.group("local", &[&anna]).await;
    identity.delete_domain_config("default", ConfigSelector::default()).await.unwrap();
    identity.delete_group(group).await.unwrap();
    identity.delete_user(user).await.unwrap();
}
