//! `mainstay node check`, as the owner of a host runs it.

use cell_tests::Guests;
use serde_json::Value;

use crate::site::{self, shell};

#[test]
fn node_check_boots_measures_and_migrates_a_guest() {
    let guests = Guests::start(site::cell(2));
    let home = guests.cell.home();
    let output =
        shell(&format!("$MAINSTAY_BIN node check --bench --json --node node-1 --home {} || true", home.display()));
    let report: Value = serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"));
    let results = |name: &str| -> Vec<&Value> {
        let checks = report["checks"].as_array().into_iter().flatten();
        checks.filter(|line| line["check"] == name).map(|line| &line["result"]).collect()
    };
    println!("{report:#}");
    for name in ["vhost", "IOMMU", "huge pages", "guest", "live migration"] {
        assert_eq!(results(name), ["ok"], "{name}");
    }
    // Nested emulation is slow, so these may be warnings.
    for name in ["agent", "CPU", "disk write", "disk read", "network"] {
        assert!(matches!(&*results(name), [result] if *result != "failed"), "{name}");
    }
    guests.leaves_nothing();
    assert_eq!(guests.admin.get("/network/v2.0/networks?name=node-check-node-1").body["networks"][0], Value::Null);
}
