"""The manual's page on mappings, and the client's commands for identity providers, protocols and mappings."""

import json
from typing import Any

from cell_lab import read_blocks
from lab import Lab

PAGE = "reference/mappings.md"


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    env = {**cell.read_openrc(), "MAINSTAY_HOME": str(cell.home)}

    def change(command: str) -> None:
        lab.openstack(env, *command.split())

    def read(command: str) -> Any:
        return lab.openstack_json(env, *command.split())

    rules = read_blocks(PAGE, "Example", "json")[0]
    (lab.dir / "rules.json").write_text(rules)
    lab.run_script(read_blocks(PAGE, "Example")[0], env)
    report = lab.run_script(read_blocks(PAGE, "Test a mapping")[0], env)
    assert "corp/sandbox-ann" in report, report

    change("identity provider set corp --disable --authorization-ttl 90 --remote-id a --remote-id b --description Ours")
    provider = read("identity provider show corp")
    expected = {"enabled": False, "authorization_ttl": 90, "remote_ids": ["a", "b"], "description": "Ours"}
    assert provider.items() >= expected.items(), provider
    assert read("identity provider create partner --domain corp")["domain_id"] == provider["domain_id"]
    assert [it["ID"] for it in read("identity provider list --enabled")] == ["partner"]

    change("mapping create other --rules rules.json")
    change("mapping set other --rules rules.json --schema-version 2.0")
    assert read("mapping show other") == {"id": "other", "rules": json.loads(rules), "schema_version": "2.0"}
    # This command of the client returns its table as the exit status, so it fails after any successful update.
    lab.run_script("openstack federation protocol set openid --identity-provider corp --mapping other || true", env)
    assert read("federation protocol show openid --identity-provider corp")["mapping"] == "other"
    assert read("federation protocol list --identity-provider corp") == [{"id": "openid", "mapping": "other"}]

    change("federation protocol delete openid --identity-provider corp")
    change("mapping delete corp other")
    change("identity provider delete corp partner")
    for kind in ["mapping", "identity provider", "service provider"]:
        assert read(f"{kind} list") == [], kind
