// The listeners and pools of a load balancer.

import { here } from "../../lib/address";
import { eachIs, itemsOf, parseCidr } from "../../lib/cidr";
import { cli } from "../../lib/format";
import { balancer as api, post, remove } from "../../lib/http";
import { createResource, titleOf } from "../../lib/kinds";
import type { Values } from "../../parts/fields";
import type { Job, Offers } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { deletion, update } from "../../parts/standard-jobs";
import { addition, replacement } from "./certificates";
import {
  ALGORITHMS,
  admitMembers,
  certificateCommands,
  createCommand,
  LISTENER,
  listenerOf,
  memberFields,
  monitorFields,
  monitorOf,
  poolCommands,
  poolOf,
  portOf,
} from "./forms";
import { secretName, withCertificate } from "./pasted";
import { type Balancer, type Listener, listenerName, type Monitor, type Pool, partState, terminatesTls } from "./types";

export interface Parts {
  balancer: Balancer;
  listeners: Listener[];
  pools: Pool[];
  monitors: Monitor[];
}

const STATUS = { name: "Status", sort: "operating_status", cell: partState };
const poolOptions = (pools: Pool[]) => Object.fromEntries(pools.map((it) => [it.id, titleOf(it)]));
const isNew = (values: Values) => !values.pool;

const newListener = ({ balancer, pools }: Parts): Job => ({
  label: "Add listener",
  fields: [
    ...LISTENER,
    pools.length > 0 && { name: "pool", label: "Pool", choices: poolOptions(pools), optional: "A new pool" },
    ...[...memberFields(() => balancer), ...monitorFields()].map((field) => ({
      ...field,
      when: (values: Values) => isNew(values) && (!field.when || field.when(values)),
    })),
  ],
  command: (values) =>
    [
      ...certificateCommands(values, balancer.name),
      createCommand("listener", { ...listenerOf(values), default_pool: values.pool }, balancer.id),
      ...(isNew(values) ? poolCommands(values) : []),
    ].join("\n"),
  async run(values) {
    const pool = isNew(values) ? { default_pool: poolOf(values) } : { default_pool_id: values.pool };
    await withCertificate(secretName(balancer.name, portOf(values)), values, (certificate) =>
      createResource("listener", { ...listenerOf(values, certificate), ...pool, loadbalancer_id: balancer.id }),
    );
    await admitMembers(balancer, values);
  },
  done: "Listener added.",
});

function listenerJobs({ balancer, pools }: Parts, it: Listener): Offers {
  const fixed = { protocol: it.protocol, port: `${it.protocol_port}` };
  return [
    !it.default_pool_id && {
      label: "Add pool",
      fields: [...memberFields(() => balancer, fixed), ...monitorFields(it.protocol)],
      command: (values) => poolCommands({ ...values, ...fixed }, it.id).join("\n"),
      async run(values) {
        await createResource("pool", { ...poolOf({ ...values, ...fixed }), listener_id: it.id });
        await admitMembers(balancer, { ...values, ...fixed });
      },
      done: "Pool added.",
    },
    update(
      "listener",
      it,
      "Edit",
      [
        { name: "pool", label: "Pool", choices: poolOptions(pools), optional: true, initial: it.default_pool_id ?? "" },
        {
          name: "sources",
          label: "Allowed sources",
          optional: true,
          initial: it.allowed_cidrs?.join(", "),
          placeholder: "Any",
          validate: eachIs(parseCidr, "an address or a CIDR"),
          hint: "Addresses or CIDRs, such as 192.0.2.0/24.",
        },
      ],
      ({ pool, sources }) => ({ default_pool_id: pool || null, allowed_cidrs: itemsOf(sources).map(parseCidr) }),
      ({ pool, sources }) => ({ "default-pool": pool, "allowed-cidr": itemsOf(sources).map(parseCidr) }),
    ),
    terminatesTls(it) && replacement(balancer, it),
    terminatesTls(it) && addition(balancer, it),
    deletion("listener", it, "The port stops accepting connections. Its pool remains."),
  ];
}

export const Listeners = ({ parts }: { parts: Parts }) => (
  <LocalList
    title="Listeners"
    noun="listener"
    rows={parts.listeners}
    name={listenerName}
    create={newListener(parts)}
    jobs={(it) => listenerJobs(parts, it)}
    empty="A listener accepts connections on one port, and passes them to a pool."
    columns={[
      { name: "Port", kind: "name", sort: "protocol_port", cell: listenerName },
      STATUS,
      {
        name: "Pool",
        kind: "wide",
        cell: (it) => <bdi>{poolOptions(parts.pools)[it.default_pool_id ?? ""] ?? "None"}</bdi>,
      },
      { name: "Allowed sources", kind: "wide", cell: (it) => it.allowed_cidrs?.join(", ") ?? "Any" },
    ]}
  />
);

function poolJobs(it: Pool): Offers {
  const { id, protocol, healthmonitor_id: monitor } = it;
  const algorithms = Object.entries(ALGORITHMS).filter(([name]) => protocol !== "UDP" || name !== "LEAST_CONNECTIONS");
  return [
    update(
      "pool",
      it,
      "Edit",
      [
        { name: "name", label: "Name", initial: it.name, optional: true },
        { name: "lb_algorithm", label: "Algorithm", choices: Object.fromEntries(algorithms), initial: it.lb_algorithm },
      ],
      undefined,
      ({ name, lb_algorithm }) => ({ name, "lb-algorithm": lb_algorithm }),
    ),
    monitor
      ? {
          label: "Remove monitor",
          warning: "Members that fail will get connections too.",
          deletes: [{ path: api(`healthmonitors/${monitor}`) }],
          command: () => cli("loadbalancer healthmonitor delete", {}, monitor),
          run: () => remove(api(`healthmonitors/${monitor}`)),
          done: "Health monitor removed.",
        }
      : {
          label: "Add monitor",
          fields: monitorFields(protocol, true),
          command: (values) => createCommand("healthmonitor", monitorOf(values), id),
          run: (values) => post(api("healthmonitors"), { healthmonitor: { ...monitorOf(values), pool_id: id } }),
          done: "Health monitor added.",
        },
    deletion(
      "pool",
      it,
      "Its members and its monitor are removed, and its listeners stop serving. The servers remain.",
    ),
  ];
}

export function Pools({ parts: { pools, monitors }, current }: { parts: Parts; current: Pool | undefined }) {
  const monitor = (pool: Pool) => {
    const it = monitors.find(({ id }) => id === pool.healthmonitor_id);
    return it ? <bdi>{`${it.type} ${it.url_path ?? ""} every ${it.delay} s`}</bdi> : "None";
  };
  const name = (it: Pool) => (
    <a href={here({ pool: it.id })} aria-current={it === current}>
      <bdi>{titleOf(it)}</bdi>
    </a>
  );
  return (
    <LocalList
      title="Pools"
      noun="pool"
      rows={pools}
      jobs={poolJobs}
      empty="Pools are added with a listener, or from its menu."
      columns={[
        { name: "Name", kind: "name", sort: "name", cell: name },
        STATUS,
        { name: "Algorithm", kind: "wider", sort: "lb_algorithm", cell: (it) => ALGORITHMS[it.lb_algorithm] },
        { name: "Health monitor", kind: "wide", cell: monitor },
        { name: "Members", kind: "number wide", sort: (it) => it.members.length, cell: (it) => it.members.length },
      ]}
    />
  );
}
