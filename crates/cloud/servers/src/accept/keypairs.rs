//! Storing and deleting key pairs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use auth::{ProjectId, UserId};
use parking_lot::Mutex;
use placement::quota::{self, EffectiveLimits};
use store::{DecodeError, KeyRange, Reader, Record, Revision};
use telemetry::Cx;
use world::permits::{Permit, Permits};

use super::limits::used;
use super::{AcceptError, Servers};
use crate::keypair::{KEY_PAIRS, KeyKind, KeyPair, NewKeyPair};

/// Maximum concurrent key generations: each uses a CPU for some tenths of a second.
const CONCURRENT_MAX: usize = 2;
/// Maximum number of requests queued for key generation.
const WAITING_MAX: usize = 32;
/// Maximum queued requests per user. The user's other requests wait behind these, so that one user cannot starve the
/// rest.
const PER_USER_MAX: usize = 2;

/// Generates key pairs off the request threads, a few at a time.
#[derive(Clone)]
pub(super) struct KeyGenerator {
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
    async fn acquire_permits(&self, cx: &Cx, user: &UserId) -> Result<GenerationPermits, AcceptError> {
        let busy = || AcceptError::Busy("Too many key pairs are being generated. Try again in a moment.".into());
        let user = self.user(user);
        let request = user.requests.try_acquire().ok_or_else(busy)?;
        let queue_slot = cx.world().timeout_at(cx.deadline(), user.queue_slots.acquire()).await.map_err(|_| busy())?;
        let waiting = self.waiting.try_acquire().ok_or_else(busy)?;
        let running = cx.world().timeout_at(cx.deadline(), self.running.acquire()).await.map_err(|_| busy())?;
        Ok((user, [request, queue_slot, waiting, running]))
    }

    async fn generate(&self, cx: &Cx, user: &UserId, name: &str, kind: KeyKind) -> Result<NewKeyPair, AcceptError> {
        let permits = self.acquire_permits(cx, user).await?;
        let world = cx.world().clone();
        let (user, name) = (user.clone(), name.to_owned());
        let generate = move || {
            // Generation continues if the client disconnects, and holds its permits until it ends.
            let _permits = permits;
            KeyPair::generate(&world, &user, &name, kind)
        };
        let made = match tokio::runtime::Handle::try_current() {
            Ok(runtime) => runtime.spawn_blocking(generate).await.ok().flatten(),
            // A simulation has no runtime.
            Err(_) => generate(),
        };
        made.ok_or_else(|| AcceptError::Busy("The key pair could not be generated. Try again.".into()))
    }
}

fn missing(name: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Keypair", id: name.to_owned() }
}

/// The key pair `name` of `user`.
pub fn required(reader: &Reader<'_>, user: &UserId, name: &str) -> Result<(KeyPair, Revision), AcceptError> {
    reader.get::<KeyPair>(&KeyPair::record_id(user, name))?.ok_or_else(|| missing(name))
}

/// The key pairs of `user` sorted by name, starting after `after` if given. They are decoded lazily.
pub fn of_user<'r>(
    reader: &'r Reader<'_>,
    user: &UserId,
    after: Option<&str>,
) -> impl Iterator<Item = Result<KeyPair, DecodeError>> + 'r {
    // Keys sort like the names.
    let all = KeyRange::prefix(format!("{}{user}/", KeyPair::TABLE).as_bytes());
    let range = match after {
        Some(name) => all.after(&KeyPair::key_of(&KeyPair::record_id(user, name))),
        None => all,
    };
    reader.range(range).map(|(_, entry)| Ok(KeyPair::decode_entry(entry)?.0))
}

impl Servers {
    /// Stores a user's public key or certificate, in a request scoped to `project`.
    pub async fn import_key(
        &self,
        cx: &Cx,
        (user, project): (&UserId, Option<&ProjectId>),
        name: &str,
        kind: KeyKind,
        text: &str,
    ) -> Result<KeyPair, AcceptError> {
        let what = match kind {
            KeyKind::Ssh => "fingerprint",
            KeyKind::X509 => "X509 fingerprint",
        };
        let pair = KeyPair::import(user, name, kind, text, cx.world().wall())
            .ok_or_else(|| AcceptError::Invalid(format!("Keypair data is invalid: failed to generate {what}")))?;
        self.store_key_pair(cx, &pair, project).await?;
        Ok(pair)
    }

    /// Generates an RSA key pair and stores its public key, or a certificate for it.
    pub async fn generate_key(
        &self,
        cx: &Cx,
        (user, project): (&UserId, Option<&ProjectId>),
        name: &str,
        kind: KeyKind,
    ) -> Result<NewKeyPair, AcceptError> {
        // Spend no CPU time on a request that would be rejected anyway.
        self.view.read(|reader| check_quota(reader, user, project, name)).await??;
        let generated = self.maker.generate(cx, user, name, kind).await?;
        self.store_key_pair(cx, &generated.pair, project).await?;
        Ok(generated)
    }

    /// All of the user's key pairs count against the project's per-user quota.
    async fn store_key_pair(&self, cx: &Cx, pair: &KeyPair, project: Option<&ProjectId>) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            check_name_free(reader, &pair.user, &pair.name)?;
            quota_in_force(reader, project)?.charge_to(pair.user.as_str(), KEY_PAIRS, 1, txn);
            txn.create(pair.key(), pair.encode());
            Ok(())
        })
        .await
    }

    /// Deletes a key pair. Servers created with it retain the key.
    pub async fn delete_key(&self, cx: &Cx, user: &UserId, name: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (pair, revision) = required(reader, user, name)?;
            txn.remove(pair.key(), revision);
            quota::refund(user.as_str(), KEY_PAIRS, 1, txn);
            Ok(())
        })
        .await
    }
}

fn check_name_free(reader: &Reader<'_>, user: &UserId, name: &str) -> Result<(), AcceptError> {
    match reader.entry(&KeyPair::key_of(&KeyPair::record_id(user, name))) {
        Some(_) => Err(AcceptError::Conflict(format!("Key pair '{name}' already exists."))),
        None => Ok(()),
    }
}

/// The per-user quota in `project`; without a project, the default quota.
fn quota_in_force(reader: &Reader<'_>, project: Option<&ProjectId>) -> Result<EffectiveLimits, DecodeError> {
    quota::effective_limits(reader, project.map_or("", ProjectId::as_str))
}

/// Rejects a key pair with a duplicate name or over quota.
fn check_quota(reader: &Reader<'_>, user: &UserId, project: Option<&ProjectId>, name: &str) -> Result<(), AcceptError> {
    check_name_free(reader, user, name)?;
    let used = used(reader, user.as_str(), KEY_PAIRS);
    match quota_in_force(reader, project)?.limit(KEY_PAIRS).filter(|limit| used >= *limit) {
        Some(limit) => Err(AcceptError::OverQuota { resources: KEY_PAIRS.to_owned(), wanted: 1, used, limit }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::{join, join_all};
    use telemetry::Ring;

    use super::*;

    #[test]
    fn busy_user_does_not_starve_other_users() {
        world_sim::run(async {
            let world = world_sim::world();
            let cx = Cx::root(&Ring::new(&world, "test"), None, world.now() + Duration::from_secs(10));
            let (maker, [one, other]) =
                (KeyGenerator::default(), ["one", "other"].map(|id| id.parse::<UserId>().unwrap()));
            let running = [maker.running.acquire().await, maker.running.acquire().await];
            let made = async |user| maker.acquire_permits(&cx, user).await.map(drop);
            let mut many = Box::pin(join_all((0..WAITING_MAX).map(|_| made(&one))));
            assert!(many.as_mut().now_or_never().is_none());
            assert_eq!(maker.waiting.held(), PER_USER_MAX);
            assert!(matches!(made(&one).await, Err(AcceptError::Busy(_))), "requests per user are limited");
            let mut others = Box::pin(made(&other));
            assert!(others.as_mut().now_or_never().is_none(), "the other user's request is queued, not rejected");
            drop(running);
            let (many, others) = join(many, others).await;
            assert!(others.is_ok() && many.iter().all(Result::is_ok));
            assert_eq!((maker.waiting.held(), maker.running.held()), (0, 0));
        });
    }
}
