//! A guest that knows whether it has lost anything.

use std::time::Duration;

use cell_tests::{Client, until};
use serde_json::{Value, json};

/// Emulated guests, on a machine that does other things too.
const TOLD_WITHIN: Duration = Duration::from_secs(200);

/// It keeps a number in its memory, with a checksum of some megabytes there, and on its own disk. At each boot it begins with that on the disk.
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

/// Such a server.
pub(crate) struct Witness {
    admin: Client,
    pub(crate) id: String,
}

impl Witness {
    pub(crate) fn start(admin: &Client, name: &str, more: &[(&str, Value)]) -> Witness {
        let mut body = admin.server(name);
        body["server"]["user_data"] = json!(cell_tests::base64(WITNESS.as_bytes()));
        for (key, value) in more {
            body["server"][key] = value.clone();
        }
        let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        admin.reaches(&id, "ACTIVE");
        Witness { admin: admin.clone(), id }
    }

    pub(crate) fn act(&self, action: &Value) -> cell_tests::Answer {
        self.admin.post(&format!("/compute/v2.1/servers/{}/action", self.id), action)
    }

    fn told(&self) -> Result<Value, String> {
        let said = self.act(&json!({ "os-getConsoleOutput": { "length": 50 } }));
        let text = said.body["output"].as_str().unwrap_or_default();
        let mut lines = text.lines().rev().filter_map(|line| serde_json::from_str(line.split_once("witness ")?.1).ok());
        lines.next().ok_or_else(|| said.body.to_string())
    }

    /// What it says next; it has lost nothing.
    pub(crate) fn says(&self) -> Value {
        let before = self.told().ok();
        let now = until("the guest goes on counting", TOLD_WITHIN, || {
            self.told().and_then(|now| if before.as_ref() == Some(&now) { Err(now.to_string()) } else { Ok(now) })
        });
        assert_eq!(now["lost"], 0, "{now}");
        now
    }

    /// Does an action, and waits until that has ended well, with this status.
    pub(crate) fn does(&self, action: &Value, status: &str) {
        let answer = self.act(action);
        assert!((200..300).contains(&answer.status), "{action}: {}", answer.body);
        let path = format!("/compute/v2.1/servers/{}/os-instance-actions", self.id);
        let shown = self.rests();
        let last = &self.admin.get(&path).is(200).body["instanceActions"][0];
        let story = self.admin.get(&format!("{path}/{}", last["request_id"].as_str().unwrap_or_default())).body;
        assert_eq!((&last["message"], shown.as_str()), (&Value::Null, status), "{story}");
        println!("{action} has ended on {}", self.host());
    }

    /// Its status, once nothing is done to it.
    pub(crate) fn rests(&self) -> String {
        until("nothing is done to the server", TOLD_WITHIN, || {
            let shown = self.admin.show(&self.id).is(200);
            let rests = shown.body["server"]["OS-EXT-STS:task_state"].is_null();
            if rests { Ok(shown.text("/server/status")) } else { Err(shown.body.to_string()) }
        })
    }

    pub(crate) fn host(&self) -> String {
        self.admin.show(&self.id).is(200).body["server"]["OS-EXT-SRV-ATTR:host"].as_str().unwrap_or_default().to_owned()
    }

    /// It was not restarted since it said `before`.
    pub(crate) fn goes_on(&self, before: &Value) -> Value {
        let now = self.says();
        assert_eq!(now["boot"], before["boot"], "{before} and then {now}");
        now
    }

    /// It was restarted since, with the disk that it had.
    pub(crate) fn has_its_disk(&self, before: &Value) -> Value {
        let now = self.says();
        assert!(
            now["boot"] != before["boot"] && now["from"].as_u64() >= before["count"].as_u64(),
            "{before} and then {now}"
        );
        now
    }
}
