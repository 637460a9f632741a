//! Tests of the rules over a real engine: single use, role, name, expiry, and removal.

mod clocks;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pki::{KeyHash, Role};
use store::View;
use world::World;

use crate::renewal::Renewal;
use crate::rotation::{AuthorityKind, Phase, Rotation};
use crate::{
    Error, GrantedCertificate, Invite, Join, MemberRegistry, Refusal, Removal, TokenHash, refused, refused_revision,
};

/// A world with a wall clock that the test can shift.
struct ShiftedClock(World, AtomicU64);

impl world::Host for ShiftedClock {
    fn spawn(&self, name: &'static str, task: world::BoxFuture<'static, ()>) {
        self.0.spawn(name, task);
    }
    fn now(&self) -> world::Mono {
        self.0.now()
    }
    fn wall(&self) -> world::Wall {
        self.0.wall() + Duration::from_secs(self.1.load(Ordering::Relaxed))
    }
    fn sleep_until(&self, when: world::Mono) -> world::BoxFuture<'static, ()> {
        self.0.sleep_until(when)
    }
    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.iter_mut().for_each(|byte| *byte = self.0.random::<1>()[0]);
    }
    fn disk(&self) -> Arc<dyn world::Disk> {
        self.0.disk()
    }
}

struct Cell {
    world: World,
    clock: Arc<ShiftedClock>,
    view: Arc<View>,
    registry: MemberRegistry,
}

const HOUR: Duration = Duration::from_secs(3600);

async fn cell() -> Cell {
    let own = world_sim::world();
    let clock = Arc::new(ShiftedClock(own, AtomicU64::new(0)));
    let world = World::new(Arc::clone(&clock) as Arc<dyn world::Host>);
    let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
    Cell { clock, registry: MemberRegistry::new(&world, &view), view, world }
}

impl Cell {
    fn certificate(&self) -> GrantedCertificate {
        GrantedCertificate { expires: self.world.wall() + pki::LEAF_VALID, authority: [1; 32] }
    }

    fn renewal(&self, name: &str, key: u8) -> Renewal {
        Renewal { member: format!("agent/{name}"), key: KeyHash([key; 32]), certificate: self.certificate() }
    }

    async fn token(&self, role: Role, name: Option<&str>) -> TokenHash {
        let created =
            self.registry.create_token(("c", [1; 32]), (role, name.map(str::to_owned)), HOUR, "operator/admin");
        created.await.unwrap().0.hash()
    }

    async fn join(&self, token: TokenHash, role: Role, name: &str, key: u8) -> Result<(), Refusal> {
        let join =
            Join { token, role, name: name.to_owned(), key: KeyHash([key; 32]), certificate: self.certificate() };
        self.registry.join(&join, false).await.map(drop).map_err(why)
    }

    async fn remove(&self, name: &str, servers: &[&str], force: bool) -> Result<KeyHash, Refusal> {
        let removal = Removal { role: Role::Agent, name: name.to_owned(), by: "operator/admin".to_owned(), force };
        let servers: Vec<String> = servers.iter().map(|id| (*id).to_owned()).collect();
        self.registry
            .remove(&removal, |_| crate::Holdings { servers: servers.clone(), ..crate::Holdings::default() })
            .await
            .map_err(why)
    }
}

fn why(error: Error) -> Refusal {
    match error {
        Error::Refused(refusal) => refusal,
        Error::Read(_) | Error::Damaged(_) | Error::Undecided(_) => panic!("{error}"),
    }
}

#[test]
fn invite_round_trips_as_one_line() {
    let invite =
        Invite { authority: [1; 32], secret: [2; 32], role: Role::Agent, cell: "a.mainstay.internal".to_owned() };
    let text = invite.to_string();
    assert_eq!(format!("{text}\n").parse(), Ok(invite.clone()));
    assert!(!format!("{invite:?}").contains(&text[8..40]), "a secret is not shown");
    for bad in ["", "ms1.", "ms1.AAAA.c", &text[..70], &text[4..], &format!("x{text}")] {
        assert_eq!(bad.parse::<Invite>().ok().filter(|one| *one == invite), None, "{bad}");
    }
}

#[test]
fn token_is_single_use_and_idempotent_per_key() {
    world_sim::run(async {
        let cell = cell().await;
        let token = cell.token(Role::Agent, None).await;
        assert_eq!(cell.join(TokenHash([9; 32]), Role::Agent, "n1", 1).await, Err(Refusal::UnknownToken));
        let wrong = Refusal::WrongRole { good_for: Role::Agent, wanted: Role::Control };
        assert_eq!(cell.join(token, Role::Control, "n1", 1).await, Err(wrong));
        assert_eq!(cell.join(token, Role::Agent, "N 1", 1).await, Err(Refusal::BadName("N 1".into())));
        assert_eq!(cell.join(token, Role::Agent, "n1", 1).await, Ok(()));
        let revision = cell.view.revision();
        assert_eq!(cell.join(token, Role::Agent, "n1", 1).await, Ok(()));
        assert_eq!(cell.view.revision(), revision, "asking again writes nothing");
        let used = Refusal::Used { by: "agent/n1".into() };
        assert_eq!(cell.join(token, Role::Agent, "n1", 2).await, Err(used.clone()));
        assert_eq!(cell.join(token, Role::Agent, "n2", 2).await, Err(used));
        let other = Refusal::WrongName { good_for: "n1".into(), wanted: "n2".into() };
        assert_eq!(cell.join(token, Role::Agent, "n2", 1).await, Err(other));

        // A name that belongs to another key or to a running process is refused with another token too.
        let second = cell.token(Role::Agent, None).await;
        assert_eq!(cell.join(second, Role::Agent, "n1", 2).await, Err(Refusal::NameTaken("agent/n1".into())));
        let join = Join {
            token: second,
            role: Role::Agent,
            name: "n3".into(),
            key: KeyHash([3; 32]),
            certificate: cell.certificate(),
        };
        let taken = Refusal::NameTaken("agent/n3".into());
        assert_eq!(cell.registry.join(&join, true).await.map_err(why), Err(taken));
        assert_eq!(cell.join(second, Role::Agent, "n3", 3).await, Ok(()));
    });
}

#[test]
fn token_is_limited_by_expiry_name_and_revocation() {
    world_sim::run(async {
        let cell = cell().await;
        let named = cell.token(Role::Agent, Some("n1")).await;
        let wrong = Refusal::WrongName { good_for: "n1".into(), wanted: "n2".into() };
        assert_eq!(cell.join(named, Role::Agent, "n2", 1).await, Err(wrong));
        let gone = cell.token(Role::Agent, None).await;
        let nothing = Refusal::WhichToken { id: String::new(), found: 0 };
        assert_eq!(cell.registry.revoke_token("").await.map_err(why), Err(nothing));
        assert_eq!(cell.registry.revoke_token(&gone.id()).await, Ok(gone));
        assert_eq!(cell.join(gone, Role::Agent, "n2", 1).await, Err(Refusal::UnknownToken));

        let used = cell.token(Role::Agent, None).await;
        assert_eq!(cell.join(used, Role::Agent, "n2", 2).await, Ok(()));
        cell.clock.1.store(3601, Ordering::Relaxed);
        assert!(matches!(cell.join(named, Role::Agent, "n1", 1).await, Err(Refusal::Expired { ago_secs: 0..=9 })));
        assert_eq!(
            cell.join(used, Role::Agent, "n2", 2).await,
            Ok(()),
            "a member that has joined gets the same answer again"
        );
        // Two days later, creating a token removes the expired ones.
        cell.clock.1.store(2 * 86_400, Ordering::Relaxed);
        let last = cell.token(Role::Agent, None).await;
        let left: Vec<TokenHash> = cell.registry.tokens().await.unwrap().into_iter().map(|token| token.hash).collect();
        assert_eq!(left, [last]);
    });
}

#[test]
fn removed_key_is_refused_but_its_name_is_free() {
    world_sim::run(async {
        let cell = cell().await;
        let token = cell.token(Role::Agent, None).await;
        assert_eq!(cell.remove("n1", &[], false).await, Err(Refusal::NoMember("agent/n1".into())));
        cell.join(token, Role::Agent, "n1", 1).await.unwrap();
        let renew = async |key: u8| cell.registry.renew(&cell.renewal("n1", key)).await.map_err(why);
        assert_eq!((renew(1).await, renew(2).await), (Ok(()), Err(Refusal::OtherKey("agent/n1".into()))));
        assert_eq!(cell.view.try_complete().unwrap().peek(refused_revision).as_u64(), 0);

        let servers = Refusal::HasServers { node: "n1".into(), servers: vec!["s1".into(), "s2".into()] };
        assert_eq!(cell.remove("n1", &["s1", "s2"], false).await, Err(servers));
        assert_eq!(cell.remove("n1", &["s1", "s2"], true).await, Ok(KeyHash([1; 32])));
        assert_eq!(cell.view.try_complete().unwrap().peek(refused), [KeyHash([1; 32])].into());
        let revision = cell.view.try_complete().unwrap().peek(refused_revision);
        assert_eq!(cell.remove("n1", &[], false).await, Ok(KeyHash([1; 32])), "asking again is no error");
        assert_eq!(cell.view.try_complete().unwrap().peek(refused_revision), revision);

        assert_eq!(renew(1).await, Err(Refusal::NoMember("agent/n1".into())));
        assert_eq!(cell.join(token, Role::Agent, "n1", 1).await, Err(Refusal::KeyRemoved));
        let fresh = cell.token(Role::Agent, None).await;
        assert_eq!(cell.join(fresh, Role::Agent, "n1", 1).await, Err(Refusal::KeyRemoved));
        assert_eq!(cell.join(fresh, Role::Agent, "n1", 2).await, Ok(()));

        // Its certificates seem to have expired, but the clock may be wrong.
        cell.clock.1.store(92 * 86_400, Ordering::Relaxed);
        assert_eq!(cell.remove("n1", &[], false).await, Ok(KeyHash([2; 32])));
        assert_eq!(cell.view.try_complete().unwrap().peek(refused), [KeyHash([1; 32]), KeyHash([2; 32])].into());
        assert_eq!(cell.join(token, Role::Agent, "n1", 1).await, Err(Refusal::KeyRemoved), "a token is valid once");
    });
}

/// The first phase of a rotation of the cell's CA, after the step `after`.
fn rotation(after: u64) -> Rotation {
    let world = world_sim::world();
    let old = pki::Authority::create(&world, "c").unwrap();
    let (new, cross) = old.create_successor(&world).unwrap();
    Rotation::begin(AuthorityKind::Cell, [old.certificate_pem, new.certificate_pem, cross], None, (after, world.wall()))
}

#[test]
fn rotation_revokes_tokens_and_suspends_joins() {
    world_sim::run(async {
        let cell = cell().await;
        let used = cell.token(Role::Agent, None).await;
        cell.join(used, Role::Agent, "n1", 1).await.unwrap();
        let mut unused = Vec::new();
        for _ in 0..150 {
            unused.push(cell.token(Role::Agent, None).await);
        }
        let mut phase = rotation(0);
        assert_eq!(cell.registry.advance_rotation(&phase, 0).await, Ok(150));
        let rotating = Refusal::Rotating(AuthorityKind::Cell);
        assert_eq!(cell.join(used, Role::Agent, "n1", 1).await, Err(rotating.clone()));
        let created = cell.registry.create_token(("c", [1; 32]), (Role::Agent, None), HOUR, "operator/admin").await;
        assert_eq!(created.map(drop).map_err(why), Err(rotating));

        while let Some(next) = phase.next(world_sim::world().wall()) {
            cell.registry.advance_rotation(&next, phase.step).await.unwrap();
            assert_eq!(next.retired.len(), usize::from(next.phase >= Phase::Retire));
            phase = next;
        }
        assert_eq!(cell.join(unused[0], Role::Agent, "n2", 2).await, Err(Refusal::UnknownToken));
        let fresh = cell.token(Role::Agent, None).await;
        assert_eq!(cell.registry.advance_rotation(&phase, 0).await, Ok(0), "a repeated call revokes no later token");
        cell.join(fresh, Role::Agent, "n2", 2).await.unwrap();
    });
}

#[test]
fn rotation_record_changes_only_from_the_expected_step() {
    world_sim::run(async {
        let cell = cell().await;
        let (one, other) = (rotation(0), rotation(0));
        assert_eq!(<Rotation as store::Record>::decode(&store::Record::encode(&one)), Ok(one.clone()));
        cell.registry.advance_rotation(&one, 0).await.unwrap();
        cell.registry.advance_rotation(&one, 0).await.expect("a repeated call");
        let refused = cell.registry.advance_rotation(&other, 0).await.map_err(why);
        assert_eq!(refused, Err(Refusal::OtherRotation(AuthorityKind::Cell)));
        cell.registry.advance_rotation(&rotation(one.step), one.step).await.unwrap();
        let late = one.next(world_sim::world().wall()).unwrap();
        assert!(cell.registry.advance_rotation(&late, one.step).await.is_err(), "its rotation was replaced");
    });
}
