//! `mainstay down --purge` never deletes a store that is in use, or a home whose cell was adopted.

use std::fs::{self, File};
use std::os::unix::fs::symlink;

use cell_tests::{Cell, Process, command};

#[test]
fn purge_stops_a_renamed_daemon_with_a_linked_home() {
    let mut cell = Cell::just_ready(1);
    cell.stop();
    cell.wait_agents_exit();
    let (program, link) = (cell.dir().join("cloud-0.2"), cell.dir().join("link"));
    symlink(command().get_program(), &program).unwrap();
    symlink(cell.home(), &link).unwrap();
    let (home, listen) = (format!("--home={}", link.display()), cell.url().replace("https://", ""));
    let arguments = ["dev", &home, "--driver", "fake", "--nodes", "1", "--listen", &listen].map(str::to_owned);
    let mut daemon = Process::start_other(&program, &arguments, &cell.log("renamed"));
    daemon.ready();

    let (succeeded, output) = cell.operator_text(&["down", "--purge"]);
    assert!(succeeded && output.contains(&format!("process {}\n", daemon.id())), "{output}");
    assert!(!cell.home().exists());
}

#[test]
fn purge_refuses_while_another_process_holds_the_store() {
    let mut cell = Cell::just_ready(1);
    cell.stop();
    let path = cell.path("store/cell.db.lock");
    let lock = File::open(&path).unwrap();
    lock.lock().unwrap();
    let holder = format!("process {}", std::process::id());
    fs::write(&path, format!("{holder}\n")).unwrap();

    let (succeeded, output) = cell.operator_text(&["down", "--purge"]);
    assert!(!succeeded && output.contains(&format!("in use by {holder}")), "{output}");
    assert!(cell.path("store/cell.db").exists() && !output.contains("guests and networks"), "{output}");

    lock.unlock().unwrap();
    let (succeeded, output) = cell.operator_text(&["down", "--purge"]);
    assert!(succeeded && output.contains("guests and networks") && !cell.home().exists(), "{output}");
}

#[test]
fn adopted_home_is_neither_purged_nor_reused() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("up")).unwrap();
    fs::write(home.path().join("adopted"), "").unwrap();
    for words in ["down", "down --purge", "init", "status"] {
        let output = command().args(words.split(' ')).arg("--home").arg(home.path()).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains("runs as services"), "{words}: {message}");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 2, "{words}");
    }
}
