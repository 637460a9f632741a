//! Permissions on a cell's keys: etcd's own users, identified by the names in their certificates.
//!
//! Every user has an etcd role of the same name. Users are never removed, and only [`revoke_writes`] removes permissions.

use futures_util::FutureExt;
use store::KeyRange;
use tonic::Status;
use world::{BoxFuture, World};

use crate::cluster::{Call, CallError, Cluster};
use crate::keys::Keys;
use crate::open::{self, OpenError, Settings};
use crate::wire::authpb::permission::Type;
use crate::wire::authpb::{Permission, UserAddOptions};
use crate::wire::pb::auth_client::AuthClient;
use crate::wire::pb::{self, AuthUserAddRequest};

/// The user that etcd must have before it asks others who they are; settings here are that user's.
pub const ROOT: &str = "root";

/// A user, and what it may do in the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The name, as its certificates say it.
    pub user: String,
    /// The keys that it may change, in the port's names. It can read all keys in any case, because a watch follows the whole
    /// cell.
    pub writes: Vec<KeyRange>,
}

/// The users could not be made.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The settings cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// etcd did not do it; what was done is done again by another attempt.
    #[error("etcd did not change its users: {0}")]
    Etcd(String),
}

/// Makes users and their rights, and has etcd ask everybody who they are from then on. May be repeated.
///
/// `settings` are those of [`ROOT`], whose certificate must be one that etcd takes before as well.
pub async fn establish(world: &World, settings: Settings, all: &[Rights]) -> Result<(), UsersError> {
    create(world, settings.clone(), all).await?;
    let (cluster, _) = open::cluster(world, settings)?;
    user(&cluster, ROOT).await?;
    let enable = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let mut client = AuthClient::new(call.line.clone());
        async move { client.auth_enable(call.with(pb::AuthEnableRequest {})?).await.map(drop) }.boxed()
    };
    done(cluster.again(&enable).await)
}

/// Creates users and grants their rights, as [`ROOT`]. May be repeated.
pub async fn create(world: &World, settings: Settings, all: &[Rights]) -> Result<(), UsersError> {
    let (cluster, keys) = open::cluster(world, settings)?;
    for rights in all {
        user(&cluster, &rights.user).await?;
        for permission in permissions(&keys, rights) {
            grant(&cluster, &rights.user, permission).await?;
        }
    }
    Ok(())
}

/// Revokes all rights of `user` to write the cell's keys, as [`ROOT`]. The user can still read. May be repeated.
pub async fn revoke_writes(world: &World, settings: Settings, user: &str) -> Result<(), UsersError> {
    let (cluster, keys) = open::cluster(world, settings)?;
    let list = |call: Call| -> BoxFuture<'static, Result<Vec<Permission>, Status>> {
        let (mut client, role) = (AuthClient::new(call.line.clone()), user.to_owned());
        async move { Ok(client.role_get(call.with(pb::AuthRoleGetRequest { role })?).await?.into_inner().perm) }.boxed()
    };
    let mut writes = match cluster.ask(&list).await {
        Ok(all) => all,
        Err(CallError::Refused(why)) if why.contains("role name not found") => return Ok(()),
        Err(error) => return Err(UsersError::Etcd(error.to_string())),
    };
    let (prefix, _) = keys.cell();
    writes.retain(|permission| permission.perm_type() != Type::Read && permission.key.starts_with(&prefix));
    // Every commit writes the head, so the first revocation already fences the user.
    writes.sort_by_key(|permission| permission.key != keys.head());
    for Permission { key, range_end, .. } in writes {
        let request = pb::AuthRoleRevokePermissionRequest { role: user.to_owned(), key, range_end };
        let revoke = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
            let (mut client, request) = (AuthClient::new(call.line.clone()), request.clone());
            async move { client.role_revoke_permission(call.with(request)?).await.map(drop) }.boxed()
        };
        match cluster.again(&revoke).await {
            Err(CallError::Refused(why)) if why.contains("not granted") => {}
            result => done(result)?,
        }
    }
    Ok(())
}

/// Whether etcd lets the user of `settings` commit. Writes nothing.
pub async fn may_commit(world: &World, settings: Settings) -> Result<bool, UsersError> {
    let (cluster, keys) = open::cluster(world, settings)?;
    // etcd checks the rights for both branches. Without a comparison it never takes the second.
    let failure = vec![crate::wire::put(keys.head(), bytes::Bytes::new())];
    match cluster.read(pb::TxnRequest { failure, ..pb::TxnRequest::default() }).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_denial() => Ok(false),
        Err(error) => Err(UsersError::Etcd(error.to_string())),
    }
}

/// A user with a role of its own name.
async fn user(cluster: &Cluster, name: &str) -> Result<(), UsersError> {
    let role = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.line.clone()), name.to_owned());
        async move { client.role_add(call.with(pb::AuthRoleAddRequest { name })?).await.map(drop) }.boxed()
    };
    done(cluster.again(&role).await)?;
    let user = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.line.clone()), name.to_owned());
        let options = Some(UserAddOptions { no_password: true });
        let request = AuthUserAddRequest { name, options, ..AuthUserAddRequest::default() };
        async move { client.user_add(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.again(&user).await)?;
    let both = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.line.clone()), name.to_owned());
        let request = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
        async move { client.user_grant_role(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.again(&both).await)
}

async fn grant(cluster: &Cluster, role: &str, permission: Permission) -> Result<(), UsersError> {
    let grant = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.line.clone()), role.to_owned());
        let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission.clone()) };
        async move { client.role_grant_permission(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.again(&grant).await)
}

/// Users and roles that exist already are correct.
fn done(result: Result<(), CallError>) -> Result<(), UsersError> {
    match result {
        Ok(()) => Ok(()),
        Err(CallError::Refused(why)) if why.contains("already") => Ok(()),
        Err(error) => Err(UsersError::Etcd(error.to_string())),
    }
}

/// Every user may read the cell; a user that may change any of it also needs to write its fence.
fn permissions(keys: &Keys, rights: &Rights) -> Vec<Permission> {
    let permission = |kind: Type, (key, range_end)| Permission { perm_type: kind.into(), key, range_end };
    let mut all = vec![permission(Type::Read, keys.cell())];
    if !rights.writes.is_empty() {
        all.push(permission(Type::Readwrite, keys.fences()));
        all.push(permission(Type::Readwrite, (keys.head(), bytes::Bytes::new())));
    }
    all.extend(
        rights.writes.iter().filter_map(|range| keys.range(range)).map(|range| permission(Type::Readwrite, range)),
    );
    all
}
