//! Random requests to three hosts whose clocks jump, are confirmed while wrong, and are corrected.

use super::{DAY, HOUR, Host, YEAR, start, wait};
use crate::login::Proof;
use crate::record::User;

const OFFSETS: [i64; 8] = [0, 0, 20, 120, 2 * HOUR, DAY, 40 * DAY, YEAR];

fn draw(below: usize) -> usize {
    usize::try_from(world_sim::world().random_below(below as u64)).unwrap()
}

fn draw_offset() -> i64 {
    OFFSETS[draw(OFFSETS.len())] * [1, -1][draw(2)]
}

struct Run {
    hosts: [Host; 3],
    user: User,
    live: Vec<String>,
    revoked: Vec<String>,
}

impl Run {
    async fn step(&mut self, number: usize) {
        let host = &mut self.hosts[draw(3)];
        match draw(20) {
            0..=2 => host.jump(draw_offset()),
            3..=4 => host.jump_confirmed(draw_offset()),
            5 => host.restart(),
            6 => {
                host.rotate(false).await;
            }
            7..=8 => {
                host.project(&format!("p{number}")).await;
            }
            9 => {
                if draw(2) == 0 {
                    host.reset_password(&self.user).await;
                } else {
                    host.disable_and_enable(&self.user).await;
                }
                self.revoked.append(&mut self.live);
            }
            10..=12 => {
                let Some(token) = self.live.pop() else { return };
                // A token that cannot be logged out must be invalid for good too.
                if host.identity.inspect_for_logout(&token).await.is_ok() {
                    host.log_out(&token).await;
                }
                self.revoked.push(token);
            }
            13 => {
                let Some(token) = self.live.last().cloned() else { return };
                self.live.extend(host.prove(&[Proof::Token(token)]).await);
            }
            _ => {
                let token = host.log_in().await.expect("a login works on any clock");
                host.assert_valid(&token).await;
                self.live.push(token);
            }
        }
    }

    async fn check_revoked(&self) {
        wait(1).await;
        for token in &self.revoked {
            self.hosts[draw(3)].assert_rejected(token, "it was revoked").await;
        }
    }

    /// Corrects all clocks. Every host must then accept a new token of every other.
    async fn correct(&self) {
        for host in &self.hosts {
            host.jump_confirmed(0);
            host.identity.check_clock().await;
        }
        for issuer in &self.hosts {
            let token = issuer.log_in().await.unwrap();
            for host in &self.hosts {
                host.assert_valid(&token).await;
            }
        }
    }
}

#[test]
fn no_token_returns_with_random_clocks() {
    for seed in 0..8 {
        world_sim::run_seed(seed, async {
            let hosts = start::<3>(&[]).await;
            let user = hosts[0].user("anna").await;
            let mut run = Run { hosts, user, live: Vec::new(), revoked: Vec::new() };
            for number in 1..=90 {
                run.step(number).await;
                if number % 30 == 0 {
                    run.correct().await;
                }
                if number % 3 == 0 {
                    run.check_revoked().await;
                }
            }
            assert!(run.revoked.len() >= 5, "{}", run.revoked.len());
            // True time reaches each of the wrong times.
            for offset in [2 * HOUR, DAY, 40 * DAY, YEAR] {
                run.hosts[0].jump_confirmed(offset);
                for token in run.live.iter().chain(&run.revoked) {
                    run.hosts[0].assert_rejected(token, "it is older than its lifetime").await;
                }
            }
        });
    }
}
