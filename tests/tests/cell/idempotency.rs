//! A `POST` that is retried with its idempotency key after the API was killed creates exactly one server.

use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cell_tests::{Answer, Cell, Client, until};
use serde_json::Value;

const ROUNDS: usize = 4;
const CLIENTS: usize = 4;

fn post(client: &Client, key: &str, body: &Value) -> Result<Answer, String> {
    let body = body.to_string();
    client.send("POST", "/compute/v2.1/servers", &[("idempotency-key", key)], Some(body.as_bytes()))
}

#[test]
fn retried_create_after_a_kill_creates_one_server() {
    // An interrupted boot tries the nodes one by one, and waits for each to reconnect.
    let mut cell = Cell::start(3);
    let admin = cell.admin();
    let mut lost = 0;
    for round in 0..ROUNDS {
        let (together, answered) = (Barrier::new(CLIENTS + 1), AtomicUsize::new(0));
        let names: Vec<String> = (0..CLIENTS).map(|number| format!("n-{round}-{number}")).collect();
        let first: Vec<Result<Answer, String>> = std::thread::scope(|scope| {
            let ask = |name: &String| {
                let (admin, body) = (admin.clone(), admin.server(name));
                // Connect first, so that the kill hits the request itself.
                let _there = admin.get("/compute/v2.1/");
                together.wait();
                let answer = post(&admin, name, &body);
                answered.fetch_add(1, Ordering::Relaxed);
                answer
            };
            let threads: Vec<_> = names.iter().map(|name| scope.spawn(move || ask(name))).collect();
            together.wait();
            // In each round the kill waits for one more response; in the first it is immediate.
            until("enough requests are answered", Duration::from_secs(20), || {
                let answered = answered.load(Ordering::Relaxed);
                if answered >= round.min(CLIENTS - 1) { Ok(()) } else { Err(answered.to_string()) }
            });
            cell.kill();
            threads.into_iter().map(|thread| thread.join().expect("it ends")).collect()
        });
        cell.run();
        cell.all_nodes_up();
        for (name, first) in names.iter().zip(first) {
            let body = admin.server(name);
            let answer = until("the retry is answered", Duration::from_secs(30), || match post(&admin, name, &body) {
                Ok(answer) if answer.status == 409 || answer.status == 503 => Err(answer.body.to_string()),
                Ok(answer) => Ok(answer),
                Err(error) => Err(error),
            });
            let id = answer.is(202).text("/server/id");
            match first {
                Ok(first) => assert_eq!(first.is(202).text("/server/id"), id, "{name} was created twice"),
                Err(_) => lost += 1,
            }
            let again = post(&admin, name, &body).expect("it is answered").is(202).text("/server/id");
            assert_eq!(again, id);
            post(&admin, name, &admin.server("another")).expect("it is answered").is(422);
        }
        let mut created: Vec<String> = admin.servers().iter().map(|server| server["name"].to_string()).collect();
        created.sort();
        assert_eq!(created, names.iter().map(|name| format!("\"{name}\"")).collect::<Vec<_>>());
        let ids: Vec<String> = admin.servers().iter().filter_map(|s| s["id"].as_str().map(str::to_owned)).collect();
        ids.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
        ids.iter().for_each(|id| drop(admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204)));
        ids.iter().for_each(|id| admin.vanishes(id));
        // A retry does not recreate a deleted server.
        post(&admin, &names[0], &admin.server(&names[0])).expect("it is answered").is(202);
        assert!(admin.servers().is_empty());
    }
    println!("{lost} of {} answers were lost", ROUNDS * CLIENTS);
    cell.settles_empty(Duration::from_secs(20));
    cell.audits_clean(Duration::from_secs(20));
}
