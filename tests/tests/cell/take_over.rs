//! Two coordinators in processes of their own: one is killed in the midst of its work, and the other ends it.

use std::time::Duration;

use cell_tests::{Cell, Crew, Signal, timed, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(30);
const SERVERS: usize = 6;
const NODES: [&str; 2] = ["node-1", "node-2"];

/// All works that operators are shown, by what they are about.
fn works(cell: &Cell) -> Result<Vec<Value>, String> {
    let works = cell.try_operator(&["work", "list"])?;
    Ok(works.as_array().cloned().unwrap_or_default())
}

fn owned_by<'a>(works: &'a [Value], owner: &str) -> Vec<&'a Value> {
    works.iter().filter(|work| work["owner"] == owner).collect()
}

/// With a coordinator `one` and a coordinator `two`.
fn cell_of_two() -> (Cell, Crew) {
    let (cell, mut crew) = Crew::muster();
    let live = Crew::address();
    crew.finds(&[&live]);
    crew.serve("live", "liveness", &live, &[]);
    crew.serve("store", "store", "127.0.0.1:0", &[]);
    crew.serve("scheduler", "scheduler", "127.0.0.1:0", &[]);
    crew.serve("one", "coordinator", "127.0.0.1:0", &[]);
    crew.serve("two", "coordinator", "127.0.0.1:0", &[]);
    crew.serve("api", "api", "127.0.0.1:0", &[]);
    crew.agent("agents", &NODES, None, &[]);
    cell.nodes_up(NODES.len());
    (cell, crew)
}

#[test]
fn retry_is_passed_to_the_coordinator_of_the_operation() {
    let (cell, crew) = cell_of_two();
    let admin = cell.admin();
    // Which coordinator gets an operation is drawn, so any number of servers may be needed.
    let unlimited = json!({ "quota_set": { "instances": -1, "cores": -1, "ram": -1 } });
    let quota = format!("/compute/v2.1/os-quota-sets/{}", admin.project);
    admin.ask("PUT", &quota, Some(&unlimited)).expect("an answer").is(200);
    crew.signal("agents", Signal::STOP);
    // Commands ask the first coordinator by name.
    let id = until("the other one has an operation", WITHIN, || {
        let server = admin.create("held");
        let work = cell.try_operator(&["work", "show", &server])?["work"].clone();
        if work["owner"] == "two" {
            return Ok(server);
        }
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        Err(work.to_string())
    });
    cell.operator(&["work", "retry", &id]);
    crew.signal("two", Signal::STOP);
    assert!(cell.try_operator(&["work", "retry", &id]).is_err(), "nobody else says that it is done");
    crew.signal("two", Signal::CONT);
    crew.signal("agents", Signal::CONT);
    admin.reaches(&id, "ACTIVE");
}

#[test]
fn another_coordinator_finishes_after_a_kill() {
    let (cell, mut crew) = cell_of_two();
    let admin = cell.admin();
    let first = admin.create("first");
    admin.reaches(&first, "ACTIVE");

    // Agents that stand still hold every build in its midst.
    crew.signal("agents", Signal::STOP);
    let servers: Vec<String> = (0..SERVERS).map(|number| admin.create(&format!("held-{number}"))).collect();
    let begun = until("all builds have begun", WITHIN, || match works(&cell)? {
        all if all.iter().filter(|work| journal(&cell, work) > 0).count() == SERVERS => Ok(all),
        all => Err(format!("{all:?}")),
    });
    until("the step of each is shown, whichever coordinator has it", WITHIN, || match works(&cell)? {
        all if all.iter().all(|work| work["step"] == "build on node") => Ok(()),
        all => Err(format!("{all:?}")),
    });
    let (killed, other) = if owned_by(&begun, "one").len() * 2 > SERVERS { ("one", "two") } else { ("two", "one") };
    let lost = owned_by(&begun, killed).len();
    assert!(lost > 0, "{begun:?}");

    crew.kill(killed);
    let mut taken = Vec::new();
    let took = timed(|| {
        taken = until("its works are the other's", WITHIN, || match works(&cell)? {
            all if owned_by(&all, other).len() == SERVERS => Ok(all),
            all => Err(format!("{all:?}")),
        });
    });
    println!("from the kill of a coordinator until operators saw its {lost} works taken over: {took:?}");
    let from: Vec<&Value> = taken.iter().filter(|work| work["taken_from"] == killed).collect();
    assert_eq!(from.len(), lost, "{taken:?}");
    let epoch = |works: &[Value], id: &Value| works.iter().find(|work| work["id"] == *id)?["epoch"].as_u64();
    let raised = |work: &&Value| epoch(&taken, &work["id"]) == epoch(&begun, &work["id"]).map(|epoch| epoch + 1);
    assert!(from.iter().all(raised), "{begun:?}, then {taken:?}");
    let (_, said) = cell.said(&["work", "list"]);
    assert!(said.contains(&format!("{other}, taken over from {killed}")), "{said}");

    crew.signal("agents", Signal::CONT);
    for server in servers.iter().chain([&first]) {
        admin.reaches(server, "ACTIVE");
    }
    assert_eq!(cell.guests().len(), SERVERS + 1);
    // What comes now is given to who is there.
    let last = admin.create("last");
    admin.reaches(&last, "ACTIVE");
    for server in servers.iter().chain([&first, &last]) {
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(server);
    }
    cell.settles_empty(WITHIN);
}

/// How many entries the journal of `work` has.
fn journal(cell: &Cell, work: &Value) -> usize {
    let shown = cell.try_operator(&["work", "show", work["id"].as_str().unwrap_or_default()]).unwrap_or_default();
    shown["journal"].as_array().map_or(0, Vec::len)
}
