//! The effects of `api.virtual_ip` on an API process. No host holds the address here; the suite `installed` tests that.

use std::process::{Command, Stdio};
use std::time::Duration;

use cell_tests::{Cell, until};

const WITHIN: Duration = Duration::from_secs(60);

/// Waits until the catalog, the links and the client files have this URL.
#[track_caller]
fn wait_for_url(cell: &Cell, url: &str) {
    let admin = cell.admin();
    until(&format!("clients get {url}"), WITHIN, || {
        let texts = [
            admin.get("/identity/v3/auth/catalog").is(200).text("/catalog/0/endpoints/0/url"),
            admin.get("/compute/v2.1/").is(200).text("/version/links/0/href"),
            admin.get("/image/openapi.json").is(200).text("/servers/0/url"),
            cell.operator(&["console", "login"]).to_string(),
            std::fs::read_to_string(cell.home().join("clouds.yaml")).expect("the cell has written it"),
        ];
        texts.into_iter().find(|text| !text.contains(url)).map_or(Ok(()), Err)
    });
}

/// Connects to the cell's own address, and verifies its certificate for `address`.
fn verify_certificate(cell: &Cell, address: &str) -> Result<(), String> {
    let mut command = Command::new("openssl");
    command.args(["s_client", "-verify_return_error", "-verify_ip", address, "-connect", &cell.address().to_string()]);
    command.arg("-CAfile").arg(cell.home().join("pki/authority.crt")).stdin(Stdio::null());
    let output = command.output().expect("openssl is installed");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn address_is_set_changed_and_removed_without_a_restart() {
    let mut cell = Cell::of_fakes(0);
    cell.run();
    let is_reported = || cell.operator(&["status"]).to_string().contains("virtual-ip-down");
    for host in ["192.0.2.9", "[2001:db8::9]"] {
        cell.operator(&["config", "set", "api.virtual_ip", host]);
        wait_for_url(&cell, &format!("https://{host}:{}/", cell.address().port()));
        until("the certificate names it", WITHIN, || verify_certificate(&cell, host.trim_matches(['[', ']'])));
        assert!(is_reported());
    }
    verify_certificate(&cell, "192.0.2.9").unwrap_err();
    // A restored copy leaves the address to its original.
    cell.operator(&["config", "set", "cell.replaces_original", "false"]);
    wait_for_url(&cell, &cell.url());
    assert!(!is_reported());
    cell.operator(&["config", "set", "cell.replaces_original", "true"]);
    wait_for_url(&cell, "https://[2001:db8::9]");
    cell.operator(&["config", "unset", "api.virtual_ip"]);
    wait_for_url(&cell, &cell.url());
    assert!(!is_reported());
}

#[test]
fn explicit_public_url_takes_precedence() {
    let mut cell = Cell::of_fakes(0);
    cell.set_options(&["--public-url", "https://cloud.example"]);
    assert_eq!(cell.spawn().unwrap().ready(), "ready https://cloud.example");
    cell.operator(&["config", "set", "api.virtual_ip", "192.0.2.9"]);
    until("the certificate names it", WITHIN, || verify_certificate(&cell, "192.0.2.9"));
    wait_for_url(&cell, "https://cloud.example/");
}
