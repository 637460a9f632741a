//! The common part of the in-memory APIs that tests, benchmarks and the fuzzer build. The product does not use it.

use std::sync::Arc;

use async_trait::async_trait;
use auth::{AuthError, Caller};
use store::View;
use world::World;

use crate::{Authenticator, NoopObserver, Platform, Replays};

/// A platform at `https://cloud`, without an observer.
pub fn platform(world: &World, view: &Arc<View>, auth: Arc<dyn Authenticator>) -> Platform {
    Platform {
        world: world.clone(),
        auth,
        observer: Arc::new(NoopObserver),
        public_url: "https://cloud".into(),
        replays: Replays::new(world, view),
    }
}

/// The user `someone` with a role in a project, and with the roles that it implies.
///
/// # Panics
/// If `project` is not a valid id.
pub fn caller(project: &str, role: &str) -> Caller {
    let roles: &[&str] = match role {
        "admin" => &["admin", "member", "reader"],
        "member" => &["member", "reader"],
        _ => &[role],
    };
    Caller::for_test("someone", project, roles)
}

/// Accepts every token of the form `project:role`, as that [`caller`].
pub struct RoleTokens;

#[async_trait]
impl Authenticator for RoleTokens {
    async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        let (project, role) = token.split_once(':').ok_or(AuthError::Invalid("no such token"))?;
        Ok(Arc::new(caller(project, role)))
    }
}
