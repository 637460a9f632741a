// Node capacity, and placement simulation.

import { useQuery } from "../lib/address";
import { type Fit, NODE_TOPICS } from "../lib/cell";
import * as choices from "../lib/choices";
import { count, number, option, quoted } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { type Field, Fields } from "../parts/fields";
import { LocalList } from "../parts/list";
import { amountsOf, NO_NODES, nodeColumns, useNodes } from "../parts/nodes";
import { Page, Section, When } from "../parts/page";
import { Meters } from "../parts/quota";
import { NodeVerdict, Refusals } from "./server/why";

const GROUP_POLICIES = { "anti-affinity": "Anti-affinity", affinity: "Affinity" };
const WHAT_IF: Field[] = [
  { name: "count", label: "Count", kind: "number", initial: "50" },
  { name: "flavor", label: "Flavor", choices: choices.flavors, topics: ["flavor"] },
  { name: "group", label: "Group policy", choices: GROUP_POLICIES, optional: "None" },
];
const WHY_NOT: Field[] = [
  { name: "server", label: "Server", choices: choices.servers, optional: "Choose a server" },
  { name: "node", label: "Node", choices: choices.nodes, optional: "Choose a node" },
];

export function Capacity() {
  const [query, change] = useQuery();
  const { flavor, group, server, node } = query;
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
      <LocalList
        title="Nodes"
        scope=""
        loaded={nodes}
        rows={nodes.value?.nodes}
        search="Filter by name or zone"
        texts={(it) => [it.name, it.zone]}
        empty={NO_NODES}
        columns={[
          ...nodeColumns(),
          {
            name: "New servers",
            kind: "number",
            sort: ({ name }) => placed[name] ?? 0,
            cell: ({ name }) => (placed[name] ? <strong class="accent">+{number(placed[name])}</strong> : "–"),
          },
        ]}
      >
        {nodes.value && <Meters amounts={amountsOf(nodes.value.nodes)} />}
      </LocalList>
    </Page>
  );
}
