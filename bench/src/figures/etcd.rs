//! The store on real etcd: creates from three committers that all increment one bounded counter, compared with bare
//! etcd transactions without a counter, and with a typical compare-and-swap loop.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use bytes::Bytes;
use futures_util::future::try_join_all;
use store::{Key, Revision, Store, Txn};
use store_etcd::{EtcdStore, Settings, Tls};
use test_servers::etcd::{Etcd, Options};

use crate::peers::etcd::Bare;
use crate::serve::world;
use crate::stats::median;
use crate::table::{Aim, Row};

const COMMITTERS: usize = 3;
/// Creates in flight per committer.
const IN_FLIGHT: usize = 64;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(1000);
/// About the size of a new server's record, and of its operation.
const RECORD_BYTES: usize = 300;
const LOG_BYTES: usize = 100;
const LIMIT: &str = "limit";
const COUNTER: &str = "counter";
const BOUND: u64 = 1_000_000_000;

pub async fn measure() -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for members in [1, 3] {
        rows.extend(of_members(members).await?);
    }
    Ok(rows)
}

async fn of_members(members: usize) -> anyhow::Result<Vec<Row>> {
    let etcd = Etcd::start(&world(), &Options::members(members));
    let own = etcd.client_certificate(&world());
    let (mut ours, mut bare, mut naive, mut least) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let shares = creates(&etcd, &own, &format!("/ours/{round}/")).await?;
        ours.push(shares.iter().sum());
        least.push(shares.iter().copied().fold(f64::INFINITY, f64::min) / ours[round] * 100.0);
        let peer = Bare::open(&etcd, Some(&own), &format!("/bare/{round}/")).await?;
        bare.push(plain(&peer).await?);
        let peer = Bare::open(&etcd, Some(&own), &format!("/naive/{round}/")).await?;
        let begun = Instant::now();
        let over = || begun.elapsed() >= ROUND;
        naive.push(total(async |_, number, record, log| peer.naive(number, &record, &log, over).await).await?);
    }
    let where_ = if members == 1 { "one member".to_owned() } else { format!("{members} members on one disk") };
    let how = format!(
        "{COMMITTERS} committers with {IN_FLIGHT} in flight each: 2 new keys of {RECORD_BYTES} and {LOG_BYTES} \
         B, one bounded add to one counter, the limit's record unchanged; mutual TLS, {ROUNDS} alternating \
         rounds"
    );
    Ok(vec![
        Row::new(format!("etcd creates, {where_}"), median(&ours), "/s")
            .aim(Aim::OfPeer(1.0))
            .peer(&ours, &bare)
            .against(format!("bare transactions without the counter; ours: {how}")),
        Row::new(format!("etcd creates beside compare-and-swap, {where_}"), median(&ours), "/s")
            .aim(Aim::OfPeer(10.0))
            .peer(&ours, &naive)
            .against("the same with the counter, which each client reads and retries on conflict"),
        Row::new(format!("etcd, least share of a committer, {where_}"), median(&least), "%")
            .against("of all creates; a third would be even"),
    ])
}

/// Bare transactions per second on an idle cell's etcd, for each round.
pub async fn bare(etcd: &Etcd, name: &str) -> anyhow::Result<Vec<f64>> {
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        rounds.push(plain(&Bare::open(etcd, None, &format!("/bare/{name}/{round}/")).await?).await?);
    }
    Ok(rounds)
}

async fn plain(peer: &Bare) -> anyhow::Result<f64> {
    total(async |_, number, record, log| peer.plain(number, &record, &log).await.map(|()| true)).await
}

/// Creates per second of each committer.
async fn creates(etcd: &Etcd, own: &pki::IssuedCertificate, prefix: &str) -> anyhow::Result<Vec<f64>> {
    let stores = (0..COMMITTERS).map(|_| open(etcd, own, prefix)).collect::<Result<Vec<_>, _>>()?;
    let mut limit = Txn::new();
    limit.create(Key::from(LIMIT), Bytes::from_static(b"1000000000"));
    let limit = stores[0].commit(limit).await?;
    rates(async |committer, number, record, log| {
        create(&stores[committer], limit, number, record, log).await?;
        Ok(true)
    })
    .await
}

fn open(etcd: &Etcd, own: &pki::IssuedCertificate, prefix: &str) -> anyhow::Result<EtcdStore> {
    let tls = Tls::new(etcd.authority_pem(), &own.certificate_pem, &own.key_pem)?;
    let (endpoints, prefix) = (etcd.endpoints(), prefix.to_owned());
    Ok(store_etcd::open(&world(), Settings { endpoints, tls: Some(tls), prefix, generation: 0, user: None })?)
}

async fn create(store: &EtcdStore, limit: Revision, number: u64, record: Bytes, log: Bytes) -> anyhow::Result<()> {
    let mut txn = Txn::new();
    txn.unchanged(Key::from(LIMIT), limit);
    txn.create(Key::from(format!("server/{number:016x}")), record);
    txn.create(Key::from(format!("log/{number:016x}")), log);
    txn.add(Key::from(COUNTER), 1, Some(BOUND));
    store.commit(txn).await.map(drop).map_err(|error| anyhow!("{error}"))
}

async fn total<F>(one: F) -> anyhow::Result<f64>
where
    F: AsyncFn(usize, u64, Bytes, Bytes) -> anyhow::Result<bool>,
{
    Ok(rates(one).await?.into_iter().sum())
}

/// Successes of `one` per second, for each committer.
async fn rates<F>(one: F) -> anyhow::Result<Vec<f64>>
where
    F: AsyncFn(usize, u64, Bytes, Bytes) -> anyhow::Result<bool>,
{
    let (begun, next) = (Instant::now(), Cell::new(0u64));
    let (record, log) = (Bytes::from(vec![b'r'; RECORD_BYTES]), Bytes::from(vec![b'l'; LOG_BYTES]));
    let of = async |committer: usize| -> anyhow::Result<f64> {
        let done = Cell::new(0u64);
        let client = async |_| -> anyhow::Result<()> {
            while begun.elapsed() < ROUND {
                next.set(next.get() + 1);
                // Unordered keys, like those of servers.
                let number = next.get().wrapping_mul(0x9e37_79b9_7f4a_7c15);
                if one(committer, number, record.clone(), log.clone()).await? {
                    done.set(done.get() + 1);
                }
            }
            Ok(())
        };
        try_join_all((0..IN_FLIGHT).map(client)).await?;
        Ok(done.get() as f64 / begun.elapsed().as_secs_f64())
    };
    try_join_all((0..COMMITTERS).map(of)).await
}
