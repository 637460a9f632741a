//! The cost of a shadow policy: servers created per second with and without one, alternating on one cell.

use std::time::{Duration, Instant};

use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::figures::creates::drain;
use crate::load;
use crate::stats::ratio;
use crate::table::{Aim, Row};

const ROUNDS: usize = 8;
const KEY: &str = "scheduler.shadow";
const SHADOW_POLICY: &str = "pack=1, balance=0.5, images=0.5";
/// A configuration change reaches the scheduler within this time.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let mut admin = Admin::of(&cell).await?;
    admin.lift_quotas().await?;
    let network = admin.large_network().await?;
    let body = admin.server(&network);
    let mut connections = load::connect(&admin.endpoint, Some(&admin.token), settings.clients).await?;
    let span = settings.span() / (2 * ROUNDS as u32);
    let (mut plain, mut tried) = (Vec::new(), Vec::new());
    for round in 0..=2 * ROUNDS {
        // Each variant comes first equally often.
        let tries = matches!(round % 4, 1 | 2);
        let args = if tries { vec!["config", "set", KEY, SHADOW_POLICY] } else { vec!["config", "unset", KEY] };
        cell.run(&args).await?;
        tokio::time::sleep(APPLIED_WITHIN).await;
        let begun = Instant::now();
        let (load, _) = load::create(&mut connections, span, &body).await?;
        drain(&mut admin).await?;
        let rate = load.took_ms.len() as f64 / begun.elapsed().as_secs_f64();
        match (round, tries) {
            // The first round is the warm-up.
            (0, _) => {}
            (_, true) => tried.push(rate),
            (_, false) => plain.push(rate),
        }
    }
    let compared = cell.operator(&["sched", "policy"]).await?["schedulers"][0]["decisions"].to_string();
    cell.end().await?;
    let how = format!(
        "servers created per second with and without the shadow policy `{SHADOW_POLICY}`, in {ROUNDS} \
         alternating rounds; {compared} decisions"
    );
    Ok(vec![
        Row::new("cost of a shadow policy", 100.0 * (1.0 - ratio(&tried, &plain)), "%")
            .aim(Aim::AtMost(10.0))
            .against(how),
    ])
}
