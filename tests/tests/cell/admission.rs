//! Admission control in a real process: excess is refused and reported, and other clients are served.

use std::sync::OnceLock;
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

/// Half of them are the size of the queue.
const CONNECTIONS: usize = 64;
/// More than the queue and the slots for logins hold.
const CLIENTS: usize = 48;

#[test]
fn login_flood_is_refused_and_others_are_served() {
    let cell = Cell::start(1);
    let (admin, anonymous) = (cell.admin(), cell.anonymous());
    cell.operator(&["config", "set", "api.connections_max", &CONNECTIONS.to_string()]);
    let user = json!({ "name": "nobody", "password": "guess", "domain": { "id": "default" } });
    let login = json!({ "auth": { "identity": { "methods": ["password"], "password": { "user": user } } } });
    let refusal = OnceLock::new();
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                for _ in (0..50).take_while(|_| refusal.get().is_none()) {
                    let answer = anonymous.post("/identity/v3/auth/tokens", &login);
                    if answer.status == 429 {
                        refusal.get_or_init(|| answer);
                    }
                }
            });
        }
        until("a login is refused", Duration::from_secs(60), || refusal.get().map(drop).ok_or_else(String::new));
        anonymous.get("/compute/").is(200);
        assert!(admin.servers().is_empty());
    });
    let refusal = refusal.get().unwrap();
    assert!(refusal.text("/error/message").starts_with("This client address has more password checks"));
    assert!(refusal.retry_after.is_some_and(|seconds| seconds >= 1));
    assert_eq!(refusal.headers.get("connection"), None);
    let (_, status) = cell.operator_text(&["status"]);
    assert!(status.lines().any(|line| line.contains("127.0.0.1") && line.contains("api-share")), "{status}");
}
