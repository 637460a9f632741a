//! Interrupts each phase at each step, and lets other importers and the source's operator interfere.
//!
//! The [`Lab`] checks at each action that no server runs twice, and that no address has two owners.

mod lab;
mod source_faults;

use std::sync::Arc;

use importer::Action;
use serde_json::json;

use self::lab::{Lab, build_input};
use super::{Context, Parameters, PhaseError, Summary};
use crate::cell::CellError;
use crate::document::{ItemKind, Key};
use crate::mock::exports::add_image;
use crate::mock::sample::{LAB, LAN, OFFICE, SERVER, SHOP, VOLUME};
use crate::mock::{Fault, MockSource, Response};
use crate::options::Options;
use crate::source::{Access, Call, parallel_map};

const CUTOVER: [&str; 10] =
    ["freeze", "read", "stage", "lock", "stop", "fence", "disks", "verify", "activate", "enable"];
const ROLLBACK: [&str; 8] = ["stop", "disks", "unfence", "start", "verify", "enable", "withdraw", "close"];

type Command = fn(&Arc<Lab>) -> Result<Summary, PhaseError>;

/// Kills `command` after the effects that precede `step`, and before it is journaled.
fn kill_before(lab: &Arc<Lab>, command: Command, step: &'static str) {
    lab.model.lock().fatal_step = Some(step);
    assert_fails(command(lab), "killed");
}

/// Kills `command` when it has journaled and announced a step.
fn kill_at(lab: &Arc<Lab>, command: Command, line: &str) {
    lab.on_line(line, |lab| lab.model.lock().is_killed = true);
    assert_fails(command(lab), "killed");
}

#[track_caller]
fn assert_fails(result: Result<Summary, PhaseError>, text: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

fn run_cases(steps: &[&'static str], case: impl Fn(&'static str) -> Result<(), PhaseError> + Sync) {
    parallel_map(steps, |step| case(step).map_err(|error| (*step, error))).unwrap();
}

#[test]
fn phases_that_are_killed_at_each_step_finish() {
    let lab = Lab::start_with_local_disk();
    for step in CUTOVER {
        kill_before(&lab, Lab::cut_over, step);
        kill_at(&lab, Lab::cut_over, &format!("cutover: {step}:"));
        assert_fails(lab.commit(), "is not cut over");
    }
    lab.cut_over().unwrap();
    lab.assert_in_cell();
    for step in ROLLBACK {
        kill_before(&lab, Lab::roll_back, step);
        if step != "close" {
            kill_at(&lab, Lab::roll_back, &format!("rollback: {step}:"));
        }
    }
    lab.roll_back().unwrap();
    lab.assert_in_source();
    let patterns = ["os-stop", "createImage", "os-start", "DELETE /image/"];
    assert_eq!(patterns.map(|pattern| lab.mock.state().count(pattern)), [1; 4]);
    assert_eq!(lab.mock.state().requests.iter().filter(|request| request.method == "DELETE").count(), 1);

    lab.cut_over().unwrap();
    for step in ["delete", "release", "close"] {
        kill_before(&lab, Lab::commit, step);
        assert_fails(lab.roll_back(), "is committed");
    }
    lab.commit().unwrap();
    assert_eq!(lab.count_lines("Commit shop?"), 1);
    let collections = ["compute/servers", "volume/volumes", "network/ports", "network/networks"];
    assert_eq!(collections.map(|name| lab.mock.state().list(name).len()), [0, 0, 0, 1]);
    lab.assert_cell_serves();
    let model = lab.model.lock();
    assert_eq!(model.committed, model.staged);
}

#[test]
fn prepare_that_is_killed_at_each_step_finishes() {
    let lab = Lab::start();
    let prepare: Command = |lab| {
        let ranges = ["10.2.0.200-10.2.0.254".parse().unwrap()];
        lab.run(|context| super::prepare(context, &build_input(Options::default()), &ranges))
    };
    for step in ["read", "records", "images", "addresses"] {
        kill_at(&lab, prepare, &format!("prepare: {step}:"));
    }
    prepare(&lab).unwrap();
    prepare(&lab).unwrap();
    let subnet = lab.read("network/subnets", &OFFICE.subnet_id());
    assert_eq!(subnet["allocation_pools"], json!([{ "start": "10.2.0.2", "end": "10.2.0.199" }]));
    assert_eq!(lab.count_changes(), 1);
}

#[test]
fn rollback_undoes_a_cutover_from_each_step() {
    let lab = Lab::start();
    // Nothing is lost, so nothing is asked.
    lab.model.lock().declines = true;
    for step in CUTOVER {
        kill_before(&lab, Lab::cut_over, step);
        lab.roll_back().expect(step);
        lab.assert_in_source();
        let stops = lab.count_lines("cutover: stop:");
        assert_eq!(lab.mock.state().count("os-stop"), stops, "{step}");
    }
}

#[test]
fn cutover_reverses_a_rollback_from_each_step() {
    let lab = Lab::start_with_local_disk();
    lab.cut_over().unwrap();
    let mut copies = 1;
    for step in ROLLBACK {
        lab.model.lock().lines.clear();
        kill_before(&lab, Lab::roll_back, step);
        lab.cut_over().expect(step);
        lab.assert_in_cell();
        // Only a rollback that has begun to erase is completed first.
        copies += usize::from(["withdraw", "close"].contains(&step));
        assert_eq!(lab.mock.state().count("createImage"), copies, "{step}");
        assert_eq!(lab.count_lines("Continue with") == 1, ["start", "verify", "enable"].contains(&step));
    }
}

#[test]
fn finished_phases_are_repeated_without_changes() {
    let lab = Lab::start();
    let commands: [Command; 4] = [Lab::cut_over, Lab::roll_back, Lab::cut_over, Lab::commit];
    for command in commands {
        command(&lab).unwrap();
        let changes = lab.count_changes();
        assert_eq!(command(&lab).unwrap().projects, [SHOP]);
        assert_eq!(lab.count_changes(), changes);
    }
    assert_fails(lab.cut_over(), "is committed");
}

#[test]
fn paused_cutover_is_fenced_by_a_rollback() {
    let lab = Lab::start();
    for step in ["freeze", "stage", "stop", "activate"] {
        lab.on_line(&format!("cutover: {step}:"), |lab| drop(lab.roll_back().unwrap()));
        assert!(matches!(lab.cut_over(), Err(PhaseError::Cell(CellError::Fenced))), "{step}");
        lab.assert_in_source();
    }
}

#[test]
fn late_request_of_a_fenced_rollback_opens_no_port() {
    let lab = Lab::start();
    lab.cut_over().unwrap();
    lab.on_line("rollback: unfence:", |lab| {
        // That leaves one request to the rollback, which is then paused between its check of the epoch and the request.
        lab.edit("network/ports", &LAN.port_id(10), |port| port["admin_state_up"] = json!(true));
        let second = Arc::clone(lab);
        lab.model.lock().after_confirm = Some(Box::new(move || drop(second.cut_over().unwrap())));
    });
    assert_fails(lab.roll_back(), "has replaced this one");
    lab.assert_in_cell();
}

#[test]
fn rollback_during_the_question_prevents_the_commit() {
    let lab = Lab::start();
    lab.cut_over().unwrap();
    lab.on_line("Commit shop?", |lab| drop(lab.roll_back().unwrap()));
    assert_fails(lab.commit(), "has replaced this one");
    lab.assert_in_source();
}

#[test]
fn server_that_ran_after_its_copy_is_copied_again() {
    run_cases(&["unlock os-start lock", "os-start os-stop"], |actions| {
        let lab = Lab::start_with_local_disk();
        lab.on_line("cutover: verify:", move |lab| actions.split(' ').for_each(|action| lab.act_on_server(action)));
        lab.cut_over()?;
        lab.assert_in_cell();
        assert_eq!(lab.mock.state().count("createImage"), 2);
        // The rollback must stop it again before it returns the disks.
        lab.act_on_server("os-start");
        lab.roll_back()?;
        lab.assert_in_source();
        Ok(())
    });
}

#[test]
fn deletion_during_a_rollback_spares_the_cells_server() {
    run_cases(&["check", "stop", "unfence", "start"], |step| {
        let lab = Lab::start_with_local_disk();
        lab.cut_over()?;
        lab.on_line(&format!("rollback: {step}:"), |lab| lab.mock.state().remove("compute/servers", SERVER));
        assert_fails(lab.roll_back(), SERVER);
        assert_fails(lab.roll_back(), &format!("--abandon {SERVER}"));
        lab.cut_over()?;
        lab.assert_cell_serves();
        assert_eq!(lab.count_lines("withdraw"), 0);
        Ok(())
    });
}

#[test]
fn server_deleted_before_its_copy_can_be_abandoned() {
    let lab = Lab::start_with_local_disk();
    lab.on_line("cutover: disks:", |lab| lab.mock.state().remove("compute/servers", SERVER));
    assert_fails(lab.cut_over(), "deleted in the source");
    lab.run(|context| super::roll_back(context, SHOP, &[SERVER.to_owned()])).unwrap();
    assert_eq!(lab.count_lines("not restored in the source"), 1);
    assert_eq!(lab.read("identity/projects", SHOP)["enabled"], true);
    assert_eq!(lab.model.lock().adopted.len(), 0);
}

#[test]
fn unconfirmed_step_transfers_nothing() {
    let lab = Lab::start();
    lab.model.lock().failing = Some(Action::Verify);
    assert_fails(lab.cut_over(), "its node is unreachable");
    lab.assert_in_source();
    assert_eq!(lab.mock.state().count("os-stop"), 0);

    lab.model.lock().failing = Some(Action::Deactivate);
    lab.on_line("cutover: fence:", |lab| {
        lab.mock.state().inject("PUT /ports/", 1, Fault::Respond(Response::new(403, "{}")));
    });
    assert_fails(lab.cut_over(), "the source has not confirmed");
    assert_eq!(lab.model.lock().active.len(), 0);

    lab.cut_over().unwrap();
    let changes = lab.count_changes();
    assert_fails(lab.roll_back(), "its node is unreachable");
    assert_eq!(lab.count_changes(), changes);
    assert!(lab.model.lock().adopted.contains(&Key::new(ItemKind::Volume, VOLUME)));
}

#[test]
fn refused_rollback_or_commit_changes_nothing() {
    let lab = Lab::start_with_local_disk();
    lab.cut_over().unwrap();
    let changes = lab.count_changes();
    lab.model.lock().declines = true;
    assert_fails(lab.roll_back(), "--yes");
    assert_eq!(lab.count_lines("all writes since the cutover are lost"), 1);
    assert_fails(lab.commit(), "--yes");

    let other = MockSource::start();
    for service in other.state().token["catalog"].as_array_mut().unwrap() {
        service["id"] = json!("another");
    }
    let source = other.open(Access::ReadWrite);
    assert_fails(
        lab.run(|context| super::roll_back(Context { source: &source, ..context }, SHOP, &[])),
        "another source",
    );
    lab.assert_in_cell();

    lab.model.lock().staged.insert(Key::new(ItemKind::Server, "new"));
    assert_fails(lab.roll_back(), "server new");
    assert_eq!(lab.count_changes(), changes);
}

#[test]
fn refused_cutover_changes_nothing() {
    let lab = Lab::start();
    let input = build_input(Options::default());
    assert_fails(lab.run(|context| super::cut_over(context, &input, &["admin".to_owned()])), "credentials are scoped");
    lab.edit("volume/volumes", VOLUME, |volume| volume["encrypted"] = json!(true));
    assert_fails(lab.cut_over(), VOLUME);
    lab.mock.state().insert("network/ports", LAN.build_port(LAB, 20));
    assert_fails(lab.cut_over(), "\n  lab");
    assert_fails(lab.roll_back(), "is not cut over");
    assert_eq!(lab.count_changes(), 0);
}

#[test]
fn pools_are_inherited_and_consent_is_not() {
    let with_pool = |pool: &str| Options { nova_pool: Some(pool.to_owned()), ..Options::default() };
    let journaled = Parameters { names: Vec::new(), options: Options { discards_ephemeral: true, ..with_pool("vms") } };
    assert_eq!(journaled.complete(&Options::default()), with_pool("vms"));
    assert_eq!(journaled.complete(&with_pool("")), Options::default());
    let repetitions = [Options::default(), with_pool("vms"), with_pool("other")];
    assert_eq!(repetitions.map(|given| journaled.includes(&given)), [true, true, false]);
}

#[test]
fn commit_names_a_server_that_the_cell_has_lost() {
    let lab = Lab::start();
    lab.cut_over().unwrap();
    lab.model.lock().staged.remove(&Key::new(ItemKind::Server, SERVER));
    lab.model.lock().declines = true;
    assert_fails(lab.commit(), "--yes");
    assert_eq!(lab.count_lines("is not usable here"), 1);
}

#[test]
fn name_of_a_temporary_image_is_unpredictable() {
    let read_request = || {
        let lab = Lab::start_with_local_disk();
        lab.cut_over().unwrap();
        let requests = lab.mock.state().requests.clone();
        requests.into_iter().find(|request| request.matches("createImage")).unwrap().body
    };
    assert_ne!(read_request(), read_request());
}

#[test]
fn consent_does_not_delete_the_original_of_a_lost_volume() {
    let lab = Lab::start();
    lab.cut_over().unwrap();
    let changes = lab.count_changes();
    lab.model.lock().lost.insert(Key::new(ItemKind::Volume, VOLUME));
    assert_fails(lab.commit(), &format!("only disks:\n  volume {VOLUME}"));
    assert_eq!(lab.count_changes(), changes);
}

#[test]
fn consent_does_not_delete_the_original_of_a_lost_server() {
    let lab = Lab::start();
    lab.cut_over().unwrap();
    let changes = lab.count_changes();
    lab.model.lock().lost.insert(Key::new(ItemKind::Server, SERVER));
    assert_fails(lab.commit(), &format!("only disks:\n  server {SERVER}"));
    assert_eq!(lab.count_changes(), changes);
    lab.source.delete(Call::compute("servers").segment(SERVER)).unwrap();
    lab.commit().unwrap();
}

#[test]
fn id_of_several_owners_is_not_left() {
    let lab = Lab::start();
    let leave = |id: &str| build_input(Options { leave: [id.to_owned()].into(), ..Options::default() });
    add_image(&mut lab.mock.state(), "namesake", "data")["id"] = json!(SERVER);
    lab.edit("image/images", SERVER, |image| image["owner"] = json!(LAB));
    let input = leave(SERVER);
    assert_fails(lab.run(|context| super::prepare(context, &input, &[])), &format!("the server of project {SHOP}"));
    let result = lab.run(|context| super::cut_over(context, &input, &["shop".to_owned()]));
    assert_fails(result, &format!("the image of project {LAB}"));
    assert_eq!(lab.count_changes(), 0);
    // A project and its quotas have one id.
    super::survey::plan(&lab.source, None, &leave(LAB), &[]).unwrap();
}
