//! Signatures between real processes, each with the certificate of its own role.

use std::time::Duration;

use cell_tests::{Cell, SplitCell, records, until};
use coordinator::Operation;
use store::Record;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn altered_operation_is_refused_and_genuine_one_runs() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let mut apart = SplitCell::start(&cell, 1);
    cell.all_nodes_up();
    let admin = cell.admin();

    // The operations wait in the store, and outlast the API process and its key.
    apart.kill("coordinator");
    let [genuine, altered] = ["genuine", "altered"].map(|name| admin.create(name));
    apart.kill("api");
    apart.kill("store");
    let stored = records::read(&cell.home());
    let mut operations = stored.under(Operation::TABLE).into_iter().map(|key| Operation::decode(&stored.records[key]));
    let boot = operations.find_map(|found| found.ok().filter(|operation| operation.subject == altered)).unwrap();
    let deletion = Operation { kind: "server.delete".into(), version: 1, ..boot };
    records::set_record(&cell.home(), &deletion.key().to_text(), &deletion.encode());
    ["store", "coordinator", "api"].into_iter().for_each(|role| apart.run(role));

    let admin = cell.admin();
    admin.reaches(&genuine, "ACTIVE");
    until("the status names the refusal", WITHIN, || {
        let problems = cell.try_operator(&["status"])?["troubles"].to_string();
        let is_named = problems.contains(&altered) && problems.contains("differs from its signature");
        if is_named { Ok(()) } else { Err(problems) }
    });
    let failed = admin.reaches(&altered, "ERROR");
    assert!(failed["fault"]["message"].to_string().contains("signature"), "{failed}");
    assert_eq!(cell.guests().into_keys().collect::<Vec<_>>(), std::slice::from_ref(&genuine));

    cell.operator(&["keys", "rotate", "signing"]);
    for server in [&genuine, &altered] {
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(server);
    }
    cell.settles_empty(WITHIN);

    let log = std::fs::read(cell.path("agents/node-1/agent.wal")).unwrap();
    let entries = world::frames::parse(&log).0.into_iter().map(|record| agent_core::decode(record).unwrap().1);
    let mut signed = entries
        .filter_map(|entry| if let agent_core::Entry::SignedCommand(signed) = entry { Some(signed) } else { None });
    let names_request = |signed: &[u8]| {
        let text = String::from_utf8_lossy(signed);
        text.contains(&genuine) && text.contains("DELETE /compute/v2.1/servers/")
    };
    assert!(signed.any(|signed| names_request(&signed)), "the node's log has the user's request");
}
