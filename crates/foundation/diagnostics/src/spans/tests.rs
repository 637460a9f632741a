//! Failed traces survive a restart, within their limits.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::telemetry::v1::Span;
use telemetry::{Cx, Query, Ring, SpanArchive};
use world::World;
use world::os::OsHost;

use super::traces::{self, Traces};
use super::{FailedTraces, files};

fn request(ring: &Arc<Ring>, subject: &str) -> Cx {
    Cx::root(ring, Some("req-1".into()), ring.world().now()).about(&subject)
}

fn saved(dir: &Path, subject: &str) -> Vec<String> {
    let found = FailedTraces::read_only(dir).find(&Query { subject: Some(subject.into()), ..Query::default() });
    found.into_iter().map(|span| span.name).collect()
}

async fn wait_until_saved(world: &World, dir: &Path, subject: &str, names: &[&str]) {
    let give_up = world.now() + Duration::from_secs(60);
    while saved(dir, subject) != names {
        assert!(world.now() < give_up, "{:?}", saved(dir, subject));
        world.sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn only_failed_traces_are_saved_and_found_again() {
    let dir = tempfile::tempdir().unwrap();
    let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let ring = Ring::new(&world, "control/main");
    FailedTraces::start(&ring, dir.path());
    let (good, bad) = (request(&ring, "good").within(&1), request(&ring, "bad"));
    drop(good.span("build"));
    good.span("commit").1.failed(&"conflict");
    request(&ring, "refused").span("create").1.failed(&"over quota");
    drop(bad.span("create"));
    bad.within(&2).span("build").1.failed(&"QEMU did not start");
    wait_until_saved(&world, dir.path(), "bad", &["create", "build"]).await;
    drop(bad.within(&2).span("undo"));
    wait_until_saved(&world, dir.path(), "bad", &["create", "build", "undo"]).await;
    assert!(saved(dir.path(), "good").is_empty() && saved(dir.path(), "refused").is_empty());

    // A crash in the middle of an append loses only that append.
    let copy = tempfile::tempdir().unwrap();
    let content = std::fs::read(dir.path().join("spans/failed")).unwrap();
    std::fs::create_dir(copy.path().join("spans")).unwrap();
    std::fs::write(copy.path().join("spans/failed"), &content[..content.len() - 3]).unwrap();
    let restarted = Ring::new(&world, "control/main");
    FailedTraces::start(&restarted, copy.path());
    assert_eq!(restarted.find_with_archived(&Query { trace: Some(bad.trace()), ..Query::default() }).len(), 2);
    request(&restarted, "later").within(&3).span("claim").1.failed(&"no host");
    wait_until_saved(&world, copy.path(), "later", &["claim"]).await;
    assert_eq!(saved(copy.path(), "bad"), ["create", "build"]);
}

#[test]
fn size_is_limited_for_each_trace_and_in_all() {
    let span = |trace: u128, id: u64| Span {
        trace: trace.to_be_bytes().to_vec().into(),
        id,
        name: "x".repeat(10_000),
        ..Span::default()
    };
    let mut all = Traces::default();
    assert_eq!(all.add((0..300).map(|id| span(0, id)).collect()).len(), traces::SPANS_PER_TRACE_MAX);
    assert_eq!(all.add((1..1000).flat_map(|trace| [span(trace, 1), span(trace, 1)]).collect()).len(), 999);
    assert!((400..=traces::BYTES_MAX / 10_000).contains(&all.all().count()));
    assert_eq!([0, 999].map(|trace| all.has_space(telemetry::TraceId(trace))), [None, Some(true)]);
}

#[test]
fn error_of_a_refused_request_is_withheld() {
    let refused = Span { request_id: "req-1".into(), error: "invalid value".into(), ..Span::default() };
    assert_eq!(files::render(&refused)["error"], redact::PLACEHOLDER);
    assert_eq!(files::render(&Span { work: "1".into(), ..refused })["error"], "invalid value");
}
