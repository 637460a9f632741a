//! A hard reboot during a soft one.

use std::time::Duration;

use driver_fake::{DriverCall, Latency};
use parking_lot::Mutex;
use servers::action::Action;
use servers::{ServerAction, Task, VmState};

use super::{SIZE, run_in};
use crate::cell::{Answer, Cell, Daemon, caller};
use crate::sweep::script::changes::test_server;
use crate::sweep::script::{create, cx, disks};
use crate::sweep::trial::wait_idle;

const SHUTDOWN: Latency = Latency { min: Duration::from_secs(20), spread: Duration::ZERO };
const COORDINATOR: Daemon = Daemon::Coordinator(0);

/// Requests an action, or else the deletion. Returns whether that is accepted.
async fn request(cell: &Cell, request_id: &'static str, action: Option<ServerAction>) -> bool {
    let id = test_server(cell).unwrap().id.to_string();
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let cx = cx(&control, request_id);
            match action {
                Some(action) => control.servers.request_action(&cx, &caller(), &id, &action).await.is_ok(),
                None => control.servers.delete(&cx, &caller(), &id).await.is_ok(),
            }
        })
    });
    matches!(answer.await, Answer::Received(true))
}

#[test]
fn hard_reboot_replaces_a_soft_one_across_a_crash() {
    run_in(SIZE, |cell| async move {
        create(&cell, &Mutex::default(), "it").await;
        wait_idle(&cell).await.unwrap();
        cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Stop, SHUTDOWN)]));
        assert!(request(&cell, "req-soft", Some(ServerAction::Reboot { hard: false })).await);
        cell.outside.sleep(Duration::from_secs(1)).await;
        cell.kill(COORDINATOR);
        assert!(request(&cell, "req-hard", Some(ServerAction::Reboot { hard: true })).await);
        assert!(!request(&cell, "req-delete", None).await, "a deletion that cannot wait must not be dropped");
        cell.start(COORDINATOR);
        cell.outside.sleep(SHUTDOWN.min / 2).await;
        assert_eq!(test_server(&cell).unwrap().task, Some(Task::RebootingHard));

        wait_idle(&cell).await.unwrap();
        let server = test_server(&cell).unwrap();
        assert_eq!((server.state.kind(), server.task), (VmState::Active, None));
        assert!(disks::all::<Action>(&cell).iter().all(|action| action.finish.is_some() && action.message.is_none()));
    });
}
