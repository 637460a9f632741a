//! Pages of the log, across files and the store.

use prost::Message;

use super::cluster::{Cluster, entry, numbers};
use crate::Filter;
use crate::page::{PageRequest, Position};

/// The numbers of the entries on all pages of four.
async fn read_pages(cluster: &Cluster, filter: &Filter, tenant: Option<&str>) -> Vec<u64> {
    let (mut found, mut before) = (Vec::new(), None);
    loop {
        let request = PageRequest { filter: filter.clone(), before, limit: 4, tenant: tenant.map(str::to_owned) };
        let page = Box::pin(request.read(cluster.archive(0))).await.unwrap();
        assert!(page.entries.len() == 4 || page.next.is_none());
        let entries = page.entries.into_iter().map(|it| audit_log::Entry::decode(it.entry).unwrap());
        found.extend(entries.map(|entry| entry.request_id.parse::<u64>().unwrap()));
        let Some(next) = page.next else { return found };
        before = Position::parse(&next.to_string());
    }
}

#[test]
fn pages_have_each_entry_once_despite_equal_times() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.write_days(2, 10).await;
        cluster.write(10).await;
        let mut expected = numbers(30);
        expected.reverse();
        assert_eq!(read_pages(&cluster, &Filter::default(), None).await, expected);

        expected.retain(|number| number % 3 == 1);
        assert_eq!(read_pages(&cluster, &Filter::default(), Some("owner-1")).await, expected);
        let by_actor = Filter { users: vec!["user-1".to_owned()], ..Filter::default() };
        assert_eq!(read_pages(&cluster, &by_actor, None).await, [21, 11, 1]);
        assert!(read_pages(&cluster, &by_actor, Some("owner-1")).await.is_empty(), "a hidden actor matches no filter");
    });
}

#[test]
fn ended_operations_are_indexed_and_selected_separately() {
    let carrier = audit_log::Entry { ended_operations: vec![entry(2, 5), entry(3, 5)], ..entry(1, 5) };
    let value = store::Record::encode(&audit_log::StoredEntry(carrier));
    let mut terms = Vec::new();
    crate::filter::terms(&value, |_, term| terms.push(term.to_vec())).unwrap();
    for (name, of_operations, expected) in
        [("web-1", false, 1), ("web-1", true, 0), ("web-3", false, 0), ("web-3", true, 1)]
    {
        let filter = Filter { resources: vec![name.to_owned()], of_operations, ..Filter::default() };
        let mut count = 0;
        filter.select(&value, |_| count += 1).unwrap();
        assert_eq!(count, expected, "{filter:?}");
        assert!(terms.iter().any(|term| term == name.as_bytes()), "a query would skip the file with {name}");
    }
}
