#!/bin/sh
# Creates the agent's WireGuard device with wireguard-go, if the shared kernel has no WireGuard.
set -eu
if ip link add probe type wireguard 2> /dev/null; then
  exec ip link delete probe
fi
device=msw$(sed -n 's/.*"tag": *"\([a-z0-9]*\)".*/\1/p' /var/lib/mainstay-node/cell.json)
systemctl --quiet is-active "$device" ||
  systemd-run --collect --unit="$device" --setenv=LOG_LEVEL=error wireguard-go --foreground "$device"
until wg show "$device" > /dev/null 2>&1; do sleep 0.1; done
