//! The journal on an in-memory store.

use store::{DecideError, Hookable, Writer};
use store_format::Mark;

use super::*;
use crate::action::Action;

async fn open_before_upgrade() -> Journals {
    let world = world_sim::world();
    let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes()).await.unwrap();
    Journals::new(&world, &view, Vault::in_memory(&world))
}

async fn open() -> Journals {
    let journals = open_before_upgrade().await;
    let mut txn = Txn::new();
    txn.create(Mark::KEY, Mark::of_new_cell(store::Generation::FIRST, journals.world.wall()).encode());
    journals.view.store().commit(txn).await.unwrap();
    journals
}

fn request(phase: Phase, epoch: u64) -> Begin {
    let projects = vec!["red".to_owned(), "blue".to_owned()];
    Begin { journal: "blue".into(), source: "old".into(), projects, phase, epoch, options: "{}".into() }
}

async fn begin(journals: &Journals, phase: Phase, epoch: u64) -> Run {
    journals.begin(&request(phase, epoch), epoch).await.unwrap().run()
}

async fn assert_refused(journals: &Journals, request: Begin, cause: &str) {
    let result = journals.begin(&request, u64::MAX).await;
    assert!(matches!(&result, Err(JournalError::Refused(text)) if text.contains(cause)), "{result:?}");
}

fn at_step(step: &str) -> Progress {
    Progress { step: step.into(), notes: [("mark".into(), "1".into())].into(), ..Progress::default() }
}

#[test]
fn new_run_resumes_and_fences_the_old() {
    world_sim::run(async {
        let journals = open().await;
        let old = begin(&journals, Phase::Cutover, 0).await;
        assert_eq!(begin(&journals, Phase::Cutover, 0).await, old, "the response was lost");
        assert_eq!(journals.begin(&request(Phase::Cutover, 0), 77).await, Err(JournalError::Fenced));
        journals.record(&old, at_step("stop"), 2).await.unwrap();
        journals.record(&old, at_step("delayed"), 1).await.unwrap();
        let hook: Arc<dyn CommitHook> = Arc::new(old.clone());
        let writer = Writer::new(&journals.view).with_commit_hook(Some(&hook));
        let create = |name: &'static str| {
            writer.decide(move |_, txn| {
                txn.create(name.to_owned().into(), "x");
                Ok::<_, DecideError>(())
            })
        };
        create("before").await.unwrap();

        let resumed = journals.begin(&request(Phase::Cutover, 1), 1).await.unwrap();
        assert_eq!(resumed.progress, at_step("stop"));
        assert!(matches!(create("after").await, Err(DecideError::Refused(_))));
        assert_eq!(journals.confirm(&old).await, Err(JournalError::Fenced));
        assert_eq!(journals.record(&old, at_step("fence"), 3).await, Err(JournalError::Fenced));
        assert_eq!(journals.list("").await.unwrap(), [resumed]);
        assert_eq!(journals.list("blue").await.unwrap(), []);
    });
}

#[test]
fn commit_needs_a_cutover_and_ends_the_way_back() {
    world_sim::run(async {
        let journals = open().await;
        assert_refused(&journals, request(Phase::Commit, 0), "not been cut over").await;
        let run = begin(&journals, Phase::Cutover, 0).await;
        assert_refused(&journals, request(Phase::Commit, 1), "not complete").await;
        assert!(matches!(journals.close(&run).await, Err(JournalError::Refused(_))));
        journals.record(&run, Progress { is_finished: true, ..at_step("enable") }, 1).await.unwrap();
        assert_refused(&journals, Begin { source: "other".into(), ..request(Phase::Commit, 1) }, "another source")
            .await;
        let run = begin(&journals, Phase::Commit, 1).await;
        assert_refused(&journals, request(Phase::Rollback, 2), "committed").await;
        assert!(journals.confirm(&run).await.unwrap().permit(Action::Withdraw).is_err());
        journals.close(&run).await.unwrap();
        journals.close(&run).await.unwrap();
        assert_refused(&journals, request(Phase::Cutover, 2), "committed").await;
    });
}

#[test]
fn project_is_in_one_journal_until_its_rollback() {
    world_sim::run(async {
        let journals = open().await;
        let both = request(Phase::Cutover, 0);
        let red = Begin { journal: "red".into(), projects: vec!["red".into()], ..both.clone() };
        let raced = futures_util::future::join(journals.begin(&both, 0), journals.begin(&red, 0)).await;
        assert!(matches!(raced, (Ok(_), Err(JournalError::Refused(_)))), "{raced:?}");
        let run = begin(&journals, Phase::Rollback, 1).await;
        assert_refused(&journals, red.clone(), "belongs to the rollback").await;
        journals.close(&run).await.unwrap();
        journals.begin(&red, 0).await.unwrap();
        assert_refused(&journals, request(Phase::Cutover, 2), "belongs to the cutover").await;
    });
}

#[test]
fn sets_are_atomic_encrypted_and_removed() {
    world_sim::run(async {
        let journals = open().await;
        let run = begin(&journals, Phase::Cutover, 0).await;
        let list_chunks = || journals.view.read(|reader| reader.all::<Chunk>().flatten().collect::<Vec<_>>());
        let mut previous = None;
        for upload in [1, 10] {
            let set = DocumentSet { name: "original".into(), upload, chunks: 150 };
            for number in 1..set.chunks {
                journals.put_chunk(&run, &set, number, "user data").await.unwrap();
            }
            assert!(journals.finish_set(&run, &set).await.is_err());
            assert_eq!(journals.find_set("blue", "original").await.unwrap(), previous);
            journals.put_chunk(&run, &set, 0, &"x".repeat(CHUNK_BYTES_MAX)).await.unwrap();
            journals.finish_set(&run, &set).await.unwrap();
            assert_eq!(journals.read_chunk("blue", &set, 149).await.unwrap(), "user data");
            let chunks = list_chunks().await.unwrap();
            assert_eq!(chunks.iter().filter(|(chunk, _)| !chunk.encrypted.contains("user data")).count(), 150);
            previous = Some(set);
        }
        let run = begin(&journals, Phase::Rollback, 1).await;
        assert_eq!(journals.find_set("blue", "original").await.unwrap(), previous);
        journals.close(&run).await.unwrap();
        assert_eq!(list_chunks().await.unwrap().len(), 0);
    });
}
