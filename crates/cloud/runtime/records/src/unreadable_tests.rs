//! A view with the indexes of a cell never shows an unreadable record as absent.

use std::sync::Arc;

use placement::{Provider, ProviderId};
use store::{Index, Key, Reader, Record, Store, Txn, View};

const BY_NAME: &str = "providers by name";

/// A view with the providers `good` and `bad`. The bytes of the second have been changed by `damage`.
async fn view_with(damage: fn(&mut Vec<u8>)) -> (Arc<View>, Key) {
    let world = world_sim::world();
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
    let [good, bad] = ["good", "bad"].map(|name| Provider::new(ProviderId::random(&world), name));
    let mut bytes = bad.encode().to_vec();
    damage(&mut bytes);
    let mut txn = Txn::new();
    txn.create(good.key(), good.encode()).create(bad.key(), bytes);
    store.commit(txn).await.unwrap();
    let mut indexes = crate::indexes();
    indexes.push(Index::new(BY_NAME, Provider::TABLE, |_, bytes| {
        Vec::from_iter(Provider::decode(bytes).map(|it| it.name))
    }));
    (View::open(&world, store, indexes).await.unwrap(), bad.key())
}

fn count(name: &'static str) -> impl Fn(&Reader<'_>) -> usize {
    move |reader| reader.by::<Provider>(BY_NAME, name).filter_map(Result::ok).count()
}

#[test]
fn newer_record_fails_only_the_reads_that_contain_it() {
    world_sim::run(async {
        let (view, key) = view_with(|bytes| bytes[0] = 9).await;
        assert_eq!(view.read(count("good")).await, Ok(1));
        let error = view.read(count("bad")).await.unwrap_err();
        assert!(error.reason.contains(&key.to_string()) && error.reason.contains("version 9"), "{error}");
        assert!(!error.for_tenants().contains(&key.to_string()) && error.for_tenants().contains("newer release"));
        let all = |reader: &Reader<'_>| reader.all::<Provider>().filter_map(Result::ok).count();
        assert!(view.read(all).await.is_err());
        assert_eq!(view.read_skipping_unreadable(all).await, Ok(1));
    });
}

#[test]
fn damaged_record_fails_lookups_until_it_is_removed() {
    world_sim::run(async {
        let (view, key) = view_with(|bytes| *bytes = vec![1, 0xff]).await;
        assert!(view.read(count("good")).await.is_err());
        assert_eq!(view.try_complete().unwrap().peek(|reader| reader.unreadable().len()), 1);
        let mut txn = Txn::new();
        txn.exists(key.clone()).delete(key);
        view.store().commit(txn).await.unwrap();
        assert_eq!(view.read(count("good")).await, Ok(1));
        assert!(!view.try_complete().unwrap().peek(|reader| reader.has_unreadable()));
    });
}
