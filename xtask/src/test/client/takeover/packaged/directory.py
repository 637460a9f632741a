"""The company's OpenLDAP. The group `staff` contains Bob, and the group of Carol."""

from cell_lab import CellLab
from processes import run, wait_for_port

BASE = "dc=corp,dc=test"
PEOPLE = ["alice", "bob", "carol", "dave"]
PASSWORD = "in-the-directory"
KEYSTONE_SETTINGS = f"""[identity]
driver = ldap

[ldap]
url = ldap://127.0.0.1
user_tree_dn = ou=people,{BASE}
user_id_attribute = uid
user_name_attribute = uid
group_tree_dn = ou=groups,{BASE}
group_name_attribute = cn
"""


def start(lab: CellLab) -> None:
    data = lab.dir / "ldap"
    data.mkdir()
    lines = [f"include /etc/ldap/schema/{name}.schema" for name in ("core", "cosine", "inetorgperson")]
    lines += [f"TLSCertificateFile {lab.certificates.certificate}", f"TLSCertificateKeyFile {lab.certificates.key}"]
    lines += ["moduleload /usr/lib/ldap/back_mdb", "database mdb", f"suffix {BASE}", f"directory {data}"]
    settings = data / "slapd.conf"
    settings.write_text("\n".join(lines) + "\n")
    entries = [f"dn: {BASE}\nobjectClass: domain\ndc: corp"]
    entries += [f"dn: ou={unit},{BASE}\nobjectClass: organizationalUnit\nou: {unit}" for unit in ("people", "groups")]
    for name in PEOPLE:
        names = f"uid: {name}\ncn: {name}\nsn: {name}"
        entries.append(
            f"dn: uid={name},ou=people,{BASE}\nobjectClass: inetOrgPerson\n{names}\nuserPassword: {PASSWORD}"
        )
    groups = {"contractors": ["uid=carol,ou=people"], "staff": ["uid=bob,ou=people", "cn=contractors,ou=groups"]}
    for name, members in groups.items():
        listed = "".join(f"\nmember: {member},{BASE}" for member in members)
        entries.append(f"dn: cn={name},ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: {name}{listed}")
    run("slapadd", "-f", settings, stdin="\n\n".join(entries) + "\n")
    lab.start_server("slapd", "-d", "0", "-f", settings, "-h", "ldap://127.0.0.1 ldaps://127.0.0.1")
    wait_for_port(636)
