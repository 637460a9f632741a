//! Tests the lists that are long enough to be sorted and searched by their summaries.

use super::*;

/// The ids in all pages of a list.
async fn listed(cloud: &Cloud, token: &str, query: &str) -> Vec<String> {
    let (mut path, mut ids) = (format!("volumes?{query}"), Vec::new());
    loop {
        let page = cloud.get(token, &path).await.is(200);
        ids.extend(page["volumes"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap().to_owned()));
        let Some(next) = page["volumes_links"][0]["href"].as_str() else { return ids };
        path = next.strip_prefix("https://cloud").unwrap().to_owned();
    }
}

#[tokio::test]
async fn summaries_give_the_same_pages_as_records() {
    let cloud = Cloud::new().await;
    let first = cloud.volume(BLUE, "first", json!({})).await["id"].as_str().unwrap().to_owned();
    let (original, _) =
        cloud.view.read(|reader| reader.get_by_text::<VolumeRecord>(&first)).await.unwrap().unwrap().unwrap();
    let id = |number: u64| world::ids::uuid::Uuid::from_u64_pair((number * 37 % 83) << 32, 1);
    for number in 1..=80_u64 {
        let volume = VolumeRecord {
            id: volumes::VolumeId::from_uuid(id(number)),
            name: format!("Data-{}", number % 20),
            gib: 1 + number % 17,
            created: Wall::from_micros(number % 3),
            fault: number.is_multiple_of(9).then(|| "failed".into()),
            project: if number > 70 { "red".parse().unwrap() } else { original.project.clone() },
            ..original.clone()
        };
        let mut txn = Txn::new();
        txn.create(volume.key(), volume.encode());
        cloud.view.store().commit(txn).await.unwrap();
    }
    cloud.call(BLUE, "POST os-volume-transfer", json!({ "transfer": { "volume_id": first } })).await.is(202);
    for number in [1, 2, 3] {
        cloud.attach(&id(number).to_string()).await;
    }
    for (token, filter, sort, count) in [
        (BLUE, "", "name:asc", 71),
        (BLUE, "", "size:desc,name:asc", 71),
        (BLUE, "", "status:asc", 71),
        (BLUE, "status=available", "size:asc", 60),
        (BLUE, "name~=a-1", "name:desc", 35),
        (ADMIN, "all_tenants=1", "status:desc", 81),
        (ADMIN, "all_tenants=1&mainstay:search=DATA-1", "size:asc", 44),
    ] {
        // No volume is bootable, and the summaries lack that attribute.
        let expected = listed(&cloud, token, &format!("sort={sort},bootable&{filter}")).await;
        assert_eq!(expected.len(), count, "{filter}");
        assert_eq!(listed(&cloud, token, &format!("sort={sort}&limit=35&{filter}")).await, expected, "{sort} {filter}");
    }
    for (filter, count) in [("status=in-use", 3), ("status=error", 7), ("mainstay:search=data-19", 3)] {
        let expected = listed(&cloud, BLUE, &format!("sort=bootable&{filter}")).await;
        assert_eq!(expected.len(), count, "{filter}");
        assert_eq!(listed(&cloud, BLUE, &format!("limit=2&{filter}")).await, expected, "{filter}");
    }
    let by_id = format!("mainstay:search={}", first[..13].to_uppercase());
    assert_eq!(listed(&cloud, BLUE, &by_id).await, [first.as_str()]);
    assert!(listed(&cloud, RED, &by_id).await.is_empty());
}
