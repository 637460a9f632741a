//! The check against a cloud in memory.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use super::*;
use crate::resources::MARKER;

/// Two nodes, `NODE` and `other`, and resources by path.
struct MemoryCloud {
    node: &'static str,
    migrates: bool,
    resources: RefCell<BTreeMap<String, Value>>,
    counter: Cell<u64>,
}

impl MemoryCloud {
    fn new(node: &'static str, migrates: bool) -> MemoryCloud {
        MemoryCloud { node, migrates, resources: RefCell::default(), counter: Cell::new(0) }
    }

    fn check(&self, is_interrupted: bool) -> Vec<String> {
        let mut report = Report::new(&|_| ());
        let is_interrupted = &AtomicBool::new(is_interrupted);
        check(self, &Options { node: Some(self.node), bench_dir: None, is_interrupted }, &mut report);
        items(&report.to_json()["checks"]).map(|it| format!("{} {}", text(&it["check"]), text(&it["result"]))).collect()
    }
}

impl Cloud for MemoryCloud {
    fn project(&self) -> &'static str {
        "admin"
    }

    fn get(&self, _: Service, path: &str) -> anyhow::Result<Value> {
        let (resources, collection) = (self.resources.borrow(), path.split(['/', '?']).nth(1).unwrap());
        let node = |name: &str| {
            json!({ "hypervisor_hostname": name, "hypervisor_type": "QEMU", "state": "up", "status": "enabled",
                "cpu_info": { "acceleration": "kvm" } })
        };
        let listed = resources.iter().filter(|(key, _)| key[1..].starts_with(collection)).map(|(_, value)| value);
        Ok(match (collection, resources.get(path)) {
            (_, Some(server)) => json!({ "server": server }),
            ("os-hypervisors", _) => json!({ "hypervisors": [node(self.node), node("other")] }),
            ("images", _) => json!({ "images": [{ "id": "tiny", "visibility": "public" }] }),
            _ => json!({ collection: listed.collect::<Vec<_>>() }),
        })
    }

    fn post(&self, _: Service, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (number, mut resources) = (self.counter.replace(self.counter.get() + 1), self.resources.borrow_mut());
        let (kind, mut resource) = body.as_object().unwrap().clone().into_iter().next().unwrap();
        match &*kind {
            "os-getConsoleOutput" => return Ok(json!({ "output": format!("{TICK}{number}\r\n") })),
            "os-migrateLive" if self.migrates => {
                resources.get_mut(path.trim_end_matches("/action")).unwrap()["OS-EXT-SRV-ATTR:host"] = json!("other");
            }
            "os-migrateLive" | "subnet" => {}
            _ => {
                resource["id"] = json!(number.to_string());
                resource["status"] = json!("ACTIVE");
                resource["OS-EXT-SRV-ATTR:host"] = json!(self.node);
                resources.insert(format!("{path}/{number}"), resource.clone());
            }
        }
        Ok(json!({ kind: resource }))
    }

    fn delete(&self, _: Service, path: &str) -> anyhow::Result<()> {
        self.resources.borrow_mut().remove(path);
        Ok(())
    }
}

#[test]
fn check_deletes_its_own_resources_and_no_others() {
    let cloud = MemoryCloud::new("unit-test-1", true);
    let name = "node-check-unit-test-1";
    cloud.resources.borrow_mut().extend([
        ("/networks/killed".to_owned(), json!({ "id": "killed", "name": name, "description": MARKER })),
        ("/servers/foreign".to_owned(), json!({ "id": "foreign", "name": name })),
    ]);
    assert_eq!(cloud.check(false), ["agent ok", "guest ok", "live migration ok", "cleanup ok"]);
    assert_eq!(cloud.resources.borrow().keys().collect::<Vec<_>>(), ["/servers/foreign"]);
}

#[test]
fn failed_or_interrupted_check_leaves_nothing() {
    let cloud = MemoryCloud::new("unit-test-2", false);
    assert_eq!(cloud.check(false), ["agent ok", "guest ok", "live migration failed", "cleanup ok"]);
    assert_eq!(cloud.check(true), ["agent ok", "guest failed", "cleanup ok"]);
    assert!(cloud.resources.borrow().is_empty());
}
