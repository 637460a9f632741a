//! A guest with a TPM and Secure Boot.

use std::time::Duration;

use cell_tests::secure_boot::{self, Kernel};
use cell_tests::{Cell, Client, base64, tpm, until};
use serde_json::{Value, json};

use super::witness::Witness;

/// Allows for emulated firmware on a busy machine.
const REPORTED_WITHIN: Duration = Duration::from_secs(300);

/// GRUB needs more memory than the smallest flavor has.
fn flavor(admin: &Client) -> Value {
    let body = json!({ "flavor": { "name": "uefi", "vcpus": 1, "ram": 256, "disk": 1 } });
    admin.post("/compute/v2.1/flavors", &body).is(200).text("/flavor/id").into()
}

#[test]
fn sealed_secret_follows_its_server() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let properties = json!({ "os_secure_boot": "required", "hw_tpm_version": "2.0", "hw_tpm_model": "tpm-crb" });
    let image = secure_boot::upload(&admin, Kernel::Signed, &properties);
    let user_data = base64(tpm::user_data("disk-key").as_bytes());
    let flavor = flavor(&admin);
    let more = [("imageRef", json!(image)), ("flavorRef", flavor.clone()), ("user_data", json!(user_data))];
    let it = Witness::start(&admin, "it", &more);
    let console = |it: &Witness| it.post_action(&json!({ "os-getConsoleOutput": {} })).text("/output");
    let unseals = |it: &Witness| {
        let before = tpm::last_report(&console(it)).map(str::to_owned);
        let report = until("the guest reports again", REPORTED_WITHIN, || {
            let log = console(it);
            let report = tpm::last_report(&log).map(str::to_owned);
            report.filter(|report| before.as_ref() != Some(report)).ok_or(log)
        });
        assert!(report.starts_with("disk-key "), "{report}");
    };
    unseals(&it);
    assert!(console(&it).contains(secure_boot::ENABLED));

    it.run_action(
        &json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } }),
        "ACTIVE",
    );
    unseals(&it);
    it.run_action(&json!({ "suspend": null }), "SUSPENDED");
    it.run_action(&json!({ "resume": null }), "ACTIVE");
    unseals(&it);
    it.run_action(&json!({ "migrate": null }), "VERIFY_RESIZE");
    it.run_action(&json!({ "confirmResize": null }), "ACTIVE");
    unseals(&it);

    let backup =
        admin.begin_image(&it.id, &json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } }));
    admin.await_image(&backup).expect("it is complete");
    it.wait_idle();
    it.run_action(
        &json!({ "rebuild": { "imageRef": backup, "metadata": { "mainstay:restore": "all-disks" } } }),
        "ACTIVE",
    );
    unseals(&it);

    let snapshot = admin.begin_image(&it.id, &json!({ "createSnapshot": { "name": "s" } }));
    admin.await_image(&snapshot).expect("it is complete");
    it.wait_idle();
    let clone = Witness::start(&admin, "clone", &[("imageRef", json!(snapshot)), ("flavorRef", flavor.clone())]);
    unseals(&clone);
    admin.delete(&format!("/compute/v2.1/servers/{}", clone.id)).is(204);
    let revert =
        |image: &str| json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } });
    it.run_action(&revert(&snapshot), "ACTIVE");
    unseals(&it);
    // Its root disk is a file again, which the rebuild retains as a server.
    it.run_action(&revert(&backup), "ACTIVE");

    it.run_action(&json!({ "rebuild": { "imageRef": image } }), "ACTIVE");
    let previous = Witness::restore(&admin, "it-before-rebuild");
    previous.run_action(&json!({ "os-start": null }), "ACTIVE");
    unseals(&previous);

    admin.delete(&format!("/compute/v2.1/servers/{}", it.id)).is(204);
    admin.vanishes(&it.id);
    cell.purge_bin();
    // Its user data seals nothing, so the secret can only come from the backup.
    let restored = Witness::start(&admin, "restored", &[("imageRef", json!(backup)), ("flavorRef", flavor)]);
    unseals(&restored);
    cell.audits_clean(Duration::from_secs(60));
}

#[test]
fn secure_boot_rejects_an_unsigned_kernel() {
    let mut cell = Cell::of_guests();
    cell.run();
    cell.nodes_up(1);
    let admin = cell.admin();
    let image = secure_boot::upload(&admin, Kernel::Unsigned, &json!({ "os_secure_boot": "required" }));
    let it = Witness::start(&admin, "it", &[("imageRef", json!(image)), ("flavorRef", flavor(&admin))]);
    let log = until("GRUB gives up", REPORTED_WITHIN, || {
        let log = it.post_action(&json!({ "os-getConsoleOutput": {} })).text("/output");
        if log.contains(secure_boot::REJECTED) { Ok(log) } else { Err(log) }
    });
    assert!(log.contains("bad shim"), "{log}");
}
