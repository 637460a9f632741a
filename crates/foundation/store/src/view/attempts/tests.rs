//! Reads of a view whose watch is synchronous. The tests poll the committer and the watch by hand.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::FutureExt;
use world::BoxFuture;

use crate::core::Core;
use crate::engine::{AppendError, Engine};
use crate::memory::NullJournal;
use crate::port::{CommitError, Key, KeyRange, Revision, Store, Txn, Watch};
use crate::view::{State, View};

const KEY: Key = Key::from_static(b"pet/rex");

type Commit = BoxFuture<'static, Result<Revision, CommitError>>;

struct Fixture {
    engine: Engine,
    committer: BoxFuture<'static, Result<(), AppendError>>,
    view: Arc<View>,
}

impl Fixture {
    fn new() -> Fixture {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (engine, committer) = Engine::new(Core::default(), NullJournal);
        let view = View::over(&world, Arc::new(engine.clone()), State::empty, Vec::new());
        Fixture { engine, committer: Box::pin(committer.run()), view }
    }

    async fn watch(&self) -> Box<dyn Watch> {
        self.view.open_watch().await.unwrap()
    }

    /// Lets the committer decide a creation of [`KEY`], and returns the wait for its reply.
    fn create(&mut self) -> Commit {
        let mut txn = Txn::new();
        txn.create(KEY, "");
        let engine = self.engine.clone();
        let mut commit: Commit = Box::pin(async move { engine.commit(txn).await });
        assert!(is_pending(commit.as_mut()));
        assert!(is_pending(self.committer.as_mut()));
        commit
    }

    /// Whether a read finds [`KEY`]; `None`: it waits.
    fn read_now(&self) -> Option<bool> {
        self.view.read(|reader| reader.entry(&KEY).is_some()).now_or_never().map(Result::unwrap)
    }
}

fn is_pending<F: Future + ?Sized>(future: Pin<&mut F>) -> bool {
    future.now_or_never().is_none()
}

#[tokio::test]
async fn replies_wait_for_the_view_and_reads_do_not() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch().await;
    let mut accepted = fixture.create();
    let mut refused = fixture.create();
    assert_eq!(fixture.read_now(), Some(false));

    let batches = watch.next().await.unwrap();
    assert!(is_pending(accepted.as_mut()));
    assert!(is_pending(refused.as_mut()), "a conflict reveals the commit too");
    assert_eq!(fixture.read_now(), Some(false));

    fixture.view.apply(&batches);
    assert!(watch.next().now_or_never().is_none());
    assert!(matches!(accepted.now_or_never(), Some(Ok(_))));
    assert!(matches!(refused.now_or_never(), Some(Err(CommitError::Conflict { .. }))));
    assert_eq!(fixture.read_now(), Some(true));
    assert!(matches!(fixture.create().now_or_never(), Some(Err(CommitError::Conflict { .. }))));
}

#[tokio::test]
async fn read_waits_for_a_commit_that_a_caller_has_seen() {
    for call in ["get", "range", "snapshot", "head", "watch"] {
        let mut fixture = Fixture::new();
        let _watch = fixture.watch().await;
        let _commit = fixture.create();
        assert_eq!(fixture.read_now(), Some(false));
        let engine = &fixture.engine;
        let is_seen = match call {
            "get" => engine.get(&KEY).await.unwrap().is_some(),
            "range" => !engine.range(&KeyRange::all(), 1).await.unwrap().entries.is_empty(),
            "snapshot" => engine.snapshot().await.unwrap().revision() > Revision::ZERO,
            "head" => engine.head().await.unwrap() > Revision::ZERO,
            _ => {
                let mut second = engine.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
                assert!(second.make_synchronous().is_none());
                second.next().await.is_ok()
            }
        };
        assert!(is_seen, "{call}");
        assert_eq!(fixture.read_now(), None, "{call}");
    }
}

#[tokio::test]
async fn ended_watch_releases_replies_and_reads_wait() {
    let mut fixture = Fixture::new();
    let watch = fixture.watch().await;
    let commit = fixture.create();
    drop(watch);
    assert!(matches!(commit.now_or_never(), Some(Ok(_))));
    assert_eq!(fixture.read_now(), None);

    let _next_watch = fixture.watch().await;
    assert_eq!(fixture.read_now(), None, "the commit was answered before this watch began");
}
