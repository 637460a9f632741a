//! Single rules of the scheduler and its shell.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use throttle::Report;
use world::Mono;

use super::project;
use crate::lane::{BURST_MAX, LaneKey, QUEUED_MAX};
use crate::pool::CHANGE_POOL;
use crate::scheduler::{Scheduler, WAIT_MAX};
use crate::{Admission, Backlog, Cause, Class, Flow, MinimumSlots, RetryState, Ticket, Usage};

/// The starts of each lane among 2,000, when all lanes always have requests waiting and end with their usage.
fn starts(lanes: &[(Flow, Class, Usage)]) -> Vec<usize> {
    let keys: Vec<_> =
        lanes.iter().map(|(flow, class, _)| Arc::new(LaneKey { class: *class, flow: flow.clone() })).collect();
    // The handle is the number of the request, which is also its id.
    let mut scheduler = Scheduler::<u64>::new(None);
    let (mut lane_of, mut running, mut counts) = (BTreeMap::new(), Vec::new(), vec![0; lanes.len()]);
    let mut arrivals: Vec<usize> = (0..100 * lanes.len()).map(|number| number % lanes.len()).collect();
    for step in 0..4000 {
        let now = Mono::START + Duration::from_millis(step * 10);
        for lane in arrivals.drain(..) {
            let (next, mut is_queued) = (lane_of.len() as u64, false);
            let id = scheduler.arrive(now, &keys[lane], || {
                is_queued = true;
                next
            });
            lane_of.insert(id, lane);
            running.extend((!is_queued).then_some(id));
        }
        running.extend(scheduler.decided.drain(..).map(|(id, decision)| decision.map(|_| id).unwrap()));
        let id = running.remove(0);
        let lane = lane_of[&id];
        scheduler.leave(now, id, lanes[lane].2);
        counts[lane] += usize::from(step >= 2000);
        arrivals.push(lane);
    }
    counts
}

#[test]
fn shares_follow_priority_and_cost() {
    let plain = Usage { rejected: true, ..Usage::default() };
    let (many, slow) = (Usage { created: 10, ..plain }, Usage { busy: Duration::from_micros(3250), ..plain });
    for (first, second, ratio) in [
        ((project("a"), Class::Create, plain), (project("b"), Class::Create, plain), 1.0),
        ((project("a"), Class::Delete, plain), (project("a"), Class::Create, plain), 4.0),
        ((Flow::Administrator("a".into()), Class::Change, plain), (project("b"), Class::Change, plain), 4.0),
        ((project("a"), Class::Create, plain), (project("b"), Class::Create, many), 10.0),
        ((project("a"), Class::Read, plain), (project("b"), Class::Read, slow), 10.0),
    ] {
        let counts = starts(&[first, second]);
        let measured = counts[0] as f64 / counts[1] as f64;
        assert!((measured / ratio - 1.0).abs() < 0.15, "{counts:?}, expected a ratio of {ratio}");
    }
}

fn admission(backlog: Option<Arc<dyn Backlog>>) -> Admission {
    Admission::new(&world_sim::world(), &Report::default(), backlog)
}

/// Takes slots until a request would wait. That request is cancelled.
fn take_slots(admission: &Admission, flow: &Flow, class: Class, is_released: bool) -> Vec<Ticket> {
    let mut tickets = Vec::new();
    while let Some(Ok(ticket)) = admission.admit(flow, class, None).now_or_never() {
        if is_released {
            ticket.release_slot();
        }
        tickets.push(ticket);
    }
    tickets
}

#[test]
fn cancelled_request_leaves_nothing() {
    world_sim::run(async {
        let (admission, flow) = (admission(None), project("a"));
        let mut slots = take_slots(&admission, &flow, Class::Read, false);
        assert_eq!(admission.size().0, slots.len());
        // This one is cancelled after it was given a slot.
        let mut waiting = Box::pin(admission.admit(&flow, Class::Read, None));
        assert!(waiting.as_mut().now_or_never().is_none());
        slots.pop();
        drop(waiting);
        assert_eq!(take_slots(&admission, &flow, Class::Read, false).len(), 1);
    });
}

#[test]
fn newest_goes_first_after_a_client_timed_out() {
    world_sim::run(async {
        let (admission, flow) = (admission(None), project("a"));
        let mut slots = take_slots(&admission, &flow, Class::Login, false);
        let mut waiting: Vec<_> = (0..4).map(|_| Box::pin(admission.admit(&flow, Class::Login, None))).collect();
        assert!(waiting.iter_mut().all(|request| request.as_mut().now_or_never().is_none()));
        slots.pop();
        let _oldest = waiting.remove(0).now_or_never().unwrap();
        world_sim::world().sleep(Duration::from_secs(1)).await;
        drop(waiting.remove(0));
        slots.pop();
        let _newest = waiting.pop().unwrap().now_or_never().unwrap();
    });
}

#[test]
fn quiet_flow_does_not_wait_for_a_slot() {
    world_sim::run(async {
        let admission = admission(None);
        let _slots = take_slots(&admission, &project("busy"), Class::Change, false);
        assert_eq!(take_slots(&admission, &project("quiet"), Class::Change, false).len(), 1);
    });
}

#[test]
fn only_frequent_reads_yield() {
    world_sim::run(async {
        let admission = admission(None);
        let flow = project("a");
        let must_yield = |class| admission.admit(&flow, class, None).now_or_never().unwrap().unwrap().must_yield();
        assert!((0..100).all(|_| !must_yield(Class::Create)));
        assert_eq!((0..100).filter(|_| must_yield(Class::Read)).count(), 92);
        for _ in 0..100 {
            world_sim::world().sleep(Duration::from_millis(20)).await;
            assert!(!must_yield(Class::Read));
        }
    });
}

/// The median slots of changes for `clients` in a closed loop, whose latency is proportional to their concurrency.
fn measure_change_slots(min: MinimumSlots, clients: usize) -> u64 {
    let (mut scheduler, mut now) = (Scheduler::<u64>::new(None), Mono::START);
    scheduler.set_changes_min(now, min);
    let key = Arc::new(LaneKey { class: Class::Change, flow: project("a") });
    let usage = Usage { succeeded: true, ..Usage::default() };
    let (mut pending, mut running, mut limits) = (BTreeSet::new(), Vec::new(), Vec::new());
    let mut next_id = 0;
    for _ in 0..400 {
        while pending.len() < clients {
            let mut is_queued = false;
            let id = scheduler.arrive(now, &key, || {
                is_queued = true;
                next_id
            });
            next_id = id + 1;
            pending.insert(id);
            running.extend((!is_queued).then_some(id));
        }
        now = now + Duration::from_millis(running.len() as u64);
        for id in std::mem::take(&mut running) {
            scheduler.leave(now, id, usage);
            pending.remove(&id);
        }
        running.extend(scheduler.decided.drain(..).map(|(id, decision)| decision.map(|_| id).unwrap()));
        limits.push(scheduler.load(CHANGE_POOL).limit);
    }
    limits.sort_unstable();
    limits[limits.len() / 2]
}

#[test]
fn flood_of_changes_gets_fewer_slots() {
    let min = MinimumSlots { usual: 64, flooded: 32 };
    let [busy, flooded] = [64, 250].map(|clients| measure_change_slots(min, clients));
    assert!(busy >= 64 && (32..64).contains(&flooded), "{busy} and {flooded}");
}

#[test]
fn slow_changes_keep_their_minimum_of_slots() {
    world_sim::run(async {
        let admission = admission(None);
        admission.set_changes_min(MinimumSlots { usual: 32, flooded: 32 });
        for round in 1..20 {
            let tickets = take_slots(&admission, &project("a"), Class::Change, false);
            assert!(tickets.len() >= 32, "{} in round {round}", tickets.len());
            world_sim::world().sleep(Duration::from_millis(40 * round)).await;
            tickets.into_iter().for_each(|ticket| ticket.finish(Usage { succeeded: true, ..Usage::default() }));
        }
    });
}

#[test]
fn logins_that_wait_for_a_provider_delay_no_others() {
    world_sim::run(async {
        let admission = admission(None);
        let flow = project("a");
        let slots = take_slots(&admission, &flow, Class::Login, false).len();
        let mut waiting = Vec::new();
        for _ in 0..300 {
            let ticket = admission.admit(&flow, Class::Login, None).now_or_never().unwrap().unwrap();
            ticket.release_slot();
            waiting.push(ticket);
        }
        assert_eq!(take_slots(&admission, &flow, Class::Login, false).len(), slots);
    });
}

#[test]
fn released_requests_are_bounded_per_flow() {
    world_sim::run(async {
        let admission = admission(None);
        let uploads = take_slots(&admission, &project("a"), Class::Transfer, true);
        assert_eq!(uploads.len(), BURST_MAX);
        assert!(take_slots(&admission, &project("a"), Class::Read, false).len() > 1);
    });
}

#[test]
fn hanging_changes_are_followed_by_a_slow_start() {
    world_sim::run(async {
        let (admission, world, flow) = (admission(None), world_sim::world(), project("a"));
        let (hanging, start) = (take_slots(&admission, &flow, Class::Change, false), world.now());
        let probe = admission.admit(&flow, Class::Change, None).await.unwrap();
        assert_eq!(world.now().since(start).as_secs(), 1);
        drop(hanging);
        assert!(
            take_slots(&admission, &flow, Class::Change, false).is_empty(),
            "the store may still have their commits"
        );
        let mut round = vec![probe];
        for expected in [2, 4, 8] {
            for ticket in round {
                ticket.finish(Usage { succeeded: true, ..Usage::default() });
            }
            round = take_slots(&admission, &flow, Class::Change, false);
            assert_eq!(round.len(), expected);
        }
    });
}

#[test]
fn retry_after_a_timeout_gets_no_reserve_slot() {
    world_sim::run(async {
        let (admission, world, flow) = (admission(None), world_sim::world(), project("impatient"));
        let _slots = take_slots(&admission, &project("busy"), Class::Change, false);
        let abandoned = take_slots(&admission, &flow, Class::Change, false);
        assert_eq!(abandoned.len(), 1);
        world.sleep(Duration::from_millis(500)).await;
        drop(abandoned);
        world.sleep(Duration::from_millis(100)).await;
        assert!(take_slots(&admission, &flow, Class::Change, false).is_empty());
    });
}

struct FixedBacklog(AtomicUsize);

#[async_trait]
impl Backlog for FixedBacklog {
    fn room(&self, project: &str) -> usize {
        if project == "full" { self.0.load(Ordering::Relaxed) } else { 1 }
    }

    fn refusal(&self, _project: &str, _waiting: usize) -> (Duration, String) {
        (Duration::from_secs(30), "Too many builds.".to_owned())
    }

    async fn changed(&self, _seen: u64) -> u64 {
        std::future::pending().await
    }
}

#[test]
fn create_waits_for_its_backlog_then_is_refused() {
    world_sim::run(async {
        let backlog = Arc::new(FixedBacklog(AtomicUsize::new(0)));
        let (admission, world, full) = (admission(Some(backlog.clone())), world_sim::world(), project("full"));
        let start = world.now();
        let refusal = admission.admit(&full, Class::Create, None).await.err().unwrap();
        assert!(world.now().since(start) >= WAIT_MAX);
        assert_eq!((refusal.cause, refusal.message.as_str()), (Cause::Backlog, "Too many builds."));
        assert!((30..=37).contains(&refusal.retry_after.as_secs()));

        let mut waiting = Box::pin(admission.admit(&full, Class::Create, None));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(!take_slots(&admission, &full, Class::Delete, false).is_empty());
        assert_eq!(take_slots(&admission, &project("other"), Class::Create, false).len(), 1);
        backlog.0.store(3, Ordering::Relaxed);
        let _started = waiting.await.unwrap();
        assert_eq!(take_slots(&admission, &full, Class::Create, false).len(), 2);
    });
}

#[test]
fn only_frequent_early_retries_are_held() {
    world_sim::run(async {
        let (admission, flow) = (admission(None), Flow::address([192, 0, 2, 1].into()));
        let _slots = take_slots(&admission, &flow, Class::Login, false);
        let mut waiting: Vec<_> =
            (0..QUEUED_MAX).map(|_| Box::pin(admission.admit(&flow, Class::Login, None))).collect();
        assert!(waiting.iter_mut().all(|request| request.as_mut().now_or_never().is_none()));
        let retry = RetryState::default();
        let attempt = |retry: &RetryState| admission.admit(&flow, Class::Login, Some(retry)).now_or_never();
        let refusal = attempt(&retry).unwrap().err().unwrap();
        assert!(refusal.is_callers_fault() && refusal.message.starts_with("This client address has more password"));
        assert_eq!(std::iter::from_fn(|| attempt(&retry)).take(1000).count(), 499);
        assert!(attempt(&RetryState::default()).is_some(), "a new connection is refused at once");

        let mut held = Box::pin(admission.admit(&flow, Class::Login, Some(&retry)));
        assert!(held.as_mut().now_or_never().is_none());
        assert_eq!(retry.held(), 1);
        assert!(admission.admit(&flow, Class::Read, Some(&retry)).now_or_never().unwrap().is_ok());
        assert!(held.await.is_err());
        assert_eq!(retry.held(), 0);
    });
}

#[test]
fn addresses_use_bounded_memory() {
    world_sim::run(async {
        let admission = admission(None);
        for number in 0..10_000_u32 {
            admission.admit(&Flow::address(IpAddr::V4(number.into())), Class::Read, None).await.unwrap();
        }
        assert!(admission.size().1 <= 4096);
        let flow = |address: &str| Flow::address(address.parse().unwrap());
        assert_eq!(flow("2001:db8::1"), flow("2001:db8::ffff:2"));
        assert_ne!(flow("2001:db8::1"), flow("2001:db8:0:1::1"));
        assert_ne!(flow("::ffff:192.0.2.1"), flow("::ffff:192.0.2.2"));
    });
}
