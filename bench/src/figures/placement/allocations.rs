//! `PUT /allocations/{consumer}` for distinct consumers: round-robin over all providers, and all on one.
//!
//! The baseline is bare axum, which responds once bare SQLite has synced the body: the same bytes, without any logic.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::json;
use world::ids::uuid::Uuid;

use super::{connect, id};
use crate::Settings;
use crate::api::Admin;
use crate::http_client::{Connection, Endpoint};
use crate::load::{self, Load};
use crate::peers::axum::{DATABASE_PATH, MANY, ONE};
use crate::serve::{Certificates, ServerKind, ServerProcess};
use crate::stats::median;
use crate::table::{Aim, Row};

const CLIENTS: usize = 32;
const ROUNDS: usize = 11;
const ROUND: Duration = Duration::from_millis(600);
const WARM_UP: Duration = Duration::from_millis(500);

pub(super) async fn measure(settings: &Settings, admin: &Admin, providers: usize) -> anyhow::Result<Vec<Row>> {
    let certificates = Certificates::new()?;
    let dir = certificates.dir.path();
    // On the same disk as the cells.
    let disk = tempfile::tempdir_in(&settings.dir)?;
    std::fs::write(dir.join(DATABASE_PATH), disk.path().join("kept.db").to_string_lossy().as_bytes())?;
    std::fs::write(dir.join(ONE), "")?;
    std::fs::write(dir.join(MANY), "")?;
    let peer = ServerProcess::start(ServerKind::Axum, dir)?;
    let endpoint = Endpoint::new(peer.address, &std::fs::read(dir.join("authority.crt"))?)?;
    let mut ours = connect(&admin.endpoint, &admin.token, CLIENTS).await?;
    let mut bare = connect(&endpoint, &admin.token, CLIENTS).await?;

    // Each provider count uses different consumers.
    let next = Cell::new(providers as u128 * 1_000_000_000);
    let all = |number: u128| (number % providers as u128) as usize;
    let one = |_| 0;
    round(&mut ours, WARM_UP, &next, all).await?;
    round(&mut bare, WARM_UP, &next, all).await?;
    let (mut of_all, mut of_one, mut of_bare) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        of_all.push(round(&mut ours, ROUND, &next, all).await?.rate());
        of_one.push(round(&mut ours, ROUND, &next, one).await?.rate());
        of_bare.push(round(&mut bare, ROUND, &next, all).await?.rate());
    }
    let label = format!("allocations, {providers} providers");
    let how = format!("bare axum over bare SQLite with group commit, the same bytes; {CLIENTS} clients");
    let hot = format!("as above; relative to round-robin allocations: {:.2}", median(&of_one) / median(&of_all));
    Ok(vec![
        Row::new(format!("{label}, round-robin"), median(&of_all), "/s")
            .aim(Aim::AtLeast(1_000.0))
            .peer(&of_all, &of_bare)
            .against(how),
        Row::new(format!("{label}, all of one"), median(&of_one), "/s")
            .aim(Aim::AtLeast(median(&of_all) / 2.0))
            .peer(&of_one, &of_bare)
            .against(hot),
    ])
}

async fn round(
    connections: &mut [Connection],
    span: Duration,
    next: &Cell<u128>,
    of: impl Fn(u128) -> usize,
) -> anyhow::Result<Load> {
    let ask = || {
        let number = next.replace(next.get() + 1);
        let taken =
            json!({ id(of(number)).to_string(): { "resources": { "VCPU": 1, "MEMORY_MB": 512, "DISK_GB": 1 } } });
        let body = json!({
            "allocations": taken, "consumer_generation": null, "consumer_type": "INSTANCE", "project_id": "bench",
            "user_id": "bench",
        });
        (Method::PUT, format!("/placement/allocations/{}", Uuid::from_u128(number)), Bytes::from(body.to_string()))
    };
    let take = async |_, connection: &mut Connection| {
        let (method, path, body) = ask();
        connection.ask(method, &path, body).await?.is(204).map(drop)
    };
    load::each(connections, span, take).await
}
