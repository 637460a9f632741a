//! The TPM under KVM.

use cell_tests::{Guests, base64, tpm};
use serde_json::json;

use crate::site::{self, descriptors};

#[test]
fn tpm_secret_is_unsealed_after_a_live_migration() {
    let mut guests = Guests::start(site::cell(2));
    let user_data = base64(tpm::user_data("disk-key").as_bytes());
    let flavor = site::flavor(&guests, "tpm", 1, &json!({ "hw:tpm_version": "2.0" }));
    let (id, _) = site::boot(&mut guests, "sealed", &json!({ "flavorRef": flavor, "user_data": user_data }));
    // The secret, the boot id and a count.
    let report = |log: &str| Some(tpm::last_report(log)?.rsplit_once(' ')?).map(|(a, b)| (a.to_owned(), b.to_owned()));
    let (before, _) = site::console(&guests, &id, report);
    assert!(before.starts_with("disk-key "), "{before}");

    site::migrate_live(&guests, &id);
    assert_eq!(descriptors(&guests, &id, "kvm-vcpu:"), 1);
    let (_, count) = site::console(&guests, &id, report);
    let (after, _) = site::console(&guests, &id, |log| report(log).filter(|(_, later)| *later != count));
    assert_eq!(after, before);
    guests.end_empty();
}
