"""The page on several regions: two cells behind one provider, in one clouds.yaml."""

import shutil

from cell_lab import read_blocks
from keycloak import CLIENT_SECRET, PASSWORD
from lab import Lab

PAGE = "operator/regions.md"


def check(lab: Lab) -> None:
    cells = {region: lab.start_cell(region) for region in ("north", "south")}
    realm = lab.create_realm({"alice": ["developers"]}, *cells.values())
    (lab.dir / "secret.txt").write_text(CLIENT_SECRET + "\n")
    shutil.copy(lab.certificates.ca, lab.dir)
    [setup] = read_blocks(PAGE, "Set up each cell")
    [clouds] = read_blocks(PAGE, "Use both", "yaml")
    for region, cell in cells.items():
        lab.run_script(setup, {"MAINSTAY_HOME": str(cell.home), "REGION": region, "ISSUER": realm.issuer})
        clouds = clouds.replace(f"https://{region}.example.com:8774", cell.url)
    clouds = clouds.replace("https://login.example.com/realms/corp", realm.issuer)
    # Another part tests the device flow, which needs a browser for each command.
    (lab.dir / "clouds.yaml").write_text(clouds.replace("v3oidcdeviceauthz", "v3oidcpassword"))
    authorities = lab.dir / "authorities.crt"
    authorities.write_text("".join(cell.ca_bundle.read_text() for cell in cells.values()))
    login = {"OS_CLOUD": "corp", "OS_USERNAME": "alice", "OS_PASSWORD": PASSWORD, "OS_CACERT": str(authorities)}
    # The plugin requires a secret, which Keycloak ignores for a public client.
    login["OS_CLIENT_SECRET"] = "unused"

    [create_network] = read_blocks(PAGE, "Use both")
    lab.run_script(create_network, login)
    north = lab.openstack_json(login, "token", "issue")
    south = lab.openstack_json(login, "--os-region-name", "south", "token", "issue")
    for field in ("user_id", "project_id"):
        assert north[field] == south[field], field
    path = "/network/v2.0/networks?name=backend"
    assert len(cells["south"].call("GET", path, south["id"]).json()["networks"]) == 1
    assert cells["north"].call("GET", path, north["id"]).json()["networks"] == []
    assert cells["north"].call("GET", path, south["id"]).status == 401
    assert [row["Region"] for row in lab.openstack_json(cells["south"].read_openrc(), "region", "list")] == ["south"]
