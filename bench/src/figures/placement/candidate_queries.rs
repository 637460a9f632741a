//! `GET /allocation_candidates` compared with bare axum returning identical bytes, alternating with the same client.

use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::connect;
use crate::api::Admin;
use crate::http_client::{Connection, Endpoint};
use crate::load::{self, Load};
use crate::peers::axum::{MANY, ONE};
use crate::serve::{Certificates, ServerKind, ServerProcess};
use crate::stats::{median, quantile};
use crate::table::{Aim, Row};

const PATH: &str = "/placement/allocation_candidates?resources=VCPU:2,MEMORY_MB:4096,DISK_GB:20&limit=10";
const CLIENTS: usize = 32;
const ROUNDS: usize = 15;
const ROUND: Duration = Duration::from_millis(600);
/// Duration of the sequential requests in each round.
const ALONE: Duration = Duration::from_millis(200);
const WARM_UP: Duration = Duration::from_millis(500);

pub(super) async fn measure(admin: &Admin, providers: usize) -> anyhow::Result<Vec<Row>> {
    let mut ours = connect(&admin.endpoint, &admin.token, CLIENTS).await?;
    let certificates = Certificates::new()?;
    let dir = certificates.dir.path();
    let answer = ours[0].get(PATH).await?.is(200)?.body;
    std::fs::write(dir.join(ONE), &answer)?;
    std::fs::write(dir.join(MANY), &answer)?;
    let peer = ServerProcess::start(ServerKind::Axum, dir)?;
    let endpoint = Endpoint::new(peer.address, &std::fs::read(dir.join("authority.crt"))?)?;
    let mut bare = connect(&endpoint, &admin.token, CLIENTS).await?;

    round(&mut ours, WARM_UP).await?;
    round(&mut bare, WARM_UP).await?;
    let (mut of_ours, mut of_bare, mut own_ms, mut count) = (Vec::new(), Vec::new(), 0.0, 0);
    let (mut alone_ms, mut bare_alone_ms) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let load = round(&mut ours, ROUND).await?;
        of_ours.push(load.rate());
        own_ms += load.own_cpu_ms;
        count += load.took_ms.len();
        of_bare.push(round(&mut bare, ROUND).await?.rate());
        alone_ms.extend(round(&mut ours[..1], ALONE).await?.took_ms);
        bare_alone_ms.extend(round(&mut bare[..1], ALONE).await?.took_ms);
    }
    let label = format!("allocation candidates, {providers} providers, limit 10");
    let how = format!(
        "bare axum with the same {} B over HTTPS; {CLIENTS} clients, the client takes {:.3} ms CPU each",
        answer.len(),
        own_ms / count as f64,
    );
    let (p99, bare_p99) = (quantile(&mut alone_ms, 0.99), quantile(&mut bare_alone_ms, 0.99));
    Ok(vec![
        Row::new(label.clone(), median(&of_ours), "/s")
            .aim(Aim::AtLeast(5_000.0))
            .peer(&of_ours, &of_bare)
            .against(how),
        Row::new(format!("{label}, one at a time, p99"), p99, "ms")
            .aim(Aim::AtMost(2.0))
            .peer(&[p99], &[bare_p99])
            .against(format!("the same; p50 {:.2} ms, bare axum {:.2} ms", median(&alone_ms), median(&bare_alone_ms))),
    ])
}

async fn round(connections: &mut [Connection], span: Duration) -> anyhow::Result<Load> {
    load::run(connections, span, (Method::GET, PATH, &Bytes::new()), |answer| answer.is(200).map(drop)).await
}
