//! The rotation of the secrets key, with crashes between its commits and with concurrent writers.

use std::sync::Arc;

use identity::ops::providers::{OidcPatch, ProviderPatch, Providers};
use identity::record::{Extra, IdentityProvider, UserCredential};
use importer::journal::{Begin, CHUNK_BYTES_MAX, DocumentSet, Journals, Phase};
use parking_lot::Mutex;
use pki::UnlockKey;
use recycle_bin::BinEntry;
use secrets::{INITIAL_KEY, Keyring, SecretsKeys, Subject, Vault};
use store::double::ForgetfulStore;
use store::{CommitError, Reader, Record, Store, Txn, View};
use volumes::{VolumeEncryption, VolumeId, VolumeRecord};
use world::{Wall, World};

use crate::key_rotation::keyring::{self, BATCH_RECORDS_MAX};

struct Cell {
    world: World,
    store: Arc<dyn Store>,
    view: Arc<View>,
    /// The keyring in the home.
    keys: Arc<Mutex<Keyring>>,
}

impl Cell {
    /// A cell of the previous format, whose store loses every other response.
    async fn of_previous_format() -> Cell {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let indexes = records::indexes();
        let view = View::open(&world, Arc::new(ForgetfulStore::new(Arc::clone(&store))), indexes).await.unwrap();
        let keys = Arc::new(Mutex::new(Keyring::initial(UnlockKey::generate(&world))));
        Cell { world, store, view, keys }
    }

    async fn open() -> Cell {
        let cell = Cell::of_previous_format().await;
        cell.commit(|reader, txn| store_format::mark::raise(reader, txn, Wall::default()).unwrap()).await;
        cell
    }

    /// The vault of a process that has just started.
    fn vault(&self) -> Vault {
        let keys = Arc::clone(&self.keys);
        Vault::with_keyring(move || Ok(keys.lock().clone()))
    }

    async fn commit(&self, change: impl Fn(&Reader<'_>, &mut Txn)) {
        let decided = self.view.decide(|reader, txn| {
            change(reader, txn);
            Ok::<_, String>(())
        });
        decided.await.unwrap();
    }

    fn add_credential(&self, reader: &Reader<'_>, txn: &mut Txn, id: &str, secret: &str) {
        let credential = UserCredential {
            id: id.to_owned(),
            user: "u".parse().unwrap(),
            project: None,
            kind: "cert".into(),
            encrypted: self.vault().encrypt(&self.world, (reader, txn), Subject::Credential(id), secret).unwrap(),
            extra: Extra::default(),
            parent: None,
            valid_from: Wall::default(),
            unused_steps: Vec::new(),
            used_step: 0,
            last_use: Default::default(),
            is_enrolled: false,
            recovery_codes: Vec::new(),
        };
        txn.create(credential.key(), credential.encode());
    }

    fn add_volume(&self, txn: &mut Txn, key: &str) {
        let volume = VolumeRecord {
            encryption: Some(VolumeEncryption { key: key.to_owned(), bits: 256, is_new: false }),
            ..VolumeRecord::minimal(
                VolumeId::random(&self.world),
                "p".parse().unwrap(),
                "u".parse().unwrap(),
                1,
                Wall::default(),
            )
        };
        txn.create(volume.key(), volume.encode());
    }

    /// Adds `count` credentials, and as many volumes that share a key.
    async fn fill(&self, count: usize, secret: &str) {
        let encrypt = |reader: &Reader<'_>| {
            self.vault().encrypt(&self.world, (reader, &mut Txn::new()), Subject::VolumeKey, "luks")
        };
        let key = self.view.read(encrypt).await.unwrap().unwrap();
        for number in 0..count {
            self.commit(|reader, txn| {
                self.add_credential(reader, txn, &number.to_string(), secret);
                self.add_volume(txn, &key);
            })
            .await;
        }
    }

    fn distribute(&self) -> String {
        let (id, added) = Keyring::generate(&self.world);
        self.keys.lock().merge(added).unwrap();
        id
    }

    async fn activate(&self, id: &str) -> Result<(), String> {
        keyring::activate(&self.world, &self.view, &self.vault(), id).await.map_err(|error| error.to_string())
    }

    /// Runs at most `batches` batches. Returns the sizes of those that found records, and the skipped secrets.
    async fn reencrypt(&self, batches: usize) -> (Vec<u32>, Vec<String>) {
        let (mut after, mut sizes, mut skipped) = (None, Vec::new(), Vec::new());
        for _ in 0..batches {
            let batch = keyring::reencrypt(&self.world, &self.view, &self.vault(), after.as_ref()).await.unwrap();
            let Some(last) = batch.last else { break };
            after = Some(last);
            sizes.push(batch.reencrypted);
            skipped.extend(batch.skipped);
        }
        (sizes, skipped)
    }

    /// Drops keys as the command and a control host do.
    async fn drop_unused(&self) -> Vec<String> {
        let held = self.keys.lock().ids();
        let dropped = keyring::drop_unused(&self.view, &held).await.unwrap();
        self.keys.lock().remove(&dropped);
        dropped
    }

    async fn assert_readable(&self, count: usize, secret: &str) {
        let check = |reader: &Reader<'_>| {
            let credentials = reader.all::<UserCredential>().map(|found| found.unwrap().0);
            let secrets: Vec<_> = credentials.map(|it| self.vault().decrypt(&it.id, &it.encrypted).unwrap()).collect();
            assert_eq!(secrets, vec![secret; count]);
            let keys: Vec<_> =
                reader.all::<VolumeRecord>().map(|found| found.unwrap().0.encryption.unwrap().key).collect();
            assert_eq!(keys.len(), count);
            for key in &keys {
                assert_eq!(self.vault().decrypt_volume_key(key).unwrap(), "luks");
                assert!(secrets::is_same_secret(key, &keys[0]), "a volume can still be reverted to its snapshot");
            }
        };
        self.view.read(check).await.unwrap();
    }

    async fn count(&self, id: &str) -> usize {
        self.view.read(|reader| keyring::count_secrets(reader, id)).await.unwrap()
    }
}

#[test]
fn rotation_completes_after_a_crash_at_any_step() {
    for steps in 0..5 {
        world_sim::run(async move {
            let cell = Cell::open().await;
            cell.fill(40, "secret").await;
            let interrupted = cell.distribute();
            if steps > 0 {
                cell.activate(&interrupted).await.unwrap();
                let (sizes, _) = cell.reencrypt(steps - 1).await;
                assert_eq!(sizes, [32, 32, 16][..steps - 1]);
            }
            cell.drop_unused().await;
            cell.assert_readable(40, "secret").await;

            let id = cell.distribute();
            cell.activate(&id).await.unwrap();
            cell.activate(&id).await.unwrap();
            assert!(cell.activate(&interrupted).await.is_err(), "a late request activates no earlier key");
            cell.reencrypt(usize::MAX).await;
            cell.drop_unused().await;
            assert_eq!((cell.count(&id).await, cell.keys.lock().ids()), (80, vec![id]));
            cell.assert_readable(40, "secret").await;
        });
    }
}

#[test]
fn deleted_volume_keeps_its_key_through_a_rotation() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.fill(1, "secret").await;
        cell.commit(|reader, txn| {
            let (volume, revision) = reader.all::<VolumeRecord>().next().unwrap().unwrap();
            let mut entry = recycle_bin::new_entry(&cell.world, reader, volumes::deleted::describe(&volume)).unwrap();
            txn.remove(volume.key(), revision).delete(UserCredential::key_of_text("0"));
            assert!(recycle_bin::retain(reader, txn, entry.save(&volume)));
        })
        .await;
        cell.activate(&cell.distribute()).await.unwrap();
        assert!(cell.drop_unused().await.is_empty());
        assert_eq!(cell.reencrypt(usize::MAX).await, (vec![1], Vec::new()));
        assert_eq!(cell.drop_unused().await, [INITIAL_KEY]);
        let (entry, _) = cell.view.read(|reader| reader.all::<BinEntry>().next()).await.unwrap().unwrap().unwrap();
        let key = entry.saved::<VolumeRecord>().unwrap().encryption.unwrap().key;
        assert_eq!(cell.vault().decrypt_volume_key(&key).unwrap(), "luks");
    });
}

#[test]
fn paused_writer_cannot_commit_under_an_old_key() {
    world_sim::run(async {
        let cell = Cell::open().await;
        for id in ["before the first rotation", "before the second"] {
            let plan = |reader: &Reader<'_>| {
                let mut txn = Txn::new();
                cell.add_credential(reader, &mut txn, id, "secret");
                txn
            };
            let late = cell.view.read(plan).await.unwrap();
            cell.activate(&cell.distribute()).await.unwrap();
            assert!(matches!(cell.store.commit(late).await, Err(CommitError::Conflict { .. })), "{id}");
        }
    });
}

#[test]
fn large_secrets_get_smaller_batches() {
    world_sim::run(async {
        let (cell, large) = (Cell::open().await, "x".repeat(50_000));
        cell.fill(6, &large).await;
        cell.activate(&cell.distribute()).await.unwrap();
        assert_eq!(cell.reencrypt(usize::MAX).await.0, [2, 2, 2, 6]);
        cell.assert_readable(6, &large).await;
    });
}

#[test]
fn damaged_secret_is_skipped_and_retains_its_key() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.fill(2, "secret").await;
        cell.commit(|_, txn| (0..=BATCH_RECORDS_MAX).for_each(|_| cell.add_volume(txn, "damaged"))).await;
        let id = cell.distribute();
        cell.activate(&id).await.unwrap();
        let (_, skipped) = cell.reencrypt(usize::MAX).await;
        assert_eq!((skipped.len(), cell.count(&id).await), (BATCH_RECORDS_MAX + 1, 4));
        assert!(skipped[0].starts_with("volume "), "{}", skipped[0]);
        assert_eq!(cell.drop_unused().await, Vec::<String>::new());
    });
}

#[test]
fn activation_needs_the_key() {
    world_sim::run(async {
        let cell = Cell::of_previous_format().await;
        cell.fill(1, "secret").await;
        let stored = cell.view.read(|reader| reader.get::<UserCredential>("0")).await.unwrap().unwrap().unwrap().0;
        let initial = cell.keys.lock().get(INITIAL_KEY).cloned().unwrap();
        assert_eq!(initial.decrypt("credential 0", &stored.encrypted).as_deref(), Ok("secret"), "the released form");

        let cell = Cell::open().await;
        assert!(cell.activate("0123").await.unwrap_err().contains("lacks the secrets key 0123"));
        let raced = cell.distribute();
        assert_eq!(keyring::drop_unused(&cell.view, std::slice::from_ref(&raced)).await.unwrap(), [raced.as_str()]);
        assert!(cell.activate(&raced).await.is_err(), "hosts delete that key");
        assert_eq!(cell.view.read(SecretsKeys::read).await.unwrap().unwrap().active.id, INITIAL_KEY);
    });
}

#[test]
fn firmware_state_key_is_reencrypted() {
    use servers::firmware_state::FirmwareStateRecord;

    world_sim::run(async {
        let cell = Cell::open().await;
        let server = servers::ServerId::random(&cell.world);
        let id = server.to_string();
        cell.commit(|reader, txn| {
            let record = FirmwareStateRecord {
                origin: None,
                server,
                project: "p".into(),
                key: cell.vault().encrypt(&cell.world, (reader, txn), Subject::FirmwareState(&id), "key").unwrap(),
                state: "state".into(),
                version: 1,
                node: "n1".into(),
                placement_epoch: 0,
                is_outdated: false,
            };
            txn.create(record.key(), record.encode());
        })
        .await;
        cell.activate(&cell.distribute()).await.unwrap();
        assert_eq!(cell.drop_unused().await, Vec::<String>::new());
        assert_eq!(cell.reencrypt(2).await, (vec![1], Vec::new()));
        assert_eq!(cell.drop_unused().await, [secrets::INITIAL_KEY]);
        let (record, _) =
            cell.view.read(|reader| reader.get::<FirmwareStateRecord>(&server)).await.unwrap().unwrap().unwrap();
        assert_eq!(cell.vault().decrypt_for(Subject::FirmwareState(&id), &record.key).unwrap(), "key");
    });
}

#[test]
fn balancer_key_is_reencrypted() {
    use balancers::tls_file::TlsFile;

    world_sim::run(async {
        let cell = Cell::open().await;
        let id = balancers::tls::TlsFileId::random(&cell.world);
        cell.commit(|reader, txn| {
            let key = cell.vault().encrypt(&cell.world, (reader, txn), Subject::BalancerKey(&id.to_string()), "key");
            let file = TlsFile {
                id,
                project: "p".parse().unwrap(),
                balancer: balancers::BalancerId::random(&cell.world),
                public_pem: "chain ".into(),
                encrypted_key: Some(key.unwrap()),
                summary: balancers::tls::Summary::default(),
            };
            txn.create(file.key(), file.encode());
        })
        .await;
        cell.activate(&cell.distribute()).await.unwrap();
        assert_eq!(cell.drop_unused().await, Vec::<String>::new());
        assert_eq!(cell.reencrypt(2).await, (vec![1], Vec::new()));
        assert_eq!(cell.drop_unused().await, [secrets::INITIAL_KEY]);
        let file = cell.view.read(|reader| reader.get::<TlsFile>(&id)).await.unwrap().unwrap().unwrap().0;
        assert_eq!(file.decrypt(&cell.vault()).unwrap().pem, "chain key");
    });
}

#[test]
fn host_settings_are_reencrypted() {
    use crate::hosts::registry::{Caller, HostRegistry};

    world_sim::run(async {
        let cell = Cell::open().await;
        let open = || HostRegistry { world: cell.world.clone(), view: Arc::clone(&cell.view), vault: cell.vault() };
        let settings = vec![7; members::host::SETTINGS_BYTES_MAX];
        for name in ["n1", "n2", "n3"] {
            open().put(&crate::hosts::tests::describe_node(name), Some(&settings)).await.unwrap();
        }
        cell.activate(&cell.distribute()).await.unwrap();
        assert_eq!(cell.drop_unused().await, Vec::<String>::new());
        assert_eq!(cell.reencrypt(4).await, (vec![1, 1, 1], Vec::new()));
        assert_eq!(cell.drop_unused().await, [secrets::INITIAL_KEY]);
        let host = open().get(Caller::Operator, "n2").await.unwrap();
        assert_eq!(open().decrypt_settings(&host).unwrap(), settings);
    });
}

#[test]
fn client_secret_of_a_provider_is_rotated() {
    world_sim::run(async {
        let cell = Cell::open().await;
        let start_identity = || {
            let keys = (identity::Signer::in_memory(&cell.world), cell.vault());
            let passwords = identity::Passwords::start(1).unwrap();
            let settings = config::Settings::defaults();
            identity::Identity::with(&cell.world, Arc::clone(&cell.view), passwords, keys, &[], &settings)
        };
        let oidc = OidcPatch {
            issuer: Some("https://sso.test".to_owned()),
            client_id: Some("cloud".to_owned()),
            client_secret: Some("secret".to_owned()),
            ..OidcPatch::default()
        };
        let patch = ProviderPatch { oidc: Some(Some(oidc)), ..ProviderPatch::default() };
        Providers::new(&start_identity()).create("corp", None, &patch).await.unwrap();
        cell.activate(&cell.distribute()).await.unwrap();
        assert!(cell.drop_unused().await.is_empty());
        assert_eq!(cell.reencrypt(2).await.0, [1]);
        assert_eq!(cell.drop_unused().await, [INITIAL_KEY]);
        let identity = start_identity();
        let provider: IdentityProvider = identity.get(IdentityProvider::KIND, "corp").await.unwrap();
        assert_eq!(Providers::new(&identity).decrypt_secret(&provider).unwrap(), "secret");
    });
}

#[test]
fn takeover_documents_survive_a_rotation() {
    world_sim::run(async {
        let cell = Cell::open().await;
        let set = DocumentSet { name: "original".into(), upload: 1, chunks: 3 };
        let text = "x".repeat(CHUNK_BYTES_MAX);
        let begin = Begin {
            journal: "p".into(),
            source: "old".into(),
            projects: Vec::new(),
            phase: Phase::Cutover,
            epoch: 0,
            options: String::new(),
        };
        let open = || Journals::new(&cell.world, &cell.view, cell.vault());
        let run = open().begin(&begin, 1).await.unwrap().run();
        for number in 0..set.chunks {
            open().put_chunk(&run, &set, number, &text).await.unwrap();
        }
        cell.activate(&cell.distribute()).await.unwrap();
        assert_eq!(cell.drop_unused().await.len(), 0);
        assert_eq!(cell.reencrypt(9).await, (vec![1, 1, 1], Vec::new()));
        assert_eq!(cell.drop_unused().await.len(), 1);
        assert_eq!(open().read_chunk("p", &set, 2).await.unwrap(), text);
    });
}
