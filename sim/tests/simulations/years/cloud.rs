//! The cell with the services that other scenarios omit: identity, the audit archive and the usage inventory.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use auth::{DomainId, ProjectId, RoleId, UserId};
use config::{ChangeRequest, Scope, Settings, Slot};
use coordinator::Operation;
use identity::ops::users::NewUser;
use identity::record::{Actor, Domain, Extra, Grant, Project, Role, Target};
use identity::{Identity, Passwords, Signer, UserCleanup};
use secrets::Vault;
use sim::cell::{Answer, Cell, Control};
use store::{Record, View};
use telemetry::{Cx, Ring};
use world_sim::disk::SimDisk;

const POLL: Duration = Duration::from_millis(500);
const POLLS_MAX: usize = 2000;
const DEADLINE: Duration = Duration::from_secs(30);
/// After a skip, sessions reconnect and overdue backups run within this time.
const CATCH_UP_TIME: Duration = Duration::from_secs(120);
/// Limits that the resident tenant reaches in its first two years.
const LIMITS: [(&str, &str); 2] = [("limits.server_actions", "20"), ("limits.deleted_images", "20")];

pub(super) struct Cloud {
    pub(super) cell: Arc<Cell>,
    pub(super) control: Control,
    pub(super) identity: Arc<Identity>,
    pub(super) audit_disk: Arc<SimDisk>,
    pub(super) recorders: Vec<Arc<recording::Recorder>>,
    role: RoleId,
}

/// A domain with one project and its user.
pub(super) struct Account {
    pub(super) domain: DomainId,
    pub(super) project: ProjectId,
    pub(super) user: UserId,
}

impl Cloud {
    pub(super) async fn start(cell: &Arc<Cell>) -> Cloud {
        cell.net.set_lossless(true);
        // The simulator's audit reads the whole cell. This makes it rare.
        cell.store.limit_throughput(Duration::ZERO);
        cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
        while !cell.absent().is_empty() {
            cell.outside.sleep(POLL).await;
        }
        let Answer::Received(control) = cell.ask(|control| Box::pin(std::future::ready(control))).await else {
            panic!("the API does not answer");
        };
        let world = control.ring.world().clone();
        let view = Arc::clone(control.servers.view());
        records::limits::RecordLimits::install(&world, &view, throttle::Report::default());
        usage::inventory::start(&world, &view.complete().await, "control/store");
        let cloud = Cloud {
            cell: Arc::clone(cell),
            identity: start_identity(&control),
            audit_disk: start_archive(cell, &control),
            recorders: cell.take_recorders(),
            role: RoleId::random(&world),
            control,
        };
        for (key, value) in LIMITS {
            cloud.configure(key, value).await;
        }
        let role = Role {
            id: cloud.role.clone(),
            name: "member".into(),
            description: String::new(),
            domain: None,
            deleting: false,
            extra: Extra::default(),
            immutable: None,
        };
        cloud.send(cloud.identity.create_role(role)).await;
        cloud.create_account("default", "admin").await;
        cloud
    }

    pub(super) async fn configure(&self, key: &str, value: &str) {
        let request = ChangeRequest::Set(Slot { key: key.into(), scope: Scope::Cell }, value.into());
        self.send(config::change(self.control.ring.world(), self.view(), "operator", &request)).await;
    }

    pub(super) fn view(&self) -> &Arc<View> {
        self.control.servers.view()
    }

    pub(super) fn cx(&self) -> Cx {
        let world = self.control.ring.world();
        let request = format!("req-{:032x}", u128::from_le_bytes(world.random()));
        Cx::root(&self.control.ring, Some(request.into()), world.now() + DEADLINE)
    }

    /// Runs a request that must succeed, with an entry in the audit log.
    pub(super) fn send<T, E: Debug>(&self, request: impl Future<Output = Result<T, E>>) -> impl Future<Output = T> {
        let request = world::origin::scope(self.cell.store.audit_trail().next_origin(), Box::pin(request));
        async { request.await.expect("the request succeeds") }
    }

    pub(super) fn list<R: Record>(&self) -> Vec<R> {
        self.view()
            .try_complete()
            .expect("it is loaded")
            .peek(|reader| reader.all::<R>().map(|found| found.expect("it is readable").0).collect())
    }

    pub(super) async fn wait_until(&self, goal: &str, is_reached: impl Fn() -> bool) {
        for _ in 0..POLLS_MAX {
            self.cell.outside.sleep(POLL).await;
            if is_reached() {
                return;
            }
        }
        let unfinished: Vec<_> = self.list::<Operation>().into_iter().map(|operation| operation.kind).collect();
        panic!("waited in vain until {goal}; unfinished: {unfinished:?}");
    }

    /// Waits until no operation is left but the stuck one, which exists while a host is off.
    pub(super) async fn settle(&self) {
        let stuck = usize::from(self.cell.running_nodes().len() < self.cell.nodes().len());
        self.wait_until("operations end", || {
            self.view().try_complete().expect("it is loaded").peek(|reader| reader.count(Operation::all())) == stuck
        })
        .await;
    }

    pub(super) async fn skip(&self, idle: Duration) {
        self.cell.exec.skip(idle);
        self.cell.outside.sleep(CATCH_UP_TIME).await;
        self.settle().await;
    }

    pub(super) async fn create_account(&self, domain: &str, name: &str) -> Account {
        let identity = &self.identity;
        let domain = Domain {
            id: domain.parse().expect("a word is an id"),
            name: domain.to_owned(),
            description: String::new(),
            enabled: true,
            deleting: false,
            tags: Vec::new(),
            extra: Extra::default(),
            immutable: None,
        };
        let domain = self.send(identity.create_domain(domain)).await.id;
        let project = Project::minimal(ProjectId::random(identity.world()), domain.clone(), name.to_owned());
        let project = self.send(identity.create_project(project)).await.id;
        // Without a password, whose hash would be computed outside simulated time.
        let user = NewUser { name: name.to_owned(), enabled: true, ..NewUser::default() };
        let user = self.send(identity.create_user(&domain, user)).await.id;
        let grant = Grant {
            actor: Actor::User(user.clone()),
            target: Target::Project(project.clone()),
            role: self.role.clone(),
        };
        self.send(identity.grant(&grant)).await;
        Account { domain, project, user }
    }

    /// Rotates the keys of tokens and of operations. Then a token of the new key is issued and revoked.
    pub(super) async fn rotate_keys(&self) {
        let identity = &self.identity;
        self.send(identity::keys::rotate(identity.world(), self.view(), false)).await;
        self.send(coordinator::period::rotate(identity.world(), self.view())).await;
        let ticket = self.send(identity.operator_ticket("operator")).await;
        let token = self.send(identity.login_operator(&ticket)).await;
        let verified = self.send(identity.inspect(&token)).await;
        self.send(identity.revoke(&verified)).await;
    }
}

fn start_identity(control: &Control) -> Arc<Identity> {
    let world = control.ring.world();
    let passwords = Passwords::start(1).expect("a thread starts");
    let keys = (Signer::in_memory(world), Vault::in_memory(world));
    let cleanups = &[keypairs::remove_of_user as UserCleanup];
    Identity::with(world, Arc::clone(control.servers.view()), passwords, keys, cleanups, &Settings::defaults())
        .with_ledgers(&[&servers::ComputeQuotas, &networks::NetworkQuotas])
        .with_project_tables(&[volumes::UserMessage::TABLE, balancers::Quota::TABLE])
}

/// Starts the archive on a disk of its own, which it returns.
fn start_archive(cell: &Cell, control: &Control) -> Arc<SimDisk> {
    let disk = SimDisk::new(cell.exec.seed(), "archive");
    let (process, world) = cell.exec.process("archive", &disk);
    let own = pki::Identity { cell: "cell.sim".into(), role: pki::Role::Control, name: "store".into() };
    audit_archive::start(audit_archive::Context {
        folder: "audit".into(),
        view: control.servers.view().try_complete().expect("it is loaded"),
        ring: Ring::new(&world, "archive"),
        peers: cell.net.peers(process, own.clone()),
        directory: Arc::clone(&control.directory),
        settings: Settings::defaults(),
        signer: signing::simulated::signer(&world, own.clone()),
        verifier: signing::simulated::verifier(),
        // Unused, because no export is configured.
        buckets: Arc::new(images::S3::new(&world)),
        project_ids: |_, _| Vec::new(),
        own,
    });
    disk
}
