"""OpenLDAP and Samba's domain controller, each with the same people and groups.

alice is in `developers`, which is in `engineering`; bob is in `engineering`; carol is in `cloud-ops`; dave has no group.
"""

import base64
import socket
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from lab import Lab
from processes import attempt, find_free_port, run, serve, wait_for

PASSWORD = "Pässw0rd of people"
MANAGER_PASSWORD = "Manager-passw0rd"
BASE = "dc=corp,dc=test"


def format_entry(dn: str, **attributes: str | bytes | Sequence[str]) -> str:
    """An entry in LDIF. Every value is encoded, so it may have any character."""
    lines = []
    for name, values in {"dn": dn, **attributes}.items():
        for value in [values] if isinstance(values, str | bytes) else values:
            lines.append(f"{name}:: {base64.b64encode(value.encode() if isinstance(value, str) else value).decode()}\n")
    return "".join(lines) + "\n"


def escape_rdn(value: str) -> str:
    return "".join("\\" + character if character in ',+"\\<>;' else character for character in value)


class Directory(ABC):
    base = BASE
    bind_password = "Reader-passw0rd"
    bind_dn: str
    manager_dn: str
    url: str
    starttls_url: str
    command: list[str | Path]
    process: subprocess.Popen[bytes]

    def __init__(self, lab: Lab, name: str) -> None:
        assert [interface for _, interface in socket.if_nameindex()] == ["lo"], "a directory needs its own network"
        self.certificates = lab.certificates
        self.dir = lab.dir / name
        self.dir.mkdir()
        self.password_file = self.dir / "bind-password"
        self.password_file.write_text(self.bind_password + "\n")
        self.client_env = {"LDAPTLS_CACERT": str(self.certificates.ca)}
        self.running = lab.cleanup.enter_context(ExitStack())

    @abstractmethod
    def user_dn(self, name: str) -> str: ...

    @abstractmethod
    def format_user(self, name: str) -> str: ...

    @abstractmethod
    def format_group(self, name: str, members: Sequence[str]) -> str: ...

    @abstractmethod
    def set_enabled(self, name: str, enabled: bool) -> None: ...

    def group_dn(self, name: str) -> str:
        return f"cn={escape_rdn(name)},ou=groups,{BASE}"

    def flags(self) -> list[str]:
        """The flags of `mainstay ldap add`."""
        account = ["--bind-dn", self.bind_dn, "--bind-password-file", str(self.password_file)]
        return ["--url", self.url, *account, "--ca-file", str(self.certificates.ca)]

    def start(self) -> None:
        self.process = self.running.enter_context(serve(self.dir / "server.log", *self.command))
        probe = ["ldapsearch", "-x", "-H", self.url, "-s", "base", "-b", ""]
        wait_for(self.url, lambda: attempt(*probe, env=self.client_env).returncode == 0)

    def stop(self) -> None:
        self.running.close()

    def run_tool(self, tool: str, *words: str, stdin: str = "") -> str:
        account = ["-x", "-H", self.url, "-D", self.manager_dn, "-w", MANAGER_PASSWORD]
        return run(tool, *account, *words, env=self.client_env, stdin=stdin)

    def modify(self, ldif: str) -> None:
        """Applies LDIF; a record without a change type is added."""
        self.run_tool("ldapmodify", "-a", stdin=ldif)

    def replace(self, dn: str, attribute: str, *values: str) -> None:
        lines = "".join(f"{attribute}: {value}\n" for value in values)
        self.modify(f"dn: {dn}\nchangetype: modify\nreplace: {attribute}\n{lines}")

    def add_user(self, name: str) -> None:
        self.modify(self.format_user(name))

    def add_group(self, name: str, members: Sequence[str]) -> None:
        self.modify(self.format_group(name, members))

    def delete(self, dn: str) -> None:
        self.run_tool("ldapdelete", dn)

    def format_company(self) -> str:
        units = ["people", "groups", "former"]
        entries = [format_entry(f"ou={unit},{BASE}", objectClass="organizationalUnit", ou=unit) for unit in units]
        entries += map(self.format_user, ["alice", "bob", "carol", "dave"])
        entries.append(self.format_group("developers", [self.user_dn("alice")]))
        entries.append(self.format_group("engineering", [self.group_dn("developers"), self.user_dn("bob")]))
        entries.append(self.format_group("cloud-ops", [self.user_dn("carol")]))
        return "".join(entries)


class OpenLdap(Directory):
    bind_dn = f"cn=reader,{BASE}"
    manager_dn = f"cn=manager,{BASE}"

    def __init__(self, lab: Lab, name: str) -> None:
        super().__init__(lab, name)
        self.url = f"ldaps://127.0.0.1:{find_free_port()}"
        self.starttls_url = f"ldap://127.0.0.1:{find_free_port()}"
        self.config = self.dir / "slapd.conf"
        self.command = ["slapd", "-d", "0", "-f", self.config, "-h", f"{self.url} {self.starttls_url}"]
        self.configure()

    def configure(self, rules: str = "") -> None:
        """Writes the configuration for the next start. `rules` precede the usual limits and permissions."""
        lines = [f"include /etc/ldap/schema/{name}.schema" for name in ["core", "cosine", "inetorgperson", "nis"]]
        lines += [
            "modulepath /usr/lib/ldap",
            "moduleload back_mdb",
            "moduleload ppolicy",
            f"TLSCertificateFile {self.certificates.certificate}",
            f"TLSCertificateKeyFile {self.certificates.key}",
            "loglevel 0",
            "security tls=1",
            # Like Active Directory, it then reports success for a bind with an empty password.
            "allow bind_anon_dn",
            "database mdb",
            f"directory {self.dir}",
            "maxsize 1073741824",
            "dbnosync",
            f"suffix {BASE}",
            f"rootdn {self.manager_dn}",
            f"rootpw {MANAGER_PASSWORD}",
            "index objectClass,uid,cn eq",
            rules,
            "limits users size=500 size.prtotal=unlimited",
            "access to attrs=userPassword by * auth",
            "access to * by users read",
            "overlay ppolicy",
        ]
        self.config.write_text("\n".join(lines) + "\n")

    def load(self, ldif: str) -> None:
        """Adds entries while the server is stopped."""
        run("slapadd", "-q", "-f", self.config, stdin=ldif)

    def dump(self) -> str:
        return run("slapcat", "-f", self.config)

    def user_dn(self, name: str) -> str:
        return f"uid={escape_rdn(name)},ou=people,{BASE}"

    def format_user(self, name: str) -> str:
        mail = [f"{name}@mail.test"] if name.isascii() else []
        dn = self.user_dn(name)
        return format_entry(
            dn, objectClass="inetOrgPerson", uid=name, cn=name, sn=name, mail=mail, userPassword=PASSWORD
        )

    def format_group(self, name: str, members: Sequence[str]) -> str:
        return format_entry(self.group_dn(name), objectClass="groupOfNames", cn=name, member=members)

    def set_enabled(self, name: str, enabled: bool) -> None:
        self.replace(self.user_dn(name), "pwdAccountLockedTime", *([] if enabled else ["000001010000Z"]))


class Samba(Directory):
    bind_dn = "reader@corp.test"
    manager_dn = "Administrator@corp.test"
    url = "ldaps://127.0.0.1"
    starttls_url = "ldap://127.0.0.1"
    # It differs from the first label of the DNS name, as it does in many companies.
    netbios_name = "ACME"

    def provision(self) -> None:
        options = {
            # No DNS, Kerberos, NetBIOS, replication or file service.
            "server services": "ldap",
            "interfaces": "127.0.0.1",
            "bind interfaces only": "yes",
            "tls certfile": self.certificates.certificate,
            "tls keyfile": self.certificates.key,
            "tls cafile": self.certificates.ca,
            "log file": self.dir / "samba.log",
            "pid directory": self.dir,
            "ncalrpc dir": self.dir / "ncalrpc",
            "winbindd socket directory": self.dir / "winbindd",
            # The file system need not have ACLs.
            "vfs objects": "dfs_samba4 acl_xattr xattr_tdb",
        }
        config = self.dir / "etc/smb.conf"
        config.parent.mkdir()
        config.touch()
        words = [f"--option={name}={value}" for name, value in options.items()]
        words += ["--realm=CORP.TEST", f"--domain={self.netbios_name}", "--host-name=dc1", "--host-ip=127.0.0.1"]
        words += ["--dns-backend=NONE", f"--adminpass={MANAGER_PASSWORD}", f"--targetdir={self.dir}"]
        run("samba-tool", "domain", "provision", f"--configfile={config}", *words)
        self.command = ["samba", "--foreground", "--no-process-group", "--model=single", f"--configfile={config}"]
        self.command.append("--option=server services=ldap")

    def user_dn(self, name: str) -> str:
        return f"cn=Doe\\, {escape_rdn(name)},ou=people,{BASE}"

    def format_user(self, name: str, password: str = PASSWORD) -> str:
        return format_entry(
            self.user_dn(name),
            objectClass="user",
            sAMAccountName=name,
            userPrincipalName=f"{name}.doe@corp.test",
            mail=f"{name}@mail.test",
            unicodePwd=f'"{password}"'.encode("utf-16-le"),
            userAccountControl="512",
        )

    def format_group(self, name: str, members: Sequence[str]) -> str:
        return format_entry(self.group_dn(name), objectClass="group", sAMAccountName=name, member=members)

    def set_enabled(self, name: str, enabled: bool) -> None:
        self.replace(self.user_dn(name), "userAccountControl", "512" if enabled else "514")


def start_openldap(lab: Lab, name: str = "openldap") -> OpenLdap:
    server = OpenLdap(lab, name)
    root = format_entry(BASE, objectClass="domain", dc="corp")
    reader = format_entry(server.bind_dn, objectClass="person", cn="reader", sn="-", userPassword=server.bind_password)
    server.load(root + reader + server.format_company())
    server.start()
    return server


def start_samba(lab: Lab) -> Samba:
    server = Samba(lab, "samba")
    server.provision()
    server.start()
    server.modify(server.format_company() + server.format_user("reader", server.bind_password))
    return server
