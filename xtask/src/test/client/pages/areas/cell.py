"""The operator's view of the cell: capacity and operations."""

import os
import signal

from cloud import Cloud
from person import Person

OPERATOR_PAGES = ("/capacity", "/operations", "/requests/{request}")


def capacity(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    me.presses("Check consistency")
    me.sees("Clean")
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
    me.sees("This operation has ended")
    me.goes("Overview")
    me.sees_no("agent/node-1")


PARTS = {"capacity": capacity, "operations": operations}
