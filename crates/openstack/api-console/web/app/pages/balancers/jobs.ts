// The creation of a load balancer, its floating IP, and its deletion.

import { type Choices, of } from "../../lib/choices";
import {
  type Address,
  addressChoices,
  associate,
  ensureRouter,
  find,
  isIpv4,
  type OwnedSubnet,
} from "../../lib/connectivity";
import { cli, matches } from "../../lib/format";
import { balancer as api, remove } from "../../lib/http";
import { createResource, getResource, linkTo, titleOf, updateResource } from "../../lib/kinds";
import type { Network } from "../../lib/openstack";
import { me } from "../../lib/session";
import type { Field, Values } from "../../parts/fields";
import { type Job, notifyError, type Offers } from "../../parts/jobs";
import { deletion, NAME, renaming, update } from "../../parts/standard-jobs";
import {
  admitMembers,
  certificateCommands,
  createCommand,
  LISTENER,
  listenerOf,
  memberFields,
  monitorFields,
  poolCommands,
  poolOf,
  portOf,
} from "./forms";
import { secretName, withCertificate } from "./pasted";
import type { Balancer } from "./types";

const ownProject = () => me().project?.id ?? "";

export async function withFloatingIps(rows: Balancer[]): Promise<Balancer[]> {
  const all = await find<Address>("floating IP", { port_id: rows.map((it) => it.vip_port_id) });
  return rows.map((row) => ({ ...row, floating: all.find((it) => it.port_id === row.vip_port_id) }));
}

/** The project's own subnets, then those of shared networks. IPv4 comes first. */
const subnets: Choices = async (search, values) => {
  const label = (it: OwnedSubnet) => (it.name ? `${it.name} · ${it.cidr}` : it.cidr);
  const shared = (await find<Network>("network", { shared: true, "router:external": "false" })).map((it) => it.id);
  const queries = [{ project_id: ownProject() }, ...(shared.length ? [{ network_id: shared }] : [])];
  const all = (await Promise.all(queries.map((query) => of("subnet", query, { label })(search, values)))).flat();
  const isIpv6 = ({ name }: { name: string }) => +/:\S*$/.test(name);
  return [...new Map(all.map((it) => [it.id, it])).values()].sort((one, other) => isIpv6(one) - isIpv6(other));
};

const floatingField = (project: () => string): Field => ({
  name: "floating",
  label: "Floating IP",
  choices: async (search) => (await addressChoices(project())).filter((it) => matches(search, it.name)),
  hint: ({ floating }) => floating && "A router is created and connected if the subnet needs one.",
});

function floatingCommand(choice = "", port = "VIP_PORT"): string {
  const [external, id] = choice.split("/");
  return cli(`floating ip ${id ? "set" : "create"}`, { port }, id ?? external);
}

async function publish(
  { project_id, vip_subnet_id, vip_port_id, vip_address }: Balancer,
  choice = "",
): Promise<unknown> {
  const subnet = await getResource<OwnedSubnet>("subnet", vip_subnet_id);
  // Only the owner of a shared subnet can connect it.
  if (subnet.project_id === project_id && isIpv4(vip_address)) await ensureRouter(subnet, choice.split("/")[0] ?? "");
  return associate(project_id, vip_port_id, vip_address, choice);
}

const sourceOf = ({ subnet = "" }: Values) => ({ project_id: ownProject(), vip_subnet_id: subnet });

export const newBalancer: Job = {
  label: "New load balancer",
  fields: [
    NAME,
    {
      name: "subnet",
      label: "Subnet",
      choices: subnets,
      hint: ({ subnet }) => !subnet && "Create a network with a subnet first.",
    },
    ...LISTENER,
    ...memberFields(sourceOf),
    ...monitorFields(),
    { ...floatingField(ownProject), optional: true },
  ],
  command: (values) =>
    [
      cli("loadbalancer create", { name: values.name || "NAME", "vip-subnet-id": values.subnet, wait: true }),
      ...certificateCommands(values, values.name),
      createCommand("listener", listenerOf(values), values.name),
      ...poolCommands(values),
      ...(values.floating ? [floatingCommand(values.floating)] : []),
    ].join("\n"),
  // One request creates all its parts. Its page offers the other steps again if they fail.
  async run(values) {
    const created = await withCertificate(secretName(values.name, portOf(values)), values, (certificate) =>
      createResource<Balancer>("load balancer", {
        name: values.name,
        vip_subnet_id: values.subnet,
        listeners: [{ ...listenerOf(values, certificate), default_pool: poolOf(values) }],
      }),
    );
    await admitMembers(created, values);
    if (values.floating) await publish(created, values.floating).catch(notifyError);
    return created;
  },
  done: "Load balancer created.",
  next: ({ id }: Balancer) => linkTo("load balancer", id),
};

/** The API queues changes behind a pending one, except behind a deletion. */
export function balancerJobs(it: Balancer): Offers {
  const { id, floating } = it;
  if (it.provisioning_status === "PENDING_DELETE") return [];
  return [
    it.provisioning_status === "ERROR" && {
      ...update(
        "load balancer",
        it,
        "Retry",
        [],
        () => ({ name: it.name }),
        () => ({ name: it.name }),
      ),
      note: "Applies its configuration again.",
    },
    floating
      ? {
          label: "Remove floating IP",
          warning: "Connections through the floating IP end. It stays allocated to the project.",
          command: () => cli("floating ip unset", { port: true }, floating.id),
          run: () => updateResource("floating IP", floating.id, { port_id: null }),
          done: "Floating IP disassociated.",
        }
      : isIpv4(it.vip_address) && {
          label: "Add floating IP",
          fields: [floatingField(() => it.project_id)],
          command: (values) => floatingCommand(values.floating, it.vip_port_id),
          run: (values) => publish(it, values.floating),
          done: `${titleOf(it)} has a floating IP.`,
        },
    renaming("load balancer", it),
    {
      ...deletion(
        "load balancer",
        it,
        "Its listeners, pools and monitors are deleted too. Its servers and its floating IP remain.",
      ),
      command: () => cli("loadbalancer delete", { cascade: true }, id),
      run: () => remove(api(`loadbalancers/${id}`, { cascade: true })),
    },
  ];
}
