//! The node's report for a bundle: its recordings across crashes and compactions, and the selection of its log.

use agent_core::Refusal;
use agent_core::recording::{find, replay};
use diagnostics::Request;
use driver_fake::{DriverCall, Fault};
use prost::Message;
use proto::agent::recording::v1::NodeReport;
use proto::agent::state::v1::record::Entry;
use proto::agent::v1::Destroy;
use proto::agent::v1::perform_request::Action;

use super::cell::{Cell, Process, USER_DATA_BYTES, build, guest, id};
use super::perform;
use crate::report::{of_directory, of_node};

fn running_report(process: &Process, request: &Request) -> NodeReport {
    crate::REDACTOR.typed(&process.run(of_node(process.node(0), request)))
}

fn stored_report(cell: &Cell) -> NodeReport {
    let (report, problems) = of_directory(cell.log_path().parent().unwrap(), Vec::new(), &Request::default());
    assert!(problems.is_empty(), "{problems:?}");
    crate::REDACTOR.typed(&report)
}

fn destroy() -> Action {
    Action::Destroy(Destroy::default())
}

#[test]
fn failed_command_replays_after_compaction_and_crash() {
    let cell = Cell::new();
    let process = cell.start(&["n1", "n2"]);
    cell.machine.faults(|faults| faults.fail(DriverCall::Start, Fault::Failed("no memory".into()), 3));
    perform(&process, 0, 1, 11, build(11)).unwrap_err();
    cell.until(|| stored_report(&cell).recordings.len() == 1, "the recording is durable");
    let recordings_log = cell.log_path().with_file_name(crate::recordings::LOG);
    let stored = std::fs::read(&recordings_log).unwrap();
    assert!(stored.len() < USER_DATA_BYTES, "the user data is not stored");

    let rounds = 140;
    for round in 1..=rounds {
        perform(&process, 1, 2 * round, 12, build(12)).unwrap();
        perform(&process, 1, 2 * round + 1, 12, destroy()).unwrap();
    }
    assert!(
        std::fs::metadata(cell.log_path()).unwrap().len() < rounds * USER_DATA_BYTES as u64 / 2,
        "it was compacted"
    );
    assert_eq!(std::fs::read(&recordings_log).unwrap(), stored, "successful commands write no recording");
    process.kill();

    let process = cell.start(&["n1"]);
    for report in [running_report(&process, &Request::default()), stored_report(&cell)] {
        let found = find(&report.recordings, "n1", &id(1), 1);
        assert_eq!((found.len(), report.recordings.len()), (1, 1));
        let replayed = replay(found[0]);
        assert_eq!((replayed.divergence, replayed.reply), (None, Some(Err(Refusal::No("no memory".into())))));
        assert_eq!(replayed.lines.iter().filter(|line| line.starts_with("-> call driver.run")).count(), 3);
    }
}

#[test]
fn report_selects_by_server_and_time_without_user_data() {
    let cell = Cell::new();
    let process = cell.start(&["n1", "n10"]);
    perform(&process, 0, 1, 11, build(11)).unwrap();
    perform(&process, 0, 2, 12, build(12)).unwrap();
    perform(&process, 1, 3, 13, build(13)).unwrap();
    let since = process.world().wall();
    perform(&process, 0, 4, 11, destroy()).unwrap();

    // The operations of the recordings, and of the actions that the log begins.
    let operations = |request: Request| {
        let report = process.run(of_node(process.node(0), &request));
        assert!(!report.encode_to_vec().windows(16).any(|window| window == [b'#'; 16]), "user data");
        report.recordings.iter().for_each(|recording| assert_eq!(replay(recording).divergence, None));
        let commands = report.recordings.iter().flat_map(agent_core::recording::commands);
        let mut recorded: Vec<u8> = commands.map(|command| command.operation[15]).collect();
        recorded.sort_unstable();
        let entries = report.log.into_iter().filter_map(|timed| timed.record?.entry);
        let logged =
            entries.filter_map(|it| if let Entry::Begun(begun) = it { Some(begun.operation[15]) } else { None });
        assert_eq!(logged.collect::<Vec<_>>(), recorded);
        recorded
    };
    assert_eq!(operations(Request::default()), [1, 2, 4]);
    assert_eq!(
        operations(Request { subjects: vec![guest(11).to_string()], only_subjects: true, ..Request::default() }),
        [1, 4]
    );
    assert_eq!(operations(Request { since, ..Request::default() }), [4]);
}
