"""Neutron's API and its ML2 plugin in this process, on a database in memory. It has no agents, and opens no socket."""

import collections
import json
import logging
import sqlite3
import tempfile
from collections.abc import Iterator
from typing import Any
from unittest import mock

import webob
from neutron.api import extensions
from neutron.common import config
from neutron.db.migration.models import head
from neutron.pecan_wsgi import app
from neutron_lib import context, exceptions
from neutron_lib.api import attributes, definitions
from neutron_lib.db import api as database

from originals import Json

SETTINGS = """
[DEFAULT]
core_plugin = ml2
service_plugins = router,qos,trunk,port_forwarding
transport_url = fake:/
rpc_workers = 0
dns_domain = openstacklocal.example.
dhcp_agent_notification = false
notify_nova_on_port_status_changes = false
notify_nova_on_port_data_changes = false
[database]
connection = sqlite://
[ml2]
type_drivers = flat,vlan,vxlan
project_network_types = vxlan
mechanism_drivers = openvswitch
extension_drivers = port_security,qos,dns_domain_ports,tag_ports_during_bulk_creation
[ml2_type_flat]
flat_networks = schemas
[ml2_type_vlan]
network_vlan_ranges = schemas
[ml2_type_vxlan]
vni_ranges = 1:2000
"""


def list_providers() -> dict[str, set[str]]:
    """The aliases of the extensions that define each `COLLECTION.ATTRIBUTE`."""
    found = collections.defaultdict(set)
    # Neutron defines these itself, and neutron-lib has only extensions of them.
    for name in ("name", "shared"):
        found[f"security_groups.{name}"].add("security-group")
    for it in definitions._ALL_API_DEFINITIONS:
        for collection, members in [*it.RESOURCE_ATTRIBUTE_MAP.items(), *(it.SUB_RESOURCE_ATTRIBUTE_MAP or {}).items()]:
            for name in members.get("parameters", members):
                found[f"{collection}.{name}"].add(it.ALIAS)
    return found


class Neutron:
    """The original, as an administrator of `project` sees it."""

    def __init__(self, project: str) -> None:
        self.project = project
        logging.disable()
        # Its threads would call Nova and placement.
        mock.patch("neutron.notifiers.batch_notifier.BatchNotifier.queue_event").start()
        config.register_common_config_options()
        with tempfile.NamedTemporaryFile("w") as settings:
            settings.write(SETTINGS)
            settings.flush()
            config.init(["--config-file", settings.name], default_config_files=[])
        engine = database.get_context_manager().writer.get_engine()
        head.get_metadata().create_all(engine)
        self.database = engine.raw_connection().driver_connection
        # Deletions rely on cascades.
        self.database.execute("PRAGMA foreign_keys = ON")
        self.snapshot = sqlite3.connect(":memory:")
        # Loading the extensions merges their definitions in place.
        self.providers = list_providers()
        self.app = extensions.plugin_aware_extension_middleware_factory({})(app.v2_factory({}))
        # A database migration would have created these.
        for ethertype in ("IPv4", "IPv6"):
            uses = {"used_in_default_sg": True, "used_in_non_default_sg": True}
            rule = {"direction": "egress", "ethertype": ethertype, **uses}
            status, answer = self.send("POST /default-security-group-rules", {"default_security_group_rule": rule})
            assert status == 201, answer

    def send(self, line: str, body: object = None) -> tuple[int, Any]:
        method, path = line.split(" ")
        request = webob.Request.blank(path, method=method, content_type="application/json")
        request.environ["neutron.context"] = context.Context(
            "user", self.project, roles=["admin", "member", "reader", "service"]
        )
        if body is not None:
            request.body = json.dumps(body).encode()
        response = request.get_response(self.app)
        is_json = response.body and response.content_type == "application/json"
        return response.status_code, response.json if is_json else None

    def keep(self) -> None:
        self.database.backup(self.snapshot)

    def undo(self, _created: list[str]) -> None:
        self.snapshot.backup(self.database)

    def list_attributes(self, announced: set[str]) -> dict[str, dict[str, Json]]:
        """The definitions of each collection's attributes, without those of extensions that are not `announced`."""
        served = announced | {"network", "subnet", "subnetpool", "port"}
        found = {}
        for collection, members in attributes.RESOURCES.items():
            defined = attributes.populate_project_info(dict(members.get("parameters", members)))
            found[collection] = {
                name: {key: value for key, value in rules.items() if key.startswith(("allow_", "is_"))}
                for name, rules in defined.items()
                if served & self.providers.get(f"{collection}.{name}", served)
            }
        return found

    def list_messages(self) -> dict[str, list[str]]:
        """The message templates of the exceptions, by the type in a response."""

        def descend(parent: Any) -> Iterator[Any]:
            yield parent
            for child in parent.__subclasses__():
                yield from descend(child)

        found = collections.defaultdict(list)
        for exception in descend(exceptions.NeutronException):
            found[exception.__name__].append(str(exception.message))
        return found
