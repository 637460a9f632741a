// Whether one server reaches another, and why.

import { useQuery } from "../../lib/address";
import type { Reach } from "../../lib/cell";
import * as choices from "../../lib/choices";
import { ANY_ID, capital, cli, option, quoted } from "../../lib/format";
import { cell } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { Port } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import { useResource } from "../../parts/detail";
import { type Field, Fields, type Values } from "../../parts/fields";
import { JobButton } from "../../parts/jobs";
import { Message } from "../../parts/message";
import { Page, Section, When } from "../../parts/page";
import { Name } from "../../parts/values";
import { addRule } from "./rules";

export const CHECK_REACHABILITY = { label: "Check reachability", to: "/networks/reachability", anyRole: true };

const FIELDS: Field[] = [
  { name: "from", label: "From", choices: choices.servers, optional: "Choose a server" },
  { name: "to", label: "To", choices: choices.servers, optional: "Choose a server" },
  { name: "kind", label: "Protocol", choices: { tcp: "TCP", udp: "UDP" }, optional: "Ping" },
];
const PORT: Field = { name: "port", label: "Port", kind: "number", initial: "22", max: 65_535 };
/** Rules have no names, and no page shows their ids. */
const RULE_ID = new RegExp(`the rule ${ANY_ID}`);
const TOPICS = ["server", "security group", "router", "network", "subnet", "port"];

const portOf = ({ kind, port }: Values) =>
  kind ? `${Math.min(Math.floor(Math.abs(Number(port))) || 22, 65_535)}` : undefined;

function reachCommand(requested: Values): string {
  const { from, to, kind } = requested;
  if (!from || !to || !isOperator()) return cli("security group rule list");
  return `mainstay explain ${quoted(from)} ${quoted(to)}${option("port", portOf(requested))}${kind === "udp" ? " --udp" : ""}`;
}

export function Reachability() {
  const [query, change] = useQuery();
  const { from, to, kind } = query;
  const loaded = useGet<Reach>(
    from && to ? cell("reach", { from, to, port: portOf(query), udp: kind === "udp" }) : undefined,
    TOPICS,
  );
  return (
    <Page title="Reachability" within={["Networks", "/networks"]} command={reachCommand(query)}>
      <Section>
        <p>Choose two servers to see whether one reaches the other, and which rule or router decides.</p>
        <div class="question">
          <Fields fields={kind ? [...FIELDS, PORT] : FIELDS} values={query} onChange={change} />
        </div>
        <div role="status">
          {from && to && <When loaded={loaded}>{(reach) => <ReachResult reach={reach} query={query} />}</When>}
        </div>
      </Section>
    </Page>
  );
}

/** Offers the missing ingress rule, in the first security group of the port that blocks the traffic. */
function MissingRule({ tries, query }: { tries: Reach["tries"]; query: Values }) {
  const pattern = new RegExp(`^no rule of the groups of port (${ANY_ID}) lets it in from ([\\da-f.:]+)`);
  const [, id, addresses] = tries.map((it) => it.because[0]?.match(pattern)).find(Boolean) ?? [];
  const port = useResource<Port>("port", id).value;
  const group = port?.security_groups[0];
  if (!group) return null;
  const initial = { type: query.kind || "icmp", ports: portOf(query), addresses };
  return (
    <div class="actions start">
      <JobButton job={addRule({ id: group, project_id: port.project_id }, initial)} />
      <span>
        to security group <Name kind="security group" id={group} />
      </span>
    </div>
  );
}

function ReachResult({ reach: { from, to, traffic, tries, hosts }, query }: { reach: Reach; query: Values }) {
  const reaches = tries.some((it) => it.reached);
  const allowed = hosts.some((it) => it.includes("cannot be queried"))
    ? ["warn", "Unknown", "may not reach"]
    : ["good", "Yes", "reaches"];
  const [tone, answer, verb] = reaches ? allowed : ["bad", "No", "does not reach"];
  return (
    <>
      <p class={`verdict ${tone}`}>
        {answer}. <bdi>{from.name}</bdi> {verb} <bdi>{to.name}</bdi> <small>{traffic}</small>
      </p>
      <ul class="concerns">
        {!tries.length && <li class="bad">It has no address yet.</li>}
        {tries.map(({ source, target, reached, because }) => (
          <li key={target} class={reached ? "good" : "bad"}>
            <code>{source || "?"}</code> to <code>{target}</code>
            {because.map((reason) => (
              <small key={reason} class="line">
                <bdi>
                  <Message text={capital(reason.replace(RULE_ID, "a rule"))} />
                </bdi>
              </small>
            ))}
          </li>
        ))}
        {hosts.map((difference) => (
          <li key={difference} class="warn">
            But: {difference}.
          </li>
        ))}
      </ul>
      {!reaches && <MissingRule tries={tries} query={query} />}
    </>
  );
}
