//! The cell's metrics, as a scrape returns them.

use std::sync::atomic::{AtomicU32, Ordering};

use super::*;
use crate::Scraper;

/// A scraper of the states that `survey` returns, by the number of the survey; `None`: it hangs. Also the count of surveys.
fn scraper(world: &World, survey: fn(u32) -> Option<CellState>) -> (Scraper, Arc<AtomicU32>) {
    let (metrics, surveys) = (Metrics::default(), Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&surveys);
    publish(world, &metrics, move || {
        let state = survey(counted.fetch_add(1, Ordering::Relaxed));
        Box::pin(async move {
            match state {
                Some(state) => state,
                None => std::future::pending().await,
            }
        })
    });
    (Scraper::new(world, &metrics), surveys)
}

fn node(name: &str) -> NodeState {
    let amounts = vec![wire::Amount { class: "VCPU".into(), used: 3, capacity: 8 }];
    NodeState { name: name.into(), zone: "nova".into(), is_up: true, amounts, ..NodeState::default() }
}

fn mixed_cell() -> CellState {
    let hostile = Problem::new(ProblemKind::UnknownGuest, "a\"} 1\\", "");
    CellState {
        problems: vec![Problem::new(ProblemKind::NodeDown, "agent/c", ""), hostile.clone(), hostile],
        nodes: vec![
            node("a"),
            node("b"),
            NodeState { is_up: false, ..node("c") },
            NodeState { fails_self_check: true, ..node("d") },
            NodeState { is_disabled: true, zone: "east".into(), ..node("e") },
        ],
        ..CellState::default()
    }
}

#[test]
fn problems_nodes_and_usable_capacity_are_reported() {
    world_sim::run(async {
        let text = scraper(&world_sim::world(), |_| Some(mixed_cell())).0.scrape().await;
        for line in [
            r#"mainstay_problems{kind="node-down",severity="critical"} 1"#,
            r#"mainstay_problems{kind="store-full",severity="critical"} 0"#,
            r#"mainstay_problem_subjects{kind="unknown-guest",severity="warning",subject="a\"} 1\\"} 2"#,
            r#"mainstay_nodes{state="up"} 2"#,
            r#"mainstay_nodes{state="failing"} 1"#,
            r#"mainstay_node_up{node="c"} 0"#,
            r#"mainstay_capacity_resources{zone="nova",class="VCPU"} 16"#,
            r#"mainstay_allocated_resources{zone="nova",class="VCPU"} 6"#,
            r#"mainstay_capacity_resources{zone="east",class="VCPU"} 0"#,
            "mainstay_store_available 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
        assert_eq!(text.matches("\nmainstay_problems{").count(), ProblemKind::ALL.len());
    });
}

fn large_failed_cell() -> CellState {
    let names = (0..5000).map(|number| format!("n{number}"));
    CellState {
        problems: names.clone().map(|name| Problem::new(ProblemKind::NodeDown, name, "")).collect(),
        nodes: names.map(|name| node(&name)).collect(),
        ..CellState::default()
    }
}

#[test]
fn large_cell_is_surveyed_seldom_and_subjects_are_bounded() {
    world_sim::run(async {
        let world = world_sim::world();
        let (scraper, surveys) = scraper(&world, |_| Some(large_failed_cell()));
        world.sleep(AGE_MAX).await;
        assert_eq!(surveys.load(Ordering::Relaxed), 0);
        for expected in [1, 1, 2] {
            let text = scraper.scrape().await;
            assert_eq!(surveys.load(Ordering::Relaxed), expected);
            assert_eq!(text.matches("\nmainstay_problem_subjects{").count(), SUBJECTS_MAX);
            assert!(text.contains("mainstay_problems{kind=\"node-down\",severity=\"critical\"} 5000\n"));
            world.sleep(Duration::from_secs(6)).await;
        }
    });
}

#[test]
fn hanging_survey_serves_old_values_for_a_limited_time() {
    world_sim::run(async {
        let world = world_sim::world();
        let (scraper, _) = scraper(&world, |number| (number != 1 && number != 2).then(mixed_cell));
        for (has_values, pause) in [(true, 15), (true, 200), (false, 61), (true, 0)] {
            assert_eq!(scraper.scrape().await.contains("\nmainstay_store_available 1\n"), has_values, "{pause}");
            world.sleep(Duration::from_secs(pause)).await;
        }
    });
}
