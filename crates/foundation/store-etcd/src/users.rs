//! Permissions on a cell's keys: etcd's own users, identified by the names in their certificates.
//!
//! Every user has an etcd role of the same name. Users are never removed, and only [`revoke_writes`] and
//! [`revoke_excess`] remove permissions.

use futures_util::FutureExt;
use store::KeyRange;
use tonic::Status;
use world::{BoxFuture, World};

use crate::cluster::{Call, CallError, Cluster};
use crate::keys::Keys;
use crate::open;
use crate::settings::{OpenError, Settings};
use crate::wire::authpb::permission::Type;
use crate::wire::authpb::{Permission, UserAddOptions};
use crate::wire::pb::auth_client::AuthClient;
use crate::wire::pb::{self, AuthUserAddRequest};

/// The user that must exist before etcd enables authentication. The settings passed to this module are this user's.
pub const ROOT: &str = "root";

/// A user and its permissions in the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The name in its certificates.
    pub user: String,
    /// The keys that it may change, in the port's names. It can read all keys in any case, because a watch follows the whole
    /// cell.
    pub writes: Vec<KeyRange>,
}

/// The users could not be created or changed.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The settings cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// etcd failed the request; a retry safely repeats the completed steps.
    #[error("etcd did not change its users: {0}")]
    Etcd(String),
}

/// Creates users and their rights, and enables authentication in etcd. Idempotent.
///
/// `settings` are those of [`ROOT`], whose certificate etcd must also accept before authentication is enabled.
pub async fn establish(world: &World, settings: Settings, all: &[Rights]) -> Result<(), UsersError> {
    create(world, settings.clone(), all).await?;
    let (cluster, _) = open::cluster(world, settings)?;
    user(&cluster, ROOT).await?;
    let enable = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let mut client = AuthClient::new(call.connection.clone());
        async move { client.auth_enable(call.with(pb::AuthEnableRequest {})?).await.map(drop) }.boxed()
    };
    done(cluster.run_idempotent(&enable).await)
}

/// Creates users and grants their rights, as [`ROOT`]. Idempotent.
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

/// Revokes all rights of `user` to write the cell's keys, as [`ROOT`]. The user can still read. Idempotent.
pub async fn revoke_writes(world: &World, settings: Settings, user: &str) -> Result<(), UsersError> {
    revoke_excess(world, settings, &Rights { user: user.to_owned(), writes: Vec::new() }).await
}

/// Revokes every right to write the cell's keys that is not exactly one of `rights`, as [`ROOT`]. Call [`create`] first, so that
/// the user never lacks a right that it needs. Idempotent.
pub async fn revoke_excess(world: &World, settings: Settings, rights: &Rights) -> Result<(), UsersError> {
    let (cluster, keys) = open::cluster(world, settings)?;
    let user = rights.user.as_str();
    let list = |call: Call| -> BoxFuture<'static, Result<Vec<Permission>, Status>> {
        let (mut client, role) = (AuthClient::new(call.connection.clone()), user.to_owned());
        async move { Ok(client.role_get(call.with(pb::AuthRoleGetRequest { role })?).await?.into_inner().perm) }.boxed()
    };
    let mut writes = match cluster.query(&list).await {
        Ok(all) => all,
        Err(CallError::Refused(why)) if why.contains("role name not found") => return Ok(()),
        Err(error) => return Err(UsersError::Etcd(error.to_string())),
    };
    let (prefix, _) = keys.cell();
    writes.retain(|permission| permission.perm_type() != Type::Read && permission.key.starts_with(&prefix));
    let needed = permissions(&keys, rights);
    writes.retain(|permission| !needed.contains(permission));
    // Every commit writes the head, so the first revocation already fences the user.
    writes.sort_by_key(|permission| permission.key != keys.head());
    for Permission { key, range_end, .. } in writes {
        let request = pb::AuthRoleRevokePermissionRequest { role: user.to_owned(), key, range_end };
        let revoke = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
            let (mut client, request) = (AuthClient::new(call.connection.clone()), request.clone());
            async move { client.role_revoke_permission(call.with(request)?).await.map(drop) }.boxed()
        };
        match cluster.run_idempotent(&revoke).await {
            Err(CallError::Refused(why)) if why.contains("not granted") => {}
            result => done(result)?,
        }
    }
    Ok(())
}

/// Creates a user with a role of the same name.
async fn user(cluster: &Cluster, name: &str) -> Result<(), UsersError> {
    let role = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.connection.clone()), name.to_owned());
        async move { client.role_add(call.with(pb::AuthRoleAddRequest { name })?).await.map(drop) }.boxed()
    };
    done(cluster.run_idempotent(&role).await)?;
    let user = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.connection.clone()), name.to_owned());
        let options = Some(UserAddOptions { no_password: true });
        let request = AuthUserAddRequest { name, options, ..AuthUserAddRequest::default() };
        async move { client.user_add(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.run_idempotent(&user).await)?;
    let both = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.connection.clone()), name.to_owned());
        let request = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
        async move { client.user_grant_role(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.run_idempotent(&both).await)
}

async fn grant(cluster: &Cluster, role: &str, permission: Permission) -> Result<(), UsersError> {
    let grant = |call: Call| -> BoxFuture<'static, Result<(), Status>> {
        let (mut client, name) = (AuthClient::new(call.connection.clone()), role.to_owned());
        let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission.clone()) };
        async move { client.role_grant_permission(call.with(request)?).await.map(drop) }.boxed()
    };
    done(cluster.run_idempotent(&grant).await)
}

/// Treats existing users and roles as success.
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
