//! Secrets do not come from the reserve that serves short requests for random bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use world::{BoxFuture, Disk, Host, Mono, Wall, World};

use super::{cloud_in, os_world};

/// A world whose random reserve repeats once the flag is set, as after a memory snapshot is restored.
struct RepeatingReserve(World, Arc<AtomicBool>);

impl Host for RepeatingReserve {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn(name, task);
    }
    fn now(&self) -> Mono {
        self.0.now()
    }
    fn wall(&self) -> Wall {
        self.0.wall()
    }
    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        self.0.sleep_until(when)
    }
    fn fill_random(&self, bytes: &mut [u8]) {
        if bytes.len() <= 16 && self.1.load(Ordering::Relaxed) { bytes.fill(7) } else { self.0.fill_random(bytes) }
    }
    fn disk(&self) -> Arc<dyn Disk> {
        self.0.disk()
    }
}

#[tokio::test]
async fn ec2_secrets_differ_when_the_reserve_repeats() {
    let repeats = Arc::new(AtomicBool::new(false));
    let cloud = cloud_in(&World::new(Arc::new(RepeatingReserve(os_world(), Arc::clone(&repeats))))).await;
    repeats.store(true, Ordering::Relaxed);
    let secret = || serde_json::from_str::<Value>(&cloud.identity.new_ec2_pair()).unwrap()["secret"].take();
    assert_ne!(secret(), secret());
}
