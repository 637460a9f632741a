//! Credentials while the clocks of several API hosts are wrong, and after their correction.

mod federation;
mod random;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use secrets::Vault;
use store::{Record, Store, View};
use world::{BoxFuture, Mono, TimeBounds, Wall, World};

use super::{Cloud, named, params, settings_with};
use crate::clock_watch::FirstSeen;
use crate::login::code::{LoginCodes, derive_challenge};
use crate::login::{LoginError, Proof, ScopeRequest, TICKET_SPAN};
use crate::ops::trusts::NewTrust;
use crate::ops::user_credentials::UserCredentialPatch;
use crate::ops::users::UserPatch;
use crate::record::{RevokedToken, TokenKey, User};
use crate::token::{self, Claims};
use crate::{Identity, Passwords, Signer, keys, reference};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;

/// A host's clock and its confirmed time, as offsets in seconds.
struct Clock {
    world: World,
    wall: AtomicI64,
    confirmed: AtomicI64,
}

impl Clock {
    fn read(&self, offset: &AtomicI64) -> Wall {
        let micros = offset.load(Ordering::Relaxed) * 1_000_000;
        Wall::from_micros(self.world.wall().as_micros().saturating_add_signed(micros))
    }
}

impl world::Host for Clock {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.world.spawn(name, task);
    }
    fn now(&self) -> Mono {
        self.world.now()
    }
    fn wall(&self) -> Wall {
        self.read(&self.wall)
    }
    fn time(&self) -> TimeBounds {
        match self.wall.load(Ordering::Relaxed) == self.confirmed.load(Ordering::Relaxed) {
            true => TimeBounds::exact(self.read(&self.wall)),
            false => TimeBounds::new(self.read(&self.wall), self.read(&self.confirmed)),
        }
    }
    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        self.world.sleep_until(when)
    }
    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.world.random::<1>()[0]);
    }
    fn disk(&self) -> Arc<dyn world::Disk> {
        self.world.disk()
    }
}

/// An API process with its own clock.
struct Host {
    cloud: Cloud,
    clock: Arc<Clock>,
}

impl std::ops::Deref for Host {
    type Target = Cloud;

    fn deref(&self) -> &Cloud {
        &self.cloud
    }
}

async fn start<const N: usize>(values: &[(&str, &str)]) -> [Host; N] {
    let base = world_sim::world();
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&base));
    let vault = Vault::in_memory(&base);
    let mut hosts = Vec::new();
    for _ in 0..N {
        let clock = Arc::new(Clock { world: base.clone(), wall: 0.into(), confirmed: 0.into() });
        let world = World::new(Arc::clone(&clock) as Arc<dyn world::Host>);
        let view = View::open(&world, Arc::clone(&store), crate::indexes()).await.unwrap();
        let keys = (Signer::in_memory(&world), vault.clone());
        let identity = Identity::with(&world, view, Passwords::simulated(), keys, &[], &settings_with(values));
        identity.bootstrap(&params()).await.unwrap();
        hosts.push(Host { cloud: Cloud { identity }, clock });
    }
    std::array::from_fn(|_| hosts.remove(0))
}

async fn wait(seconds: i64) {
    world_sim::world().sleep(Duration::from_secs(seconds.unsigned_abs())).await;
}

impl Host {
    fn jump(&self, offset: i64) {
        self.clock.wall.store(offset, Ordering::Relaxed);
    }

    fn jump_confirmed(&self, offset: i64) {
        self.jump(offset);
        self.clock.confirmed.store(offset, Ordering::Relaxed);
    }

    /// Loses all state but the store and the key file.
    fn restart(&mut self) {
        let Identity { world, view, signer, vault, settings, .. } = &*self.cloud.identity;
        let keys = (Signer::new(signer.owner.clone(), Arc::clone(&signer.key_store)), vault.clone());
        self.cloud.identity = Identity::with(world, Arc::clone(view), Passwords::simulated(), keys, &[], settings);
    }

    async fn log_in(&self) -> Result<String, LoginError> {
        self.login("anna", "Secret-1", ScopeRequest::Unscoped).await
    }

    async fn prove(&self, proofs: &[Proof]) -> Result<String, LoginError> {
        Ok(self.identity.login(proofs, &ScopeRequest::Unscoped).await?.0)
    }

    async fn log_out(&self, token: &str) {
        let verified = self.identity.inspect_for_logout(token).await.unwrap();
        self.identity.revoke(&verified).await.unwrap();
    }

    async fn reset_password(&self, user: &User) {
        let patch = UserPatch { password: Some("Secret-1".to_owned()), ..UserPatch::default() };
        self.identity.update_user(user.id.as_str(), &patch).await.unwrap();
    }

    async fn disable_and_enable(&self, user: &User) {
        for enabled in [false, true] {
            let patch = UserPatch { enabled: Some(enabled), ..UserPatch::default() };
            self.identity.update_user(user.id.as_str(), &patch).await.unwrap();
        }
    }

    async fn count<R: Record>(&self) -> usize {
        self.identity.all::<R>().await.unwrap().len()
    }
}

#[test]
fn password_change_ends_tokens_of_any_clock() {
    world_sim::run(async {
        let [ahead, behind] = start(&[]).await;
        let user = ahead.user("anna").await;
        ahead.jump_confirmed(YEAR);
        behind.jump_confirmed(-2 * HOUR);
        for change in 0..3 {
            let token = ahead.log_in().await.unwrap();
            ahead.assert_valid(&token).await;
            match change {
                0 => behind.reset_password(&user).await,
                1 => behind.disable_and_enable(&user).await,
                _ => assert!(behind.identity.change_password(user.id.as_str(), "Secret-1", "Secret-2").await.unwrap()),
            }
            wait(1).await;
            ahead.assert_rejected(&token, "its generation has ended").await;
        }
    });
}

#[test]
fn tokens_without_a_stamp_work_until_revoked() {
    world_sim::run(async {
        let [right, behind] = start(&[]).await;
        behind.jump_confirmed(-2 * HOUR);
        behind.admin().await;
        let user = right.user("anna").await;
        right.reset_password(&user).await;
        let verified = right.identity.inspect(&right.log_in().await.unwrap()).await.unwrap();
        let claims = Claims { stamp: None, ..verified.claims.clone() };
        let old = token::sign(&claims, &right.identity.signer.current().unwrap());
        right.assert_valid(&old).await;
        right.reset_password(&user).await;
        behind.reset_password(&user).await;
        behind.assert_rejected(&old, "the time of revocation never decreases").await;
    });
}

#[test]
fn delegated_tokens_end_on_any_clock() {
    world_sim::run(async {
        let [right, ahead] = start(&[]).await;
        let (user, project, ..) = right.member("member").await;
        let new = NewTrust {
            trustor: user.id.clone(),
            trustee: right.user("bob").await.id,
            project: project.id.clone(),
            roles: vec!["member".to_owned()],
            impersonation: false,
            expires: Some(right.identity.world.wall() + crate::TOKEN_SPAN_MAX),
            remaining_uses: None,
            redelegates: false,
            redelegation_count: None,
            from: None,
        };
        let trust = right.identity.create_trust(&new).await.unwrap();
        let (credential, access, secret) = right.ec2(&user, &project, None).await;
        wait(1).await;
        ahead.jump(YEAR);
        // This commit must not delete the trust.
        ahead.project("red").await;
        ahead.jump(2 * HOUR);
        let of_trust = ahead.login("bob", "Secret-1", ScopeRequest::Trust(trust.id)).await.unwrap();
        let (of_key, _) = ahead.signed(&access, &secret).await.unwrap();
        right.assert_valid(&of_key).await;
        right.identity.update_user_credential(&credential.id, &UserCredentialPatch::default()).await.unwrap();
        right.assert_rejected(&of_key, "its credential was changed").await;
        right.assert_valid(&of_trust).await;
        right.reset_password(&user).await;
        right.assert_rejected(&of_trust, "the trustor's password was changed").await;
    });
}

#[test]
fn revocation_outlasts_a_sweep_at_a_wrong_time() {
    world_sim::run(async {
        let [right, mut wrong] = start(&[]).await;
        let token = right.admin().await;
        wrong.jump(YEAR);
        wrong.log_out(&token).await;
        wrong.project("blue").await;
        assert_eq!(right.count::<RevokedToken>().await, 1);
        wrong.jump_confirmed(YEAR);
        wrong.project("red").await;
        assert_eq!(right.count::<RevokedToken>().await, 0);
        wrong.restart();
        wrong.jump_confirmed(0);
        let reference = reference::to(&token).unwrap();
        for host in [&right, &wrong] {
            host.assert_rejected(&token, "it was revoked").await;
            assert!(host.identity.inspect_expired(&token).await.is_err());
            assert!(
                host.identity
                    .view
                    .try_complete()
                    .unwrap()
                    .peek(|reader| reference::resolve(&host.identity, reader, &reference))
                    .is_err()
            );
            right.assert_valid(&host.admin().await).await;
        }
    });
}

#[test]
fn token_from_the_future_never_becomes_valid() {
    for offset in [DAY, YEAR] {
        world_sim::run(async move {
            let [right, mut wrong] = start(&[]).await;
            let before = wrong.admin().await;
            wrong.jump(offset);
            let ahead = wrong.admin().await;
            right.assert_rejected(&ahead, "it expires beyond the longest lifetime").await;
            wrong.restart();
            wrong.jump(0);
            wrong.identity.world.spawn("clock", Arc::clone(&wrong.identity).watch_clock());
            wait(60).await;
            right.assert_valid(&before).await;
            right.jump_confirmed(offset);
            right.assert_rejected(&ahead, "its key was retired at the correction").await;
        });
    }
}

#[test]
fn credentials_of_a_lost_host_end_by_monotonic_time() {
    world_sim::run(async {
        let [right, lost] = start(&[]).await;
        lost.jump_confirmed(YEAR);
        let token = lost.admin().await;
        let ticket = lost.identity.operator_ticket("olga").await.unwrap();
        assert!(right.identity.login_operator(&ticket).await.is_err());
        let mut seen = FirstSeen::default();
        for (age, keys) in [(Duration::ZERO, 2), (TICKET_SPAN, 2), (keys::RETENTION, 1)] {
            right.identity.end_overdue(&mut seen, Mono::START + age).await.unwrap();
            assert_eq!(right.count::<TokenKey>().await, keys);
        }
        right.jump_confirmed(YEAR);
        right.assert_rejected(&token, "its key was removed").await;
        assert!(right.identity.login_operator(&ticket).await.is_err());
    });
}

#[test]
fn expired_token_stays_invalid_on_a_clock_set_back() {
    world_sim::run(async {
        let [issuer, other] = start(&[]).await;
        let token = issuer.admin().await;
        other.assert_valid(&token).await;
        wait(2 * HOUR).await;
        other.jump(-2 * HOUR);
        other.assert_rejected(&token, "the step is not confirmed").await;
        other.jump_confirmed(-2 * HOUR);
        wait(1).await;
        other.assert_rejected(&token, "the time before the step was recorded").await;
        other.assert_valid(&other.admin().await).await;
    });
}

#[test]
fn rotation_on_a_wrong_clock_ends_no_token() {
    world_sim::run(async {
        let [right, mut wrong] = start(&[]).await;
        right.jump_confirmed(30 * DAY);
        let token = right.admin().await;
        wrong.rotate(false).await;
        wrong.restart();
        wrong.jump(YEAR);
        assert_eq!(wrong.rotate(false).await, (2, 0));
        right.assert_valid(&token).await;
    });
}

#[test]
fn wrong_clocks_do_not_exhaust_the_keys() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        // After a year off, with a time that is still unconfirmed.
        for day in 0..70 {
            host.jump(YEAR + day * DAY);
            host.assert_valid(&host.admin().await).await;
            host.rotate(false).await;
        }
        for flap in 0..140 {
            host.jump(flap % 2 * YEAR);
            host.assert_valid(&host.admin().await).await;
        }
        assert_eq!(host.rotate(true).await, (0, 64));
    });
}

#[test]
fn right_clocks_cost_one_commit_per_five_minutes() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.identity.world.spawn("clock", Arc::clone(&host.identity).watch_clock());
        let before = host.identity.view.revision().as_u64();
        wait(2 * HOUR).await;
        assert_eq!(host.identity.view.revision().as_u64(), before);
        for _ in 0..50 {
            host.admin().await;
            wait(10).await;
        }
        assert_eq!((host.identity.view.revision().as_u64() - before, host.count::<TokenKey>().await), (2, 1));
    });
}

#[test]
fn second_factor_works_after_a_correction() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        let user = host.user("anna").await;
        host.device(&user).await;
        host.rules(&user, &[&["password", "totp"]]).await;
        host.jump(YEAR);
        host.reset_password(&user).await;
        let mut receipts = Vec::new();
        for offset in [YEAR, 0] {
            host.jump(offset);
            let Err(LoginError::Incomplete(receipt)) = host.log_in().await else { panic!("no receipt") };
            let proofs = [Proof::Receipt(receipt.text), Proof::Passcode(named("anna"), host.passcode())];
            host.assert_valid(&host.prove(&proofs).await.unwrap()).await;
            assert!(host.prove(&proofs).await.is_err(), "the passcode was used");
            receipts.push(proofs[0].clone());
        }
        for receipt in receipts {
            wait(200).await;
            let outcome = host.prove(&[receipt, Proof::Passcode(named("anna"), host.passcode())]).await;
            assert_eq!(outcome, Err(LoginError::Refused("its receipt is not valid")));
        }
    });
}

#[test]
fn jump_neither_lifts_nor_prolongs_a_lockout() {
    world_sim::run(async {
        let [host] = start(&[("identity.lockout_failures", "1"), ("identity.lockout_seconds", "600")]).await;
        host.user("anna").await;
        for (wall, confirmed) in [(0, 0), (YEAR, 0), (-YEAR, 0), (YEAR, YEAR)] {
            host.jump_confirmed(confirmed);
            host.jump(wall);
            host.login("anna", "wrong", ScopeRequest::Unscoped).await.unwrap_err();
            host.jump_confirmed(0);
            for offset in [DAY, 0] {
                host.jump(offset);
                host.log_in().await.unwrap_err();
            }
            wait(601).await;
            host.log_in().await.unwrap();
        }
    });
}

#[test]
fn password_policy_survives_a_clock_that_was_ahead() {
    world_sim::run(async {
        let [host] = start(&[("identity.password_change_first", "true"), ("identity.password_min_days", "2")]).await;
        host.jump(YEAR);
        let user = host.user("anna").await;
        host.jump(0);
        assert_eq!(host.log_in().await, Err(LoginError::PasswordExpired(user.id.clone())));
        for offset in [YEAR, 0] {
            host.jump(offset);
            assert_eq!(host.identity.change_password(user.id.as_str(), "Secret-1", "Secret-1").await, Ok(true));
        }
        assert!(host.identity.change_password(user.id.as_str(), "Secret-1", "Secret-2").await.is_err());
    });
}

#[test]
fn login_code_works_once_and_briefly_on_any_host() {
    world_sim::run(async {
        let [first, second] = start(&[]).await;
        first.user("anna").await;
        let token = first.log_in().await.unwrap();
        let codes = LoginCodes(&first.identity);
        let create = async || codes.create(&token, &derive_challenge("verifier")).await.unwrap();
        let redeem = async |host: &Host, code: &str| LoginCodes(&host.identity).redeem(code, "verifier").await.err();

        let code = create().await;
        assert!(codes.redeem(&code, &derive_challenge("verifier")).await.is_err());
        let errors: [_; 2] = tokio::join!(Box::pin(redeem(&first, &code)), Box::pin(redeem(&second, &code))).into();
        assert_eq!(Vec::from_iter(errors.into_iter().flatten()), [LoginError::Refused("the code was used already")]);
        wait(1).await;
        let code = create().await;
        wait(121).await;
        assert_eq!(redeem(&second, &code).await, Some(LoginError::Refused("the code has expired")));
        first.jump_confirmed(DAY);
        assert_eq!(redeem(&second, &create().await).await, Some(LoginError::Refused("the code has expired")));
        first.jump_confirmed(0);
        let code = create().await;
        second.log_out(&token).await;
        assert_eq!(redeem(&second, &code).await, Some(LoginError::Refused("it was revoked")));
    });
}
