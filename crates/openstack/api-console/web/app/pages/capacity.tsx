// Node capacity, and placement simulation.

import { useQuery } from "../lib/address";
import { type Fit, NODE_TOPICS } from "../lib/cell";
import * as choices from "../lib/choices";
import { count, number, option, quoted } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { type Field, Fields } from "../parts/fields";
import { amountsOf, NODE_COLUMNS, useNodes } from "../parts/nodes";
import { Page, Section, When } from "../parts/page";
import { Meters } from "../parts/quota";
import { ClientPaged, matches, Search } from "../parts/table";
import { NodeVerdict, Refusals } from "./server/why";

const GROUP_POLICIES = { "anti-affinity": "Each on its own node", affinity: "All on one node" };
const WHAT_IF: Field[] = [
  { name: "count", label: "Count", kind: "number", initial: "50" },
  { name: "flavor", label: "Flavor", choices: choices.flavors, topics: ["flavor"] },
  { name: "group", label: "Affinity", choices: choices.among(GROUP_POLICIES), optional: "Anywhere" },
];
const WHY_NOT: Field[] = [
  { name: "server", label: "Server", choices: choices.servers, optional: "Choose a server" },
  { name: "node", label: "Node", choices: choices.nodes, optional: "Choose a node" },
];

export function Capacity() {
  const [query, change] = useQuery();
  const { flavor, group, server, node, q } = query;
  const wanted = Math.max(Math.floor(Number(query.count ?? 50)) || 1, 1);
  const fit = useGet<Fit>(
    flavor ? cell("what-if", { flavor, count: wanted, group_policy: group }) : undefined,
    NODE_TOPICS,
  );
  const nodes = useNodes();
  const whatIf = `mainstay what-if${option("flavor", flavor)} --count ${wanted}${option("group", group)}`;
  const placed = fit.value?.placed ?? {};
  return (
    <Page
      title="Capacity"
      command={server && node ? `${whatIf}; mainstay why-not ${quoted(server)} ${quoted(node)}` : whatIf}
    >
      <Section title="Capacity check">
        <div class="question">
          <Fields fields={WHAT_IF} values={query} onChange={change} />
        </div>
        <div role="status">
          <When loaded={fit}>
            {({ fit: fitting, refusals }) => (
              <>
                <p class={`verdict ${refusals.length ? "bad" : "good"}`}>
                  {refusals.length
                    ? `No. ${fitting ? `Only ${number(fitting)}` : "None"} would fit`
                    : `Yes. ${count(fitting, "server")} would fit`}
                  {fitting > 0 && `, on ${count(Object.keys(placed).length, "node")}`}.
                </p>
                <Refusals refusals={refusals} />
              </>
            )}
          </When>
        </div>
      </Section>
      <Section title="Node check">
        <div class="question">
          <Fields fields={WHY_NOT} values={query} onChange={change} />
        </div>
        {server && node && <NodeVerdict server={server} node={node} />}
      </Section>
      <Section title="Nodes" actions={<Search label="Node or zone" />}>
        <When loaded={nodes}>
          {({ nodes: all }) => (
            <>
              <Meters amounts={amountsOf(all)} />
              <ClientPaged
                label="Nodes"
                rows={all.filter((it) => matches(q, it.name, it.zone))}
                id={(it) => it.name}
                empty="No node matches this search."
                columns={[
                  ...NODE_COLUMNS,
                  {
                    name: "Would receive",
                    kind: "number",
                    cell: ({ name }) => (placed[name] ? <strong class="accent">+{number(placed[name])}</strong> : "–"),
                  },
                ]}
              />
            </>
          )}
        </When>
      </Section>
    </Page>
  );
}
