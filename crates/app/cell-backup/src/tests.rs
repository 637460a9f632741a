//! Backups and prunes on simulated time, with crashes, hangs and concurrent hosts.

mod fixtures;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::join3;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use store::{Generation, Key, Revision};

use crate::create::{Continuous, catch_up, create};
use crate::destination::{Location, without_response_body};
use crate::encryption::RecoveryKey;
use crate::extract;
use crate::prune::{Retention, prune, select_thinned};
use crate::repository::{Repository, chunk_path, snapshot_path};
use crate::upload::CHUNK_BYTES;
use fixtures::{FakeCell, open};

const ONE: Retention = Retention { keep: NonZeroUsize::MIN, generation: None };

async fn setup() -> (Arc<InMemory>, Repository, FakeCell) {
    let files = Arc::new(InMemory::new());
    let repository = open(&files, "aa", u64::MAX).await.unwrap();
    (files, repository, FakeCell::default())
}

/// Checks every snapshot, and returns their number.
async fn assert_intact(repository: &Repository) -> usize {
    let list = repository.snapshots().await.unwrap();
    assert!(list.unreadable.is_empty(), "{:?}", list.unreadable);
    for snapshot in &list.snapshots {
        assert_eq!(extract::verify(repository, &snapshot.manifest).await.unwrap(), Vec::<String>::new());
    }
    list.snapshots.len()
}

#[test]
fn repository_without_its_marker_still_knows_its_cell() {
    world_sim::run(async {
        let (files, repository, cell) = setup().await;
        daily_runs(&repository, &cell, "c1").await;
        files.delete(&"repository.json".into()).await.unwrap();
        assert!(open(&files, "bb", u64::MAX).await.is_err(), "another cell has claimed it");
        assert_eq!(assert_intact(&open(&files, "aa", u64::MAX).await.unwrap()).await, 1);
    });
}

#[test]
fn second_run_copies_only_changes_and_restores_all() {
    world_sim::run(async {
        let (_, repository, cell) = setup().await;
        let large = Bytes::from([vec![1; CHUNK_BYTES], vec![2; 5]].concat());
        let (_, hash) = cell.add_image("large", large.clone());
        for number in 0..4000 {
            cell.records.lock().insert(Key::from(format!("other/{number}")), vec![0; 2000].into());
        }
        let first = create(&repository, &cell, "c1").await.unwrap();
        assert!(first.copied_bytes > 16_000_000);
        cell.records.lock().insert(Key::from("other/10a"), "new".into());
        cell.add_image("small", "small");
        let second = create(&repository, &cell, "c1").await.unwrap();
        assert!(second.copied_bytes < 2_200_000, "{}", second.copied_bytes);
        assert_eq!(cell.blob_reads.load(Ordering::Relaxed), 2);

        let (dir, manifest) = (tempfile::tempdir().unwrap(), &second.snapshot.manifest);
        let inventory = extract::records(&repository, manifest, &dir.path().join("records")).await.unwrap();
        assert_eq!((inventory.counts.entries, inventory.counts.images), (4007, 2));
        assert!(extract::blobs(&repository, manifest, &inventory, dir.path()).await.unwrap().is_empty());
        assert!(std::fs::read(dir.path().join(hash)).unwrap() == large);
    });
}

#[test]
fn a_hang_at_any_request_leaves_snapshots_intact() {
    world_sim::run(async {
        for requests in 1.. {
            let (files, repository, cell) = setup().await;
            let (old, _) = cell.add_image("old", "old");
            create(&repository, &cell, "c1").await.unwrap();
            cell.records.lock().remove(&old);
            cell.add_image("new", "new");
            let failing = open(&files, "aa", requests).await.unwrap();
            let result = match create(&failing, &cell, "c1").await {
                Ok(_) => prune(&failing, ONE, "c1").await.map(drop),
                Err(error) => Err(error),
            };
            assert!(assert_intact(&repository).await >= 1);

            let last = create(&repository, &cell, "c1").await.unwrap().snapshot.manifest;
            assert!(prune(&repository, ONE, "c1").await.unwrap().freed_bytes.is_some(), "own locks do not block");
            assert_eq!(assert_intact(&repository).await, 1);
            assert_eq!(repository.chunk_sizes().await.unwrap().len(), last.chunks().count());
            match result {
                Ok(()) => return assert!(requests > 20),
                Err(error) => assert!(error.to_string().contains("/backup did not respond"), "{error}"),
            }
        }
    });
}

async fn daily_runs(repository: &Repository, cell: &FakeCell, host: &str) {
    let world = world_sim::world();
    for _ in 0..6 {
        world.sleep(std::time::Duration::from_millis(world.random_below(40_000))).await;
        // The same content disappears and returns, so one host needs chunks that another is about to delete.
        cell.records.lock().clear();
        cell.add_image("image", format!("content {}", world.random_below(2)));
        assert!(create(repository, cell, host).await.unwrap().snapshot.manifest.is_complete());
        prune(repository, ONE, host).await.unwrap();
    }
}

#[test]
fn three_hosts_never_prune_each_others_chunks() {
    for seed in 0..40 {
        world_sim::run_seed(seed, async {
            let (_, repository, cell) = setup().await;
            let host = |name| Box::pin(daily_runs(&repository, &cell, name));
            join3(host("c1"), host("c2"), host("c3")).await;
            assert_eq!(assert_intact(&repository).await, 1);
        });
    }
}

#[test]
fn deleted_image_is_dropped_and_a_lost_one_is_named() {
    world_sim::run(async {
        let (_, repository, cell) = setup().await;
        let (key, hash) = cell.add_image("deleted", "one");
        cell.lose_blob(&hash);
        *cell.deleted_next.lock() = Some(key);
        let (_, saved) = cell.add_image("saved", "two");
        let manifest = create(&repository, &cell, "c1").await.unwrap().snapshot.manifest;
        assert_eq!((manifest.counts.images, manifest.omissions.len()), (1, 0));

        cell.lose_blob(&saved);
        cell.lose_blob(&cell.add_image("lost\u{1b}", "three").1);
        let manifest = create(&repository, &cell, "c1").await.unwrap().snapshot.manifest;
        assert!(!manifest.is_complete() && manifest.blobs.contains_key(&saved));
        let named = |text: &str| text.contains(r#"image "lost\u{1b}""#) && text.contains("c2: no such blob");
        assert!(matches!(&manifest.omissions[..], [one] if named(&one.text)), "{:?}", manifest.omissions);
    });
}

#[test]
fn corrupt_and_hanging_replicas_are_skipped() {
    world_sim::run(async {
        let (_, repository, cell) = setup().await;
        let (_, hash) = cell.add_image("image", "good");
        cell.replicas.lock().insert(("c1".into(), hash.clone()), "evil".into());
        let manifest = create(&repository, &cell, "c1").await.unwrap().snapshot.manifest;
        assert_eq!(manifest.blobs[&hash][0].sha256, hash);

        cell.hanging.lock().insert("c1".into());
        (0..5).for_each(|number| drop(cell.add_image("more", number.to_string())));
        cell.blob_reads.store(0, Ordering::Relaxed);
        assert!(create(&repository, &cell, "c1").await.unwrap().snapshot.manifest.is_complete());
        assert_eq!(cell.blob_reads.load(Ordering::Relaxed), 6, "the hanging host is asked once");
    });
}

#[test]
fn damage_is_found_and_an_absent_chunk_is_copied_again() {
    world_sim::run(async {
        let (_, repository, cell) = setup().await;
        let (_, hash) = cell.add_image("image", "good");
        let first = create(&repository, &cell, "c1").await.unwrap().snapshot;
        repository.destination.put(chunk_path(&hash), "evil".into()).await.unwrap();
        let damaged = extract::verify(&repository, &first.manifest).await.unwrap();
        assert!(matches!(&damaged[..], [one] if one.ends_with("has a wrong checksum")), "{damaged:?}");
        let dir = tempfile::tempdir().unwrap();
        let inventory = extract::records(&repository, &first.manifest, &dir.path().join("records")).await.unwrap();
        assert_eq!(extract::blobs(&repository, &first.manifest, &inventory, dir.path()).await.unwrap().len(), 1);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "no part of the blob remains");

        repository.destination.delete(chunk_path(&hash)).await.unwrap();
        create(&repository, &cell, "c1").await.unwrap();
        assert_eq!(assert_intact(&repository).await, 2);

        let chunks = repository.chunk_sizes().await.unwrap();
        repository.destination.put(snapshot_path(&first.id), "{}".into()).await.unwrap();
        let refused = prune(&repository, ONE, "c1").await.unwrap_err().to_string();
        assert!(refused.contains(&first.id), "{refused}");
        assert_eq!(repository.chunk_sizes().await.unwrap(), chunks);
    });
}

#[test]
fn other_cells_and_earlier_generations_are_refused() {
    world_sim::run(async {
        let (files, repository, restored) = setup().await;
        restored.revision.store(Revision::first_of(Generation::new(1).unwrap()).as_u64(), Ordering::Relaxed);
        create(&repository, &restored, "c1").await.unwrap();
        let refused = create(&repository, &FakeCell::default(), "c2").await.err().unwrap().to_string();
        assert!(refused.contains("has snapshots of generation 1"), "{refused}");
        let refused = open(&files, "bb", u64::MAX).await.err().unwrap().to_string();
        assert!(refused.contains("another cell"), "{refused}");
    });
}

#[test]
fn incomplete_snapshots_never_displace_a_complete_one() {
    world_sim::run(async {
        let (_, repository, cell) = setup().await;
        let complete = create(&repository, &cell, "c1").await.unwrap().snapshot.id;
        let (key, hash) = cell.add_image("lost", "lost");
        cell.lose_blob(&hash);
        for _ in 0..3 {
            create(&repository, &cell, "c1").await.unwrap();
            prune(&repository, ONE, "c1").await.unwrap();
        }
        assert_eq!(assert_intact(&repository).await, 2);
        assert_eq!(repository.snapshots().await.unwrap().snapshots[1].id, complete);

        cell.records.lock().remove(&key);
        create(&repository, &cell, "c1").await.unwrap();
        assert_eq!(prune(&repository, ONE, "c1").await.unwrap().deleted_snapshots, 2);
    });
}

#[test]
fn data_of_another_program_is_never_adopted() {
    world_sim::run(async {
        let (files, repository, cell) = setup().await;
        let manifest = snapshot_path(&create(&repository, &cell, "c1").await.unwrap().snapshot.id);
        repository.destination.delete("repository.json".into()).await.unwrap();
        assert!(open(&files, "aa", u64::MAX).await.is_ok(), "a lost marker is written again");

        for path in ["repository.json".to_owned(), manifest] {
            repository.destination.delete(path).await.unwrap();
        }
        let refused = open(&files, "aa", u64::MAX).await.err().unwrap().to_string();
        assert!(refused.contains("another program"), "{refused}");
    });
}

#[test]
fn s3_errors_never_repeat_the_request() {
    let refusal = "403: <?xml?>\n<Error><Code>AccessDenied</Code><Message>No.</Message><Token>secret</Token></Error>";
    assert_eq!(without_response_body(refusal), "AccessDenied (No)");
    assert_eq!(without_response_body("502 Bad Gateway: <html>secret</html>"), "502 Bad Gateway");
}

#[test]
fn directories_and_urls_are_destinations_but_files_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let of = |text: &str| Location::of(Path::new(text)).map(|found| found.map(|location| location.to_string()));
    assert_eq!(Location::of(dir.path()).unwrap(), Some(Location::Directory(dir.path().into())));
    assert_eq!(of("/nonexistent//new/").unwrap().as_deref(), Some("/nonexistent/new"));
    assert_eq!(of("S3://backups/one/").unwrap().as_deref(), Some("s3://backups/one"));
    assert_eq!(of("/nonexistent/file").unwrap(), None);
    assert!(!of("https://user:password@host/backups").unwrap_err().to_string().contains("password@"));
    assert!(Location::Directory(dir.path().join("unmounted/backups")).prepare(&[]).is_err());
}

#[test]
fn records_do_not_wait_for_a_slow_encrypted_upload() {
    world_sim::run(async {
        let (files, mut repository, cell) = setup().await;
        repository.key = Some(RecoveryKey::generate(repository.world()).derive_host_key());
        let large = Bytes::from((1..=9).flat_map(|byte| vec![byte; CHUNK_BYTES]).collect::<Vec<u8>>());
        let (_, hash) = cell.add_image("large", large.clone());
        let copy_time = std::time::Duration::from_secs(10);
        let options = Continuous { copy_time, rate: NonZeroU64::new(1 << 20), lock_days: None, confirmed_time: 0 };
        let lacking = parking_lot::Mutex::new(Vec::new());
        let report = |created: &crate::create::CreatedSnapshot| {
            lacking.lock().push(created.lacking.len());
            std::future::ready(Ok(()))
        };
        let last = catch_up(&repository, &cell, "c1", options, report).await.unwrap().unwrap();
        assert_eq!(*lacking.lock(), [1, 1, 0]);
        assert!(last.copied_bytes < large.len() as u64 + 100_000, "each snapshot continues the blob");

        prune(&repository, ONE, "c1").await.unwrap();
        assert_eq!(assert_intact(&repository).await, 1);
        let dir = tempfile::tempdir().unwrap();
        let manifest = &last.snapshot.manifest;
        let inventory = extract::records(&repository, manifest, &dir.path().join("records")).await.unwrap();
        assert!(extract::blobs(&repository, manifest, &inventory, dir.path()).await.unwrap().is_empty());
        assert!(std::fs::read(dir.path().join(&hash)).unwrap() == large);
        let stored = files.get(&snapshot_path(&last.snapshot.id).into()).await.unwrap().bytes().await.unwrap();
        assert!(!String::from_utf8_lossy(&stored).contains("one.cloud.example"));
    });
}

#[test]
fn jump_of_the_clock_displaces_one_daily_snapshot() {
    const DAY_US: u64 = 86_400_000_000;
    let daily = (1..=30).rev().map(|day| day * DAY_US);
    let times: Vec<u64> = [4000 * DAY_US; 100].into_iter().chain(daily).collect();
    assert_eq!(select_thinned(&times, 28).range(100..).count(), 28);
}

#[test]
fn overwritten_chunks_are_uploaded_again() {
    world_sim::run(async {
        let (files, mut repository, cell) = setup().await;
        repository.key = Some(RecoveryKey::generate(repository.world()).derive_host_key());
        cell.add_image("image", "content");
        let options = Continuous {
            copy_time: std::time::Duration::from_secs(90),
            rate: None,
            lock_days: None,
            confirmed_time: 0,
        };
        let copy = || catch_up(&repository, &cell, "c1", options, |_| std::future::ready(Ok(())));
        let first = copy().await.unwrap().unwrap().snapshot;
        for name in repository.chunk_sizes().await.unwrap().keys() {
            let path = chunk_path(name).into();
            let size = files.head(&path).await.unwrap().size;
            files.put(&path, vec![0; size as usize].into()).await.unwrap();
        }
        files.delete(&snapshot_path(&first.id).into()).await.unwrap();
        copy().await.unwrap().unwrap();
        assert_eq!(assert_intact(&repository).await, 1);
    });
}

#[test]
fn any_missing_chunk_of_images_spares_the_others() {
    world_sim::run(async {
        let (files, mut repository, cell) = setup().await;
        repository.key = Some(RecoveryKey::generate(repository.world()).derive_host_key());
        let hashes: Vec<String> =
            (0..40).map(|number| cell.add_image(&format!("i{number}"), format!("{number}")).1).collect();
        let manifest = create(&repository, &cell, "c1").await.unwrap().snapshot.manifest;
        assert!(manifest.blob_pages.len() > 1);
        let blobs = repository.read_blobs(&manifest).await.unwrap();
        for chunk in manifest.blob_pages.iter().chain(&blobs[&hashes[0]]) {
            let path = chunk_path(&chunk.sha256).into();
            let content = files.get(&path).await.unwrap().bytes().await.unwrap();
            files.delete(&path).await.unwrap();
            let dir = tempfile::tempdir().unwrap();
            let inventory = extract::records(&repository, &manifest, &dir.path().join("records")).await.unwrap();
            let damaged = extract::blobs(&repository, &manifest, &inventory, dir.path()).await.unwrap();
            let restored = hashes.iter().filter(|hash| dir.path().join(hash).exists()).count();
            assert!(restored > 0 && !damaged.is_empty() && restored + damaged.len() == hashes.len(), "{damaged:?}");
            assert_eq!(extract::list_blobs(&repository, &manifest).await.unwrap().len(), restored);
            files.put(&path, content.into()).await.unwrap();
        }
    });
}

#[test]
fn old_site_that_returns_changes_nothing() {
    world_sim::run(async {
        let (_, mut repository, old_site) = setup().await;
        repository.key = Some(RecoveryKey::generate(repository.world()).derive_host_key());
        let copy_time = std::time::Duration::from_secs(90);
        let options = Continuous { copy_time, rate: None, lock_days: None, confirmed_time: 0 };
        let copy = |cell, host| catch_up(&repository, cell, host, options, |_| std::future::ready(Ok(())));
        copy(&old_site, "c1").await.unwrap().unwrap();
        let new_site = FakeCell::default();
        new_site.revision.store(Revision::first_of(Generation::new(5).unwrap()).as_u64(), Ordering::Relaxed);
        new_site.add_image("new", "new");
        copy(&new_site, "c4").await.unwrap().unwrap();
        let chunks = repository.chunk_sizes().await.unwrap();

        old_site.add_image("old", "old");
        let refused = copy(&old_site, "c1").await.err().unwrap().to_string();
        assert!(refused.contains("it was restored elsewhere"), "{refused}");
        assert_eq!(repository.chunk_sizes().await.unwrap(), chunks);
        assert_eq!(assert_intact(&repository).await, 2);
        assert!(copy(&new_site, "c4").await.unwrap().is_some(), "the old site has left its lock");
    });
}
