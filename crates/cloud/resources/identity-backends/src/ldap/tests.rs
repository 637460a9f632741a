//! API processes with a fake directory, on simulated time.

mod fake;
mod faults;
mod logins;
mod passes;
mod settings;
mod setup;

use std::sync::Arc;
use std::time::Duration;

use auth::DomainId;
use identity::directory::LdapOptions;
use identity::login::{DomainRef, LoginError, Proof, Ref, ScopeRequest};
use identity::record::{Source, User};
use identity::{BootstrapParams, Identity, Passwords, Signer};
use secrets::Vault;
use store::{Revision, Store, View};
use world::World;

use super::{Directories, SyncMode, SyncReport};
use fake::{FakeNetwork, FakeServer, PASSWORD};

const PEOPLE: [&str; 6] = ["alice", "bob", "carol", "dave", "erin", "frank"];
const FIVE_MINUTES: Duration = Duration::from_secs(300);

/// A cell whose default domain can use the servers `first` and `second`, which begin with the same entries.
struct Cell {
    world: World,
    store: Arc<dyn Store>,
    vault: Vault,
    network: Arc<FakeNetwork>,
    identity: Arc<Identity>,
    directories: Arc<Directories>,
}

fn domain() -> DomainId {
    "default".parse().unwrap()
}

fn options(changes: &[(&str, &str)]) -> LdapOptions {
    let usual = [
        ("url", "ldaps://first"),
        ("user", "cn=reader"),
        ("password", PASSWORD),
        ("user_tree_dn", "ou=people,dc=corp,dc=test"),
        ("group_tree_dn", "ou=groups,dc=corp,dc=test"),
        ("user_id_attribute", "entryUUID"),
        ("user_name_attribute", "uid"),
        ("page_size", "4"),
    ];
    LdapOptions(usual.iter().chain(changes).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

async fn open_identity(world: &World, store: &Arc<dyn Store>, vault: &Vault) -> Arc<Identity> {
    let view = View::open(world, Arc::clone(store), identity::indexes()).await.unwrap();
    let keys = (Signer::in_memory(world), vault.clone());
    Identity::with(world, view, Passwords::simulated(), keys, &[], &config::Settings::defaults())
}

impl Cell {
    async fn without_directory() -> Cell {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let vault = Vault::in_memory(&world);
        let identity = open_identity(&world, &store, &vault).await;
        let params = BootstrapParams { admin_password: "Local-0".to_owned(), region: "RegionOne".to_owned() };
        identity.bootstrap(&params).await.unwrap();
        let mut server = FakeServer::default();
        for name in PEOPLE {
            server.add_user(name);
        }
        server.add_group("developers", &["alice", "erin"], &[]);
        server.add_group("engineering", &["bob"], &["developers"]);
        let network = Arc::new(FakeNetwork::new(&world, server));
        let directories = Directories::with_connector(&identity, network.clone());
        directories.start();
        Cell { world, store, vault, network, identity, directories }
    }

    /// A synchronized cell.
    async fn start(changes: &[(&str, &str)]) -> Cell {
        let cell = Cell::without_directory().await;
        cell.configure(changes).await;
        cell.sync().await;
        cell
    }

    async fn configure(&self, changes: &[(&str, &str)]) {
        self.identity.set_domain_config("default", &options(changes).to_options()).await.unwrap();
    }

    /// Another API process, which synchronizes only on request until it is started.
    async fn add_process(&self, world: &World) -> Arc<Directories> {
        Directories::with_connector(&open_identity(world, &self.store, &self.vault).await, self.network.clone())
    }

    fn first(&self) -> parking_lot::MutexGuard<'_, FakeServer> {
        self.network.first.lock()
    }

    async fn sync(&self) -> SyncReport {
        self.directories.synchronize(&domain(), SyncMode::Guarded).await.unwrap()
    }

    async fn head(&self) -> Revision {
        self.store.head().await.unwrap()
    }

    async fn log_in_with(&self, name: &str, password: &str) -> Result<String, LoginError> {
        let user = Ref::Name(name.to_owned(), DomainRef::Id("default".to_owned()));
        Ok(self.identity.login(&[Proof::Password(user, password.to_owned())], &ScopeRequest::Unscoped).await?.0)
    }

    async fn log_in(&self, name: &str) -> Result<String, LoginError> {
        self.log_in_with(name, PASSWORD).await
    }

    async fn find_user(&self, name: &str) -> User {
        self.identity.all::<User>().await.unwrap().into_iter().find(|user| user.name == name).expect(name)
    }

    async fn list_enabled(&self) -> Vec<String> {
        let users = self.identity.all::<User>().await.unwrap().into_iter();
        sorted(users.filter(|user| user.enabled && user.source == Source::Directory).map(|user| user.name))
    }

    async fn list_groups(&self, name: &str) -> Vec<String> {
        let groups = self.identity.groups_of(self.find_user(name).await.id.as_str()).await.unwrap();
        sorted(groups.into_iter().map(|it| it.group.name))
    }

    #[track_caller]
    fn assert_problem(&self, text: &str) {
        let problems = self.directories.list_problems();
        assert!(problems.iter().any(|it| it.contains("\"Default\"") && it.contains(text)), "{text}: {problems:?}");
    }
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}
