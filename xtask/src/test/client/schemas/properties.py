"""Checks that the reference answers every extra spec and image property of Nova, and that a cell agrees.

    properties.py BINARY HOME

The cell in HOME needs a fake node. Each key is tried with all values that Nova enumerates, or else with an example.
"""

import collections
import dataclasses
import enum
import fnmatch
import pathlib
import re
import sys
from collections.abc import Iterable, Iterator

from nova.api.validation.extra_specs import validators
from nova.objects import fields, image_meta

from cloud import Cloud, wait
from originals import Json

PAGE = pathlib.Path(__file__).parents[5] / "docs/reference/properties.md"
ANSWERS = ("applied", "translated", "ignored", "refused")
# From this microversion on, extra specs are validated.
VALIDATING = (2, 86)
BOOLEANS = ["true", "false"]

# Examples for the parameters in the names of extra specs.
PARAMETERS = {"key": "disk", "filter": "", "num": "0", "resource": "THING", "trait": "THING"}
# The fields of ImageMetaProps that Nova collects from keys of another name.
COLLECTED = {"hw_numa_cpus": "hw_numa_cpus.0", "hw_numa_mem": "hw_numa_mem.0", "traits_required": "trait:COMPUTE_NODE"}
# Values for the keys that "1" does not suit.
EXAMPLES = {
    "*block_device_mapping": ["[]"],
    "hw_machine_type": ["q35", "pc-i440fx-rhel7.6.0"],
    "hw_maxphysaddr_bits": ["42"],
    "hw?mem_page_size": ["small", "large", "any", "2MB"],
    "hw?numa_cpus.0": ["0"],
    "hw?numa_mem.0": ["64"],
    "pci_passthrough:alias": ["gpu:0"],
    "quota:cpu_*": ["10000"],
    "trait:*": ["required"],
}
# The extra specs without which Nova also refuses a key.
PREREQUISITES = {
    "hw?*thread*_policy": {"hw:cpu_policy": "dedicated"},
    "hw?numa_*.0": {"hw:numa_nodes": "1", "hw:numa_cpus.0": "0", "hw:numa_mem.0": "64"},
    "hw?locked_memory": {"hw:mem_page_size": "large"},
    "hw_firmware_stateless": {"hw:firmware_type": "uefi"},
    "hw_maxphysaddr_bits": {"hw:maxphysaddr_mode": "emulate"},
    "hw_maxphysaddr_mode": {"hw:maxphysaddr_bits": "42"},
    "hw_mem_page_size": {"hw:mem_page_size": "any"},
    "os?secure_boot": {"hw:firmware_type": "uefi"},
}
# The keys that can require a host which the cell lacks.
HOST_REQUIREMENTS = [
    "aggregate_*",
    "capabilities:*",
    "resources*",
    "trait*",
    "hw?cpu*_policy",
    "hw:emulator_threads_policy",
    "hw?numa_*",
    "hw?mem_page_size",
    "hw?locked_memory",
]


class Source(enum.Enum):
    """The resource that a key is set on. The value is its column in the page."""

    IMAGE = 0
    FLAVOR = 1


@dataclasses.dataclass(frozen=True)
class Setting:
    source: Source
    key: str
    value: str


def matches(text: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(text, pattern) for pattern in patterns)


def find_examples(key: str) -> list[str]:
    return next((values for pattern, values in EXAMPLES.items() if matches(key, [pattern])), ["1"])


def list_extra_specs() -> Iterator[Setting]:
    for name, validator in validators.VALIDATORS.items():
        for key in sorted({name.format(group=group, **PARAMETERS) for group in ("", "1")}):
            values = BOOLEANS if validator.value["type"] is bool else validator.value.get("enum") or find_examples(key)
            for value in values:
                validators.validate(key, value)
                yield Setting(Source.FLAVOR, key, value)


def list_image_properties() -> Iterator[Setting]:
    properties = image_meta.ImageMetaProps
    names = {COLLECTED.get(name, name): name for name in properties.fields} | properties._legacy_property_map
    for key, name in names.items():
        kind = properties.fields[name]._type
        is_boolean = isinstance(properties.fields[name], fields.FlexibleBooleanField)
        values = BOOLEANS if is_boolean else getattr(kind, "_valid_values", find_examples(key))
        for value in [*values, *getattr(kind, "LEGACY_VALUES", [])]:
            yield Setting(Source.IMAGE, key, value)
    # Nova translates this key in code, not by its table.
    for value in ["ide", "lsiLogicsas", "paraVirtual", *fields.SCSIModel.ALL]:
        yield Setting(Source.IMAGE, "vmware_adaptertype", value)


def read_rows() -> list[list[str]]:
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in PAGE.read_text().splitlines()]
    return [row for row in rows if len(row) == 5 and row[3].startswith(ANSWERS)]


def find_answer(rows: list[list[str]], setting: Setting) -> str | None:
    for row in rows:
        if not matches(setting.key, re.findall("`(.+?)`", row[setting.source.value])):
            continue
        if row[2].startswith("any") or matches(setting.value.lower(), re.findall("`(.+?)`", row[2])):
            return row[3].split()[0]
    return None


def wait_for_build(cloud: Cloud, server: str) -> Json:
    def find_built() -> Json | None:
        shown: Json = cloud.ok("compute", f"GET /servers/{server}")["server"]
        return None if shown["status"] == "BUILD" else shown

    return wait(f"the build of {server}", find_built)


def try_setting(cloud: Cloud, image: str, setting: Setting) -> str:
    """Requests a server. Returns `ACTIVE`, its fault, or the error of the request."""
    specs = next((dict(specs) for pattern, specs in PREREQUISITES.items() if matches(setting.key, [pattern])), {})
    if setting.source is Source.FLAVOR:
        specs[setting.key] = setting.value
    else:
        cloud.ok("image", f"PATCH /images/{image}", [{"op": "add", "path": f"/{setting.key}", "value": setting.value}])
    flavor = cloud.create("compute", "/flavors", "flavor", {"name": "tried", "vcpus": 1, "ram": 64, "disk": 1})
    try:
        cloud.ok("compute", f"POST /flavors/{flavor}/os-extra_specs", {"extra_specs": specs}, VALIDATING)
        request = {"name": "tried", "imageRef": image, "flavorRef": flavor, "networks": "none"}
        server = cloud.create("compute", "/servers", "server", request, VALIDATING)
        shown = wait_for_build(cloud, server)
        cloud.ok("compute", f"DELETE /servers/{server}")
        return str(shown.get("fault", shown["status"]))
    except RuntimeError as error:
        return str(error)
    finally:
        cloud.ok("compute", f"DELETE /flavors/{flavor}")
        if setting.source is Source.IMAGE:
            cloud.ok("image", f"PATCH /images/{image}", [{"op": "remove", "path": f"/{setting.key}"}])


def is_expected(setting: Setting, answer: str, outcome: str) -> bool:
    if answer == "refused":
        return "failed with 400" in outcome and f" {setting.key}={setting.value} cannot be met" in outcome
    may_lack_host = answer != "ignored" and matches(setting.key, HOST_REQUIREMENTS)
    return outcome == "ACTIVE" or (may_lack_host and "No valid host" in outcome)


def main() -> None:
    cloud = Cloud(sys.argv[1], sys.argv[2])
    cloud.ok("compute", f"PUT /os-quota-sets/{cloud.project}", {"quota_set": {"instances": -1, "cores": -1}})
    image = cloud.ok("image", "GET /images?name=tiny")["images"][0]["id"]
    rows = read_rows()
    settings = [*list_extra_specs(), *list_image_properties()]
    failures = [f"Nova lists no key for {it.name}" for it in set(Source) - {setting.source for setting in settings}]
    tried = collections.Counter[str]()
    for setting in settings:
        answer = find_answer(rows, setting)
        if answer is None:
            failures.append(f"{setting} is not classified in {PAGE.name}")
            continue
        # Nova has a validator for each of several hundred traits, which are all treated alike.
        if setting.key.startswith("trait") and not setting.key.endswith((":COMPUTE_NODE", ":CUSTOM_THING")):
            continue
        tried[answer] += 1
        outcome = try_setting(cloud, image, setting)
        if not is_expected(setting, answer, outcome):
            failures.append(f"{setting} is listed as {answer}, but: {outcome}")
    keys = {(setting.source, setting.key) for setting in settings}
    print(f"{len(keys)} keys with {len(settings)} values; requested servers: {dict(tried)}")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
