"""Active Directory, as Samba's domain controller implements it."""

import base64
import hashlib
import uuid

from cell_lab import token_of
from company import PROJECT, Company
from directories import Samba, start_samba
from lab import Lab


def check(lab: Lab) -> None:
    server = start_samba(lab)
    company = Company(lab, server)
    assert "Active Directory" in company.add_directory()
    company.check_names("alice.doe@corp.test", f"{server.netbios_name}\\Alice")
    company.check_client()
    assert company.call("GET", "/users?name=DC1$").json()["users"] == [], "a computer is no user"
    assert not company.find("users", "Guest")["enabled"]
    assert company.list_groups("alice") == {"developers", "engineering", "Domain Users", "Users"}
    server.add_user("erin")
    token_of(company.log_in("erin"))
    assert company.list_groups("erin") == {"Domain Users", "Users"}
    check_rename_and_expiry(company, server)
    company.cell.mainstay(
        "ldap", "set", "corp", "--url", server.starttls_url, "--bind-password-file", server.password_file
    )
    # The narrower base excludes Administrator too.
    company.check_leavers()
    assert "LDAP directory" not in company.read_output("status")


def check_rename_and_expiry(company: Company, server: Samba) -> None:
    dn = server.user_dn("bob")
    token = token_of(company.log_in("bob", scope=PROJECT))
    server.replace(dn, "sAMAccountName", "robert")
    company.synchronize()
    user = company.find("users", "robert")
    encoded = server.run_tool("ldapsearch", "-LLL", "-s", "base", "-b", dn, "objectGUID").split()[-1]
    guid = uuid.UUID(bytes_le=base64.b64decode(encoded))
    assert user["id"] == hashlib.sha256(f"{user['domain_id']}user{guid}".encode()).hexdigest()
    assert company.is_valid(token)
    # The year 2020.
    server.replace(dn, "accountExpires", "132223104000000000")
    company.synchronize()
    assert not company.is_valid(token)
    assert "accountExpires" in company.read_output("ldap", "test", "corp", "robert")
