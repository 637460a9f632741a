"""The pages on object storage, with radosgw."""

import base64
import hmac
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from email.utils import formatdate

import ceph
from cell_lab import Cell, read_blocks
from lab import Lab, Tenant, create_tenant
from processes import attempt, run
from web import Response, request

OPERATOR_PAGE = "operator/object-storage.md"
TENANT_PAGE = "tenant/object-storage.md"
URL = "https://localhost"


@dataclass
class S3Key:
    access: str
    secret: str

    def sign(self, method: str, path: str) -> dict[str, str]:
        """The headers of signature version 2. s3cmd covers version 4."""
        date = formatdate(usegmt=True)
        digest = hmac.digest(self.secret.encode(), f"{method}\n\n\n{date}\n{path}".encode(), "sha1")
        return {"Date": date, "Authorization": f"AWS {self.access}:{base64.b64encode(digest).decode()}"}

    def call(self, lab: Lab, method: str, path: str) -> Response:
        return request(method, URL + path, lab.certificates.ca, headers=self.sign(method, path))


def create_key(cell: Cell, tenant: Tenant) -> S3Key:
    # An administrator creates it, because a reader cannot.
    path = f"/identity/v3/users/{tenant.user_id}/credentials/OS-EC2"
    created = cell.call("POST", path, cell.fetch_admin_token(), {"tenant_id": tenant.project_id}).json()["credential"]
    return S3Key(created["access"], created["secret"])


def install(lab: Lab, cell: Cell) -> None:
    ceph.start_cluster(lab)
    lab.run_section(OPERATOR_PAGE, "Register radosgw", {"MAINSTAY_HOME": str(cell.home)})
    lab.run_section(OPERATOR_PAGE, "Configure radosgw")
    ceph.start_gateway(lab)


def use_both_apis(lab: Lab, owner: Tenant) -> S3Key:
    lab.run_section(TENANT_PAGE, "Use Swift", owner.openrc)
    [settings] = read_blocks(TENANT_PAGE, "Use S3", "ini")
    settings = settings.replace("objects.example.com", "localhost") + f"ca_certs_file = {lab.certificates.ca}\n"
    (lab.dir / ".s3cfg").write_text(settings)
    script = "".join(read_blocks(TENANT_PAGE, "Create an S3 key") + read_blocks(TENANT_PAGE, "Use S3"))
    output = lab.run_script(script + "echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY", owner.openrc)
    assert f"public: {URL} " in output, output
    for name in ("copy.txt", "from-swift.txt"):
        assert (lab.dir / name).read_text() == "hello\n", name
    return S3Key(*output.split()[-2:])


def check_access(lab: Lab, cell: Cell, owner: Tenant) -> None:
    """Only members of the project reach an object that S3 has written."""
    swift_url = f"{URL}/swift/v1/AUTH_{owner.project_id}/backups/hello.txt"
    s3_path = f"/{owner.project_id}:backups/hello.txt"
    other = create_tenant(cell, "other")
    for tenant in (other, create_tenant(cell, "shop", "reader")):
        key = create_key(cell, tenant)
        for method in ("GET", "PUT", "DELETE"):
            swift = request(method, swift_url, lab.certificates.ca, headers={"X-Auth-Token": tenant.token})
            assert swift.status == (403 if tenant is other else 401), (method, swift)
            assert key.call(lab, method, s3_path).status == 403, method
    assert request("GET", swift_url, lab.certificates.ca, headers={"X-Auth-Token": owner.token}).text == "hello\n"
    assert create_key(cell, owner).call(lab, "GET", s3_path).text == "hello\n"
    key = create_key(cell, other)
    assert key.call(lab, "PUT", "/backups").status == 200, "each project has its own names"
    assert key.call(lab, "GET", "/backups/hello.txt").status == 404


def check_load(lab: Lab, cell: Cell, key: S3Key) -> None:
    """Parallel requests succeed among wrong signatures, and do not fill the audit log."""
    keys = [key, S3Key(key.access, "wrong")] * 200
    with ThreadPoolExecutor(32) as threads:
        statuses = Counter(threads.map(lambda it: it.call(lab, "GET", "/backups/hello.txt").status, keys))
    assert statuses == {200: 200, 403: 200}, statuses
    entries = [json.loads(line) for line in cell.mainstay("audit", "log", "--limit", "1000", "--json").splitlines()]
    # Equal events are counted, and each different one has an entry.
    refusals = {
        json.dumps([it["action"], it["resources"]])
        for it in entries
        if it["actor"].get("name") == "radosgw" and it["outcome"] == "denied"
    }
    assert refusals == {'["read of an EC2 secret by a service", []]'}, refusals
    signers = {it["actor"]["name"] for it in entries if it["actor"].get("credential") == "S3 signature"}
    assert signers == {"shop-member", "shop-reader", "other-member"}, signers


def check_signed_chunks(lab: Lab, cell: Cell, owner: Tenant) -> None:
    """restic signs each chunk only without TLS."""
    key = create_key(cell, owner)
    variables = {"AWS_ACCESS_KEY_ID": key.access, "AWS_SECRET_ACCESS_KEY": key.secret, "RESTIC_PASSWORD": "backup"}
    init = ["restic", "init", "--no-cache", "--cacert", str(lab.certificates.ca), "--repo"]
    run(*init, f"s3:{URL}/unsigned", env=variables)
    refused = attempt(*init, "s3:http://localhost/signed", env=variables)
    assert "not implemented" in refused.stderr, refused


def check(lab: Lab) -> None:
    cell = lab.start_renamed_cell()
    install(lab, cell)
    owner = create_tenant(cell, "shop")
    key = use_both_apis(lab, owner)
    # The gateway must continue to work.
    assert cell.mainstay("service", "add", "radosgw") == (lab.dir / "radosgw.conf").read_text()
    check_access(lab, cell, owner)
    check_load(lab, cell, key)

    lab.run_section(TENANT_PAGE, "Delete a key", owner.openrc | {"AWS_ACCESS_KEY_ID": key.access})
    refused = key.call(lab, "GET", "/backups/hello.txt")
    assert "InvalidAccessKeyId" in refused.text, refused
    check_signed_chunks(lab, cell, owner)

    lab.run_section(OPERATOR_PAGE, "Set a quota", {"PROJECT": owner.project_id})
    account = json.loads(run("radosgw-admin", "user", "info", "--uid", f"{owner.project_id}${owner.project_id}"))
    assert account["user_quota"]["enabled"] and account["user_quota"]["max_size"] == 100 << 30, account
    lab.run_section(OPERATOR_PAGE, "Delete a project's data", {"PROJECT": owner.project_id})
    [remaining] = json.loads(run("radosgw-admin", "bucket", "list"))
    assert owner.project_id not in remaining
