"""Compares a cell's permissions with the default policies of Nova, Neutron, Cinder and Glance.

    cd xtask/src/test/client/schemas && python -m permissions BINARY HOME SERVICE [PATTERN]

HOME is that of a new cell with three fake nodes and the physical network `schemas`. SERVICE is compute, network, volume or
image. PATTERN selects probes, and skips the checks of coverage.
"""
