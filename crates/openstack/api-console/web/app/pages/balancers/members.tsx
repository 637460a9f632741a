// The members of one pool, with their health.

import { eachIs, parseAddress } from "../../lib/cidr";
import { cli } from "../../lib/format";
import { balancer as api, get, put, remove } from "../../lib/http";
import { titleOf, topicsOf } from "../../lib/kinds";
import { useFetch } from "../../lib/load";
import { failure } from "../../parts/fixes";
import type { Job, Offers } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { BlockedNote } from "./firewall";
import { admitMembers, createCommand, memberFields, membersOf } from "./forms";
import type { Parts } from "./listeners";
import { endpointOf, type Member, type Pool, partState, terminatesTls } from "./types";

const PAGE_MAX = 1000;

/** A pool has at most 2,000. */
async function loadMembers(path: string, marker = ""): Promise<Member[]> {
  const { members } = await get<{ members: Member[] }>(api(path, { limit: PAGE_MAX, marker }));
  return members.length < PAGE_MAX ? members : members.concat(await loadMembers(path, members.at(-1)?.id));
}

export function Members({ parts: { balancer, listeners }, pool }: { parts: Parts; pool: Pool }) {
  const path = `pools/${pool.id}/members`;
  const loaded = useFetch(path, topicsOf("pool"), () => loadMembers(path));
  const members = loaded.value ?? [];
  const port =
    (members[0] ?? listeners.find((it) => it.default_pool_id === pool.id && !terminatesTls(it)))?.protocol_port ?? 80;
  const fixed = { protocol: pool.protocol, port: `${port}` };
  const adding: Job = {
    label: "Add members",
    fields: memberFields(() => balancer, fixed).toSpliced(1, 0, {
      name: "addresses",
      label: "Other addresses",
      optional: true,
      validate: eachIs(parseAddress, "an IP address"),
      hint: "Of hosts that the load balancer's subnet can reach.",
    }),
    command: (values) => {
      const chosen = membersOf({ ...values, ...fixed });
      const shown = chosen.length ? chosen : [{ address: "ADDRESS", protocol_port: port }];
      return shown.map((it) => createCommand("member", it, pool.id)).join("\n");
    },
    async run(given) {
      const values = { ...given, ...fixed };
      // The request would reset the settings of an existing member.
      const added = membersOf(values).filter((it) => !members.some((known) => endpointOf(known) === endpointOf(it)));
      if (!added.length) throw failure("Choose a server, or enter an address, that is not a member on this port yet.");
      await put(api(path, { additive_only: true }), { members: added });
      await admitMembers(balancer, values);
    },
    done: "Members added.",
  };
  const jobs = ({ id, weight, admin_state_up: isUp }: Member): Offers => [
    {
      label: "Set weight",
      bulk: true,
      fields: [
        {
          name: "weight",
          label: "Weight",
          kind: "number",
          min: 0,
          max: 256,
          initial: `${weight}`,
          hint: "The share of new connections. With 0, a member drains.",
        },
      ],
      command: (values) => cli("loadbalancer member set", { weight: values.weight }, pool.id, id),
      run: (values) => put(api(`${path}/${id}`), { member: { weight: Number(values.weight) } }),
      done: "Weight set.",
    },
    {
      label: isUp ? "Disable" : "Enable",
      warning: isUp ? "A disabled member gets no connections." : undefined,
      command: () => cli("loadbalancer member set", { disable: isUp, enable: !isUp }, pool.id, id),
      run: () => put(api(`${path}/${id}`), { member: { admin_state_up: !isUp } }),
      done: "Member updated.",
    },
    {
      label: "Remove",
      warning: "A removed member gets no connections. Its server keeps running.",
      removes: true,
      deletes: [{ path: api(`${path}/${id}`) }],
      command: () => cli("loadbalancer member delete", {}, pool.id, id),
      run: () => remove(api(`${path}/${id}`)),
      done: "Member removed.",
    },
  ];
  return (
    <LocalList
      title={`Members of ${titleOf(pool)}`}
      label="Members"
      scope="members"
      noun="member"
      rows={loaded.value}
      loaded={loaded}
      name={(it) => `${it.name} ${endpointOf(it)}`.trim()}
      create={adding}
      jobs={jobs}
      empty="Add the servers that should get its connections."
      columns={[
        { name: "Address", kind: "name", sort: endpointOf, cell: endpointOf },
        { name: "Name", kind: "wide", sort: "name", cell: (it) => <bdi>{it.name}</bdi> },
        { name: "Status", sort: "operating_status", cell: partState },
        { name: "Weight", kind: "number wide", sort: "weight", cell: (it) => it.weight },
      ]}
    >
      <BlockedNote source={balancer} protocol={pool.protocol} members={members} />
    </LocalList>
  );
}
