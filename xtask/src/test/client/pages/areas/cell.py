"""The operator's view of the cell: capacity, failover and operations."""

import os
import signal

from cloud import Cloud
from look import TWO_SCREENS, look
from person import Person

OPERATOR_PAGES = ("/capacity", "/failover", "/failover?lose={node}", "/operations", "/requests/{request}")


def capacity(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    me.presses("Check consistency")
    me.sees("Consistent")
    me.is_idle()
    cloud.admin.reaches(server := cloud.admin.server("probe"), "ACTIVE")
    spare = "node-2" if cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"] == "node-1" else "node-1"
    cloud.operator("node", "drain", spare)
    me.goes("Capacity")
    me.sees_row(spare, "Drained")
    me.fills({"Count": "50", "Flavor": "m1.tiny"})
    me.sees("Yes. 50 servers would fit")
    me.fills({"Group policy": "Anti-affinity", "Server": "probe", "Node": spare})
    me.sees("No. Only 4 would fit", "Drained: 1 node")
    cloud.operator("node", "undrain", spare)
    me.sees("No. Only 5 would fit", f"{spare} could host it now")


def forecast(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    servers = [
        cloud.admin.server("cache", host="node-1", metadata={"HA_Enabled": "true"}),
        cloud.admin.server("ledger", host="node-1"),
    ]
    for server in servers:
        cloud.admin.reaches(server, "ACTIVE")
    cloud.operator("node", "spare", "node-5")
    me.goes("Failover")
    me.sees_row("node-5", "Spare")
    me.sees_row("node-1", "No fence device: 1")
    me.fills({"Node or zone": "node-1"})
    me.sees_row("cache", "Waits", "then evacuates to node-", "no usable fence device")
    me.sees_row("ledger", "Down", "its disk is on node-1")
    look(me, "failover", TWO_SCREENS)
    me.fills({"Node or zone": "Zone nova"})
    me.sees_row("cache", "Down", "no node fits")
    cloud.operator("node", "spare", "node-5", "--release")
    for server in servers:
        cloud.admin("DELETE", f"/compute/v2.1/servers/{server}")


def operations(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    os.kill(cloud.agent(), signal.SIGSTOP)
    try:
        cloud.admin.server("late")
        me.goes("Overview")
        me.sees_row("late", "Build on node", "Running")
        me.sees("agent/node-1")
        me.picture("problem")
        me.goes("Operations")
        me.presses("Server", row="late")
        me.sees_row("claim manifest", "Done")
        me.presses("Retry")
        me.sees("The operation is being retried")
        me.picture("operation")
    finally:
        os.kill(cloud.agent(), signal.SIGCONT)
    me.is_in_state("Succeeded")
    me.goes("Overview")
    me.sees_no("agent/node-1")


PARTS = {"capacity": capacity, "forecast": forecast, "operations": operations}
