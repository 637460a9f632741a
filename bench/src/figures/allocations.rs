//! Allocations through the placement API, each a durable commit: with one provider per client, and with one contended
//! provider for all.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::Context;
use http::{HeaderValue, Method};
use serde_json::json;

use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::http_client::Connection;
use crate::load::{self, Load};
use crate::stats::{median, quantile};
use crate::table::{Aim, Row};

/// Number of rounds of each variant.
const ROUNDS: u32 = 3;
const WARM_UP: Duration = Duration::from_secs(1);
const VERSION: HeaderValue = HeaderValue::from_static("placement 1.39");
/// More than any benchmark allocates.
const PLENTY: u32 = 2_000_000_000;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(0)).await?;
    let admin = Admin::of(&cell).await?;
    let mut connections = load::connect(&admin.endpoint, Some(&admin.token), settings.clients).await?;
    let mut providers = Vec::new();
    for (number, connection) in connections.iter_mut().enumerate() {
        connection.set_header("openstack-api-version", VERSION);
        providers.push(provider(connection, number).await?);
    }
    let created = RefCell::new(0_u64);
    let mut run_load = async |span, provider: &dyn Fn(usize) -> usize| -> anyhow::Result<Load> {
        let one = async |client: usize, connection: &mut Connection| -> anyhow::Result<()> {
            let number = created.replace_with(|created| *created + 1);
            let of = &providers[provider(client)];
            let body = json!({
                "allocations": { of: { "resources": { "VCPU": 1, "MEMORY_MB": 512 } } },
                "project_id": "bench", "user_id": "bench", "consumer_generation": null, "consumer_type": "INSTANCE",
            });
            let path = format!("/placement/allocations/c0000000-0000-4000-8000-{number:012x}");
            connection.ask(Method::PUT, &path, body.to_string().into()).await?.is(204).map(drop)
        };
        load::each(&mut connections, span, one).await
    };
    run_load(WARM_UP, &|client| client).await?;
    let round = settings.span() / (2 * ROUNDS);
    let (mut own, mut hot) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        own.push(run_load(round, &|client| client).await?);
        hot.push(run_load(round, &|_| 0).await?);
    }
    let created = created.into_inner();
    cell.end().await?;

    let rate = |loads: &[Load]| median(&loads.iter().map(Load::rate).collect::<Vec<_>>());
    let p99 = |loads: &[Load]| {
        let mut took: Vec<f64> = loads.iter().flat_map(|load| load.took_ms.iter().copied()).collect();
        quantile(&mut took, 0.99)
    };
    let how = |loads: &[Load]| {
        format!(
            "{} clients, PUT /allocations/{{consumer}}, {created} in all; p99 {:.0} ms",
            settings.clients,
            p99(loads)
        )
    };
    let apart = rate(&own);
    Ok(vec![
        Row::new("allocations, a provider for each client", apart, "/s").aim(Aim::AtLeast(1000.0)).against(how(&own)),
        Row::new("allocations, one provider for all", rate(&hot), "/s")
            .aim(Aim::AtLeast(apart / 2.0))
            .against(how(&hot)),
    ])
}

/// Creates a provider with ample inventory, and returns its id.
async fn provider(connection: &mut Connection, number: usize) -> anyhow::Result<String> {
    let body = json!({ "name": format!("bench-{number}") }).to_string();
    let created = connection.ask(Method::POST, "/placement/resource_providers", body.into()).await?.is(200)?.json()?;
    let id = created["uuid"].as_str().context("a provider has an id")?.to_owned();
    let inventories = json!({ "VCPU": { "total": PLENTY }, "MEMORY_MB": { "total": PLENTY } });
    let body = json!({ "resource_provider_generation": 0, "inventories": inventories }).to_string();
    connection
        .ask(Method::PUT, &format!("/placement/resource_providers/{id}/inventories"), body.into())
        .await?
        .is(200)?;
    Ok(id)
}
