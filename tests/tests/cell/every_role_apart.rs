//! Every role in its own process, communicating over mutual TLS.

use std::time::Duration;

use cell_tests::{Cell, SplitCell};

#[test]
fn split_roles_finish_a_killed_coordinators_operations() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let mut apart = SplitCell::start(&cell, 2);
    cell.all_nodes_up();

    let admin = cell.admin();
    let first = admin.create("first");
    admin.reaches(&first, "ACTIVE");
    let mut servers = vec![first];
    for round in 0..3 {
        // Creates succeed without a coordinator: the API only needs the store to accept them.
        servers.push(admin.create(&format!("before-{round}")));
        servers.push(admin.create(&format!("at-{round}")));
        apart.kill("coordinator");
        servers.push(admin.create(&format!("after-{round}")));
        apart.run("coordinator");
    }
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    assert_eq!(cell.guests().len(), servers.len());
    let audit = cell.audits_clean(Duration::from_secs(60));
    let views = audit["views"].as_array().expect("the audit lists the compared views");
    let roles = Vec::from_iter(views.iter().filter_map(|process| process.as_str()?.split('/').next()));
    assert_eq!(roles, ["api", "coordinator", "scheduler", "store"]);
    assert_eq!(audit["skipped_views"][0]["node"], "control/main", "the stopped process is named: {audit}");
    servers.iter().for_each(|id| drop(admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204)));
    servers.iter().for_each(|id| admin.vanishes(id));
    cell.settles_empty(Duration::from_secs(30));
}
