//! Time and randomness, through the current tape.

use std::future::Future;
use std::sync::Arc;

use world::{BoxFuture, Disk, Host, Mono, TimeBounds, Wall, World, inputs};

use crate::tape::Tape;

/// The longest random value that is recorded: a UUID. Longer ones are keys, and are zero in a replay.
const RANDOM_BYTES_MAX: usize = 16;
/// A wall reading which says that the next three are unconfirmed bounds. Confirmed ones are one plain reading.
const UNCONFIRMED: Wall = Wall::from_micros(u64::MAX);

/// `world`, with its clocks, timers and randomness passing through the current tape.
pub fn world_of(world: &World) -> World {
    World::new(Arc::new(RecordedHost(world.clone())))
}

/// Waits for `pause`, on which no decision depends. A replay does not wait.
pub async fn backoff(pause: impl Future<Output = ()>) {
    if Tape::current().is_none_or(|tape| tape.script().is_none()) {
        inputs::unrecorded(pause).await;
    }
}

/// Records `live`, or returns the recorded reading instead.
fn pass_wall(tape: &Tape, live: Wall) -> Wall {
    let micros = tape.script().map_or(live.as_micros(), |script| script.lock().wall_us());
    tape.log().add_reading(|transition, _| transition.wall_us.push(micros));
    Wall::from_micros(micros)
}

struct RecordedHost(World);

impl Host for RecordedHost {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn(name, task);
    }

    fn now(&self) -> Mono {
        let Some(tape) = Tape::current() else { return self.0.now() };
        let nanos = tape.script().map_or_else(|| self.0.now().as_nanos(), |script| script.lock().monotonic_ns());
        tape.log().add_reading(|transition, _| transition.monotonic_ns.push(nanos));
        Mono::from_nanos(nanos)
    }

    fn wall(&self) -> Wall {
        let Some(tape) = Tape::current() else { return self.0.wall() };
        pass_wall(&tape, self.0.wall())
    }

    fn time(&self) -> TimeBounds {
        let live = self.0.time();
        let Some(tape) = Tape::current() else { return live };
        let first = pass_wall(&tape, if live.is_confirmed() { live.wall() } else { UNCONFIRMED });
        if first != UNCONFIRMED {
            return TimeBounds::exact(first);
        }
        TimeBounds::new(pass_wall(&tape, live.wall()), pass_wall(&tape, live.expected()))
            .with_estimate(pass_wall(&tape, live.estimate()))
    }

    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        let timer = self.0.sleep_until(when);
        if inputs::current().is_some() { Box::pin(inputs::wait("timer", timer)) } else { timer }
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        let (tape, is_key) = (Tape::current(), bytes.len() > RANDOM_BYTES_MAX);
        match tape.as_ref().and_then(|tape| tape.script()) {
            Some(_) if is_key => bytes.fill(0),
            Some(script) => script.lock().fill_random(bytes),
            None => self.0.fill_random(bytes),
        }
        if let Some(tape) = tape.filter(|_| !is_key) {
            tape.log().add_reading(|_, random| random.extend_from_slice(bytes));
        }
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.0.disk()
    }
}
