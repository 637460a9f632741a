//! The keys that sign tokens: rotated, lost, shared, removed, and left by an earlier release.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use prost::Message;
use proto::identity::state::v1 as stored;
use store::{Record, Store, View};
use world::World;

use super::{Cloud, os_world, params};
use crate::login::{LoginError, ScopeRequest};
use crate::record::TokenKey;
use crate::signing::{KeyStore, MemoryKeyStore};
use crate::{Error, Identity, Passwords, Signer, SigningKey, keys, token};
use secrets::Vault;

/// The host's world with an adjustable wall clock.
pub(super) struct SkewedClock {
    world: World,
    pub(super) ahead_secs: AtomicU64,
}

impl SkewedClock {
    pub(super) fn new(world: World) -> SkewedClock {
        SkewedClock { world, ahead_secs: 0.into() }
    }
}

impl world::Host for SkewedClock {
    fn spawn(&self, name: &'static str, task: world::BoxFuture<'static, ()>) {
        self.world.spawn(name, task);
    }
    fn now(&self) -> world::Mono {
        self.world.now()
    }
    fn wall(&self) -> world::Wall {
        self.world.wall() + Duration::from_secs(self.ahead_secs.load(Ordering::Relaxed))
    }
    fn sleep_until(&self, when: world::Mono) -> world::BoxFuture<'static, ()> {
        self.world.sleep_until(when)
    }
    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.iter_mut().for_each(|byte| *byte = self.world.random::<1>()[0]);
    }
    fn disk(&self) -> Arc<dyn world::Disk> {
        self.world.disk()
    }
}

/// A cell of several processes.
struct Cell {
    world: World,
    store: Arc<dyn Store>,
}

impl Cell {
    fn new(world: &World) -> Cell {
        Cell { world: world.clone(), store: Arc::new(store::memory::open(world)) }
    }

    /// Starts a process. Reusing a name and key store simulates a restart.
    async fn process(&self, owner: &str, key_store: &Arc<impl KeyStore + 'static>) -> Cloud {
        let view = View::open(&self.world, Arc::clone(&self.store), crate::indexes()).await.unwrap();
        let signer = Signer::new(owner.to_owned(), Arc::clone(key_store) as Arc<dyn KeyStore>);
        let passwords = Passwords::start(1).unwrap();
        let keys = (signer, Vault::in_memory(&self.world));
        let identity = Identity::with(&self.world, view, passwords, keys, &[], &Settings::defaults());
        Cloud { identity }
    }

    /// Starts the first process and bootstraps the cell.
    async fn first(&self, key_store: &Arc<impl KeyStore + 'static>) -> Cloud {
        let process = self.process("control/one", key_store).await;
        process.identity.bootstrap(&params()).await.unwrap();
        process
    }
}

impl Cloud {
    pub(super) async fn admin(&self) -> String {
        self.login("admin", "Secret-0", ScopeRequest::Unscoped).await.unwrap()
    }

    pub(super) async fn assert_valid(&self, token: &str) {
        self.identity.authenticate(token).await.expect("a valid token");
    }

    pub(super) async fn rotate(&self, void_tokens: bool) -> (usize, usize) {
        let rotated = keys::rotate(self.identity.world(), &self.identity.view, void_tokens).await.unwrap();
        (rotated.retained, rotated.removed)
    }

    /// The unretired keys.
    async fn signing(&self) -> Vec<TokenKey> {
        let keys = self.identity.all::<TokenKey>().await.unwrap();
        keys.into_iter().filter(|key| key.retired.is_none()).collect()
    }
}

#[tokio::test]
async fn rotation_keeps_old_tokens_and_retires_old_keys() {
    let clock = Arc::new(SkewedClock::new(os_world()));
    let cell = Cell::new(&World::new(Arc::clone(&clock) as Arc<dyn world::Host>));
    let (mine, yours) = (Arc::new(MemoryKeyStore::default()), Arc::new(MemoryKeyStore::default()));
    let (one, two) = (cell.first(&mine).await, cell.process("control/two", &yours).await);
    // One that only rotates, as a coordinator does.
    let three = cell.process("coordinator/x", &Arc::new(MemoryKeyStore::default())).await;

    let mut tokens = vec![one.admin().await, two.admin().await];
    let oldest = mine.load().unwrap().unwrap();
    assert_eq!(three.rotate(false).await, (2, 0));
    assert_eq!(three.rotate(false).await, (2, 0), "no login since, so no new key");
    tokens.extend([one.admin().await, two.admin().await]);
    for token in &tokens {
        one.assert_valid(token).await;
        two.assert_valid(token).await;
    }
    assert_eq!(three.signing().await.len(), 2, "each process has one");

    let late = crate::TOKEN_SPAN_MAX + Duration::from_secs(301);
    let claims = one.identity.inspect(&tokens[0]).await.unwrap().claims.clone();
    let endless = token::sign(&token::Claims { expires: claims.expires + late, ..claims }, &oldest);
    one.assert_rejected(&endless, "it expires beyond the longest lifetime").await;
    clock.ahead_secs.store(7200, Ordering::Relaxed);
    three.assert_valid(&endless).await;
    clock.ahead_secs.store(late.as_secs(), Ordering::Relaxed);
    two.identity
        .view
        .try_complete()
        .unwrap()
        .peek(|reader| assert!(reader.entry(&TokenKey::key_of(&hex::encode(oldest.id))).is_some()));
    two.assert_rejected(&endless, "its key is invalid after its last token expires, removed or not").await;
    assert_eq!(three.rotate(false).await, (2, 2), "the latest keys are retained, those with expired tokens removed");
    // A clock that was set back does not expire a key early.
    clock.ahead_secs.store(0, Ordering::Relaxed);
    two.identity.record_clock().await.unwrap();
    let newest = one.admin().await;
    assert_eq!(three.rotate(false).await, (3, 0));
    clock.ahead_secs.store(late.as_secs() - 302, Ordering::Relaxed);
    assert_eq!(three.rotate(false).await, (3, 0));
    clock.ahead_secs.store(0, Ordering::Relaxed);
    two.assert_valid(&newest).await;

    assert_eq!(three.rotate(true).await, (0, 3));
    for token in tokens.iter().chain([&newest]) {
        two.assert_rejected(token, "all earlier tokens were voided").await;
    }
    two.assert_valid(&one.admin().await).await;
}

/// Fails after saving a key, as if the process crashed there.
#[derive(Default)]
struct CrashingKeyStore {
    inner: MemoryKeyStore,
    crashes: AtomicBool,
}

impl KeyStore for CrashingKeyStore {
    fn load(&self) -> Result<Option<SigningKey>, String> {
        self.inner.load()
    }
    fn save(&self, key: &SigningKey) -> Result<(), String> {
        self.inner.save(key)?;
        if self.crashes.load(Ordering::Relaxed) { Err("the disk is full".to_owned()) } else { Ok(()) }
    }
}

#[tokio::test]
async fn only_published_keys_survive_a_restart() {
    let (cell, disk) = (Cell::new(&os_world()), Arc::new(CrashingKeyStore::default()));
    let before = cell.first(&disk).await;
    let token = before.admin().await;
    let first = disk.load().unwrap().unwrap();
    let again = cell.first(&disk).await;
    let revision = again.identity.view.revision();
    again.assert_valid(&token).await;
    again.assert_valid(&again.admin().await).await;
    assert_eq!(again.identity.view.revision(), revision, "the same key signs");
    assert_eq!(disk.load().unwrap().unwrap(), first);

    again.rotate(false).await;
    disk.crashes.store(true, Ordering::Relaxed);
    let failed = again.login("admin", "Secret-0", ScopeRequest::Unscoped).await;
    assert!(matches!(failed, Err(LoginError::NoKey(Error::Signing(_)))), "{failed:?}");
    let lost = disk.load().unwrap().unwrap();
    assert_ne!(lost, first);
    disk.crashes.store(false, Ordering::Relaxed);
    let third = cell.first(&disk).await;
    let signing = third.signing().await;
    assert_eq!(signing.iter().map(|key| key.public).collect::<Vec<_>>(), [disk.load().unwrap().unwrap().public()]);
    assert_ne!(signing[0].public, lost.public(), "it is indistinguishable from a key whose tokens were voided");

    // A restart does not restore voided keys either.
    let token = third.admin().await;
    assert_eq!(third.rotate(true).await, (0, 2));
    let last = cell.first(&disk).await;
    last.assert_rejected(&token, "it was voided").await;
    last.assert_valid(&last.admin().await).await;
}

#[tokio::test]
async fn processes_sharing_a_name_and_disk_coexist() {
    let (cell, disk) = (Cell::new(&os_world()), Arc::new(MemoryKeyStore::default()));
    let (one, two) = (cell.first(&disk).await, cell.process("control/one", &disk).await);
    for _ in 0..3 {
        one.rotate(false).await;
        let (a, b) = tokio::join!(one.admin(), two.admin());
        let revision = one.identity.view.revision();
        let (c, d) = (one.admin().await, two.admin().await);
        let again = cell.process("control/one", &disk).await;
        let e = again.admin().await;
        for token in [&a, &b, &c, &d, &e] {
            one.assert_valid(token).await;
            two.assert_valid(token).await;
        }
        assert_eq!(again.identity.view.revision(), revision, "no process evicts another's key");
    }
}

#[tokio::test]
async fn removing_a_process_invalidates_its_tokens() {
    let cell = Cell::new(&os_world());
    let one = cell.first(&Arc::new(MemoryKeyStore::default())).await;
    let two = cell.process("control/two", &Arc::new(MemoryKeyStore::default())).await;
    let (mine, yours) = (one.admin().await, two.admin().await);
    one.assert_valid(&yours).await;
    for _ in 0..2 {
        keys::forget(one.identity.world(), &one.identity.view, "control/two").await.unwrap();
    }
    one.assert_rejected(&yours, "its process was removed").await;
    one.assert_valid(&mine).await;
}

#[tokio::test]
async fn upgrade_removes_the_old_seed_and_keeps_tokens_valid() {
    let (world, seed) = (os_world(), [0x5e; 32]);
    let cell = Cell::new(&world);
    let one = cell.first(&Arc::new(MemoryKeyStore::default())).await;
    let verified = one.identity.inspect(&one.admin().await).await.unwrap();
    let old = SigningKey { id: [1, 2, 3, 4], seed };
    let left = stored::TokenKey {
        id: hex::encode(old.id),
        seed: Bytes::copy_from_slice(&seed),
        created_micros: 5,
        ..stored::TokenKey::default()
    };
    let key = TokenKey::key_of(&hex::encode(old.id));
    let mut txn = store::Txn::new();
    txn.create(key.clone(), [&[1], left.encode_to_vec().as_slice()].concat());
    let revision = cell.store.commit(txn).await.unwrap();
    one.identity.view.reach(revision).await.unwrap();

    let token = token::sign(&verified.claims, &old);
    one.assert_valid(&token).await;
    let two = cell.process("control/two", &Arc::new(MemoryKeyStore::default())).await;
    two.identity.bootstrap(&params()).await.unwrap();
    let bytes =
        two.identity.view.try_complete().unwrap().peek(|reader| reader.entry(&key).unwrap().record().unwrap().clone());
    assert!(!bytes.windows(8).any(|window| window == &seed[..8]), "{bytes:?}");
    two.assert_valid(&token).await;
    one.assert_valid(&token).await;
    assert!(two.signing().await.iter().all(|key| key.id != old.id));
    let revision = two.identity.view.revision();
    two.identity.bootstrap(&params()).await.unwrap();
    assert_eq!(two.identity.view.revision(), revision, "it is done once");
}
