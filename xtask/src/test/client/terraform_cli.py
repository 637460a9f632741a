"""Terraform with the locally built provider."""

from pathlib import Path

from processes import Variables, run

PROVIDER = "terraform-provider-openstack/openstack"


def run_terraform(tools: Path, directory: Path, login: Variables, *words: str) -> str:
    override = f'"{PROVIDER}" = "{tools}/terraform-provider"'
    (directory / ".terraformrc").write_text(f"provider_installation {{\n dev_overrides {{\n {override}\n }}\n}}\n")
    variables = {"HOME": str(directory), "CHECKPOINT_DISABLE": "1", **login}
    return run(tools / "terraform/bin/terraform", *words, "-no-color", env=variables, cwd=directory)
