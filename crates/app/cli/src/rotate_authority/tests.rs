//! The phases of a rotation over real homes, on simulated time, with a crash of the command at every call.

use std::cell::{Cell as Shared, RefCell};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use daemon::home::{self, Home, HomeOptions, JoinGrant, JoinedIdentity, Keys, QuorumCertificates};
use futures_util::future::{Either, select};
use members::rotation::{AuthorityKind, Phase, Rotation};
use pki::{CertificateRequest, LEAF_VALID, Role};
use rpc::Target;
use world::os::OsHost;
use world::{BoxFuture, Mono, World};

use super::phases::{Cell, Outcome, Participant, Rotator, Status};

const KIND: AuthorityKind = AuthorityKind::Cell;
/// The first created the cell, and the others have joined.
const PROCESSES: [(Role, &str); 3] = [(Role::Control, "c1"), (Role::Control, "c2"), (Role::Agent, "n1")];

/// A clock that jumps to the end of each sleep.
struct JumpingClock(World, Mutex<Mono>);

impl world::Host for JumpingClock {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn(name, task);
    }
    fn now(&self) -> Mono {
        *self.1.lock().unwrap()
    }
    fn wall(&self) -> world::Wall {
        self.0.wall()
    }
    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        // In large steps, so that a time limit is reached in few rounds.
        *self.1.lock().unwrap() = when + Duration::from_secs(100);
        Box::pin(async {})
    }
    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.iter_mut().for_each(|byte| *byte = self.0.random::<1>()[0]);
    }
    fn disk(&self) -> Arc<dyn world::Disk> {
        self.0.disk()
    }
}

struct FakeCell {
    world: World,
    homes: Vec<Home>,
    recorded: RefCell<Option<Rotation>>,
    is_restored: Shared<bool>,
    down: Shared<Option<&'static str>>,
    /// The number of boundaries, before and after each change, that the command survives.
    boundaries_left: Shared<usize>,
    crashed: tokio::sync::Notify,
    key_receivers: RefCell<Vec<String>>,
    _dir: tempfile::TempDir,
}

impl FakeCell {
    fn new() -> FakeCell {
        let dir = tempfile::tempdir().unwrap();
        let real = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let world = World::new(Arc::new(JumpingClock(real.clone(), Mutex::new(real.now()))) as Arc<dyn world::Host>);
        let first = Home::open_or_create(&world, &dir.path().join("c1"), &HomeOptions::default()).unwrap();
        first.issued(&world, Role::Control, "c1", Duration::ZERO).unwrap();
        let joined = PROCESSES[1..].iter().map(|process| join(&world, &first, &dir.path().join(process.1), *process));
        let homes = std::iter::once(first.clone()).chain(joined).collect();
        FakeCell {
            world,
            homes,
            recorded: RefCell::default(),
            is_restored: Shared::new(false),
            down: Shared::new(None),
            boundaries_left: Shared::new(usize::MAX),
            crashed: tokio::sync::Notify::new(),
            key_receivers: RefCell::default(),
            _dir: dir,
        }
    }

    /// Runs the command in a home; `None`: it crashed.
    async fn command(&self, home: usize, ignore: &[String]) -> Option<anyhow::Result<Outcome>> {
        let (world, home) = (&self.world, &self.homes[home]);
        let rotator = Rotator { world, home, cell: self, kind: KIND, ignore, report: &|_| {} };
        match select(pin!(rotator.run()), pin!(self.crashed.notified())).await {
            Either::Left((outcome, _)) => Some(outcome),
            Either::Right(_) => None,
        }
    }

    async fn boundary(&self) {
        self.assert_mutual_trust();
        let Some(left) = self.boundaries_left.get().checked_sub(1) else {
            self.crashed.notify_waiters();
            return std::future::pending().await;
        };
        self.boundaries_left.set(left);
    }

    fn certificate(&self, index: usize) -> String {
        let (role, name) = PROCESSES[index];
        self.homes[index].member(role, name).unwrap().certificate_pem
    }

    fn trusts(&self, verifier: usize, holder: usize) -> bool {
        let trusted = pki::certificates(&self.homes[verifier].trusted_pem(KIND).unwrap());
        trusted.iter().any(|authority| pki::names_issuer(&self.certificate(holder), authority))
    }

    fn assert_mutual_trust(&self) {
        let up = || (0..PROCESSES.len()).filter(|index| Some(PROCESSES[*index].1) != self.down.get());
        for (verifier, holder) in up().flat_map(|verifier| up().map(move |holder| (verifier, holder))) {
            assert!(self.trusts(verifier, holder), "{verifier} refuses {holder} at {:?}", self.recorded.borrow());
        }
    }

    fn assert_rotated(&self, old: &str, outcome: &Outcome) {
        self.assert_mutual_trust();
        for home in &self.homes {
            let bundle = home.trust_bundle().unwrap();
            assert_eq!(bundle.trusted_pem, outcome.rotation.new);
            assert!(bundle.trusted_pem != old && bundle.retired.iter().any(|it| it.certificate_pem == old));
            assert!(!home.path("pki/authority-next.key").exists());
        }
        for home in &self.homes[..2] {
            assert_eq!(home.authority().unwrap().certificate_pem, outcome.rotation.new);
        }
        assert!(!self.homes[2].holds_authority() && !self.key_receivers.borrow().contains(&"n1".to_owned()));
    }
}

fn certify(world: &World, issuer: &Home, (role, name): (Role, &str), request: &str) -> String {
    let request = CertificateRequest::read(request).unwrap();
    issuer.authority().unwrap().certify(world, &issuer.identity(role, name), &request, LEAF_VALID).unwrap()
}

fn join(world: &World, issuer: &Home, dir: &std::path::Path, (role, name): (Role, &str)) -> Home {
    let request = CertificateRequest::write(&home::key_for(dir, role, name).unwrap()).unwrap();
    let authority = issuer.authority().unwrap();
    let joined = Some(JoinedIdentity { role: role.to_string(), name: name.to_owned() });
    let keys = (role == Role::Control).then(|| Keys {
        authority: authority.key_pem.clone(),
        quorum: String::new(),
        admin_password: String::new(),
        secrets: issuer.export_secrets_keys().unwrap(),
    });
    let grant = JoinGrant {
        cell: home::Cell { joined, ..issuer.cell.clone() },
        certificate: certify(world, issuer, (role, name), &request),
        authority: authority.certificate_pem,
        liveness: Vec::new(),
        quorum: QuorumCertificates { authority: String::new(), certificate: String::new() },
        keys,
        rotations: issuer.rotation(KIND).unwrap().into_iter().collect(),
    };
    Home::join(world, dir, grant).unwrap()
}

impl Cell for FakeCell {
    async fn status(&self, _kind: AuthorityKind) -> Result<Status, rpc::Error> {
        let participant = |(role, name): (Role, &str)| {
            let endpoint = if self.down.get() == Some(name) { "" } else { "127.0.0.1:1" };
            let target = Target { role, name: name.to_owned(), endpoint: endpoint.to_owned() };
            Participant { target, member_key: (name != "c1").then_some(pki::KeyHash([0; 32])) }
        };
        let (recorded, participants) = (self.recorded.borrow().clone(), PROCESSES.map(participant).into());
        Ok(Status { recorded, is_inherited: self.is_restored.get(), participants })
    }

    async fn advance(&self, next: &Rotation, expected: u64) -> Result<u64, rpc::Error> {
        self.boundary().await;
        let before = self.recorded.replace(Some(next.clone()));
        assert_eq!(before.map_or(0, |before| before.step), expected);
        self.is_restored.set(false);
        self.boundary().await;
        Ok(0)
    }

    async fn apply(&self, to: &Participant, rotation: &Rotation, key: Option<&str>) -> Result<(), String> {
        self.boundary().await;
        let index = PROCESSES.iter().position(|process| process.1 == to.target.name).unwrap();
        let (world, home, (role, name)) = (&self.world, &self.homes[index], PROCESSES[index]);
        self.key_receivers.borrow_mut().extend(key.map(|_| name.to_owned()));
        home.apply_rotation(world, rotation, key).map_err(|error| error.to_string())?;
        if role == Role::Agent
            && let Some(request) = home.renewal_request(world, role, name).unwrap()
        {
            let renewed = certify(world, &self.homes[0], (role, name), &request);
            let no_etcd = [(proto::release::Format::V3, ""); 2];
            home.store_renewed(world, (role, name), renewed, no_etcd).unwrap();
        }
        let own = home.issued(world, role, name, Duration::ZERO).unwrap();
        self.boundary().await;
        if home.is_from_issuer(KIND, &own.certificate_pem) { Ok(()) } else { Err("no new certificate".into()) }
    }

    async fn update_etcd(&self, _rotation: &Rotation, _participants: &[Participant]) -> Result<(), String> {
        panic!("the cell's CA does not concern etcd");
    }
}

#[tokio::test]
async fn rotation_resumes_on_any_host_after_any_crash() {
    let cell = FakeCell::new();
    let secret = cell.homes[0].secrets_keys().unwrap().to_text();
    let mut crashes = 0;
    // Each rotation begins with the files that all earlier ones have left.
    for survived in 0.. {
        let resumed_on = survived / 2 % 2;
        let old = cell.homes[0].authority().unwrap().certificate_pem;
        cell.boundaries_left.set(survived);
        if let Some(outcome) = cell.command(0, &[]).await {
            cell.assert_rotated(&old, &outcome.unwrap());
            break;
        }
        crashes += 1;
        cell.boundaries_left.set(usize::MAX);
        cell.assert_rotated(&old, &cell.command(resumed_on, &[]).await.unwrap().unwrap());
    }
    assert_eq!(crashes, 4 * 2 * (1 + PROCESSES.len()), "four phases, before and after each call");
    for home in &cell.homes[..2] {
        assert_eq!(home.secrets_keys().unwrap().to_text(), secret);
    }
}

#[tokio::test]
async fn down_node_blocks_until_ignored_and_then_rejoins() {
    let cell = FakeCell::new();
    let old = cell.homes[0].authority().unwrap().certificate_pem;
    cell.down.set(Some("n1"));
    let refused = cell.command(0, &[]).await.unwrap().unwrap_err().to_string();
    assert!(refused.contains("not connected: agent/n1") && cell.recorded.borrow().is_none(), "{refused}");
    assert!(cell.command(0, &["n2".into()]).await.unwrap().unwrap_err().to_string().contains("no such process"));

    // The node fails after the rotation has begun.
    cell.down.set(None);
    cell.boundaries_left.set(2);
    assert!(cell.command(0, &[]).await.is_none());
    cell.boundaries_left.set(usize::MAX);
    cell.down.set(Some("n1"));
    let late = cell.command(0, &[]).await.unwrap().unwrap_err().to_string();
    assert!(late.contains("--ignore agent/n1"), "{late}");
    assert_eq!(cell.recorded.borrow().as_ref().map(|recorded| recorded.phase), Some(Phase::Trust));

    let outcome = cell.command(0, &["N1".into()]).await.unwrap().unwrap();
    assert_eq!(outcome.skipped, ["agent/n1".to_owned()].into());
    assert!(!cell.trusts(0, 2) && !cell.trusts(2, 0));
    join(&cell.world, &cell.homes[0], &cell.homes[2].path(""), PROCESSES[2]);
    cell.down.set(None);
    cell.assert_rotated(&old, &outcome);
}

#[tokio::test]
async fn restored_record_of_an_earlier_rotation_is_replaced() {
    let cell = FakeCell::new();
    cell.boundaries_left.set(10);
    assert!(cell.command(0, &[]).await.is_none());
    let backup = cell.recorded.borrow().clone();
    assert_eq!(backup.as_ref().map(|recorded| recorded.phase), Some(Phase::Issue));
    cell.boundaries_left.set(usize::MAX);
    cell.command(0, &[]).await.unwrap().unwrap();
    let latest = cell.command(0, &[]).await.unwrap().unwrap().rotation.new;

    cell.recorded.replace(backup);
    cell.is_restored.set(true);
    cell.assert_rotated(&latest, &cell.command(1, &[]).await.unwrap().unwrap());
}

#[tokio::test]
async fn crash_between_two_files_is_repaired_by_repeating() {
    let cell = FakeCell::new();
    let (world, home) = (&cell.world, &cell.homes[0]);
    let old = home.authority().unwrap();
    let (new, cross) = old.create_successor(world).unwrap();
    let certificates = [old.certificate_pem, new.certificate_pem.clone(), cross];
    let mut next = Some(Rotation::begin(KIND, certificates, None, (0, world.wall())));
    while let Some(rotation) = next {
        let key = (rotation.phase == Phase::Trust).then_some(new.key_pem.as_str());
        for lost in [&["authority.crt", "authority.rotation"][..], &["authority.crt"]] {
            let files = lost.iter().map(|name| home.path("pki").join(name));
            let before: Vec<_> = files.map(|file| (std::fs::read(&file).ok(), file)).collect();
            home.apply_rotation(world, &rotation, key).unwrap();
            for (content, file) in before {
                content.map_or_else(|| std::fs::remove_file(&file), |content| std::fs::write(&file, content)).unwrap();
            }
            home.credentials(world, Role::Control, "c1").expect("the process starts");
            assert!(cell.trusts(0, 0), "{:?} {lost:?}", rotation.phase);
        }
        home.apply_rotation(world, &rotation, None).unwrap();
        assert_eq!(home.trusted_pem(KIND).unwrap(), rotation.trusted_pem());
        next = rotation.next(world.wall());
    }
    assert_eq!(home.authority().unwrap().key_pem, new.key_pem);
}
