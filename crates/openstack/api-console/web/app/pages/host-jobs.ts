// The forms of the commands that change hosts.

import { hostTask } from "../parts/host-tasks";

export const CONNECT_LAN = hostTask({
  label: "Connect the LAN",
  command: "lan connect",
  warning: "The hosts' networks are changed one at a time. A host that loses contact reverts by itself.",
  fields: [
    { name: "dhcp", label: "Leave the addresses to the site's DHCP server", kind: "checkbox" },
    {
      name: "range",
      label: "Address range",
      placeholder: "10.0.0.100-10.0.0.199",
      hint: "For servers. Nothing else on the LAN may use these addresses.",
      when: ({ dhcp }) => !dhcp,
    },
    { name: "vlan", label: "VLAN", kind: "number", max: 4094, optional: true, placeholder: "None" },
    { name: "subnet", label: "Subnet", optional: true, placeholder: "The hosts' own", when: ({ dhcp }) => !dhcp },
    { name: "gateway", label: "Gateway", optional: true, placeholder: "The hosts' own", when: ({ dhcp }) => !dhcp },
    { name: "interface", label: "NIC or bond", optional: true, placeholder: "The one with each host's address" },
    {
      name: "share",
      label: "Let all projects use it",
      kind: "checkbox",
      hint: "Without a VLAN, their servers reach the hosts.",
    },
  ],
});

const DISKS = {
  name: "disk",
  label: "Disks",
  optional: true,
  placeholder: "All empty ones",
  hint: "Each as HOST:DEVICE or HOST:SERIAL, such as c1:/dev/sdb,c2:/dev/sdb. A disk with any data is refused.",
} as const;
const FORMAT_WARNING = "The disks that the plan adds are formatted.";

export const SET_UP_STORAGE = hostTask({
  label: "Set up storage",
  command: "storage setup",
  warning: FORMAT_WARNING,
  fields: [
    DISKS,
    { name: "network", label: "Replication network", optional: true, placeholder: "The hosts' own, or a CIDR" },
  ],
});

export const ADD_DISKS = hostTask({
  label: "Add disks",
  command: "storage add-disk",
  argument: "disk",
  warning: FORMAT_WARNING,
  fields: [DISKS],
});

export const replaceDisk = (old: string) =>
  hostTask({
    label: "Replace",
    command: "storage replace-disk",
    argument: "old",
    fixed: { old },
    warning: "The new disk is formatted. An old one that still works is removed once its data is copied.",
    fields: [
      {
        name: "with",
        label: "New disk",
        optional: true,
        placeholder: "The only empty one of the same host",
        hint: "As HOST:DEVICE or HOST:SERIAL.",
      },
    ],
  });

export const REBOOT_ALL = hostTask({
  label: "Reboot all hosts",
  command: "host reboot",
  fixed: { all: "1" },
  warning: "Each host is drained, updated by its hook and rebooted. The first failure stops the others.",
});
