"""The API and policy tests of Keystone's Tempest plugin for identity providers, protocols and mappings."""

from configparser import RawConfigParser

from lab import Lab
from processes import attempt

# The modules, with their numbers of tests.
MODULES = {
    "api.identity.v3.test_identity_providers": 12,
    "api.identity.v3.test_mapping_rules": 5,
    "rbac.v3.test_identity_provider": 55,
    "rbac.v3.test_mapping": 55,
    "rbac.v3.test_protocol": 55,
}


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    admin = {f"admin_{it.lower()}": cell.read_openrc()[f"OS_{it}"] for it in ["USERNAME", "PASSWORD", "PROJECT_NAME"]}
    config = RawConfigParser({"log_file": "tempest.log"})
    config["oslo_concurrency"] = {"lock_path": str(lab.dir)}
    config["auth"] = {**admin, "admin_domain_name": "Default"}
    config["identity"] = {"uri_v3": cell.auth_url, "ca_certificates_file": str(cell.ca)}
    config["enforce_scope"] = {"keystone": "true"}
    config["service_available"] = {"neutron": "false"}
    with (lab.dir / "tempest.conf").open("w") as file:
        config.write(file)
    modules = [f"keystone_tempest_plugin.tests.{module}" for module in MODULES]
    env = {"TEMPEST_CONFIG_DIR": str(lab.dir), "TEMPEST_CONFIG": "tempest.conf", "HOME": str(lab.dir)}
    # The plugin's own clients ignore `ca_certificates_file`.
    env["SSL_CERT_FILE"] = str(cell.ca)
    done = attempt(lab.tools / "keystone-tempest/bin/python", "-m", "unittest", *modules, env=env, cwd=lab.dir)
    (lab.dir / "results.txt").write_text(done.stderr)
    # A skipped test would follow the `OK`.
    assert f"Ran {sum(MODULES.values())} tests" in done.stderr and "\nOK\n" in done.stderr, done.stderr[-4000:]
    cell.mainstay("audit")
