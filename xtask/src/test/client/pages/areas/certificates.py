"""HTTPS load balancers with pasted certificates, and the page of secrets."""

import json
import subprocess
import textwrap
from typing import NamedTuple

from cloud import Api, Cloud, Json
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

LBAAS = "/load-balancer/v2/lbaas"
SECRETS = "/key-manager/v1/secrets"
PAGES = ("/secrets",)


class Pair(NamedTuple):
    key: str
    certificate: str


def issue(name: str, days: int, passphrase: str = "") -> Pair:
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-keyout", "-", "-days", str(days)]
    command += ["-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}"]
    command += ["-passout", f"pass:{passphrase}"] if passphrase else ["-nodes"]
    both = subprocess.run(command, capture_output=True, check=True, text=True).stdout
    start = both.index("-----BEGIN CERTIFICATE")
    return Pair(both[:start], both[start:])


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    api("POST", SECRETS, {"name": sample["name"], "expiration": "2099-01-01"})


def certificates(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("tessa", "secure")
    network = api.create("/network/v2.0/networks", name="secure")
    api.create("/network/v2.0/subnets", name="secure", network_id=network, cidr="10.8.0.0/24", ip_version=4)
    api.reaches(api.server("web", networks=[{"uuid": network, "fixed_ip": "10.8.0.11"}]), "ACTIVE")

    def list_served(port: int) -> Json:
        (listener,) = api("GET", f"{LBAAS}/listeners?protocol_port={port}")["listeners"]
        return [(it["usage"], *it["names"]) for it in listener["tls_certificates"]]

    old = issue("old.example", 10)
    renewed = issue("shop.example", 400, "open sesame ")
    other = issue("blog.example", 90)
    me.logs_in("tessa")
    me.goes("Load balancers")
    me.opens("New load balancer")
    me.fills({"Name": "shop", "Protocol": "HTTPS, with a certificate", "Members": ["web · 10.8.0.11"]})
    assert me.value("Port") == "443"
    # As in a quoted mail.
    me.pastes("Certificate", "Your certificate:\r\n" + textwrap.indent(old.certificate, "> ").replace("\n", "\r\n"))
    assert "private key" in me.rejection("Certificate")
    me.pastes("Private key", other.key)
    look(me, "new-https-load-balancer", TWO_SCREENS)
    me.sends()
    me.sees_error("The pasted text", "does not match")
    assert api("GET", SECRETS)["total"] == 0
    me.pastes("Private key", json.dumps(old.key))
    me.submits()
    me.sees_row("old.example", "HTTPS 443, default", "In 10 days")
    me.sees_row("10.8.0.11:80", "Online")

    me.opens("Add certificate", row="https-443")
    # Both in one field, from a word processor.
    me.pastes(
        "Certificate", (other.key + other.certificate).replace("-----", "\N{EM DASH}\N{EN DASH}").replace("\n", "\xa0")
    )
    me.submits()
    me.sees_row("blog.example", "SNI")
    look(me, "https-load-balancer", TWO_SCREENS)

    me.opens("Replace certificate", row="old.example")
    me.pastes("Certificate", renewed.key)
    me.pastes("Private key", renewed.certificate)
    look(me, "replace-certificate", TWO_SCREENS)
    me.sends({"Passphrase of the key": "wrong"})
    me.sees_error("cannot be decrypted with this passphrase")
    me.submits({"Passphrase of the key": "open sesame "})
    me.sees_column("Names", ["blog.example", "shop.example"], table="Certificates")
    assert list_served(443) == [("default", "shop.example"), ("sni", "blog.example")]
    me.does("Remove", row="blog.example")

    me.opens("Add listener")
    me.fills({"Protocol": "HTTPS, with a certificate", "Port": "8443", "Pool": "https-443"})
    me.pastes("Certificate", other.certificate + other.key)
    me.submits()
    assert list_served(443) == [("default", "shop.example")]

    me.goes("Secrets")
    me.sees_row("shop:443", "Certificate container", "shop.example")
    look(me, "stored-certificates", TWO_SCREENS)
    me.does("Delete", row="shop:8443")
    me.sees_no("shop:8443")
    assert api("GET", SECRETS)["total"] == 4
    assert list_served(8443) == [("default", "blog.example")]


PARTS = {"certificates": certificates}
