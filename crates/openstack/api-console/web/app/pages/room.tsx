// What the nodes have, and what would still fit.

import { useQuery } from "../lib/address";
import { type Fit, OF_NODES } from "../lib/cell";
import * as choices from "../lib/choices";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { count, number, option, quoted } from "../lib/words";
import { type Field, Fields } from "../parts/fields";
import { amountsOf, NODE_COLUMNS, useNodes } from "../parts/nodes";
import { Page, Section, When } from "../parts/page";
import { Meters } from "../parts/quota";
import { finds, PagedHere, Search } from "../parts/table";
import { Judgement, Refusals } from "./server/why";

const APART = { "anti-affinity": "Each on its own node", affinity: "All on one node" };
const WHAT_IF: Field[] = [
  { name: "count", label: "How many", kind: "number", initial: "50" },
  { name: "flavor", label: "Size", choices: choices.flavors, topics: ["flavor"] },
  { name: "group", label: "Where", choices: choices.among(APART), optional: "Anywhere" },
];
const WHY_NOT: Field[] = [
  { name: "server", label: "Server", choices: choices.servers, optional: "Choose a server" },
  { name: "node", label: "Node", choices: choices.nodes, optional: "Choose a node" },
];

export function Room() {
  const [query, change] = useQuery();
  const { flavor, group, server, node, q } = query;
  const wanted = Math.max(Math.floor(Number(query.count ?? 50)) || 1, 1);
  const fit = useGet<Fit>(
    flavor ? cell("what-if", { flavor, count: wanted, group_policy: group }) : undefined,
    OF_NODES,
  );
  const nodes = useNodes();
  const whatIf = `mainstay what-if${option("flavor", flavor)} --count ${wanted}${option("group", group)}`;
  const placed = fit.value?.placed ?? {};
  return (
    <Page
      title="Room"
      command={server && node ? `${whatIf}; mainstay why-not ${quoted(server)} ${quoted(node)}` : whatIf}
    >
      <Section title="Would these fit?">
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
      <Section title="Why not there?">
        <div class="question">
          <Fields fields={WHY_NOT} values={query} onChange={change} />
        </div>
        {server && node && <Judgement server={server} node={node} />}
      </Section>
      <Section title="Nodes" actions={<Search label="Node or zone" />}>
        <When loaded={nodes}>
          {({ nodes: all }) => (
            <>
              <Meters amounts={amountsOf(all)} />
              <PagedHere
                label="Nodes"
                rows={all.filter((it) => finds(q, it.name, it.zone))}
                id={(it) => it.name}
                empty="No node fits this search."
                columns={[
                  ...NODE_COLUMNS,
                  {
                    name: "Would get",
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
