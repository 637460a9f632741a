//! A guest that detects whether it has lost any state.

use std::time::Duration;

use cell_tests::{Client, until};
use serde_json::{Value, json};

/// Allows for emulated guests on a busy machine.
const REPORTED_WITHIN: Duration = Duration::from_secs(200);

/// The guest keeps a counter both in memory, beside some checksummed megabytes, and on its root disk. Each boot resumes
/// from the value on disk.
const WITNESS: &str = r#"#!/bin/sh
cat > /var/witness <<'SCRIPT'
mkdir -p /run/w; head -c 4000000 /dev/urandom > /run/w/memory; sum=$(md5sum < /run/w/memory)
n=$(cat /var/count 2> /dev/null || echo 0); from=$n; boot=$(cut -c1-8 /proc/sys/kernel/random/boot_id)
echo $n > /var/count
while sleep 1; do
  sync; echo 3 > /proc/sys/vm/drop_caches
  [ "$(cat /var/count)" = $n ] && [ "$(md5sum < /run/w/memory)" = "$sum" ] || lost=1
  n=$((n + 1)); echo $n > /var/count.new; sync; mv /var/count.new /var/count; sync
  echo "witness {\"boot\":\"$boot\",\"from\":$from,\"count\":$n,\"lost\":${lost:-0},\"cpus\":$(grep -c ^processor /proc/cpuinfo),\"sectors\":$(cat /sys/block/vda/size)}" > /dev/ttyS0
done
SCRIPT
echo '::once:/bin/sh /var/witness' >> /etc/inittab
sh /var/witness > /dev/null 2>&1 &
"#;

/// Restores the resource with this name from the recycle bin, and returns its id.
pub(crate) fn restore_entry(admin: &Client, name: &str) -> String {
    let request = json!({ "undo": { "resources": [name] } });
    let id = admin.post("/recycle-bin/v1/plans", &request).is(200).text("/plan/items/0/id");
    let run = until("the undo is accepted", REPORTED_WITHIN, || {
        let answer = admin.post("/recycle-bin/v1/undos", &request);
        if answer.status == 202 { Ok(answer.text("/undo/id")) } else { Err(answer.body.to_string()) }
    });
    let ended = until("the undo ends", REPORTED_WITHIN, || {
        let run = admin.get(&format!("/recycle-bin/v1/undos/{run}")).is(200).body["undo"].take();
        if run["status"] == "running" { Err(run.to_string()) } else { Ok(run) }
    });
    assert_eq!(ended["status"], "done", "{ended}");
    id
}

/// A server that runs this script.
pub(crate) struct Witness {
    admin: Client,
    pub(crate) id: String,
}

impl Witness {
    pub(crate) fn start(admin: &Client, name: &str, more: &[(&str, Value)]) -> Witness {
        Witness::start_with_load(admin, name, ":", more)
    }

    /// The same, which also runs the shell command `load` during its first boot.
    pub(crate) fn start_with_load(admin: &Client, name: &str, load: &str, more: &[(&str, Value)]) -> Witness {
        let mut body = admin.server(name);
        let script = format!("{WITNESS}({load}) > /dev/null 2>&1 &\n");
        body["server"]["user_data"] = json!(cell_tests::base64(script.as_bytes()));
        for (key, value) in more {
            body["server"][key] = value.clone();
        }
        let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        admin.reaches(&id, "ACTIVE");
        Witness { admin: admin.clone(), id }
    }

    /// Restores the replaced disks with this name from the recycle bin, as a server that is shut off.
    pub(crate) fn restore(admin: &Client, name: &str) -> Witness {
        let id = restore_entry(admin, name);
        Witness { admin: admin.clone(), id }
    }

    pub(crate) fn post_action(&self, action: &Value) -> cell_tests::Answer {
        self.admin.post(&format!("/compute/v2.1/servers/{}/action", self.id), action)
    }

    fn last_report(&self) -> Result<Value, String> {
        let response = self.post_action(&json!({ "os-getConsoleOutput": { "length": 50 } }));
        let text = response.body["output"].as_str().unwrap_or_default();
        let mut lines = text.lines().rev().filter_map(|line| serde_json::from_str(line.split_once("witness ")?.1).ok());
        lines.next().ok_or_else(|| response.body.to_string())
    }

    /// Waits for its next report, and checks that it has lost nothing.
    pub(crate) fn next_report(&self) -> Value {
        let before = self.last_report().ok();
        let now = until("the guest keeps counting", REPORTED_WITHIN, || {
            self.last_report()
                .and_then(|now| if before.as_ref() == Some(&now) { Err(now.to_string()) } else { Ok(now) })
        });
        assert_eq!(now["lost"], 0, "{now}");
        now
    }

    /// Runs an action, and waits until it has succeeded with this status.
    pub(crate) fn run_action(&self, action: &Value, status: &str) {
        let answer = self.post_action(action);
        assert!((200..300).contains(&answer.status), "{action}: {}", answer.body);
        let path = format!("/compute/v2.1/servers/{}/os-instance-actions", self.id);
        let shown = self.wait_idle();
        let last = &self.admin.get(&path).is(200).body["instanceActions"][0];
        let story = self.admin.get(&format!("{path}/{}", last["request_id"].as_str().unwrap_or_default())).body;
        assert_eq!((&last["message"], shown.as_str()), (&Value::Null, status), "{story}");
        println!("{action} has finished on {}", self.host());
    }

    /// Waits until it has no task state, and returns its status.
    pub(crate) fn wait_idle(&self) -> String {
        until("the server has no task state", REPORTED_WITHIN, || {
            let shown = self.admin.show(&self.id).is(200);
            let is_idle = shown.body["server"]["OS-EXT-STS:task_state"].is_null();
            if is_idle { Ok(shown.text("/server/status")) } else { Err(shown.body.to_string()) }
        })
    }

    pub(crate) fn host(&self) -> String {
        self.admin.show(&self.id).is(200).body["server"]["OS-EXT-SRV-ATTR:host"].as_str().unwrap_or_default().to_owned()
    }

    /// Checks that it has not rebooted since the report `before`.
    pub(crate) fn assert_same_boot(&self, before: &Value) -> Value {
        let now = self.next_report();
        assert_eq!(now["boot"], before["boot"], "{before} and then {now}");
        now
    }

    /// Checks that it has rebooted since `before`, with its disk intact.
    pub(crate) fn assert_disk_intact(&self, before: &Value) -> Value {
        let now = self.next_report();
        assert!(
            now["boot"] != before["boot"] && now["from"].as_u64() >= before["count"].as_u64(),
            "{before} and then {now}"
        );
        now
    }
}
