"""Creates what Tempest needs in a cell, and writes `tempest.conf` from what the cell announces."""

import sys
from configparser import RawConfigParser
from pathlib import Path
from string import Template

from cloud import Cloud
from guests import build_image, connect_external_network


def upload_image(cloud: Cloud) -> str:
    wanted = {"name": "zeros", "disk_format": "raw", "container_format": "bare", "visibility": "public"}
    image = str(cloud.admin("POST", "/image/v2/images", wanted)["id"])
    cloud.admin("PUT", f"/image/v2/images/{image}/file", bytes(1 << 20))
    return image


def write_configuration(binary: Path, directory: Path, group: Path, login: dict[str, str]) -> None:
    cloud = Cloud(str(binary), directory / "home")
    if (script := group / "image.sh").exists():
        connect_external_network(cloud)
        cloud.image = build_image(cloud, script)
    # Some classes of Neutron's tests create more routers than Neutron's default quota of 10.
    service = cloud.admin("GET", "/identity/v3/services?type=network")["services"][0]["id"]
    limit = {"service_id": service, "resource_name": "router", "default_limit": 100}
    cloud.admin("POST", "/identity/v3/registered_limits", {"registered_limits": [limit]})
    extensions = cloud.admin("GET", "/network/v2.0/extensions")["extensions"]
    volume_extensions = cloud.admin("GET", "/volume/v3/extensions")["extensions"]
    values = login | {
        "DIRECTORY": str(directory),
        "TOOLS": str(Path(sys.prefix).parent),
        "IMAGE": cloud.image,
        "OTHER_IMAGE": upload_image(cloud),
        "EXTERNAL_NETWORK": cloud.external(),
        "NETWORK_EXTENSIONS": ",".join(extension["alias"] for extension in extensions),
        "VOLUME_EXTENSIONS": ",".join(extension["alias"] for extension in volume_extensions),
        "COMPUTE_VERSION": cloud.admin("GET", "/compute/v2.1")["version"]["version"],
        "VOLUME_VERSION": cloud.admin("GET", "/volume/v3")["versions"][0]["version"],
    }
    # For Tempest, `DEFAULT` is an ordinary section, and the names of options are case-sensitive.
    settings = RawConfigParser(default_section="")
    settings.optionxform = str  # type: ignore[assignment, method-assign]  # The documented way.
    for file in [group.parent / "tempest.conf", *group.glob("tempest.conf")]:
        settings.read_string(Template(file.read_text()).substitute(values))
    with (directory / "tempest.conf").open("w") as output:
        settings.write(output)
