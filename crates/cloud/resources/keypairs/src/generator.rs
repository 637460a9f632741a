//! Runs key generation off the request threads, with fair limits per user.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use auth::UserId;
use parking_lot::Mutex;
use telemetry::Cx;
use world::permits::{Permit, Permits};
use world::{Mono, World};

use crate::error::KeyPairError;
use crate::keypair::{KeyPair, KeyType, NewKeyPair};

/// Maximum concurrent key generations: each uses a CPU for some tenths of a second.
const CONCURRENT_MAX: usize = 2;
/// Maximum number of requests queued for key generation.
const WAITING_MAX: usize = 32;
/// Maximum queued requests per user. The user's other requests wait behind these, so that one user cannot starve the
/// rest.
const PER_USER_MAX: usize = 2;

/// Generates key pairs off the request threads, a few at a time.
#[derive(Clone)]
pub struct KeyGenerator {
    running: Permits,
    waiting: Permits,
    /// The limits of each user with a pending request.
    users: Arc<Mutex<BTreeMap<UserId, Weak<UserLimits>>>>,
}

/// The concurrency limits of one user.
struct UserLimits {
    /// All of the user's pending requests.
    requests: Permits,
    /// The user's requests in the shared queue.
    queue_slots: Permits,
}

/// The permits that a request holds until its key pair is generated.
type GenerationPermits = (Arc<UserLimits>, [Permit; 4]);

impl Default for KeyGenerator {
    fn default() -> KeyGenerator {
        KeyGenerator {
            running: Permits::new(CONCURRENT_MAX),
            waiting: Permits::new(WAITING_MAX),
            users: Arc::default(),
        }
    }
}

impl KeyGenerator {
    fn user(&self, id: &UserId) -> Arc<UserLimits> {
        let mut users = self.users.lock();
        if let Some(user) = users.get(id).and_then(Weak::upgrade) {
            return user;
        }
        users.retain(|_, user| user.strong_count() > 0);
        let user =
            Arc::new(UserLimits { requests: Permits::new(WAITING_MAX), queue_slots: Permits::new(PER_USER_MAX) });
        users.insert(id.clone(), Arc::downgrade(&user));
        user
    }

    /// Waits until a key pair can be generated for the user.
    async fn acquire_permits(
        &self,
        world: &World,
        deadline: Mono,
        user: &UserId,
    ) -> Result<GenerationPermits, KeyPairError> {
        let busy = || KeyPairError::Busy("Too many key pairs are being generated. Try again in a moment.".into());
        let user = self.user(user);
        let request = user.requests.try_acquire().ok_or_else(busy)?;
        let queue_slot = world.timeout_at(deadline, user.queue_slots.acquire()).await.map_err(|_| busy())?;
        let waiting = self.waiting.try_acquire().ok_or_else(busy)?;
        let running = world.timeout_at(deadline, self.running.acquire()).await.map_err(|_| busy())?;
        Ok((user, [request, queue_slot, waiting, running]))
    }

    pub(crate) async fn generate(
        &self,
        cx: &Cx,
        user: &UserId,
        name: &str,
        kind: KeyType,
    ) -> Result<NewKeyPair, KeyPairError> {
        let world = cx.world().clone();
        let (owner, name) = (user.clone(), name.to_owned());
        self.run(cx.world(), cx.deadline(), user, move || KeyPair::generate(&world, &owner, &name, kind)).await
    }

    /// Runs any generation of a key for the user. It fails if that cannot begin by `deadline`.
    pub async fn run<T: Send + 'static>(
        &self,
        world: &World,
        deadline: Mono,
        user: &UserId,
        work: impl FnOnce() -> Option<T> + Send + 'static,
    ) -> Result<T, KeyPairError> {
        let permits = self.acquire_permits(world, deadline, user).await?;
        let generate = move || {
            // Generation continues if the client disconnects, and holds its permits until it ends.
            let _permits = permits;
            work()
        };
        let generated = match tokio::runtime::Handle::try_current() {
            Ok(runtime) => runtime.spawn_blocking(generate).await.ok().flatten(),
            // A simulation has no runtime.
            Err(_) => generate(),
        };
        generated.ok_or_else(|| KeyPairError::Busy("The key pair could not be generated. Try again.".into()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::{join, join_all};

    use super::*;

    #[test]
    fn busy_user_does_not_starve_other_users() {
        world_sim::run(async {
            let world = world_sim::world();
            let deadline = world.now() + Duration::from_secs(10);
            let (generator, [one, other]) =
                (KeyGenerator::default(), ["one", "other"].map(|id| id.parse::<UserId>().unwrap()));
            let running = [generator.running.acquire().await, generator.running.acquire().await];
            let acquire = async |user| generator.acquire_permits(&world, deadline, user).await.map(drop);
            let mut many = Box::pin(join_all((0..WAITING_MAX).map(|_| acquire(&one))));
            assert!(many.as_mut().now_or_never().is_none());
            assert_eq!(generator.waiting.held(), PER_USER_MAX);
            assert!(matches!(acquire(&one).await, Err(KeyPairError::Busy(_))), "requests per user are limited");
            let mut others = Box::pin(acquire(&other));
            assert!(others.as_mut().now_or_never().is_none(), "the other user's request is queued, not rejected");
            drop(running);
            let (many, others) = join(many, others).await;
            assert!(others.is_ok() && many.iter().all(Result::is_ok));
            assert_eq!((generator.waiting.held(), generator.running.held()), (0, 0));
        });
    }
}
